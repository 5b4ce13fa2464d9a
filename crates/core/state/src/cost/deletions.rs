//! Keys that a transaction deletes and writes again. Their tombstones stay, so the space of such a
//! key is not entirely free for its new value.

use std::collections::BTreeSet;

use model::{KvChange, KvVerb, TxnOp};

use crate::level::Level;
use crate::size;
use crate::tables::Tables;

/// Keys that the operations so far may have deleted.
#[derive(Default)]
pub(super) struct Deletions<'a> {
    keys: BTreeSet<&'a [u8]>,
    /// Prefixes, none of which starts with another one.
    trees: BTreeSet<&'a [u8]>,
    /// A change of the catalog can end a session, which can delete the keys that it holds.
    may_end_sessions: bool,
    locked: BTreeSet<&'a [u8]>,
    recreated: BTreeSet<&'a [u8]>,
}

impl<'a> Deletions<'a> {
    /// Adds the next operation. If it writes a key, returns how many bytes of the stored key may
    /// have become tombstones.
    pub(super) fn add(&mut self, tables: &Tables, operation: &'a TxnOp) -> u64 {
        match operation {
            TxnOp::Kv(change) if tables.level >= Level::BASELINE => {
                let key = change.key.as_bytes();
                match change.verb {
                    KvVerb::Delete | KvVerb::DeleteCas => self.keys.extend([key]),
                    KvVerb::DeleteTree => self.add_tree(key),
                    KvVerb::Set | KvVerb::Cas | KvVerb::Lock | KvVerb::Unlock => {
                        return self.write(tables, change);
                    }
                }
            }
            TxnOp::Kv(_) | TxnOp::Read(_) => {}
            TxnOp::Node { .. } | TxnOp::Service { .. } | TxnOp::Check { .. } => {
                self.may_end_sessions = true;
            }
        }
        0
    }

    fn write(&mut self, tables: &Tables, change: &'a KvChange) -> u64 {
        let Some(stored) = tables.kv.get(&change.key) else { return 0 };
        let key = change.key.as_bytes();
        let is_held = !stored.session.is_empty() || self.locked.contains(key);
        if matches!(change.verb, KvVerb::Lock) {
            self.locked.insert(key);
        }
        if !(self.keys.contains(key) || self.is_in_tree(key) || is_held && self.may_end_sessions) {
            return 0;
        }
        // Each round can leave another tombstone, and the stored key only pays for the first.
        if self.recreated.insert(key) { size::of_tombstone(key.len()) } else { u64::MAX }
    }

    fn is_in_tree(&self, key: &'a [u8]) -> bool {
        let before = self.trees.range::<&[u8], _>(..=key).next_back();
        before.is_some_and(|prefix| key.starts_with(prefix))
    }

    fn add_tree(&mut self, prefix: &'a [u8]) {
        if self.is_in_tree(prefix) {
            return;
        }
        let after = self.trees.range::<&[u8], _>(prefix..).copied();
        let below: Vec<_> = after.take_while(|it| it.starts_with(prefix)).collect();
        for tree in below {
            self.trees.remove(tree);
        }
        self.trees.insert(prefix);
    }
}
