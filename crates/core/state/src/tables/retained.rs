//! Objects that a restore takes from the replaced state, because the leader's plan names them.
//!
//! The leader decides which edits have taken access away. The state only copies the objects, so
//! that a better decision needs no new feature level.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::entry::{EntryBody, JwtRequirement, ServiceIntentions};
use model::{ConfigEntry, EntryKind, IntentionSource, MeshCa, PreparedQuery};

use super::grants::source_key;
use super::restored_access::{Revoked, free_name};
use super::{Draft, Grant, Tables};
use crate::key::key;
use crate::level::Level;
use crate::restore::Retained;
use crate::source::Table;

pub(super) fn set_jwt(entry: &mut ConfigEntry, jwt: Option<JwtRequirement>) {
    if let EntryBody::ServiceIntentions(fields) = &mut entry.body {
        fields.jwt = jwt;
    }
}

impl Tables {
    fn find(&self, wanted: &Retained) -> Option<Grant<'_>> {
        let intentions = |name: &str| self.config_entry(EntryKind::ServiceIntentions, name);
        Some(match wanted {
            Retained::Token(id) => Grant::Token(self.acl.tokens.get(&key([id]))?),
            Retained::Role(id) => Grant::Role(self.acl.roles.get(&key([id]))?),
            Retained::AuthMethod(it) => Grant::AuthMethod(self.acl.auth_methods.get(&key([it]))?),
            Retained::BindingRule(id) => {
                Grant::BindingRule(self.acl.binding_rules.get(&key([id]))?)
            }
            Retained::Intention { destination, source } => {
                let wanted = key(source.each_ref().map(String::as_str));
                Grant::Intention(intentions(destination)?, self.source(destination, &wanted)?)
            }
            Retained::IntentionsJwt(name) => Grant::Jwt(intentions(name)?),
            Retained::Entry(kind, name) => Grant::Entry(self.config_entry(*kind, name)?),
            Retained::Query(id) => Grant::Query(self.prepared_queries.get(&key([id]))?),
            Retained::Peering(name) => Grant::Peering(self.peering(name)?),
            Retained::Ca => Grant::Ca(self.mesh_ca()?),
        })
    }

    fn source(&self, destination: &str, wanted: &[u8]) -> Option<&IntentionSource> {
        let entry = self.config_entry(EntryKind::ServiceIntentions, destination)?;
        entry.sources().iter().find(|it| *source_key(it) == *wanted)
    }

    /// Returns the objects of a plan with their versions in this state, unless they are `listed`.
    pub(super) fn retained<'a>(
        &'a self,
        snapshot: &'a Self,
        planned: &[Retained],
        listed: &[Revoked<'_>],
    ) -> Vec<Revoked<'a>> {
        let mut names = BTreeSet::from_iter(listed.iter().map(|it| it.grant.name()));
        let versions = |wanted: &Retained| {
            let old = snapshot.find(wanted);
            let current = match old {
                Some(Grant::Intention(..)) | None => self.find(wanted),
                Some(old) => self.current_version(old),
            };
            Some(Revoked { grant: old.or(current)?, current })
        };
        planned.iter().filter_map(versions).filter(|it| names.insert(it.grant.name())).collect()
    }

    /// Returns whether this state has the same version of an object as `snapshot`, or lacks it too.
    pub(super) fn agrees_with(&self, snapshot: &Self, grant: Grant<'_>) -> bool {
        match grant {
            Grant::Intention(entry, it) => {
                let wanted = source_key(it);
                self.source(&entry.name, &wanted) == snapshot.source(&entry.name, &wanted)
            }
            // The index of its entry follows the intentions.
            Grant::Jwt(_) => true,
            _ => {
                let [own, saved] = [self, snapshot].map(|it| it.current_version(grant));
                own.map(Grant::index) == saved.map(Grant::index)
            }
        }
    }
}

impl Draft {
    /// Gives the config entries, the prepared queries and the CA among `revoked` their current
    /// versions.
    pub(super) fn keep_settings(&mut self, index: u64, revoked: &[&Revoked<'_>]) {
        // Deletions come first, because queries may have exchanged their names.
        for Revoked { grant, current } in revoked.iter().copied() {
            match (grant, current) {
                (Grant::Query(old), _) => self.delete_prepared_query(index, &old.id),
                (Grant::Entry(old), None) => {
                    self.delete_config_entry(index, old.kind(), &old.name, None);
                }
                _ => {}
            }
        }
        for current in revoked.iter().filter_map(|it| it.current) {
            match current {
                Grant::Entry(new) => {
                    self.put_config_entry(index, new.clone(), None);
                }
                Grant::Jwt(new) => self.keep_jwt(index, new),
                Grant::Query(new) => self.keep_query(index, new),
                Grant::Ca(new) => {
                    let restored = self.tables.mesh_ca().map_or(0, |it| it.modify_index);
                    self.put_mesh_ca(index, MeshCa::clone(new), restored);
                }
                _ => {}
            }
        }
    }

    /// Copies the `JWT` of an entry. An entry cannot exist without intentions, so the current ones
    /// come with it if the restored state has none.
    fn keep_jwt(&mut self, index: u64, current: &ConfigEntry) {
        let restored = self.tables.config_entry(current.kind(), &current.name);
        let mut entry = restored.map_or(current, AsRef::as_ref).clone();
        set_jwt(&mut entry, current.get::<ServiceIntentions>().and_then(|it| it.jwt.clone()));
        self.put_config_entry(index, entry, None);
    }

    /// Copies a query, unless the restore ends its session.
    fn keep_query(&mut self, index: u64, query: &PreparedQuery) {
        let tables = &self.tables;
        if !query.session.is_empty() && tables.session(&query.session).is_none() {
            return;
        }
        let owner = if query.name.is_empty() {
            tables.query_templates.get(b"").filter(|_| query.is_template())
        } else {
            tables.prepared_query_names.get(&key([&query.name]))
        };
        let name = free_name(&query.name, &query.id, owner.map(|it| &*it.id));
        let kept = PreparedQuery { name, modify_index: index, ..query.clone() };
        self.insert_prepared_query(Arc::new(kept));
        self.bump(Table::PreparedQueries, index);
    }
}

impl crate::View {
    /// Returns whether `snapshot` has the data of this cluster, so that later edits apply to it.
    #[must_use]
    pub fn is_same_cluster(&self, snapshot: &Self) -> bool {
        self.tables.is_same_cluster(&snapshot.tables)
    }

    /// Returns whether an object of `snapshot` that this state lacks was deleted, and not only
    /// dropped by a restore. Without a complete record since the snapshot, it counts as deleted.
    #[must_use]
    pub fn has_deleted_since(&self, snapshot: &Self, object: &Retained) -> bool {
        let (live, saved) = (&self.tables, &snapshot.tables);
        let is_unrecorded = saved.level < Level::RETAINED_EDITS && live.descends_from_any(saved);
        saved.find(object).is_some_and(|it| {
            is_unrecorded || live.has_forgotten_since(saved) || live.has_revoked_since(saved, it)
        })
    }
}
