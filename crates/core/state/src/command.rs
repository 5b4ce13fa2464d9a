//! Commands in the Raft log. Format: `[level u8][type u8][MessagePack map]`.
//!
//! Existing type numbers never change. Servers skip unknown types with the high bit set. Any other
//! unknown type and an unknown level result in an error that changes nothing. Missing fields get
//! default values, and unknown fields are ignored, so a command with a new type, field or meaning
//! needs a new [`Level`].

use model::{
    AutopilotChange, ConfigEntry, DataId, Deregistration, EntryKind, ImportedService, Intention,
    KvChange, KvCopy, KvHistoryLimits, MeshCa, NodeCoordinate, Peering, PreparedQuery,
    Registration, ServiceName, Session, SessionId, Timestamp, TxnOp, VirtualIpChange,
};
use serde::{Deserialize, Serialize};

use crate::acl_command::AclCommand;
use crate::level::Level;
use crate::limits::NESTING_MAX;
use crate::migration_step::MigrationStep;
use crate::restore::{RestoreChange, RestoreStep};
use crate::service_delta::ServiceDelta;
use crate::shared_command::{CheckChanges, Share};

/// Initial buffer size, in bytes. It is sufficient for most commands and avoids repeated
/// allocations.
const ENCODED_USUAL: usize = 256;
/// Length of the level and the type of a command.
pub(crate) const HEADER: usize = 2;
/// Bit that marks types which may be skipped.
const IGNORABLE: u8 = 0x80;

const REGISTER: u8 = 1;
const DEREGISTER: u8 = 2;
const KV_CHANGE: u8 = 3;
const REGISTER_ALL: u8 = 4;
const REAP_TOMBSTONES: u8 = 5;
const SHARE: u8 = 6;
const CHANGE_CHECKS: u8 = 7;
const SESSION_CREATE: u8 = 10;
const SESSION_DESTROY: u8 = 11;
const REAP_LOCK_DELAYS: u8 = 12;
const TXN: u8 = 15;
const AUTOPILOT: u8 = 56;
const KV_COPY: u8 = 58;
const KV_EXPIRE: u8 = 59;
const KV_HISTORY: u8 = 60;
const RESTORE: u8 = 63;
const COORDINATES: u8 = 20;
const PREPARED_QUERY: u8 = 22;
const PREPARED_QUERY_DELETION: u8 = 23;

const PUT_CONFIG_ENTRY: u8 = 26;
const DELETE_CONFIG_ENTRY: u8 = 27;
const NOTE_CONFIGURED_ENTRY: u8 = 28;
const PUT_INTENTION: u8 = 30;
const DELETE_INTENTION: u8 = 31;
const PUT_MESH_CA: u8 = 32;
const ASSIGN_VIRTUAL_IPS: u8 = 33;

const PUT_PEERING: u8 = 70;
const DELETE_PEERING: u8 = 71;
const IMPORT_SERVICES: u8 = 72;

const CHECKPOINT: u8 = 80;
const PUT_DATA_ID: u8 = 81;
const MIGRATION: u8 = 82;

const ELECTION: u8 = IGNORABLE | 1;

