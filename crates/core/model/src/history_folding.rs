//! Folding of repeated changes, so that busy objects do not fill a page of the history.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use crate::Status;
use crate::history::{ChangeKind, HistoryEntry, ObjectKind};

/// Number of similar objects that are listed with the same change. Further ones are only counted.
const SIMILAR_ROWS_MAX: usize = 3;
/// Replacement of a number or a generated ID in the pattern of a name.
const PLACEHOLDER: u8 = b'#';
/// Length from which a word of hexadecimal digits counts as an ID, as in a UUID.
const HEX_ID_BYTES_MIN: usize = 4;

/// Appends the pattern of a name, in which `#` replaces numbers and generated IDs. For example,
/// `job-17` and `job-3fa9` have the pattern `job-#`.
pub fn push_name_pattern(pattern: &mut Vec<u8>, mut name: &[u8]) {
    while !name.is_empty() {
        let length = name.iter().take_while(|byte| byte.is_ascii_alphanumeric()).count();
        let (word, rest) = name.split_at(length.max(1));
        let is_id = word.iter().any(u8::is_ascii_digit)
            || word.len() >= HEX_ID_BYTES_MIN && word.iter().all(u8::is_ascii_hexdigit);
        pattern.extend_from_slice(if is_id { &[PLACEHOLDER] } else { word });
        name = rest;
    }
}

/// List of entries, newest first, in which each entry counts its earlier repetitions.
#[derive(Default)]
pub struct FoldedEntries {
    rows: Vec<HistoryEntry>,
    hasher: RandomState,
    /// Position of each row, by the hash of its object and its change.
    repeated: HashMap<u64, usize>,
    /// Positions of the rows with the same change of similar objects.
    similar: HashMap<u64, Vec<usize>>,
}

impl FoldedEntries {
    /// Counts an entry in a newer row. Returns false if the entry needs its own row.
    pub fn absorb(&mut self, entry: &HistoryEntry) -> bool {
        let changes = 1 + entry.omitted + entry.repeats;
        let (position, repeats, similar) = match self.repeated.get(&self.repetition_of(entry)) {
            Some(position) => (Some(position), changes, 0),
            None => {
                let rows = self.similarity_of(entry).and_then(|hash| self.similar.get(&hash));
                (rows.and_then(|rows| rows.get(SIMILAR_ROWS_MAX - 1)), 0, changes)
            }
        };
        let Some(&position) = position else { return false };
        let row = &mut self.rows[position];
        row.repeats += repeats;
        row.similar += similar + entry.similar;
        let first = entry.first_time.unwrap_or(entry.time);
        row.first_time = Some(first.min(row.first_time.unwrap_or(row.time)));
        true
    }

    /// Adds an entry as a row.
    pub fn push(&mut self, entry: HistoryEntry) {
        self.repeated.insert(self.repetition_of(&entry), self.rows.len());
        if let Some(hash) = self.similarity_of(&entry) {
            self.similar.entry(hash).or_default().push(self.rows.len());
        }
        self.rows.push(entry);
    }

    /// Returns the rows so far.
    #[must_use]
    pub fn rows(&self) -> &[HistoryEntry] {
        &self.rows
    }

    /// Returns the rows.
    #[must_use]
    pub fn into_rows(self) -> Vec<HistoryEntry> {
        self.rows
    }

    /// Returns a hash that is equal for the same change of the same object by the same caller.
    fn repetition_of(&self, entry: &HistoryEntry) -> u64 {
        let HistoryEntry { kind, name, node, service, change, status, cause, caller, .. } = entry;
        // Outputs and session IDs differ each time. Other details say what has changed.
        let detail =
            (*kind != ObjectKind::Check && !kind.is_named_by_key()).then_some(&entry.detail);
        self.hasher.hash_one((kind, name, node, service, change, status, cause, caller, detail))
    }

    /// Returns a hash that is equal for the same step in the life of objects with generated names.
    /// Returns `None` for updates and failures, which are listed for each object.
    fn similarity_of(&self, entry: &HistoryEntry) -> Option<u64> {
        use ObjectKind::{Check, Instance, Key, Lock, Token};
        let HistoryEntry { kind, name, service, change, status, cause, caller, .. } = entry;
        let is_routine = match change {
            ChangeKind::Updated => false,
            ChangeKind::Status => status == Status::Passing.as_str(),
            _ => true,
        };
        if !is_routine || !matches!(kind, Instance | Check | Key | Lock | Token) {
            return None;
        }
        let mut pattern = Vec::with_capacity(name.len() + service.len());
        push_name_pattern(&mut pattern, name.as_bytes());
        if !pattern.contains(&PLACEHOLDER) {
            return None;
        }
        // The description of a token takes the place of a service.
        let owner = if *kind == Token { &entry.detail } else { service };
        push_name_pattern(&mut pattern, owner.as_bytes());
        let accessors = caller.as_ref().map(|it| (&it.accessor_id, &it.reported_accessor_id));
        Some(self.hasher.hash_one((kind, pattern, change, status, cause, accessors)))
    }
}
