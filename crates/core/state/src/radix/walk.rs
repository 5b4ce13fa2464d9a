//! Iteration that starts after a key and leaves out whole subtrees.

use super::{Iter, Node, Stamp, Tree, common_length};
use crate::reads;

/// Decision about all keys with a common prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Branch {
    /// None of them is wanted.
    Skip,
    /// Some may be wanted, so the decision is repeated for longer prefixes.
    Enter,
    /// Only the first is wanted.
    First,
    /// All are wanted.
    All,
}

/// Iterator over the values of the wanted branches, in key order.
pub(crate) struct Walk<'a, T, F> {
    /// Nodes to visit, each with the length of the key above it.
    pending: Vec<(usize, &'a Node<T>)>,
    key: Vec<u8>,
    after: Vec<u8>,
    decide: F,
    /// Remaining values of a branch that is wanted as a whole.
    whole: Iter<'a, T>,
}

impl<T: Clone + Stamp> Tree<T> {
    /// Returns the values under a prefix whose keys follow `after`, or all if that is empty.
    /// `decide` gets the common prefix of each branch, which is never shorter than `prefix`.
    pub(crate) fn walk<F: FnMut(&[u8]) -> Branch>(
        &self,
        prefix: &[u8],
        after: &[u8],
        decide: F,
    ) -> Walk<'_, T, F> {
        reads::note(|| self.watch_prefix(prefix));
        let subtree = self.top(prefix).map(|(node, skipped)| (prefix.len() - skipped, &**node));
        Walk {
            pending: subtree.into_iter().collect(),
            key: prefix.to_vec(),
            after: after.to_vec(),
            decide,
            whole: Iter { pending: Vec::new() },
        }
    }

    /// Returns the highest stamp in the wanted branches under a prefix; 0 if there are no values.
    /// `counts` decides about the key at which an entered branch starts.
    pub(crate) fn max_stamp_among(
        &self,
        prefix: &[u8],
        decide: impl FnMut(&[u8]) -> Branch,
        counts: impl Fn(&[u8]) -> bool,
    ) -> u64 {
        let mut walk = self.walk(prefix, &[], decide);
        let mut highest = 0;
        while let Some((node, branch)) = walk.next_branch() {
            highest = highest.max(match branch {
                Branch::Enter => {
                    node.value.as_ref().filter(|_| counts(&walk.key)).map_or(0, Stamp::stamp)
                }
                Branch::Skip => 0,
                Branch::First | Branch::All => node.max_stamp,
            });
        }
        highest
    }
}

impl<'a, T, F: FnMut(&[u8]) -> Branch> Walk<'a, T, F> {
    /// Returns the next node whose key follows the start, with the decision about it.
    fn next_branch(&mut self) -> Option<(&'a Node<T>, Branch)> {
        loop {
            let (above, node) = self.pending.pop()?;
            reads::count();
            self.key.truncate(above);
            self.key.extend_from_slice(&node.edge);
            let length = self.key.len();
            let common = common_length(&self.key, &self.after);
            let leads_to_start = !self.after.is_empty() && common == length;
            if !leads_to_start && self.key.get(common) < self.after.get(common) {
                continue;
            }
            let branch = (self.decide)(&self.key);
            if branch == Branch::Enter || leads_to_start && branch == Branch::All {
                // Earlier children need no visit.
                let first = self.after.get(length).filter(|_| leads_to_start).map_or(0, |it| *it);
                let kids = node.kids.iter().rev().take_while(|(byte, _)| *byte >= first);
                self.pending.extend(kids.map(|(_, kid)| (length, &**kid)));
            }
            if !leads_to_start {
                return Some((node, branch));
            }
        }
    }
}

impl<'a, T, F: FnMut(&[u8]) -> Branch> Iterator for Walk<'a, T, F> {
    type Item = &'a T;

    fn next(&mut self) -> Option<&'a T> {
        loop {
            if let Some(value) = self.whole.next() {
                return Some(value);
            }
            let found = match self.next_branch()? {
                (_, Branch::Skip) => None,
                (node, Branch::Enter) => node.value.as_ref(),
                (node, Branch::First) => Iter { pending: vec![node] }.next(),
                (node, Branch::All) => {
                    self.whole.pending.push(node);
                    None
                }
            };
            if found.is_some() {
                return found;
            }
        }
    }
}