/// Change of the replicated state.
#[derive(Clone, Debug, PartialEq)]
#[expect(
    clippy::large_enum_variant,
    reason = "one value per applied command; boxing would cost more than the copy"
)]
pub enum Command {
    /// Register a node, service and checks. Either everything is written or nothing.
    Register(Registration),
    /// Deregister a service, or else a check, or else a node.
    Deregister(Deregistration),
    /// Change a key.
    KvChange(KvChange),
    /// Apply several registrations in order, each completely or not at all.
    RegisterAll(Vec<Registration>),
    /// Delete the tombstones of keys that were deleted up to this index.
    ReapTombstones {
        /// Highest index to delete.
        index: u64,
    },
    /// Create a session.
    SessionCreate(Session),
    /// Destroy a session, either on request or because it has expired.
    SessionDestroy {
        /// ID of the session. It may be unknown.
        id: SessionId,
    },
    /// Delete the lock-delays that started up to this index.
    ReapLockDelays {
        /// Highest index to delete.
        index: u64,
    },
    /// Copy or move the keys under a prefix.
    KvCopy(KvCopy),
    /// Delete expired keys.
    KvExpire {
        /// Latest expiration time of the keys to delete.
        until: Timestamp,
        /// Maximum number of keys to delete, starting with the earliest expiration time.
        max: u32,
    },
    /// Set the limits of the key history.
    KvHistory(KvHistoryLimits),
    /// Execute a transaction: either all operations or none.
    Txn(Vec<TxnOp>),
    /// Change the autopilot configuration.
    Autopilot(AutopilotChange),
    /// Execute a step of a restore, which replaces the whole state with the state in a snapshot.
    Restore(RestoreChange),
    /// Change the ACL system.
    Acl(AclCommand),
    /// Write a config entry.
    PutConfigEntry(PutConfigEntry),
    /// Delete a config entry.
    DeleteConfigEntry(DeleteConfigEntry),
    /// Record that an entry of `config_entries.bootstrap` has existed, so that it stays deleted.
    NoteConfiguredEntry(ConfiguredEntry),
    /// Write an intention. It replaces the one with the same ID or, without an ID, the one between
    /// the same services.
    PutIntention(Intention),
    /// Delete an intention.
    DeleteIntention(DeleteIntention),
    /// Replace the Connect CA, unless it was changed concurrently.
    PutMeshCa(PutMeshCa),
    /// Assign virtual addresses to a service.
    AssignVirtualIps(VirtualIpChange),
    /// Update the coordinates of nodes. Unknown nodes are ignored.
    Coordinates(Vec<NodeCoordinate>),
    /// Create a prepared query, or replace the one with the same ID.
    PreparedQuery(PreparedQuery),
    /// Delete a prepared query.
    PreparedQueryDeletion {
        /// ID of the query.
        id: String,
    },
    /// Write a peering, unless it was changed concurrently.
    PutPeering(PutPeering),
    /// Delete a peering and all services that were imported over it.
    DeletePeering(DeletePeering),
    /// Update and remove services that were imported over a peering.
    ImportServices(ImportServices),
    /// Raise the level of the cluster to this one. Each server also computes a digest of its state.
    Checkpoint(Level),
    /// Record the identity of the data of this datacenter, or of one from which it replicates.
    PutDataId(PutDataId),
    /// Execute a step of a migration from Consul.
    Migration(MigrationStep),
    /// Write a shared registration.
    Share(Share),
    /// Store the results of checks that the cluster runs.
    ChangeChecks(CheckChanges),
}

/// Reason why this server cannot apply a command.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The command is shorter than two bytes.
    #[error("the command is cut off")]
    CutOff,
    /// The command has a newer format.
    #[error("unknown command version {0}: upgrade this server")]
    UnknownVersion(u8),
    /// The command has a newer type and must not be skipped.
    #[error("unknown command type {0}: upgrade this server")]
    UnknownType(u8),
    /// The command has a newer type and may be skipped.
    #[error("unknown command type {0}, which may be skipped")]
    Ignorable(u8),
    /// The body cannot be decoded.
    #[error("the command of type {kind} cannot be decoded: {source}")]
    Malformed {
        /// Type of the command.
        kind: u8,
        /// Cause of the error.
        source: msgpack::Error,
    },
}

/// Maximum size of the last command of a restore with its origin, in bytes. Larger restore commands
/// of the first level are chunks, which are applied quickly and do not have to be decoded first.
const RESTORE_FINISH_BYTES_MAX: usize = 512;
/// Body of [`Command::PutConfigEntry`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PutConfigEntry {
    /// Config entry.
    pub entry: ConfigEntry,
    /// If set, only write the entry if its `ModifyIndex` matches; 0 requires that it does not
    /// exist.
    #[serde(default)]
    pub cas: Option<u64>,
}

/// Body of [`Command::DeleteConfigEntry`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DeleteConfigEntry {
    /// Kind of the entry.
    pub kind: EntryKind,
    /// Name of the entry.
    pub name: String,
    /// If set, only delete the entry if its `ModifyIndex` matches; 0 never matches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cas: Option<u64>,
}

