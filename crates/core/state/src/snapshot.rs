//! Snapshots: serialization of the whole state.
//!
//! A snapshot consists of a magic number, the format (u8), the last index (u64) and records of the
//! form `[type u8][length u32][MessagePack]`. It ends with a record of type 0 that contains the
//! number of records, and a CRC-32 of all preceding bytes. Integers are little-endian. Existing
//! record types never change. Readers can skip unknown types with the high bit set.
//!
//! Derived tables are not stored but rebuilt while reading.

use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::Bytes;
use model::agentless::ProbedCheck;
use model::restore::ReportedObject;
use model::{
    HealthCheck, HeldLock, ImportedService, Key, KvEntry, LockDelay, Node, NodeCoordinate,
    NodeName, NodeService, Peering, PreparedQuery, Session,
};
use serde::{Deserialize, Serialize};

use crate::command::decode;
use crate::consul::export::ConsulExport;
use crate::consul::format::ConsulVersion;
use crate::consul::{self, EntryReader};
use crate::inventory::{Inventory, SnapshotError};
use crate::key::key;
use crate::level::Level;
use crate::limits::SNAPSHOT_RECORD_BYTES_MAX;
use crate::lineage::Lineage;
use crate::read_limits::{ReadLimits, ReadUsage};
use crate::restore::{Chunk, RestorePlan, Restored, Staged};
use crate::tables::{AclTables, BOOTSTRAP, Draft, HistoryState, KeyHistory, Tables};

const MAGIC: &[u8; 8] = b"concord\0";
const FORMAT: u8 = 1;
const IGNORABLE: u8 = 0x80;

const END: u8 = 0;
pub(crate) const NODE: u8 = 1;
pub(crate) const SERVICE: u8 = 2;
pub(crate) const CHECK: u8 = 3;
pub(crate) const KV: u8 = 4;
pub(crate) const TOMBSTONE: u8 = 5;
pub(crate) const INDEX: u8 = 6;
const PROBED_CHECK: u8 = 7;
pub(crate) const SESSION: u8 = 10;
pub(crate) const HELD_LOCK: u8 = 11;
const LOCK_DELAY: u8 = 12;
pub(crate) const AUTOPILOT: u8 = 56;
const KV_HISTORY: u8 = 60;
const KEY_HISTORY: u8 = 61;
const RESTORED: u8 = 63;
const STAGED: u8 = 64;
// Same types as for the ACL commands.
pub(crate) const ACL_TOKEN: u8 = 36;
pub(crate) const ACL_POLICY: u8 = 38;
pub(crate) const ACL_ROLE: u8 = 40;
pub(crate) const ACL_BINDING_RULE: u8 = 42;
pub(crate) const ACL_AUTH_METHOD: u8 = 44;
const ACL_SERVER_SECRET: u8 = 47;
pub(crate) const CONFIG_ENTRY: u8 = 26;
pub(crate) const MESH_CA: u8 = 32;
pub(crate) const VIRTUAL_IPS: u8 = 33;
const COORDINATE: u8 = 20;
pub(crate) const PREPARED_QUERY: u8 = 22;
const PEERING: u8 = 70;
const IMPORTED_SERVICE: u8 = 72;
const MIGRATION: u8 = 82;
const STANDBY: u8 = 84;
const FENCING_OFFSET: u8 = 85;
const REAPED_KEY: u8 = 86;
const REAPED_FOLDER: u8 = 87;
// Programs that know no levels can skip these, because level 2 adds no data of users.
const LEVEL: u8 = IGNORABLE | 80;
const DATA_IDS: u8 = IGNORABLE | 81;
const LINEAGE: u8 = IGNORABLE | 83;

/// State at one index. Creating it takes constant time, because it shares memory with the store.
#[derive(Clone)]
pub struct Snapshot {
    tables: Tables,
}

#[derive(Serialize)]
pub(crate) struct ServiceRef<'a> {
    pub(crate) node: &'a NodeName,
    pub(crate) service: &'a NodeService,
}

#[derive(Deserialize)]
struct ServiceRecord {
    node: NodeName,
    service: NodeService,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StampRecord {
    pub(crate) key: Key,
    pub(crate) index: u64,
}

#[derive(Serialize, Deserialize)]
struct StagedRecord {
    id: u64,
    bytes: Bytes,
}

impl Snapshot {
    pub(crate) fn new(tables: Tables) -> Self {
        Self { tables }
    }

