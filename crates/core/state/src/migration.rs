//! Copy of the state of a running Consul.
//!
//! The leader converts a snapshot of Consul to [`Records`], compares them with the records of the
//! copy, and sends the delta through the log. Each server builds new tables from the result.
//! Objects keep their IDs and indexes. Until the switch, no other command changes the data, so
//! Consul is the only writer.

use std::collections::BTreeSet;
use std::io::{BufReader, Read};
use std::sync::Arc;

use bytes::Bytes;
use model::{Key, MigrationPhase};
use serde::Serialize;

use crate::acl_command::AclCommand;
use crate::command::Command;
use crate::inventory::SnapshotError;
use crate::key::key;
use crate::limits::SWITCH_INDEX_MARGIN;
use crate::migration_step::{Migration, MigrationStep};
use crate::outcome::Outcome;
use crate::radix::{Stamp, Tree};
use crate::restore::Chunks;
use crate::snapshot::{self as record, Snapshot};
use crate::source::Table;
use crate::tables::{Draft, Tables};

/// Everything of a state that is copied, as the records of a snapshot. Coordinates are not, because
/// they change constantly and are measured again. Only one record is encoded at a time.
#[derive(Clone, Copy)]
pub struct Records<'a>(&'a Tables);

/// Type of a snapshot record, and its key in its table.
type Id = (u8, Bytes);

/// Type, key and new content of a changed record; no content removes it. A delta is a list of
/// them. Removals can be at its start, and the rest is sorted by type and key.
type Change = (u8, Bytes, Option<Bytes>);

/// Records, sorted by type and key.
type Sorted<'a> = Box<dyn Iterator<Item = (Id, Vec<u8>)> + 'a>;

impl<'a> Records<'a> {
    /// Returns the records of a snapshot.
    #[must_use]
    pub fn of(snapshot: &'a Snapshot) -> Self {
        Self(snapshot.tables())
    }