/// Body of [`Command::NoteConfiguredEntry`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ConfiguredEntry {
    /// Kind of the entry.
    pub kind: EntryKind,
    /// Name of the entry.
    pub name: String,
}

/// Body of [`Command::DeleteIntention`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeleteIntention {
    /// ID of the intention; empty to identify it by source and destination.
    pub id: String,
    /// Name of the source, if there is no ID.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub source_name: String,
    /// Name of the destination, if there is no ID.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub destination_name: String,
}

/// Body of [`Command::PutDataId`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PutDataId {
    /// Name of the datacenter.
    pub datacenter: String,
    /// New identity.
    pub id: DataId,
    /// Identity that is replaced. Nothing changes if another one is recorded.
    pub expected: DataId,
}

/// Body of [`Command::PutMeshCa`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PutMeshCa {
    /// New state of the Connect CA. Its indexes are set when the command is applied.
    pub ca: MeshCa,
    /// Expected `ModifyIndex` of the current state; 0 if there must be none.
    pub expected_index: u64,
}

/// Body of [`Command::PutPeering`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PutPeering {
    /// Peering. Its indexes are set when the command is applied.
    pub peering: Peering,
    /// Expected `ModifyIndex` of the peering with this name; 0 if it must not exist.
    pub expected_index: u64,
}

/// Body of [`Command::DeletePeering`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeletePeering {
    /// Name of the peering.
    pub name: String,
    /// ID of the peering. A newer peering with the same name is not deleted.
    pub id: String,
}

/// Body of [`Command::ImportServices`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportServices {
    /// Name of the peering.
    pub name: String,
    /// ID of the peering.
    pub id: String,
    /// Services with all their instances, which replace the previously imported ones.
    pub services: Vec<ImportedService>,
    /// Services that are no longer exported.
    pub removed: Vec<ServiceName>,
    /// Changes of other services. Those that do not fit the stored version are skipped.
    #[serde(rename = "differences", skip_serializing_if = "Vec::is_empty")]
    pub deltas: Vec<ServiceDelta>,
}

#[derive(Serialize, Deserialize)]
#[serde(default)]
#[derive(Default)]
struct RegisterAllBody {
    registrations: Vec<Registration>,
}

#[derive(Serialize, Deserialize)]
#[serde(default)]
#[derive(Default)]
struct ReapTombstonesBody {
    index: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(default)]
#[derive(Default)]
struct SessionDestroyBody {
    id: SessionId,
}

#[derive(Serialize, Deserialize)]
#[serde(default)]
#[derive(Default)]
struct CoordinatesBody {
    coordinates: Vec<NodeCoordinate>,
}

#[derive(Serialize, Deserialize)]
#[serde(default)]
#[derive(Default)]
struct ReapLockDelaysBody {
    index: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(default)]
#[derive(Default)]
struct KvExpireBody {
    until: Timestamp,
    max: u32,
}

#[derive(Serialize, Deserialize)]
#[serde(default)]
#[derive(Default)]
struct TxnBody {
    operations: Vec<TxnOp>,
}

#[derive(Serialize, Deserialize)]
#[serde(default)]
#[derive(Default)]
struct PreparedQueryDeletionBody {
    id: String,
}

#[derive(Serialize, Deserialize)]
struct MigrationBody {
    step: MigrationStep,
}

#[derive(Serialize, Deserialize)]
struct ElectionBody {
    leader: String,
}

#[derive(Serialize)]
struct EmptyBody {}

