//! Record of revocations: the index at which an object that grants access was deleted or narrowed.
//!
//! A restore uses the record to tell a deleted object from one that an earlier restore has dropped.
//! The record is bounded. It forgets its oldest entries and remembers up to which index it has
//! done so.
//!
//! The entries of management tokens are never forgotten. The configuration of a server may still
//! contain such a secret, and the leader must not create its token again.

use std::collections::{BTreeMap, BTreeSet};

use model::restore::allows;
use model::{AclToken, ConfigEntry, EntryKind, MANAGEMENT_POLICY_ID, MigrationPhase, Token};

use super::grants::{Grant, narrows, source_key, token_name};
use super::{BOOTSTRAP, Draft, Tables};
use crate::key::{Bytes, key};
use crate::level::Level;
use crate::limits::{REVOCATIONS_MAX, REVOKED_GRANTS_MAX};

/// First part of the names of the indexes at which management tokens were revoked.
const REVOKED: &str = "acl-revoked";
/// First part of the names of the indexes at which grants were revoked.
pub(super) const GRANTS: &str = "revoked";
/// Name of the number of entries under [`GRANTS`], which would take linear time to count.
const COUNT: &str = "revoked-count";
/// Name of the index up to which revocations may be missing.
const FORGOTTEN: &str = "revoked-forgotten";
/// Value of an entry whose revocation a restore has undone on request. Unlike a grant that was given
/// again, it yields to the entry in a snapshot. No revocation has this index, because the grant had
/// to be written first.
const REVIVED: u64 = 1;

/// Description of the token that the leader creates from its configuration.
pub const INITIAL_TOKEN_DESCRIPTION: &str = "Initial Management Token";

fn name_of(secret: &Token) -> Bytes {
    key([REVOKED, &model::hex(model::digest::sha256(secret.secret()))])
}

impl Tables {
    /// Returns whether a management token with this secret was deleted or lost its policy.
    pub(crate) fn was_revoked(&self, secret: &Token) -> bool {
        self.indexes.get(&name_of(secret)).is_some()
    }

    /// Returns whether no token has this secret, and the deletion of one is recorded.
    pub(crate) fn was_deleted(&self, secret: &Token, is_local: bool) -> bool {
        self.acl.secrets.get(secret.secret().as_bytes()).is_none()
            && self.revocation(&token_name(secret, is_local)).is_some()
    }

    /// Returns whether this state records a revocation that `snapshot` does not know.
    pub(super) fn has_revoked_since(&self, snapshot: &Self, grant: Grant<'_>) -> bool {
        let is_new = |name: &[u8]| {
            self.revocation(name).is_some_and(|index| snapshot.revocation(name) != Some(index))
        };
        is_new(&grant.name())
            || matches!(grant, Grant::Token(it) if is_new(&name_of(&it.secret_id)))
    }

    /// Returns the index up to which revocations may be missing. Consul has recorded none before a
    /// migration.
    pub(super) fn revocations_forgotten(&self) -> u64 {
        let of_consul = self.migration.map_or(0, |it| it.source_index);
        self.number(FORGOTTEN).max(of_consul)
    }

    /// Returns the index of a revocation that is in force.
    pub(crate) fn revocation(&self, name: &[u8]) -> Option<u64> {
        self.indexes.get(name).copied().filter(|index| *index != REVIVED)
    }

    fn number(&self, name: &str) -> u64 {
        self.indexes.get(&key([name])).copied().unwrap_or(0)
    }
}

impl Draft {
    /// Records a management token that is deleted, or whose replacement lacks the policy.
    pub(super) fn note_revocation(&mut self, index: u64, old: &AclToken, new: Option<&AclToken>) {
        let manages =
            |it: &AclToken| it.policies.iter().any(|link| link.id == MANAGEMENT_POLICY_ID);
        // It may have lost its policy before revocations were recorded.
        let is_initial = old.description == INITIAL_TOKEN_DESCRIPTION
            || self.tables.indexes.get(&key([BOOTSTRAP])) == Some(&old.create_index);
        let is_kept = new.is_some_and(|it| manages(it) && it.secret_id == old.secret_id);
        let is_revoked = (is_initial || manages(old)) && !is_kept;
        if self.tables.level < Level::BASELINE || !is_revoked || !old.auth_method.is_empty() {
            return;
        }
        let has_capacity = self.tables.indexes.prefix(&key([REVOKED])).count() < REVOCATIONS_MAX;
        if has_capacity || is_initial {
            self.tables.indexes.insert(&name_of(&old.secret_id), index, &mut self.changes);
        }
    }

    /// Records that a grant was deleted or narrowed.
    pub(crate) fn revoke(&mut self, index: u64, grant: Grant<'_>) {
        if self.tables.level >= Level::REVOCATIONS {
            self.insert_revocation(&grant.name(), index);
        }
    }

