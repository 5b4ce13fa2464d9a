//! Cost of each command. The matches are exhaustive, so a new command needs a line here.

use std::collections::BTreeSet;

use model::ObjectVerb::{Cas, Delete, DeleteCas, Set};
use model::teams::{team_of, team_of_key};
use model::{
    AclToken, ConfigEntry, EntryKind, Intention, IntentionAction, IntentionSource, KvChange,
    KvCopy, KvVerb, Timestamp, TxnOp, TxnRead, VirtualIps,
};

use super::catalog::Catalog;
use super::deletions::Deletions;
use super::total::{Cost, Excess, Need};
use crate::acl_command::AclCommand;
use crate::apply::kv::CopyScope;
use crate::command::Command;
use crate::key::key;
use crate::level::Level;
use crate::limits::{
    BYTES_PER_STEP, COPIED_KEYS_MAX, DOCUMENT, KEY, NAME, OBJECT, OTHER_STEPS, REREAD,
    RESULT_STEPS, ROW_STEPS, SEGMENT,
};
use crate::shared_command::{CheckChange, CheckEffect};
use crate::size::{self, ROW, Row};
use crate::tables::Tables;
use crate::weight::{escaped_len, weight};

impl Cost {
    /// Returns the cost of a command on a state.
    pub(crate) fn of(tables: &Tables, command: &Command) -> Result<Self, Excess> {
        let mut cost = Self::default();
        match command {
            Command::Register(one) => Catalog::new(tables).register(&mut cost, one),
            Command::RegisterAll(all) => {
                let mut catalog = Catalog::new(tables);
                all.iter().try_for_each(|one| catalog.register(&mut cost, one))
            }
            Command::Share(share) => {
                let (mut catalog, (registration, _)) = (Catalog::new(tables), tables.expand(share));
                catalog.register(&mut cost, &registration)
            }
            Command::ChangeChecks(body) => {
                body.changes.iter().try_for_each(|change| cost.change_check(tables, change))
            }
            Command::KvChange(change) => cost.change_key(tables, change, false, 0),
            Command::KvCopy(copy) => cost.copy(tables, copy),
            Command::Txn(operations) => return Self::of_txn(tables, operations),
            Command::SessionCreate(session) => {
                // The name is often derived from a key.
                KEY.check("the name", session.name.len())?;
                cost.write((session.node.len() * session.bound_checks().count()) as u64)?;
                cost.charge(session.team(), session.size(), 0, Some(Need::Session));
                cost.put_object((&session.id, OBJECT), session.size(), 0, Some(Need::Session))
            }
            Command::Acl(command) => cost.acl(tables, command),
            Command::PutConfigEntry(put) => {
                let entry = &put.entry;
                let old = tables.config_entries.size_of(&key([entry.kind().as_str(), &entry.name]));
                let need = only_adds_denials(tables, entry).then_some(Need::Denial);
                let new = entry.size();
                cost.charge(entry.team(), new, old, need);
                cost.put_object((&entry.name, DOCUMENT), new, old, need)
            }
            Command::PutIntention(intention) => cost.intention(tables, intention),
            Command::AssignVirtualIps(change) => {
                let service = change.service.clone();
                let manual = change.addresses.clone();
                let new = VirtualIps { service, allocated: None, manual }.size();
                let old = tables.virtual_ips.size_of(&key([&change.service]));
                cost.put_object((&change.service, OBJECT), new, old, None)
            }
            Command::Coordinates(all) => all.iter().try_for_each(|it| {
                SEGMENT.check("the segment", it.segment.len())?;
                let old = tables.coordinates.size_of(&key([&it.node, &it.segment]));
                cost.put_object((&it.node, OBJECT), it.size(), old, None)
            }),
            Command::PreparedQuery(query) => {
                let old = tables.prepared_queries.size_of(&key([&query.id]));
                cost.put_object((&query.name, OBJECT), query.size(), old, None)
            }
            Command::ImportServices(import) => {
                let stored = |name: &str| tables.imported_services.get(&key([&import.name, name]));
                let whole = import.services.iter();
                let whole =
                    whole.map(|it| (it.size(), stored(&it.service).map_or(0, |old| old.size())));
                // The whole result counts as written, so that no service outgrows that limit in
                // steps.
                let changed = import.deltas.iter().filter_map(|it| {
                    let old = stored(&it.added.service)?;
                    Some((old.bytes_after(it)?, old.size()))
                });
                whole.chain(changed).try_for_each(|(new, old)| cost.put(new, old, None))
            }
            Command::PutPeering(put) => {
                let old = tables.peerings.size_of(&key([&put.peering.name]));
                // The new roots of a peer must arrive.
                let need = (old > 0).then_some(Need::Permissions);
                cost.put_object((&put.peering.name, OBJECT), put.peering.size(), old, need)
            }
            // These are single rows, which need no quota.
            Command::PutMeshCa(put) => DOCUMENT.check("the CA", weight(&put.ca)),
            Command::Autopilot(change) => OBJECT.check("the configuration", weight(change)),
            // The work of a deletion is in proportion to what it frees.
            Command::Deregister(_)
            | Command::SessionDestroy { .. }
            | Command::DeleteConfigEntry(_)
            | Command::DeleteIntention(_)
            | Command::PreparedQueryDeletion { .. }
            | Command::DeletePeering(_) => Ok(()),
            // Only the leader proposes these, and existing data must always load.
            Command::ReapTombstones { .. }
            | Command::ReapLockDelays { .. }
            | Command::KvExpire { .. }
            | Command::KvHistory(_)
            | Command::Checkpoint(_)
            | Command::PutDataId(_)
            | Command::NoteConfiguredEntry(_)
            | Command::Restore(_)
            | Command::Migration(_) => Ok(()),
        }?;
        cost.repeatable = Self::uncounted_steps(tables, command);
        Ok(cost)
    }

