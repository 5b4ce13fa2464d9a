//! Application of commands. It is deterministic: the same command at the same index changes the
//! state in the same way on each server.

mod acl;
mod catalog;
mod coordinate;
pub(crate) mod kv;
mod prepared_query;
mod restore;
mod session;
mod shared;
mod txn;

use model::{EntryKind, Intention, Timestamp};

pub(crate) use catalog::apply_register;
pub(crate) use restore::follow_plan;
pub(crate) use txn::{apply_operation, is_deletion, read_all, registration_of};

use crate::authorization::Authorization;
use crate::command::{Command, CommandError, DeleteIntention};
use crate::cost::Cost;
use crate::key::key;
use crate::level::Level;
use crate::outcome::Outcome;
use crate::quota::Quota;
use crate::tables::{Draft, Full, Grant, Tables};

/// Applies a command. It returns an outcome for any input and never panics.
pub(crate) fn apply(draft: &mut Draft, index: u64, bytes: &[u8]) -> Outcome {
    let index = index + draft.tables.restored.offset;
    draft.tables.index = draft.tables.index.max(index);
    match Command::decode(bytes) {
        Ok(command) if !draft.tables.admits(&command) => Outcome::Outdated,
        Ok(command) => {
            draft.set_time(Timestamp::default());
            draft.proposed = draft.tables.history_time(bytes);
            // Before the authorization, which tries the command.
            if !admit(draft, &command, Quota::split(bytes).0) {
                return Outcome::Outdated;
            }
            match Authorization::decode(bytes) {
                Some(Err(error)) => {
                    Outcome::Error(format!("the authorization cannot be decoded: {error}"))
                }
                Some(Ok(authorization)) if !authorization.holds(&draft.tables, &command) => {
                    Outcome::Outdated
                }
                Some(Ok(_)) | None => {
                    let outcome = apply_noting_intentions(draft, index, command);
                    draft.start_history_times(bytes);
                    outcome
                }
            }
        }
        Err(CommandError::Ignorable(_)) => Outcome::Skipped,
        Err(error) => Outcome::Error(error.to_string()),
    }
}

/// Returns whether the cost of a command is still within the limits, and prepares the draft for it.
fn admit(draft: &mut Draft, command: &Command, quota: Option<Quota>) -> bool {
    draft.full = Full::default();
    let Some(quota) = quota else { return true };
    let Ok(cost) = Cost::of(&draft.tables, command) else { return false };
    draft.full = cost.without_space_for_checks(&draft.tables, quota);
    cost.check_quota(&draft.tables, quota).is_ok()
}

/// Applies a command, and records the intentions that it revokes.
fn apply_noting_intentions(draft: &mut Draft, index: u64, command: Command) -> Outcome {
    let entry = |name: String| {
        let old = draft.tables.config_entry(EntryKind::ServiceIntentions, &name).cloned();
        (name, old)
    };
    let before = Vec::from_iter(destinations(&draft.tables, &command).into_iter().map(entry));
    let outcome = apply_command(draft, index, command);
    for (name, old) in before {
        draft.note_intentions(index, &name, old.as_deref());
    }
    outcome
}

/// Returns the services whose intentions a command can change.
fn destinations(tables: &Tables, command: &Command) -> Vec<String> {
    let is_of_intentions = |kind| kind == EntryKind::ServiceIntentions;
    let (name, id) = match command {
        Command::PutConfigEntry(it) if is_of_intentions(it.entry.kind()) => {
            (it.entry.name.to_string(), "")
        }
        Command::DeleteConfigEntry(it) if is_of_intentions(it.kind) => (it.name.clone(), ""),
        Command::PutIntention(it) => (it.destination_name.clone(), &*it.id),
        Command::DeleteIntention(it) => (it.destination_name.clone(), &*it.id),
        _ => return Vec::new(),
    };
    let stored = Some(id).filter(|id| !id.is_empty()).and_then(|id| tables.intention(id));
    std::iter::once(name).chain(stored.map(|it| it.destination_name)).collect()
}