    fn sorted(self) -> impl Iterator<Item = (Id, Vec<u8>)> + 'a {
        fn rows<T: Serialize + Stamp + Clone>(kind: u8, table: &Tree<T>) -> Sorted<'_> {
            Box::new(table.pairs().map(move |(at, row)| ((kind, at.into()), encode(row))))
        }
        fn stamps(kind: u8, table: &Tree<u64>) -> Sorted<'_> {
            Box::new(table.pairs().map(move |(at, index)| {
                let body =
                    encode(&record::StampRecord { key: model::Key::new(&*at), index: *index });
                ((kind, at.into()), body)
            }))
        }
        let tables = self.0;
        let services = tables.services.pairs().map(|(at, instance)| {
            let service =
                record::ServiceRef { node: &instance.node.node, service: &instance.service };
            ((record::SERVICE, at.into()), encode(&service))
        });
        let lock_delays = key([Table::LockDelays.name()]);
        let indexes = stamps(record::INDEX, &tables.indexes)
            .filter(move |((_, at), _)| at[..] != lock_delays[..]);
        let autopilot =
            tables.autopilot.iter().map(|it| ((record::AUTOPILOT, Bytes::new()), encode(it)));
        // Each record follows those that it refers to.
        let all: [Sorted<'a>; _] = [
            rows(record::NODE, &tables.nodes),
            Box::new(services),
            rows(record::CHECK, &tables.checks),
            rows(record::KV, &tables.kv),
            stamps(record::TOMBSTONE, &tables.tombstones),
            Box::new(indexes),
            rows(record::SESSION, &tables.sessions),
            rows(record::HELD_LOCK, &tables.held_locks),
            rows(record::PREPARED_QUERY, &tables.prepared_queries),
            rows(record::CONFIG_ENTRY, &tables.config_entries),
            rows(record::MESH_CA, &tables.mesh_ca),
            rows(record::VIRTUAL_IPS, &tables.virtual_ips),
            rows(record::ACL_TOKEN, &tables.acl.tokens),
            rows(record::ACL_POLICY, &tables.acl.policies),
            rows(record::ACL_ROLE, &tables.acl.roles),
            rows(record::ACL_BINDING_RULE, &tables.acl.binding_rules),
            rows(record::ACL_AUTH_METHOD, &tables.acl.auth_methods),
            Box::new(autopilot),
        ];
        all.into_iter().flatten()
    }

    /// Returns the number of records, and their SHA-256 digest in hexadecimal.
    #[must_use]
    pub fn summary(self) -> (u64, String) {
        let mut count = 0;
        let mut digest = model::digest::sha256_context();
        for ((kind, _), body) in self.sorted() {
            count += 1;
            digest.update(&[kind]);
            digest.update(&body);
        }
        (count, model::hex(digest.finish()))
    }

    /// Returns the encoded changes that turn these records into `wanted`; `None` if they are equal.
    #[must_use]
    pub fn delta(self, wanted: Records<'_>) -> Option<Vec<u8>> {
        let mut bytes = vec![rmp::Marker::Array32.to_u8(), 0, 0, 0, 0];
        let mut count = 0_u32;
        let mut add = |(kind, at): Id, body: Option<Vec<u8>>| {
            let change: Change = (kind, at, body.map(Bytes::from));
            bytes.extend(encode(&change));
            count += 1;
        };
        let mut old = self.sorted().peekable();
        for (id, body) in wanted.sorted() {
            while let Some((removed, _)) = old.next_if(|(other, _)| *other < id) {
                add(removed, None);
            }
            if old.next_if(|(other, _)| *other == id).is_none_or(|(_, old)| old != body) {
                add(id, Some(body));
            }
        }
        old.for_each(|(removed, _)| add(removed, None));
        bytes[1..5].copy_from_slice(&count.to_be_bytes());
        bytes.shrink_to_fit();
        (count > 0).then_some(bytes)
    }

    /// Builds the tables that result from a delta. Also returns the types that it changes.
    fn changed_by(self, mut delta: impl Read) -> Result<(Draft, BTreeSet<u8>), SnapshotError> {
        let malformed = |error: rmp_serde::decode::Error| SnapshotError::Malformed {
            number: 0,
            source: msgpack::Error::new(&error.to_string()),
        };
        let mut draft = Draft::default();
        let mut number = 0;
        let mut add = |kind: u8, body: &[u8]| {
            number += 1;
            record::read_record(&mut draft, kind, number - 1, body)
        };
        let mut kinds = BTreeSet::new();
        let mut removed = BTreeSet::new();
        let mut old = self.sorted().peekable();
        let count = rmp::decode::read_array_len(&mut delta);
        for _ in 0..count.map_err(|error| malformed(error.into()))? {
            let (kind, at, body): Change = rmp_serde::from_read(&mut delta).map_err(malformed)?;
            kinds.insert(kind);
            let Some(body) = body else {
                removed.insert((kind, at));
                continue;
            };
            let id = (kind, at);
            while let Some((other, body)) = old.next_if(|(other, _)| *other <= id) {
                if other != id && !removed.remove(&other) {
                    add(other.0, &body)?;
                }
            }
            add(kind, &body)?;
        }
        old.filter(|(id, _)| !removed.contains(id)).try_for_each(|(id, body)| add(id.0, &body))?;
        draft.sort_tombstones();
        draft.join_all();
        Ok((draft, kinds))
    }
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec_named(value).expect("the model serializes into memory without failing")
}

impl Tables {
    /// Returns whether no leader has written anything yet.
    pub(crate) fn is_new(&self) -> bool {
        self.migration.is_none()
            && self.autopilot.is_none()
            && self.len() == 0
            && self.acl.tokens.len() == 0
    }

    /// Returns whether a command may be applied. While Consul owns the data, only the commands of
    /// the migration change it.
    pub(crate) fn admits(&self, command: &Command) -> bool {
        self.migration.is_none_or(|migration| migration.phase == MigrationPhase::Switched)
            || match command {
                Command::Restore(change) => !change.step.is_last(),
                Command::Migration(_)
                | Command::Checkpoint(_)
                | Command::ReapLockDelays { .. }
                | Command::Acl(AclCommand::ServerSecret(_)) => true,
                _ => false,
            }
    }
}