impl Command {
    /// Returns the level that a server needs to apply the command. It may depend on the fields that
    /// are set.
    #[must_use]
    pub fn level(&self) -> Level {
        match self {
            Self::PutConfigEntry(put) if put.entry.body.has_route_extensions() => {
                Level::ROUTE_EXTENSIONS
            }
            Self::KvCopy(copy) if copy.is_by_segment => Level::SEGMENT_COPIES,
            Self::Restore(RestoreChange { step: RestoreStep::Replace(plan), .. }) => plan.level(),
            Self::Restore(RestoreChange {
                step: RestoreStep::Original { .. } | RestoreStep::TakeOver,
                ..
            }) => Level::REVOCATIONS,
            Self::Register(_)
            | Self::Deregister(_)
            | Self::KvChange(_)
            | Self::RegisterAll(_)
            | Self::ReapTombstones { .. }
            | Self::SessionCreate(_)
            | Self::SessionDestroy { .. }
            | Self::ReapLockDelays { .. }
            | Self::KvCopy(_)
            | Self::KvExpire { .. }
            | Self::KvHistory(_)
            | Self::Txn(_)
            | Self::Autopilot(_)
            | Self::Restore(_)
            | Self::Acl(_)
            | Self::PutConfigEntry(_)
            | Self::DeleteConfigEntry(_)
            | Self::PutIntention(_)
            | Self::DeleteIntention(_)
            | Self::PutMeshCa(_)
            | Self::AssignVirtualIps(_)
            | Self::Coordinates(_)
            | Self::PreparedQuery(_)
            | Self::PreparedQueryDeletion { .. }
            | Self::PutPeering(_)
            | Self::DeletePeering(_)
            | Self::ImportServices(_)
            | Self::PutDataId(_)
            | Self::NoteConfiguredEntry(_) => Level::FIRST,
            Self::Share(_) | Self::ChangeChecks(_) | Self::Migration(_) => Level::BASELINE,
            Self::Checkpoint(level) => *level,
        }
    }

    /// Returns the log entry with which a new leader announces its node name to the observers of
    /// all stores. Servers of all versions skip it otherwise.
    #[must_use]
    pub fn encode_election(leader: &str) -> Vec<u8> {
        encode(ELECTION, &ElectionBody { leader: leader.to_owned() })
    }

    /// Returns the leader in an entry of [`Self::encode_election`]; `None` for other entries.
    pub(crate) fn elected_leader(bytes: &[u8]) -> Option<String> {
        let [_, ELECTION, body @ ..] = bytes else { return None };
        decode::<ElectionBody>(body).ok().map(|body| body.leader)
    }

    /// Returns whether an encoded command is a checkpoint.
    #[must_use]
    pub fn is_checkpoint(bytes: &[u8]) -> bool {
        bytes.get(1) == Some(&CHECKPOINT)
    }