    /// Removes data that belongs to a single cluster.
    pub(crate) fn for_archive(mut tables: Tables) -> Self {
        tables.restored = Restored::default();
        tables.staged = None;
        tables.migration = None;
        tables.acl.server_secret = None;
        tables.forget_reaped();
        Self { tables }
    }

    /// Reads and verifies a snapshot of Concord or of a Consul server, and returns it with its
    /// inventory. `read_entry` converts the config entries of a Consul server.
    ///
    /// # Errors
    /// Returns an error if the input is not a valid snapshot.
    pub fn read(
        input: impl Read,
        read_entry: EntryReader,
    ) -> Result<(Self, Inventory), SnapshotError> {
        Self::read_within(input, read_entry, ReadLimits::NONE)
    }

    /// Like [`Self::read`], with limits for the data and the memory.
    ///
    /// # Errors
    /// Also returns an error as soon as a limit is exceeded.
    pub fn read_within(
        mut input: impl Read,
        read_entry: EntryReader,
        limits: ReadLimits,
    ) -> Result<(Self, Inventory), SnapshotError> {
        let mut first = [0];
        input.read_exact(&mut first)?;
        let mut inventory = Inventory::default();
        let draft = if first[0] == MAGIC[0] {
            read_counting(first.chain(input), &mut inventory, Some(limits))?
        } else {
            inventory.is_from_consul = true;
            consul::read(
                io::BufReader::with_capacity(64 * 1024, first.chain(input)),
                &mut inventory,
                read_entry,
                limits,
            )?
        };
        Ok((Self::for_archive(draft.tables), inventory))
    }

    /// Keeps the ACL bootstrap closed if the state that this snapshot replaces was bootstrapped at
    /// `index`. Anybody could otherwise get a management token for the restored data.
    #[must_use]
    pub fn with_bootstrap(self, index: u64) -> Self {
        if index == 0 || self.tables.indexes.get(&key([BOOTSTRAP])).is_some_and(|it| *it > 0) {
            return self;
        }
        let mut draft = Draft { tables: self.tables, ..Draft::default() };
        draft.note_bootstrap(index);
        Self { tables: draft.tables }
    }

    /// Returns the access and the standby after this snapshot has replaced `live`, and the grants
    /// that were revoked after the snapshot. Changes nothing.
    #[must_use]
    pub fn rehearse(
        &self,
        live: &crate::View,
        plan: &RestorePlan,
    ) -> (crate::View, Vec<ReportedObject>) {
        let mut draft = Draft::trial(&self.tables);
        let next = live.index().max(self.index()) + 1;
        let revoked = crate::apply::follow_plan(&mut draft, next, &live.tables, plan);
        draft.tables.index = next;
        (crate::View { tables: draft.tables }, revoked)
    }

    /// Returns a view of the state. Takes constant time.
    #[must_use]
    pub fn view(&self) -> crate::View {
        crate::View { tables: self.tables.clone() }
    }

    /// Returns the tables.
    pub(crate) fn tables(&self) -> &Tables {
        &self.tables
    }

    /// Returns the KV entries in key order.
    pub fn entries(&self) -> impl Iterator<Item = &Arc<KvEntry>> {
        self.tables.kv.iter()
    }

    /// Returns the estimated memory of the data, in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.tables.size()
    }

