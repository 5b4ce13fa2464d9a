//! Index of members by node ID, so that new members do not require a search.

use crate::wire::tags::Tags;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Member names by their `id` tag. If two members used the same ID one after the other, the later
/// one is stored.
#[derive(Debug, Default)]
pub(super) struct NodeIds(BTreeMap<Box<str>, Arc<str>>);

impl NodeIds {
    pub(super) fn owner(&self, id: &str) -> Option<&Arc<str>> {
        self.0.get(id)
    }

    pub(super) fn note(&mut self, tags: &Tags, name: &Arc<str>) {
        if let Some(id) = tags.get("id") {
            self.0.insert(id.into(), name.clone());
        }
    }

    pub(super) fn forget(&mut self, tags: &Tags, name: &Arc<str>) {
        if let Some(id) = tags.get("id")
            && self.owner(id) == Some(name)
        {
            self.0.remove(id);
        }
    }
}