    /// Encodes the command for the log.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = match self {
            Self::Register(body) => encode(REGISTER, body),
            Self::Deregister(body) => encode(DEREGISTER, body),
            Self::KvChange(body) => encode(KV_CHANGE, body),
            Self::RegisterAll(body) => {
                encode(REGISTER_ALL, &RegisterAllRef { registrations: body })
            }
            Self::Acl(command) => command.encode(),
            Self::ReapTombstones { index } => {
                encode(REAP_TOMBSTONES, &ReapTombstonesBody { index: *index })
            }
            Self::SessionCreate(body) => encode(SESSION_CREATE, body),
            Self::SessionDestroy { id } => {
                encode(SESSION_DESTROY, &SessionDestroyBody { id: id.clone() })
            }
            Self::ReapLockDelays { index } => {
                encode(REAP_LOCK_DELAYS, &ReapLockDelaysBody { index: *index })
            }
            Self::KvCopy(copy) => encode(KV_COPY, copy),
            Self::KvExpire { until, max } => {
                encode(KV_EXPIRE, &KvExpireBody { until: *until, max: *max })
            }
            Self::KvHistory(limits) => encode(KV_HISTORY, limits),
            Self::Txn(operations) => encode(TXN, &TxnRef { operations }),
            Self::Autopilot(body) => encode(AUTOPILOT, body),
            Self::Restore(body) => encode(RESTORE, body),
            Self::PutConfigEntry(body) => encode(PUT_CONFIG_ENTRY, body),
            Self::DeleteConfigEntry(body) => encode(DELETE_CONFIG_ENTRY, body),
            Self::NoteConfiguredEntry(body) => encode(NOTE_CONFIGURED_ENTRY, body),
            Self::PutIntention(body) => encode(PUT_INTENTION, body),
            Self::DeleteIntention(body) => encode(DELETE_INTENTION, body),
            Self::PutMeshCa(body) => encode(PUT_MESH_CA, body),
            Self::AssignVirtualIps(body) => encode(ASSIGN_VIRTUAL_IPS, body),
            Self::Coordinates(body) => encode(COORDINATES, &CoordinatesRef { coordinates: body }),
            Self::PreparedQuery(body) => encode(PREPARED_QUERY, body),
            Self::PreparedQueryDeletion { id } => {
                encode(PREPARED_QUERY_DELETION, &PreparedQueryDeletionBody { id: id.clone() })
            }
            Self::PutPeering(body) => encode(PUT_PEERING, body),
            Self::DeletePeering(body) => encode(DELETE_PEERING, body),
            Self::ImportServices(body) => encode(IMPORT_SERVICES, body),
            Self::PutDataId(body) => encode(PUT_DATA_ID, body),
            Self::Migration(step) => encode(MIGRATION, &MigrationBody { step: *step }),
            Self::Share(body) => encode(SHARE, body),
            Self::ChangeChecks(body) => encode(CHANGE_CHECKS, body),
            Self::Checkpoint(_) => encode(CHECKPOINT, &EmptyBody {}),
        };
        bytes[0] = self.level().0;
        bytes
    }

    /// Returns whether applying the command can take seconds and should not block other tasks.
    #[must_use]
    pub fn takes_long(bytes: &[u8]) -> bool {
        let is_finish =
            |bytes| matches!(Self::decode(bytes), Ok(Self::Restore(it)) if it.step.is_last());
        bytes.get(1) == Some(&MIGRATION)
            || bytes.get(1) == Some(&RESTORE)
                && (bytes.len() < RESTORE_FINISH_BYTES_MAX || Level::of(bytes) > Level::FIRST)
                && is_finish(bytes)
    }

    /// Returns whether an encoded command is a step of a restore.
    #[must_use]
    pub fn is_restore(bytes: &[u8]) -> bool {
        bytes.get(1) == Some(&RESTORE)
    }

    /// Returns Consul's name for the change in an encoded command, for metrics.
    #[must_use]
    pub fn noun(bytes: &[u8]) -> &'static str {
        match bytes.get(1).copied().unwrap_or_default() {
            REGISTER | REGISTER_ALL | SHARE | CHANGE_CHECKS => "register",
            DEREGISTER => "deregister",
            KV_CHANGE | KV_COPY | KV_EXPIRE | KV_HISTORY => "kvs",
            REAP_TOMBSTONES => "tombstone",
            SESSION_CREATE | SESSION_DESTROY | REAP_LOCK_DELAYS => "session",
            TXN => "txn",
            COORDINATES => "coordinate.batch-update",
            PREPARED_QUERY | PREPARED_QUERY_DELETION => "prepared-query",
            PUT_CONFIG_ENTRY | DELETE_CONFIG_ENTRY => "config_entry",
            PUT_INTENTION | DELETE_INTENTION => "intention",
            PUT_MESH_CA => "ca",
            ASSIGN_VIRTUAL_IPS => "virtual-ip",
            AUTOPILOT => "autopilot",
            RESTORE | MIGRATION => "restore",
            PUT_PEERING | DELETE_PEERING | IMPORT_SERVICES => "peering",
            kind if AclCommand::is_kind(kind) => "acl",
            _ => "other",
        }
    }

    /// Decodes a command from the log.
    ///
    /// # Errors
    /// Returns an error if the data is not a valid command, or one of a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Self, CommandError> {
        let &[version, kind, ref body @ ..] = bytes else { return Err(CommandError::CutOff) };
        if !(Level::FIRST..=Level::SUPPORTED).contains(&Level(version)) {
            return Err(CommandError::UnknownVersion(version));
        }
        let command = match kind {
            REGISTER => decode(body).map(Self::Register),
            DEREGISTER => decode(body).map(Self::Deregister),
            KV_CHANGE => decode(body).map(Self::KvChange),
            REGISTER_ALL => {
                decode(body).map(|body: RegisterAllBody| Self::RegisterAll(body.registrations))
            }
            REAP_TOMBSTONES => decode(body)
                .map(|body: ReapTombstonesBody| Self::ReapTombstones { index: body.index }),
            SESSION_CREATE => decode(body).map(Self::SessionCreate),
            SESSION_DESTROY => {
                decode(body).map(|body: SessionDestroyBody| Self::SessionDestroy { id: body.id })
            }
            REAP_LOCK_DELAYS => decode(body)
                .map(|body: ReapLockDelaysBody| Self::ReapLockDelays { index: body.index }),
            KV_COPY => decode(body).map(Self::KvCopy),
            KV_EXPIRE => {
                decode(body).map(|KvExpireBody { until, max }| Self::KvExpire { until, max })
            }
            KV_HISTORY => decode(body).map(Self::KvHistory),
            TXN => decode(body).map(|body: TxnBody| Self::Txn(body.operations)),
            AUTOPILOT => decode(body).map(Self::Autopilot),
            RESTORE => decode(body).map(Self::Restore),
            _ if AclCommand::is_kind(kind) => AclCommand::decode(kind, body).map(Self::Acl),
            PUT_CONFIG_ENTRY => decode(body).map(Self::PutConfigEntry),
            DELETE_CONFIG_ENTRY => decode(body).map(Self::DeleteConfigEntry),
            NOTE_CONFIGURED_ENTRY => decode(body).map(Self::NoteConfiguredEntry),
            PUT_INTENTION => decode(body).map(Self::PutIntention),
            DELETE_INTENTION => decode(body).map(Self::DeleteIntention),
            PUT_MESH_CA => decode(body).map(Self::PutMeshCa),
            ASSIGN_VIRTUAL_IPS => decode(body).map(Self::AssignVirtualIps),
            COORDINATES => {
                decode(body).map(|body: CoordinatesBody| Self::Coordinates(body.coordinates))
            }
            PREPARED_QUERY => decode(body).map(Self::PreparedQuery),
            PREPARED_QUERY_DELETION => decode(body)
                .map(|body: PreparedQueryDeletionBody| Self::PreparedQueryDeletion { id: body.id }),
            PUT_PEERING => decode(body).map(Self::PutPeering),
            DELETE_PEERING => decode(body).map(Self::DeletePeering),
            IMPORT_SERVICES => decode(body).map(Self::ImportServices),
            PUT_DATA_ID => decode(body).map(Self::PutDataId),
            MIGRATION => decode(body).map(|body: MigrationBody| Self::Migration(body.step)),
            SHARE => decode(body).map(Self::Share),
            CHANGE_CHECKS => decode(body).map(Self::ChangeChecks),
            CHECKPOINT => Ok(Self::Checkpoint(Level(version))),
            _ if kind & IGNORABLE != 0 => return Err(CommandError::Ignorable(kind)),
            _ => return Err(CommandError::UnknownType(kind)),
        };
        command.map_err(|source| CommandError::Malformed { kind, source })
    }
}