    /// Returns the index of the last command.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.tables.index
    }

    /// Returns the feature level that the data may need.
    #[must_use]
    pub fn level(&self) -> Level {
        self.tables.level
    }

    /// Writes the snapshot and returns its size in bytes. The writer should be buffered.
    ///
    /// # Errors
    /// Returns an error if the writer fails.
    pub fn write_to(&self, output: &mut dyn Write) -> io::Result<u64> {
        self.write_as(Encoding::Binary, output)
    }

    /// Converts the state to the format of a version of Consul.
    ///
    /// # Errors
    /// Returns an error if that version would not enforce an intention.
    pub fn for_consul(&self, version: ConsulVersion) -> io::Result<ConsulExport> {
        consul::export::export(&self.tables, version)
    }

    /// Writes each record as a line of JSON with its `Type` and `Data`, including secrets.
    ///
    /// # Errors
    /// Returns an error if the writer fails.
    pub fn write_json_to(&self, output: &mut dyn Write) -> io::Result<()> {
        self.write_as(Encoding::Json, output).map(drop)
    }

    fn write_as(&self, encoding: Encoding, output: &mut dyn Write) -> io::Result<u64> {
        let crc = crc32fast::Hasher::new();
        let mut out = Output { output, encoding, crc, bytes: 0, records: 0, buffer: Vec::new() };
        out.write(MAGIC)?;
        out.write(&[FORMAT])?;
        out.write(&self.tables.index.to_le_bytes())?;
        if self.tables.level > Level::FIRST {
            out.record(LEVEL, &self.tables.level)?;
        }
        if !self.tables.data_ids.is_empty() {
            out.record(DATA_IDS, &self.tables.data_ids)?;
        }
        if *self.tables.lineage != Lineage::default() {
            out.record(LINEAGE, &self.tables.lineage)?;
        }
        if let Some(migration) = &self.tables.migration {
            out.record(MIGRATION, migration)?;
        }
        if let Some(standby) = &self.tables.standby {
            out.record(STANDBY, standby)?;
        }
        if self.tables.fencing_offset > 0 {
            out.record(FENCING_OFFSET, &self.tables.fencing_offset)?;
        }
        for node in self.tables.nodes.iter() {
            out.record(NODE, node)?;
        }
        for instance in self.tables.services.iter() {
            out.record(
                SERVICE,
                &ServiceRef { node: &instance.node.node, service: &instance.service },
            )?;
        }
        for check in self.tables.checks.iter() {
            match check.probe {
                Some(_) => out.record(PROBED_CHECK, &ProbedCheck::from(&**check))?,
                None => out.record(CHECK, check)?,
            }
        }
        for entry in self.tables.kv.iter() {
            out.record(KV, entry)?;
        }
        write_deletions(&self.tables, &mut out)?;
        if self.tables.history != HistoryState::default() {
            out.record(KV_HISTORY, &self.tables.history)?;
        }
        for history in self.tables.key_history.iter() {
            out.record(KEY_HISTORY, history)?;
        }
        write_mesh(&self.tables, &mut out)?;
        for coordinate in self.tables.coordinates.iter() {
            out.record(COORDINATE, coordinate)?;
        }
        for query in self.tables.prepared_queries.iter() {
            out.record(PREPARED_QUERY, query)?;
        }
        for (key, index) in self.tables.indexes.pairs() {
            out.record(INDEX, &StampRecord { key: Key::new(key), index: *index })?;
        }
        for session in self.tables.sessions.iter() {
            out.record(SESSION, session)?;
        }
        for held in self.tables.held_locks.iter() {
            out.record(HELD_LOCK, held)?;
        }
        for delay in self.tables.lock_delays.iter() {
            out.record(LOCK_DELAY, delay)?;
        }
        if let Some(autopilot) = &self.tables.autopilot {
            out.record(AUTOPILOT, autopilot)?;
        }
        if self.tables.restored != Restored::default() {
            out.record(RESTORED, &self.tables.restored)?;
        }
        if let Some(staged) = &self.tables.staged {
            // The first record marks a restore in progress, even if there are no chunks yet.
            for chunk in std::iter::once(&Chunk::Held(Bytes::new())).chain(&staged.chunks) {
                out.record(STAGED, &StagedRecord { id: staged.id, bytes: chunk.bytes()? })?;
            }
        }
        write_acl(&self.tables.acl, &mut out)?;
        let records = out.records;
        out.record(END, &records)?;
        let crc = out.crc.clone().finalize();
        out.write(&crc.to_le_bytes())?;
        Ok(out.bytes)
    }
}

fn write_deletions(tables: &Tables, out: &mut Output<'_>) -> io::Result<()> {
    let reaped = [(REAPED_KEY, &tables.reaped.keys), (REAPED_FOLDER, &tables.reaped.folders)];
    let reaped = reaped.into_iter().filter(|_| tables.level >= Level::FENCING_OFFSET);
    for (kind, deletions) in std::iter::once((TOMBSTONE, &tables.tombstones)).chain(reaped) {
        for (key, index) in deletions.pairs() {
            out.record(kind, &StampRecord { key: Key::new(key), index: *index })?;
        }
    }
    Ok(())
}