    /// Returns the cost of a transaction on a state.
    pub(crate) fn of_txn(tables: &Tables, operations: &[TxnOp]) -> Result<Self, Excess> {
        let mut cost = Self::default();
        let mut catalog = Catalog::new(tables);
        let mut keys = 0;
        let mut has_deleted = false;
        let mut deletions = Deletions::default();
        let reads = operations
            .iter()
            .filter_map(|it| if let TxnOp::Read(read) = it { Some(read) } else { None });
        Self::check_trees(tables, reads)?;
        let nodes = operations.iter().filter_map(|operation| match operation {
            TxnOp::Check { check, .. } => Some(&check.node),
            TxnOp::Service { node, .. } => Some(node),
            TxnOp::Read(_) | TxnOp::Kv(_) | TxnOp::Node { .. } => None,
        });
        cost.repeatable = Self::undone_steps(tables, operations) + follower_steps(tables, nodes);
        for operation in operations {
            let spent = deletions.add(tables, operation);
            match operation {
                TxnOp::Read(TxnRead::KvTree { .. }) => cost.work(RESULT_STEPS * (keys + 1)),
                TxnOp::Read(_) => cost.work(RESULT_STEPS),
                TxnOp::Kv(change) => {
                    keys += 1;
                    has_deleted |= matches!(
                        change.verb,
                        KvVerb::Delete | KvVerb::DeleteCas | KvVerb::DeleteTree
                    );
                    cost.change_key(tables, change, has_deleted, spent)
                }
                TxnOp::Node { verb: Delete | DeleteCas, .. }
                | TxnOp::Service { verb: Delete | DeleteCas, .. } => {
                    catalog.note_deletion();
                    Ok(())
                }
                TxnOp::Check { verb: Delete | DeleteCas, check } => {
                    catalog.delete_check(&mut cost, check)
                }
                TxnOp::Node { node, .. } => catalog.put_node(&mut cost, node),
                TxnOp::Service { node, service, .. } => {
                    catalog.put_service(&mut cost, node, service)
                }
                TxnOp::Check { check, .. } => catalog.put_check(&mut cost, check),
            }?;
        }
        Ok(cost)
    }

