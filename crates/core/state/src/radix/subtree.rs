//! Version of the values under a prefix, and the difference between two such versions.

use std::sync::Arc;

use super::{Node, Stamp, Tree, common_length};

/// Values under a prefix, by the rest of their keys. It keeps no other part of its tree alive.
pub(crate) struct Subtree<T> {
    /// Top node, and the number of bytes of its edge that belong to the prefix.
    top: Option<(Arc<Node<T>>, usize)>,
}

/// Node with the part of its edge that is not visited yet.
type Cursor<'a, T> = (&'a [u8], &'a Node<T>);

impl<T: Clone + Stamp> Tree<T> {
    /// Returns the values under a prefix, without copying them.
    pub(crate) fn subtree(&self, prefix: &[u8]) -> Subtree<T> {
        crate::reads::note(|| self.watch_prefix(prefix));
        Subtree { top: self.top(prefix).map(|(node, skipped)| (Arc::clone(node), skipped)) }
    }

    /// Returns the node with the keys under a prefix, and the number of bytes of its edge that
    /// belong to the prefix.
    pub(super) fn top(&self, prefix: &[u8]) -> Option<(&Arc<Node<T>>, usize)> {
        let mut node = &self.root;
        let mut rest = prefix;
        while !node.edge.starts_with(rest) {
            rest = rest.strip_prefix(&*node.edge)?;
            node = node.kid(*rest.first()?)?;
        }
        Some((node, rest.len()))
    }
}

impl<T> Subtree<T> {
    fn cursor(&self) -> Option<Cursor<'_, T>> {
        self.top.as_ref().map(|(node, skipped)| (&node.edge[*skipped..], &**node))
    }

    /// Returns the values in key order.
    pub(crate) fn iter(&self) -> super::Iter<'_, T> {
        super::Iter { pending: self.top.iter().map(|(node, _)| &**node).collect() }
    }

    /// Returns the value of a key without the prefix.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&T> {
        let (edge, mut node) = self.cursor()?;
        let mut rest = key.strip_prefix(edge)?;
        while let Some(&first) = rest.first() {
            node = node.kid(first)?;
            rest = rest.strip_prefix(&*node.edge)?;
        }
        node.value.as_ref()
    }
}

impl<T> Subtree<Arc<T>> {
    /// Visits the keys whose values two versions do not share. Shared nodes are skipped, so the
    /// time depends on the size of the difference.
    pub(crate) fn difference(sides: [Option<&Self>; 2], mut visit: impl FnMut(&[u8])) {
        let mut key = Vec::new();
        let mut pending = vec![(0, sides.map(|side| side?.cursor()))];
        while let Some((above, cursors)) = pending.pop() {
            let edge = match cursors {
                [Some(a), Some(b)] if std::ptr::eq(a.1, b.1) && a.0 == b.0 => continue,
                [Some((a, _)), Some((b, _))] => &a[..common_length(a, b)],
                [Some((edge, _)), None] | [None, Some((edge, _))] => edge,
                [None, None] => continue,
            };
            key.truncate(above);
            key.extend_from_slice(edge);
            let [(one, mut left), (other, mut right)] = cursors.map(|it| descend(it, edge.len()));
            if one.map(Arc::as_ptr) != other.map(Arc::as_ptr) {
                visit(&key);
            }
            while let Some(first) =
                left.last().into_iter().chain(right.last()).map(|it| it.0[0]).max()
            {
                let pair = [&mut left, &mut right].map(|kids| kids.pop_if(|it| it.0[0] == first));
                pending.push((key.len(), pair));
            }
        }
    }
}

/// Returns the value and the branches after a number of bytes of an edge.
fn descend<T>(cursor: Option<Cursor<'_, T>>, length: usize) -> (Option<&T>, Vec<Cursor<'_, T>>) {
    match cursor {
        None => (None, Vec::new()),
        Some((edge, node)) if length < edge.len() => (None, vec![(&edge[length..], node)]),
        Some((_, node)) => (
            node.value.as_ref(),
            node.kids.iter().map(|(_, kid)| (&kid.edge[..], &**kid)).collect(),
        ),
    }
}