fn write_mesh(tables: &Tables, out: &mut Output<'_>) -> io::Result<()> {
    for entry in tables.config_entries.iter() {
        out.record(CONFIG_ENTRY, entry)?;
    }
    for addresses in tables.virtual_ips.iter() {
        out.record(VIRTUAL_IPS, addresses)?;
    }
    for ca in tables.mesh_ca.iter() {
        out.record(MESH_CA, ca)?;
    }
    for peering in tables.peerings.iter() {
        out.record(PEERING, peering)?;
    }
    for imported in tables.imported_services.iter() {
        out.record(IMPORTED_SERVICE, &imported.record())?;
    }
    Ok(())
}

fn write_acl(acl: &AclTables, out: &mut Output<'_>) -> io::Result<()> {
    for token in acl.tokens.iter() {
        out.record(ACL_TOKEN, token)?;
    }
    for policy in acl.policies.iter() {
        out.record(ACL_POLICY, policy)?;
    }
    for role in acl.roles.iter() {
        out.record(ACL_ROLE, role)?;
    }
    for method in acl.auth_methods.iter() {
        out.record(ACL_AUTH_METHOD, method)?;
    }
    for rule in acl.binding_rules.iter() {
        out.record(ACL_BINDING_RULE, rule)?;
    }
    acl.server_secret.as_ref().map_or(Ok(()), |secret| out.record(ACL_SERVER_SECRET, secret))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Binary,
    /// Only the records, for people to read.
    Json,
}

struct Output<'a> {
    output: &'a mut dyn Write,
    encoding: Encoding,
    crc: crc32fast::Hasher,
    bytes: u64,
    records: u64,
    buffer: Vec<u8>,
}

impl Output<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.encoding == Encoding::Json {
            return Ok(());
        }
        self.crc.update(bytes);
        self.bytes += bytes.len() as u64;
        self.output.write_all(bytes)
    }

    fn record(&mut self, kind: u8, body: &impl Serialize) -> io::Result<()> {
        if self.encoding == Encoding::Json && kind != END {
            write!(self.output, r#"{{"Type":"{}","Data":"#, name(kind).unwrap_or("Unknown"))?;
            serde_json::to_writer(&mut self.output, body)?;
            return self.output.write_all(b"}\n");
        }
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.clear();
        buffer.extend_from_slice(&[kind, 0, 0, 0, 0]);
        rmp_serde::encode::write_named(&mut buffer, body).map_err(io::Error::other)?;
        let length = u32::try_from(buffer.len() - 5).map_err(io::Error::other)?;
        buffer[1..5].copy_from_slice(&length.to_le_bytes());
        self.write(&buffer)?;
        self.records += 1;
        self.buffer = buffer;
        Ok(())
    }
}

struct Input<R> {
    input: R,
    crc: crc32fast::Hasher,
}

impl<R: Read> Input<R> {
    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.input.read_exact(&mut bytes)?;
        self.crc.update(&bytes);
        Ok(bytes)
    }

    /// Reads a record. Memory is only allocated for received data, so an invalid length does no
    /// harm.
    fn bytes(&mut self, length: u32, buffer: &mut Vec<u8>) -> io::Result<()> {
        buffer.clear();
        let read = (&mut self.input).take(u64::from(length)).read_to_end(buffer)?;
        self.crc.update(buffer);
        if read == length as usize { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }
}

/// Reads and verifies a snapshot of this cluster into new tables. It must always load, so no limits
/// apply.
pub(crate) fn read(input: impl Read) -> Result<Draft, SnapshotError> {
    read_counting(input, &mut Inventory::default(), None)
}

