//! Intentions, which are sources in the `service-intentions` entry of their destination. Commands
//! for single intentions change this entry.

use std::sync::Arc;

use crate::outcome::Rejection;
use model::{ConfigEntry, EntryKind, Intention, IntentionSource};

use super::{Draft, Tables};
use crate::source::Table;

impl Tables {
    /// Returns the config entries that contain intentions.
    pub(crate) fn intention_entries(&self) -> impl Iterator<Item = &Arc<ConfigEntry>> {
        self.config_entries_of(EntryKind::ServiceIntentions)
    }

    /// Returns the intention that was created with an ID.
    pub(crate) fn intention(&self, id: &str) -> Option<Intention> {
        let all = self.lookups.intention_ids.prefix(&crate::key::key([id]));
        let all = all.filter_map(|it| self.config_entry(EntryKind::ServiceIntentions, &it.0));
        all.flat_map(|entry| entry.intentions()).find(|intention| intention.id == id)
    }
}

impl Draft {
    /// Writes an intention. It replaces the one with the same ID or, without an ID, the one between
    /// the same services.
    pub(crate) fn put_intention(
        &mut self,
        index: u64,
        intention: &Intention,
    ) -> Result<bool, Rejection> {
        // Other namespaces are not supported, so their intentions must match nothing.
        if !intention.is_in_default_namespace() {
            return Ok(true);
        }
        let source = intention.source();
        let destination = &intention.destination_name;
        let entry = self.tables.config_entry(EntryKind::ServiceIntentions, destination).cloned();
        let others = entry.as_ref().map(|entry| entry.sources().to_vec()).unwrap_or_default();
        if let Some(same) = others.iter().position(|other| other.is_same_service(&source))
            && !source.legacy_id.is_empty()
            && others[same].legacy_id != source.legacy_id
        {
            let summary =
                entry.and_then(|entry| entry.intentions().get(same).map(Intention::summary));
            return Err(Rejection::Conflict(format!(
                "duplicate intention found: {}",
                summary.unwrap_or_default()
            )));
        }
        if let Some(before) = self.tables.intention(&intention.id)
            && !before.destination_name.eq_ignore_ascii_case(destination)
        {
            self.delete_source(index, &before);
        }
        let mut entry =
            entry.map_or_else(|| intention.new_entry(), |entry| ConfigEntry::clone(&entry));
        entry.set_sources(merged(others, source, &intention.updated_at));
        Ok(self.put_config_entry(index, entry, None))
    }

    /// Adds an intention from a snapshot of Consul 1.8 or older to the entry of its destination.
    pub(crate) fn insert_intention(&mut self, intention: &Intention) {
        if !intention.is_in_default_namespace() {
            return;
        }
        let existing =
            self.tables.config_entry(EntryKind::ServiceIntentions, &intention.destination_name);
        let mut entry =
            existing.map_or_else(|| intention.new_entry(), |entry| ConfigEntry::clone(entry));
        let sources = entry.sources().to_vec();
        entry.create_index = match entry.create_index {
            0 => intention.create_index,
            index => index.min(intention.create_index),
        };
        entry.modify_index = entry.modify_index.max(intention.modify_index);
        entry.set_sources(merged(sources, intention.source(), &intention.updated_at));
        self.insert_config_entry(Arc::new(entry));
    }

    /// Removes the intention with the given ID, or the one between two services.
    pub(crate) fn delete_intention(
        &mut self,
        index: u64,
        wanted: &Intention,
    ) -> Result<bool, Rejection> {
        let found = if wanted.id.is_empty() {
            Some(wanted.clone())
        } else {
            self.tables.intention(&wanted.id)
        };
        match found {
            Some(found) => {
                self.delete_source(index, &found);
                Ok(true)
            }
            None => Err(Rejection::Conflict(format!(
                "Cannot delete non-existent intention: '{}'",
                wanted.id
            ))),
        }
    }

    /// Removes an intention from its entry, and the entry if it was the last one.
    fn delete_source(&mut self, index: u64, intention: &Intention) {
        let kind = EntryKind::ServiceIntentions;
        let destination = &intention.destination_name;
        let Some(mut entry) =
            self.tables.config_entry(kind, destination).map(|entry| ConfigEntry::clone(entry))
        else {
            return;
        };
        let gone = intention.source();
        let mut sources = entry.sources().to_vec();
        let before = sources.len();
        sources.retain(|source| !source.is_same_service(&gone));
        if sources.is_empty() {
            self.delete_config_entry(index, kind, destination, None);
        } else if sources.len() < before {
            entry.set_sources(sources);
            self.put_config_entry(index, entry, None);
        }
    }

    /// Updates the index of intentions if a config entry of this kind contains them.
    pub(crate) fn bump_intentions(&mut self, kind: EntryKind, index: u64) {
        if kind == EntryKind::ServiceIntentions {
            self.bump(Table::Intentions, index);
        }
    }
}

/// Returns the sources with a new one, which replaces the one with the same ID or service. A source
/// that was created with an ID keeps the ID and the fields that belong to it.
fn merged(
    mut sources: Vec<IntentionSource>,
    mut new: IntentionSource,
    updated_at: &str,
) -> Vec<IntentionSource> {
    let is_retained =
        |old: &&IntentionSource| old.is_same_service(&new) && !old.legacy_id.is_empty();
    if let Some(old) = sources.iter().find(is_retained).filter(|_| new.legacy_id.is_empty()) {
        new.legacy_id.clone_from(&old.legacy_id);
        new.legacy_meta.clone_from(&old.legacy_meta);
        new.legacy_create_time.clone_from(&old.legacy_create_time);
        updated_at.clone_into(&mut new.legacy_update_time);
    }
    let is_replaced = |old: &IntentionSource| {
        old.is_same_service(&new) || (!old.legacy_id.is_empty() && old.legacy_id == new.legacy_id)
    };
    match sources.iter().position(is_replaced) {
        Some(position) => sources[position] = new,
        None => sources.push(new),
    }
    sources
}
