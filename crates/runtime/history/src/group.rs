//! Groups and families of objects, which share the space of a full history.

use model::history::ObjectKind;
use model::history_folding::push_name_pattern;
use serde::{Deserialize, Serialize};

use crate::limits::THINNED_FILTER_BYTES;
use crate::sketch::BloomFilter;
use crate::topic::{folder_of, stable_hash};

/// Objects of one kind that belong together. A family consists of groups with similar names.
///
/// | object | group | family |
/// |---|---|---|
/// | instance of `job-17`, or its check | `job-17` | `job-#` |
/// | node `worker-3`, or its check | `worker-3` | `worker-#` |
/// | key `team-1/runs/52/log`, or its lock | `team-1/runs/#/log` | `team-#` |
/// | policy `job-17` | `job-#` | all policies |
#[derive(Default)]
pub struct Group {
    pub kind: ObjectKind,
    pub name: Vec<u8>,
    pub family: Vec<u8>,
}

impl Group {
    /// Changes to the group of an object, and reuses the memory.
    pub fn assign(&mut self, kind: ObjectKind, [name, node, service]: [&[u8]; 3]) {
        let (owner, rest): (&[u8], &[u8]) = match (node, service) {
            _ if kind.is_named_by_key() => name.split_at(folder_of(name).len()),
            ([], []) => (&[], name),
            (owner, []) | (_, owner) => (owner, &[]),
        };
        self.kind = kind;
        owner.clone_into(&mut self.name);
        push_name_pattern(&mut self.name, rest);
        self.family.clear();
        push_name_pattern(&mut self.family, owner);
    }

    fn stable_hashes(&self) -> [u64; 2] {
        [&self.name, &self.family].map(|text| stable_hash(self.kind as u64, text))
    }
}

/// Groups that may have lost entries. Endless unique names fill the filter of the groups, but the
/// filter of the families still shows which other groups are complete.
#[derive(Serialize, Deserialize)]
pub struct ThinnedGroups {
    groups: BloomFilter,
    families: BloomFilter,
}

impl Default for ThinnedGroups {
    fn default() -> Self {
        let [groups, families] = [THINNED_FILTER_BYTES; 2].map(BloomFilter::new);
        Self { groups, families }
    }
}

impl ThinnedGroups {
    /// Notes that a group has lost an entry.
    pub fn insert(&mut self, group: &Group) {
        let [name, family] = group.stable_hashes();
        self.groups.insert(name);
        self.families.insert(family);
    }

    /// Returns whether the group of an object may have lost entries.
    pub fn contains(&self, kind: ObjectKind, name: &str, node: &str, service: &str) -> bool {
        let mut group = Group::default();
        group.assign(kind, [name, node, service].map(str::as_bytes));
        let [name, family] = group.stable_hashes();
        self.groups.contains(name) && self.families.contains(family)
    }
}