fn read_counting(
    input: impl Read,
    inventory: &mut Inventory,
    limits: Option<ReadLimits>,
) -> Result<Draft, SnapshotError> {
    let mut input = Input { input, crc: crc32fast::Hasher::new() };
    if input.array::<8>()? != *MAGIC {
        return Err(SnapshotError::NotASnapshot);
    }
    let [format] = input.array::<1>()?;
    if format != FORMAT {
        return Err(SnapshotError::UnknownFormat(format));
    }
    let mut draft = Draft::default();
    draft.tables.index = u64::from_le_bytes(input.array()?);
    let mut buffer = Vec::new();
    let mut usage = ReadUsage::new(limits.unwrap_or(ReadLimits::NONE));
    let mut number = 0;
    loop {
        let [kind] = input.array::<1>()?;
        let length = u32::from_le_bytes(input.array()?);
        if length > SNAPSHOT_RECORD_BYTES_MAX {
            return Err(SnapshotError::TooLong { number, length });
        }
        usage.require(2 * u64::from(length))?;
        input.bytes(length, &mut buffer)?;
        if kind == END {
            break;
        }
        if limits.is_some() {
            usage.check_record(&buffer)?;
        }
        read_record(&mut draft, kind, number, &buffer)?;
        if kind != LEVEL {
            inventory.note(
                name(kind).unwrap_or("Unknown"),
                u64::from(length) + 5,
                name(kind).is_none(),
            );
        }
        usage.add_record(length.into(), draft.tables.size())?;
        number += 1;
    }
    let records: u64 =
        decode(&buffer).map_err(|source| SnapshotError::Malformed { number, source })?;
    if records != number {
        return Err(SnapshotError::Inconsistent(format!(
            "it declares {records} records and has {number}"
        )));
    }
    let crc = input.crc.clone().finalize();
    if u32::from_le_bytes(input.array()?) != crc {
        return Err(SnapshotError::Checksum);
    }
    draft.sort_tombstones();
    draft.join_all();
    draft.add_missing_virtual_addresses();
    usage.add_record(0, draft.tables.size())?;
    Ok(draft)
}

/// Returns the name of a record type for error messages and the inventory.
fn name(kind: u8) -> Option<&'static str> {
    Some(match kind {
        NODE => "Node",
        SERVICE => "Service",
        CHECK => "Check",
        PROBED_CHECK => "Shared check",
        KV => "KVS",
        TOMBSTONE => "Tombstone",
        INDEX => "Index",
        AUTOPILOT => "Autopilot",
        KV_HISTORY => "Limits of the history of keys",
        KEY_HISTORY => "History of a key",
        RESTORED => "Restored",
        MIGRATION => "Migration",
        STANDBY => "Standby",
        FENCING_OFFSET => "Fencing offset",
        REAPED_KEY | REAPED_FOLDER => "Removed tombstone",
        SESSION => "Session",
        HELD_LOCK => "Held lock",
        LOCK_DELAY => "Lock delay",
        STAGED => "Restore in progress",
        ACL_TOKEN => "ACL token",
        ACL_POLICY => "ACL policy",
        ACL_ROLE => "ACL role",
        ACL_BINDING_RULE => "ACL binding rule",
        ACL_AUTH_METHOD => "ACL auth method",
        ACL_SERVER_SECRET => "ACL server secret",
        CONFIG_ENTRY => "Config entry",
        MESH_CA => "Mesh CA",
        VIRTUAL_IPS => "Virtual IPs",
        COORDINATE => "Coordinate",
        PREPARED_QUERY => "Prepared query",
        PEERING => "Peering",
        IMPORTED_SERVICE => "Imported service",
        DATA_IDS => "Data IDs",
        LINEAGE => "Lineage",
        _ => return None,
    })
}