#[derive(Serialize)]
struct RegisterAllRef<'a> {
    registrations: &'a [Registration],
}

#[derive(Serialize)]
struct TxnRef<'a> {
    operations: &'a [TxnOp],
}

#[derive(Serialize)]
struct CoordinatesRef<'a> {
    coordinates: &'a [NodeCoordinate],
}

pub(crate) fn encode(kind: u8, body: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(ENCODED_USUAL);
    bytes.extend([Level::FIRST.0, kind]);
    rmp_serde::encode::write_named(&mut bytes, body)
        .expect("the model serializes into memory without failing");
    bytes
}

/// Returns an encoded command with another first field, whose name and value are already encoded.
pub(crate) fn with_field(command: &[u8], name: &[u8], value: &[u8]) -> Vec<u8> {
    const INFALLIBLE: &str = "commands are maps, and writing into memory does not fail";
    let (header, mut fields) = command.split_at(HEADER);
    let count = rmp::decode::read_map_len(&mut fields).expect(INFALLIBLE);
    // The length of the map can grow by two bytes.
    let mut bytes = Vec::with_capacity(command.len() + name.len() + value.len() + 2);
    bytes.extend_from_slice(header);
    rmp::encode::write_map_len(&mut bytes, count + 1).expect(INFALLIBLE);
    for part in [name, value, fields] {
        bytes.extend_from_slice(part);
    }
    bytes
}

pub(crate) fn decode<'de, T: Deserialize<'de>>(body: &'de [u8]) -> Result<T, msgpack::Error> {
    msgpack::decode(body, NESTING_MAX)
}