/// Applies a step.
pub(crate) fn apply_step(draft: &mut Draft, index: u64, step: MigrationStep) -> Outcome {
    use MigrationPhase::{Aborted, Following, Switched, Waiting};
    let current = draft.tables.migration.unwrap_or_default();
    let next = match (step, draft.tables.migration.map(|migration| migration.phase)) {
        (MigrationStep::Begin, None) if draft.tables.is_new() => current,
        (MigrationStep::Update { staged, version, source_index }, Some(Waiting | Following))
            if version == current.version && source_index >= current.source_index =>
        {
            if let Err(error) = update(draft, index, staged, source_index) {
                return Outcome::Error(error.to_string());
            }
            Migration { phase: Following, source_index, version: version + 1 }
        }
        (MigrationStep::Abort, Some(Waiting | Following | Aborted)) => {
            Migration { phase: Aborted, ..current }
        }
        (MigrationStep::Resume, Some(Aborted)) => {
            Migration { phase: if current.version == 0 { Waiting } else { Following }, ..current }
        }
        (MigrationStep::Switch { version, source_index }, Some(Following))
            if version == current.version =>
        {
            let next = index.max(source_index.saturating_add(SWITCH_INDEX_MARGIN));
            let mut restored = draft.tables.restored;
            (restored.offset, restored.index) = (restored.offset + (next - index), next);
            (draft.tables.restored, draft.tables.index, draft.tables.staged) =
                (restored, next, None);
            Migration { phase: Switched, source_index, version }
        }
        _ => return Outcome::Bool(false),
    };
    draft.tables.migration = Some(next);
    draft.allocate_configured_virtual_ips(draft.tables.index);
    Outcome::Bool(true)
}

fn update(
    draft: &mut Draft,
    index: u64,
    staged: u64,
    source_index: u64,
) -> Result<(), SnapshotError> {
    let old = &draft.tables;
    let Some(staged) = old.staged.as_ref().filter(|it| it.id == staged) else {
        return Err(SnapshotError::Inconsistent("its changes were replaced by others".to_owned()));
    };
    let (mut new, kinds) = Records(old).changed_by(BufReader::new(Chunks::new(&staged.chunks)))?;
    // Consul's indexes cover these types exactly. For the others, Concord has indexes that Consul
    // lacks.
    let exact = [record::KV, record::TOMBSTONE, record::HELD_LOCK, record::SESSION, record::INDEX];
    let has_exact_indexes = kinds.iter().all(|kind| exact.contains(kind));
    let next = index.max(source_index);
    let tables = &mut new.tables;
    (tables.index, tables.level, tables.history, tables.restored) =
        (next, old.level, old.history, old.restored);
    tables.restored.offset += next - index;
    if !has_exact_indexes {
        tables.restored.index = source_index;
    }
    tables.fencing_offset = old.fencing_offset;
    tables.data_ids = Arc::clone(&old.data_ids);
    tables.lineage = Arc::clone(&old.lineage);
    tables.acl.server_secret.clone_from(&old.acl.server_secret);
    // Consul has lock-delays only in memory. A lock whose session has ended since the last update
    // starts one, unless another session holds it now.
    let copy = new.tables.clone();
    let is_free = |locked: &Key| copy.kv.get(locked).is_none_or(|entry| entry.session.is_empty());
    new.carry_lock_delays(next, old, |held| copy.session(&held.session).is_none(), is_free);
    draft.replace(new);
    Ok(())
}

#[cfg(test)]
mod tests {
    use model::{KvChange, KvVerb, Registration, Session};

    use super::*;
    use crate::{RestoreChange, RestoreStep, Source, Store};

    fn run(store: &mut Store, command: &Command) -> Outcome {
        let index = store.index() + 1 - store.snapshot().tables().restored.offset;
        let outcome = store.apply(index, &command.encode());
        store.publish();
        outcome
    }

    fn step(store: &mut Store, step: MigrationStep) -> bool {
        run(store, &Command::Migration(step)) == Outcome::Bool(true)
    }

    fn set(key: &str) -> Command {
        Command::KvChange(KvChange { key: key.into(), ..KvChange::default() })
    }

    fn records(store: &Store) -> Vec<(Id, Vec<u8>)> {
        Records::of(&store.snapshot()).sorted().collect()
    }

    fn follow(copy: &mut Store, source: &Store) -> bool {
        let version = copy.reader().load().migration().expect("it has begun").version;
        let bytes =
            Records::of(&copy.snapshot()).delta(Records::of(&source.snapshot())).expect("a change");
        for step in [RestoreStep::Begin, RestoreStep::Chunk { number: 0, bytes: bytes.into() }] {
            run(copy, &Command::Restore(RestoreChange { id: 1, step }));
        }
        step(copy, MigrationStep::Update { staged: 1, version, source_index: source.index() })
    }