    /// Returns the steps of the deletions that a transaction can cause. Another operation can fail
    /// and undo them, so that they can be repeated.
    fn undone_steps(tables: &Tables, operations: &[TxnOp]) -> u64 {
        // A session has a row for each of its checks.
        let sessions = tables.sessions.size() / BYTES_PER_STEP
            + ROW_STEPS * (tables.held_locks.len() + tables.prepared_queries.len()) as u64;
        let catalog = ROW_STEPS * (tables.services.len() + tables.checks.len()) as u64 + sessions;
        let steps = operations.iter().map(|operation| match operation {
            TxnOp::Kv(KvChange { verb: KvVerb::DeleteTree, .. }) => {
                ROW_STEPS * tables.kv.len() as u64
            }
            TxnOp::Read(_) | TxnOp::Kv(_) | TxnOp::Service { verb: Set | Cas, .. } => 0,
            // With an ID, it can replace another node.
            TxnOp::Node { verb: Set | Cas, node } if node.id.is_empty() => 0,
            TxnOp::Check { .. } => sessions,
            TxnOp::Node { .. } | TxnOp::Service { .. } => catalog,
        });
        if operations.len() > 1 { steps.max().unwrap_or(0) } else { 0 }
    }

    /// Returns the steps of a command that its cost does not count one by one. Only commands whose
    /// work is counted, or in proportion to what they free, have none.
    fn uncounted_steps(tables: &Tables, command: &Command) -> u64 {
        match command {
            Command::KvChange(_) | Command::Txn(_) => 0,
            Command::Register(one) => follower_steps(tables, [&one.node]),
            Command::RegisterAll(all) => follower_steps(tables, all.iter().map(|it| &it.node)),
            Command::Share(share) => follower_steps(tables, [&share.node]),
            Command::Deregister(it) => {
                Catalog::new(tables).steps_of_check(&it.node, &it.check_id)
                    + follower_steps(tables, [&it.node])
            }
            Command::SessionCreate(session) => follower_steps(tables, [&session.node]),
            Command::SessionDestroy { id } => {
                follower_steps(tables, tables.session(id).map(|it| &it.node))
            }
            Command::KvCopy(_) => ROW_STEPS * tables.kv.len() as u64,
            // Each copies its whole entry, and can search the others.
            Command::PutIntention(_)
            | Command::DeleteIntention(_)
            | Command::PutConfigEntry(_)
            | Command::DeleteConfigEntry(_) => {
                OTHER_STEPS + tables.config_entries.size() / BYTES_PER_STEP
            }
            _ => OTHER_STEPS,
        }
    }