    /// Records the deletion of a config entry or a prepared query. The leader of a restore decides
    /// whether it has taken access away.
    pub(crate) fn note_deletion(&mut self, index: u64, grant: Grant<'_>) {
        if self.tables.level >= Level::RETAINED_EDITS {
            self.revoke(index, grant);
        }
    }

    /// Removes the revocation of a grant that was given again.
    pub(super) fn regrant(&mut self, grant: Grant<'_>) {
        let count = self.tables.number(COUNT);
        if count == 0 {
            return;
        }
        let name = grant.name();
        if self.tables.revocation(&name).is_some() {
            self.tables.indexes.remove(&name, &mut self.changes);
            self.set_number(COUNT, count - 1);
        }
    }

    /// Suspends the revocation of a grant that a restore brings back on request.
    pub(super) fn revive(&mut self, grant: Grant<'_>) {
        let name = grant.name();
        if self.tables.revocation(&name).is_some() {
            self.insert_revocation(&name, REVIVED);
        }
    }

    /// Records the changes of the intentions in an entry, which had the version `old` before.
    pub(crate) fn note_intentions(&mut self, index: u64, name: &str, old: Option<&ConfigEntry>) {
        let new = self.tables.config_entry(EntryKind::ServiceIntentions, name).cloned();
        let sources = new.as_deref().map_or(&[][..], ConfigEntry::sources);
        let mut added = BTreeMap::from_iter(sources.iter().map(|it| (source_key(it), it)));
        if let Some(old) = old {
            for source in old.sources().iter().filter(|it| allows(it)) {
                if added.remove(&source_key(source)).is_none_or(|new| narrows(source, new)) {
                    self.revoke(index, Grant::Intention(old, source));
                }
            }
        }
        if let Some(new) = &new {
            // Rules for requests may still allow less than the revoked intention did.
            for source in added.into_values().filter(|it| allows(it) && it.permissions.is_empty()) {
                self.regrant(Grant::Intention(new, source));
            }
        }
    }

    /// Starts the record in a cluster that has just reached its level.
    pub(crate) fn begin_revocations(&mut self, index: u64) {
        let is_copy = self.tables.migration.is_some_and(|it| it.phase != MigrationPhase::Switched);
        if !self.tables.is_new() && !is_copy {
            self.set_number(FORGOTTEN, index);
        }
    }

    /// Keeps the revocations of the state that this one replaces.
    pub(crate) fn keep_revocations(&mut self, replaced: &Tables) {
        for (name, index) in replaced.indexes.newer(&key([REVOKED]), 0) {
            self.tables.indexes.insert(&name, *index, &mut self.changes);
        }
        if replaced.level < Level::REVOCATIONS {
            return;
        }
        // What the replaced state has was given again after the revocations in the snapshot, unless
        // it was only revived.
        let entries = replaced.config_entries.iter().map(|it| Grant::Entry(it));
        let given = replaced
            .grants()
            .chain(entries)
            .filter(|it| replaced.indexes.get(&it.name()) != Some(&REVIVED));
        given.for_each(|grant| self.regrant(grant));
        for (name, index) in replaced.indexes.newer(&key([GRANTS]), 0) {
            if *index != REVIVED || self.tables.revocation(&name).is_none() {
                self.insert_revocation(&name, *index);
            }
        }
        self.forget_until(replaced.number(FORGOTTEN));
    }

    fn insert_revocation(&mut self, name: &[u8], index: u64) {
        if self.tables.indexes.insert(name, index, &mut self.changes).is_some() {
            return;
        }
        let count = self.tables.number(COUNT) + 1;
        self.set_number(COUNT, count);
        if count > REVOKED_GRANTS_MAX {
            self.forget_oldest();
        }
    }

    /// Forgets the older half of the entries, so that the time to find them is spread over many
    /// revocations.
    fn forget_oldest(&mut self) {
        let all = self.tables.indexes.newer(&key([GRANTS]), 0);
        let all = BTreeSet::from_iter(all.into_iter().map(|(name, index)| (*index, name)));
        let forgotten = all.len() / 2;
        for (index, name) in all.iter().take(forgotten) {
            self.tables.indexes.remove(name, &mut self.changes);
            self.forget_until(*index);
        }
        self.set_number(COUNT, (all.len() - forgotten) as u64);
    }

    fn forget_until(&mut self, index: u64) {
        if index > self.tables.number(FORGOTTEN) {
            self.set_number(FORGOTTEN, index);
        }
    }

    fn set_number(&mut self, name: &str, number: u64) {
        self.tables.indexes.insert(&key([name]), number, &mut self.changes);
    }
}