fn apply_command(draft: &mut Draft, index: u64, command: Command) -> Outcome {
    match command {
        Command::Register(registration) => {
            Outcome::from_result(apply_register(draft, index, registration))
        }
        Command::Deregister(deregistration) => {
            catalog::apply_deregister(draft, index, &deregistration);
            Outcome::Bool(true)
        }
        Command::KvChange(change) => kv::apply_kv(draft, index, change),
        Command::RegisterAll(registrations) => {
            // The registrations are independent of each other. The response contains the first
            // error.
            let mut result = Ok(true);
            for registration in registrations {
                result = result.and(apply_register(draft, index, registration));
            }
            Outcome::from_result(result)
        }
        Command::Acl(command) => acl::apply_acl(draft, index, command),
        Command::ReapTombstones { index } => {
            draft.reap_tombstones(index);
            Outcome::Bool(true)
        }
        Command::SessionCreate(session) => {
            Outcome::from_result(session::apply_create(draft, index, session))
        }
        Command::SessionDestroy { id } => {
            draft.invalidate_session(index, &id);
            Outcome::Bool(true)
        }
        Command::ReapLockDelays { index } => {
            draft.reap_lock_delays(index);
            Outcome::Bool(true)
        }
        Command::KvExpire { until, max } => {
            draft.set_time(until);
            draft.expire_keys(index, until, usize::try_from(max).unwrap_or(usize::MAX));
            Outcome::Bool(true)
        }
        Command::KvCopy(copy) => Outcome::from_result(kv::apply_copy(draft, index, &copy)),
        Command::KvHistory(limits) => {
            draft.limit_history(index, limits);
            Outcome::Bool(true)
        }
        Command::Txn(operations) => Outcome::Txn(txn::apply_txn(draft, index, operations)),
        Command::Autopilot(change) => Outcome::Bool(draft.put_autopilot(index, change)),
        Command::Restore(change) => {
            Outcome::from_result(restore::apply_restore(draft, index, change))
        }
        Command::PutConfigEntry(body) => {
            Outcome::Bool(draft.put_config_entry(index, body.entry, body.cas))
        }
        Command::DeleteConfigEntry(it) => delete_entry(draft, index, &it),
        Command::PutIntention(intention) => {
            Outcome::from_result(draft.put_intention(index, &intention))
        }
        Command::DeleteIntention(DeleteIntention { id, source_name, destination_name }) => {
            let wanted = Intention { id, source_name, destination_name, ..Intention::default() };
            Outcome::from_result(draft.delete_intention(index, &wanted))
        }
        Command::PutMeshCa(body) => {
            Outcome::Bool(draft.put_mesh_ca(index, body.ca, body.expected_index))
        }
        Command::AssignVirtualIps(change) => Outcome::Bool(draft.assign_virtual_ips(index, change)),
        Command::Coordinates(coordinates) => {
            coordinate::apply_coordinates(draft, index, coordinates);
            Outcome::Bool(true)
        }
        Command::PreparedQuery(query) => {
            Outcome::from_result(prepared_query::apply_query(draft, index, query))
        }
        Command::PreparedQueryDeletion { id } => delete_query(draft, index, &id),
        Command::PutPeering(body) => {
            Outcome::Bool(draft.put_peering(index, body.peering, body.expected_index))
        }
        Command::DeletePeering(body) => delete_peering(draft, index, &body),
        Command::NoteConfiguredEntry(entry) => note_configured_entry(draft, index, &entry),
        Command::Share(share) => shared::apply_share(draft, index, &share),
        Command::ChangeChecks(body) => shared::apply_changes(draft, index, body.changes),
        Command::Checkpoint(level) => raise_level(draft, index, level),
        Command::PutDataId(body) => put_data_id(draft, body),
        Command::Migration(step) => crate::migration::apply_step(draft, index, step),
        Command::ImportServices(body) => Outcome::Bool(draft.import_services(index, body)),
    }
}

fn delete_entry(draft: &mut Draft, index: u64, body: &crate::DeleteConfigEntry) -> Outcome {
    let old = draft.tables.config_entry(body.kind, &body.name).cloned();
    let is_deleted = draft.delete_config_entry(index, body.kind, &body.name, body.cas);
    // Intentions are recorded one by one.
    if let Some(old) = old.filter(|_| is_deleted && body.kind != EntryKind::ServiceIntentions) {
        draft.note_deletion(index, Grant::Entry(&old));
    }
    Outcome::Bool(is_deleted)
}

fn delete_query(draft: &mut Draft, index: u64, id: &str) -> Outcome {
    if let Some(old) = draft.tables.prepared_queries.get(&key([id])).cloned() {
        draft.note_deletion(index, Grant::Query(&old));
    }
    draft.delete_prepared_query(index, id);
    Outcome::Bool(true)
}

fn delete_peering(draft: &mut Draft, index: u64, body: &crate::DeletePeering) -> Outcome {
    if let Some(old) = draft.tables.peering(&body.name).filter(|it| it.id == body.id).cloned() {
        draft.revoke(index, Grant::Peering(&old));
    }
    draft.delete_peering(index, &body.name, &body.id);
    Outcome::Bool(true)
}

fn put_data_id(draft: &mut Draft, body: crate::PutDataId) -> Outcome {
    let ids = &mut draft.tables.data_ids;
    let is_expected = ids.get(&body.datacenter).copied().unwrap_or_default() == body.expected;
    if is_expected {
        std::sync::Arc::make_mut(ids).insert(body.datacenter, body.id);
    }
    Outcome::Bool(is_expected)
}

fn note_configured_entry(draft: &mut Draft, index: u64, entry: &crate::ConfiguredEntry) -> Outcome {
    draft.note_configured_entry(index, entry.kind, &entry.name);
    Outcome::Bool(true)
}

fn raise_level(draft: &mut Draft, index: u64, level: Level) -> Outcome {
    if level > draft.tables.level {
        if level >= Level::REVOCATIONS && draft.tables.level < Level::REVOCATIONS {
            draft.begin_revocations(index);
        }
        if level >= Level::FENCING_OFFSET && draft.tables.level < Level::FENCING_OFFSET {
            draft.tables.forget_reaped();
        }
        draft.tables.level = level;
        draft.allocate_configured_virtual_ips(index);
    }
    Outcome::Bool(true)
}