    /// Returns a source at a high index in which a session holds the key `lock`, and its copy.
    fn following() -> (Store, Store) {
        let mut source = Store::new();
        let mut copy = Store::new();
        source.advance(500);
        let node = Registration {
            node: "n".into(),
            address: "10.0.0.1".into(),
            ..Registration::default()
        };
        let session =
            Session { id: SESSION.into(), node: "n".into(), lock_delay: 9, ..Session::default() };
        let lock = KvChange {
            verb: KvVerb::Lock,
            key: "lock".into(),
            session: SESSION.into(),
            ..KvChange::default()
        };
        for command in [
            Command::Register(node),
            Command::SessionCreate(session),
            Command::KvChange(lock),
            set("a"),
        ] {
            run(&mut source, &command);
        }
        assert!(step(&mut copy, MigrationStep::Begin) && follow(&mut copy, &source));
        (source, copy)
    }

    const SESSION: &str = "11111111-2222-3333-4444-555555555555";

    #[test]
    fn the_copy_follows_changes_and_deletions_with_their_indexes() {
        let (mut source, mut copy) = following();
        run(&mut source, &set("b"));
        run(
            &mut source,
            &Command::KvChange(KvChange {
                verb: KvVerb::Delete,
                key: "a".into(),
                ..KvChange::default()
            }),
        );
        assert!(follow(&mut copy, &source));
        assert_eq!(records(&copy), records(&source));
        assert_eq!(copy.reader().load().index_of(Source::Key(&"b".into())), 505);
    }

    #[test]
    fn removals_can_precede_all_other_changes() {
        let (mut source, copy) = following();
        for command in [set("0"), Command::SessionDestroy { id: SESSION.into() }, set("z")] {
            run(&mut source, &command);
        }
        let old = copy.snapshot();
        let new = source.snapshot();
        assert!(Records::of(&new).sorted().is_sorted());
        let delta = Records::of(&old).delta(Records::of(&new)).expect("a change");
        let mut changes: Vec<Change> = crate::command::decode(&delta).expect("a list");
        changes.sort_by_key(|(.., body)| body.is_some());
        let (draft, _) = Records::of(&old).changed_by(&*encode(&changes)).expect("valid changes");
        assert_eq!(Vec::from_iter(Records(&draft.tables).sorted()), records(&source));
    }

    #[test]
    fn only_the_source_writes_until_the_switch() {
        let (source, mut copy) = following();
        assert_eq!(run(&mut copy, &set("own")), Outcome::Outdated);
        assert_eq!(
            run(&mut copy, &Command::SessionDestroy { id: SESSION.into() }),
            Outcome::Outdated
        );
        assert!(
            !step(&mut copy, MigrationStep::Switch { version: 0, source_index: 504 }),
            "an older copy"
        );
        assert!(step(&mut copy, MigrationStep::Abort));
        assert!(!step(&mut copy, MigrationStep::Switch { version: 1, source_index: 504 }));
        assert_eq!(run(&mut copy, &set("own")), Outcome::Outdated);
        assert!(step(&mut copy, MigrationStep::Resume));
        assert!(step(&mut copy, MigrationStep::Switch { version: 1, source_index: 504 }));
        assert!(copy.reader().load().index_of(Source::Key(&"a".into())) > source.index());
        let watches = copy.reader().load().watches(Source::Key(&"own".into()));
        assert!(!watches.any_fired(), "blocking queries wait again");
        assert_eq!(run(&mut copy, &set("own")), Outcome::Bool(true));
        assert!(watches.any_fired());
        assert!(
            !follow(&mut copy, &source) && !step(&mut copy, MigrationStep::Abort),
            "the switch is final"
        );
    }

    #[test]
    fn a_cluster_with_data_cannot_begin_and_an_older_source_is_refused() {
        let (mut source, mut copy) = following();
        assert!(!step(&mut source, MigrationStep::Begin));
        assert!(!follow(&mut copy, &Store::new()));
    }

    #[test]
    fn a_session_that_ends_in_the_source_starts_its_lock_delay() {
        let (mut source, mut copy) = following();
        run(&mut source, &Command::SessionDestroy { id: SESSION.into() });
        assert!(follow(&mut copy, &source));
        let delays: Vec<_> = copy
            .reader()
            .load()
            .lock_delays()
            .map(|delay| (delay.key.clone(), delay.nanos))
            .collect();
        assert_eq!(delays, [("lock".into(), 9)]);
        assert_eq!(records(&copy), records(&source));
    }
}