    /// Bounds the work of reading trees that overlap. It assumes that they contain all keys,
    /// because their real sizes would reveal the names of keys that the caller cannot read.
    pub(crate) fn check_trees<'a>(
        tables: &Tables,
        reads: impl Iterator<Item = &'a TxnRead>,
    ) -> Result<(), Excess> {
        let mut prefixes: Vec<&[u8]> = reads
            .filter_map(|it| {
                if let TxnRead::KvTree { prefix } = it { Some(prefix.as_bytes()) } else { None }
            })
            .collect();
        prefixes.sort_unstable();
        let mut enclosing = Vec::<&[u8]>::new();
        let mut overlap = 0_usize;
        for prefix in prefixes {
            while enclosing.last().is_some_and(|it| !prefix.starts_with(it)) {
                enclosing.pop();
            }
            enclosing.push(prefix);
            overlap = overlap.max(enclosing.len());
        }
        REREAD.check(
            "the overlap of these trees",
            overlap.saturating_sub(2).saturating_mul(tables.kv.len()),
        )
    }

    /// Adds a change of a key. Earlier operations may have used `spent` bytes of the space of the
    /// stored key.
    fn change_key(
        &mut self,
        tables: &Tables,
        change: &KvChange,
        has_deleted: bool,
        spent: u64,
    ) -> Result<(), Excess> {
        let length = change.key.len();
        let stored = tables.kv.get(&change.key);
        let mut old = stored.map_or(0, |entry| entry.size());
        let mut new = size::of_key(length, change.value.0.len(), change.ttl > 0);
        let holder = stored.map(|entry| &entry.session).filter(|session| !session.is_empty());
        let need = match change.verb {
            KvVerb::Delete | KvVerb::DeleteCas | KvVerb::DeleteTree => return Ok(()),
            KvVerb::Set | KvVerb::Cas if change.flags == size::SEMAPHORE_FLAGS => {
                Some(Need::Semaphore)
            }
            KvVerb::Set | KvVerb::Cas => {
                // A key that stops being a lock must not keep space that it got from the reserve.
                if stored.is_some_and(|it| it.is_essential() && (has_deleted || it.lock_index == 0))
                {
                    old = 0;
                }
                None
            }
            KvVerb::Lock => {
                let is_known = new <= old && stored.is_some_and(|it| it.lock_index > 0);
                new += size::of_lock(length);
                old += holder.map_or(0, |_| size::of_lock(length));
                Some(if is_known { Need::Holder } else { Need::Lock })
            }
            KvVerb::Unlock => Some(Need::Lock),
        };
        if stored.is_none() {
            KEY.check("the key", length)?;
        }
        let old = old.saturating_sub(spent);
        self.charge(team_of_key(&change.key), new, old, need);
        self.put(new, old, need)
    }

    /// Adds a result of a check. Without space, the check gets a part of the output.
    fn change_check(&mut self, tables: &Tables, change: &CheckChange) -> Result<(), Excess> {
        let Some(stored) = tables.check(&change.node, &change.check_id) else { return Ok(()) };
        let added = match &change.effect {
            CheckEffect::Health(_, output) | CheckEffect::Output(output) => {
                (escaped_len(output) as u64).saturating_sub(size::of_output(stored))
            }
            CheckEffect::Deregister => 0,
        };
        self.add_optional(stored.team(), added);
        self.write(stored.size() + added)
    }

    fn copy(&mut self, tables: &Tables, copy: &KvCopy) -> Result<(), Excess> {
        // A command with more keys changes nothing.
        let scope = CopyScope::of(copy);
        for entry in scope.originals(tables).take(COPIED_KEYS_MAX) {
            let target = scope.target(&entry.key);
            let length = target.len();
            KEY.check("a new key", length)?;
            let size =
                |key, value| size::of_key(key, value, entry.expire_time != Timestamp::default());
            let (team, new) = (team_of_key(&target), size(length, entry.value.0.len()));
            if copy.is_move {
                let old = if team == entry.team() { entry.size() } else { 0 };
                self.charge(team, new, old, None);
                self.put(size(length, 0), size(entry.key.len(), 0), None)?;
            } else {
                // Copies only share their values until the next snapshot is read.
                let stored = tables.kv.get(&target);
                let old = stored.filter(|it| !it.is_essential()).map_or(0, |it| it.size());
                self.charge(team, new, old, None);
                self.put(new, old, None)?;
            }
        }
        // Unlike a deletion, a move can be repeated, and leaves a tombstone each time.
        let folder = size::of_tombstone(copy.prefixes().0.len());
        let key =
            if copy.names_a_key(&copy.from) { size::of_tombstone(copy.from.len()) } else { 0 };
        self.put(if copy.is_move { folder + key } else { 0 }, 0, None)
    }

    fn intention(&mut self, tables: &Tables, intention: &Intention) -> Result<(), Excess> {
        let source = intention.source();
        let name = &intention.destination_name;
        let stored = tables.config_entry(EntryKind::ServiceIntentions, name);
        let old = stored.map_or(0, |entry| entry.size());
        let mut sources = stored.iter().flat_map(|entry| entry.sources());
        let replaced =
            sources.find(|it| it.is_same_service(&source) && it.legacy_id == source.legacy_id);
        let rest = match replaced {
            Some(replaced) => old.saturating_sub(weight(replaced)),
            None => {
                NAME.check("the name of the source", intention.source_name.len())?;
                let empty = intention.new_entry();
                let entry = stored.map_or(&empty, |entry| entry);
                entry.size() + size::of_repeated_in_intention(entry) + ROW
            }
        };
        let (new, need) = (rest + weight(&source), denies(&source).then_some(Need::Denial));
        self.charge(team_of(name), new, old, need);
        self.put_object((name, DOCUMENT), new, old, need)
    }

    fn acl(&mut self, tables: &Tables, command: &AclCommand) -> Result<(), Excess> {
        let acl = &tables.acl;
        let stored = |token: &AclToken| acl.tokens.size_of(&key([&token.accessor_id]));
        if let AclCommand::PutToken(token) = command {
            let need = token.is_essential().then_some(Need::Login);
            self.charge(token.team(), token.size(), stored(token), need);
        }
        let (id, new, old) = match command {
            AclCommand::PutToken(token) if token.is_essential() => {
                return self.put_object(
                    (&token.name, OBJECT),
                    token.size(),
                    stored(token),
                    Some(Need::Login),
                );
            }
            AclCommand::PutToken(it) => (&it.accessor_id, it.size(), stored(it)),
            AclCommand::PutPolicy(it) => (&it.id, it.size(), acl.policies.size_of(&key([&it.id]))),
            AclCommand::PutRole(it) => (&it.id, it.size(), acl.roles.size_of(&key([&it.id]))),
            AclCommand::PutBindingRule(it) => {
                (&it.id, it.size(), acl.binding_rules.size_of(&key([&it.id])))
            }
            AclCommand::PutAuthMethod(it) => {
                (&it.name, it.size(), acl.auth_methods.size_of(&key([&it.name])))
            }
            // It may be the only way to a token that can delete data.
            AclCommand::Bootstrap { token, .. } => {
                self.add_optional(None, token.size());
                return OBJECT.check("the token", token.size());
            }
            AclCommand::DeleteTokens(_)
            | AclCommand::DeletePolicy(_)
            | AclCommand::DeleteRole(_)
            | AclCommand::DeleteBindingRule(_)
            | AclCommand::DeleteAuthMethod(_)
            | AclCommand::ServerSecret(_) => return Ok(()),
        };
        let need = if old > 0 {
            // A longer policy can be the one that takes access away.
            Some(Need::Permissions)
        } else {
            (tables.level >= Level::BASELINE).then_some(Need::NewAclObject)
        };
        self.put_object((id, DOCUMENT), new, old, need)
    }
}

/// Returns the steps for changing the checks that follow the sessions of some nodes.
fn follower_steps<'a>(
    tables: &Tables,
    nodes: impl IntoIterator<Item = &'a model::NodeName>,
) -> u64 {
    if tables.session_followers.iter().next().is_none() {
        return 0;
    }
    let nodes = BTreeSet::from_iter(nodes.into_iter().map(|node| node.to_lowercase()));
    let mut catalog = Catalog::new(tables);
    nodes.iter().map(|node| catalog.steps_of_followers(node)).sum()
}

fn denies(source: &IntentionSource) -> bool {
    source.action == IntentionAction::Deny
}

/// Returns whether an entry has intentions that deny, and no new source among the others.
fn only_adds_denials(tables: &Tables, entry: &ConfigEntry) -> bool {
    fn others(entry: &ConfigEntry) -> BTreeSet<[&String; 3]> {
        let sources = entry.sources().iter().filter(|it| !denies(it));
        sources.map(|it| [&it.name, &it.peer, &it.sameness_group]).collect()
    }
    let stored = tables.config_entry(entry.kind(), &entry.name);
    entry.sources().iter().any(denies)
        && others(entry).is_subset(&stored.map(|it| others(it)).unwrap_or_default())
}