pub(crate) fn read_record(
    draft: &mut Draft,
    kind: u8,
    number: u64,
    body: &[u8],
) -> Result<(), SnapshotError> {
    let malformed = |source| SnapshotError::Malformed { number, source };
    match kind {
        NODE => draft.insert_node(Arc::new(decode::<Node>(body).map_err(malformed)?)),
        SERVICE => {
            let ServiceRecord { node, service } = decode(body).map_err(malformed)?;
            if draft.tables.node(&node).is_none() {
                return Err(SnapshotError::Inconsistent(format!(
                    "service {} is on unknown node {node}",
                    service.id
                )));
            }
            draft.insert_service(&node, Arc::new(service));
        }
        CHECK => {
            draft.insert_check(&Arc::new(decode::<HealthCheck>(body).map_err(malformed)?));
        }
        PROBED_CHECK => {
            draft.insert_check(&Arc::new(decode::<ProbedCheck>(body).map_err(malformed)?.into()));
        }
        KV => draft.insert_entry(decode::<KvEntry>(body).map_err(malformed)?),
        TOMBSTONE => {
            let record: StampRecord = decode(body).map_err(malformed)?;
            draft.tables.tombstones.insert(&record.key, record.index, &mut draft.changes);
        }
        REAPED_KEY => {
            let record: StampRecord = decode(body).map_err(malformed)?;
            draft.tables.reaped.insert(&record.key, record.index);
        }
        REAPED_FOLDER => {
            let record: StampRecord = decode(body).map_err(malformed)?;
            draft.tables.reaped.insert_folder(&record.key, record.index);
        }
        INDEX => {
            let record: StampRecord = decode(body).map_err(malformed)?;
            draft.tables.indexes.insert(&record.key, record.index, &mut draft.changes);
        }
        SESSION => draft.insert_session(&Arc::new(decode::<Session>(body).map_err(malformed)?)),
        HELD_LOCK => draft.hold(decode::<HeldLock>(body).map_err(malformed)?),
        LOCK_DELAY => draft.insert_lock_delay(decode::<LockDelay>(body).map_err(malformed)?),
        AUTOPILOT => draft.tables.autopilot = Some(Arc::new(decode(body).map_err(malformed)?)),
        KV_HISTORY => draft.tables.history = decode(body).map_err(malformed)?,
        KEY_HISTORY => draft.insert_history(decode::<KeyHistory>(body).map_err(malformed)?),
        RESTORED => draft.tables.restored = decode(body).map_err(malformed)?,
        MIGRATION => draft.tables.migration = Some(decode(body).map_err(malformed)?),
        STANDBY => draft.tables.standby = Some(decode(body).map_err(malformed)?),
        FENCING_OFFSET => draft.tables.fencing_offset = decode(body).map_err(malformed)?,
        STAGED => {
            let StagedRecord { id, bytes } = decode(body).map_err(malformed)?;
            let staged = draft
                .tables
                .staged
                .get_or_insert_with(|| Arc::new(Staged { id, chunks: Vec::new() }));
            if !bytes.is_empty() {
                Arc::make_mut(staged).chunks.push(Chunk::Held(bytes));
            }
        }
        ACL_TOKEN => draft.insert_token(decode(body).map_err(malformed)?),
        ACL_POLICY => draft.insert_policy(decode(body).map_err(malformed)?),
        ACL_ROLE => draft.insert_role(decode(body).map_err(malformed)?),
        ACL_AUTH_METHOD => draft.insert_auth_method(decode(body).map_err(malformed)?),
        ACL_BINDING_RULE => draft.insert_binding_rule(decode(body).map_err(malformed)?),
        ACL_SERVER_SECRET => {
            draft.tables.acl.server_secret = Some(decode(body).map_err(malformed)?);
        }
        CONFIG_ENTRY => draft.insert_config_entry(Arc::new(decode(body).map_err(malformed)?)),
        VIRTUAL_IPS => draft.insert_virtual_ips(decode(body).map_err(malformed)?),
        MESH_CA => draft.insert_mesh_ca(Arc::new(decode(body).map_err(malformed)?)),
        COORDINATE => {
            draft.insert_coordinate(Arc::new(decode::<NodeCoordinate>(body).map_err(malformed)?));
        }
        PREPARED_QUERY => {
            draft
                .insert_prepared_query(Arc::new(decode::<PreparedQuery>(body).map_err(malformed)?));
        }
        PEERING => draft.insert_peering(Arc::new(decode::<Peering>(body).map_err(malformed)?)),
        IMPORTED_SERVICE => {
            draft.insert_imported(decode::<ImportedService>(body).map_err(malformed)?);
        }
        DATA_IDS => draft.tables.data_ids = decode(body).map_err(malformed)?,
        LINEAGE => draft.tables.lineage = decode(body).map_err(malformed)?,
        LEVEL => {
            draft.tables.level = decode(body).map_err(malformed)?;
            Level::SUPPORTED.admit(draft.tables.level)?;
        }
        _ if kind & IGNORABLE != 0 => {}
        _ => return Err(SnapshotError::UnknownRecord(kind)),
    }
    Ok(())
}
