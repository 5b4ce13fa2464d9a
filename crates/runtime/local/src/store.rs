//! Storage of local registrations: one JSON file per service, check and TTL state, in Consul's
//! layout (`services/<md5 of the ID>`, `checks/<md5>`, `checks/state/<md5>`), so that the data
//! directory of a Consul agent can be used.
//!
//! The store uses files because they performed better than an embedded database with 20
//! registrations of 700 bytes: sled 0.34 took 5-15 ms to open, 1.6-1.9 MB of memory and 8 threads
//! in an idle agent; files took 0.2-0.9 ms, 0.1 MB and no threads. A file is written to a temporary
//! name, synced and renamed, and its directory is synced, so that a crash leaves either the old or
//! the new content. Damaged services and checks are repaired from their copies. Other unreadable
//! files are moved aside and logged; they never prevent the agent from starting.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use backend::tokens;
use md5::{Digest as _, Md5};
use model::{CheckId, HealthCheck, Json, NodeService, ServiceId, Status, Token, hex};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
pub use stored_file::FileError as StoreError;
use stored_file::{Batch, CORRUPT, Policy, Spare, TEMPORARY, with_suffix};

use super::build::BuiltCheck;
use super::limits::STORED_FILE_BYTES_MAX;
use super::ports::StoredPorts;
use super::spec::{CheckSpec, Source};

/// Fields that Consul 1.8 lacks, and that responses contain even without a value.
const NEWER_FIELDS: &[&str] =
    &["AccessLogs", "ExposedPort", "FailuresBeforeWarning", "Mode", "PeerName", "TransparentProxy"];

/// Name of the file with the chosen ports.
const PORTS: &str = "ports.json";
/// Name of the file with the digests of stored tokens that may be copies of a default token.
const COPIED_TOKENS: &str = "acl-tokens.copied.json";

/// Number of locks that the files with results of TTL checks share.
const STATE_LOCKS: usize = 32;

/// Stored service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StoredService {
    /// Token for the registration.
    #[serde(default)]
    pub token: Token,
    /// The caller has sent the token. Consul and earlier versions do not record this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_token_sent: bool,
    /// Catalog record.
    pub service: NodeService,
    /// Origin.
    #[serde(default)]
    pub source: Source,
    /// The service is the sidecar of another service and is removed with it.
    #[serde(rename = "LocallyRegisteredAsSidecar", default)]
    pub is_sidecar: bool,
}

/// Stored check.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StoredCheck {
    /// Catalog record.
    pub check: HealthCheck,
    /// Configuration of the check; `None` for maintenance checks.
    #[serde(rename = "ChkType", default)]
    pub spec: Option<CheckSpec>,
    /// Token for the registration.
    #[serde(default)]
    pub token: Token,
    /// See [`StoredService::is_token_sent`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_token_sent: bool,
    /// Origin.
    #[serde(default)]
    pub source: Source,
}

impl StoredCheck {
    /// Returns a check from the API, with the token that its caller has sent.
    pub fn of(built: &BuiltCheck, token: &Token) -> Self {
        Self {
            check: built.check.clone(),
            spec: Some(built.spec.clone()),
            token: token.clone(),
            is_token_sent: !token.secret().is_empty(),
            source: Source::Remote,
        }
    }
}

/// Changes that are stored together.
#[derive(Debug, Default)]
pub struct Changes {
    /// Services to write.
    pub services: Vec<StoredService>,
    /// Checks to write.
    pub checks: Vec<StoredCheck>,
    /// Services to remove.
    pub removed_services: Vec<ServiceId>,
    /// Checks to remove with their results.
    pub removed_checks: Vec<CheckId>,
    /// Checks that a configuration file defines from now on. Their results stay.
    pub removed_definitions: Vec<CheckId>,
    /// TTL checks that need space for their results.
    pub awaiting_results: Vec<CheckId>,
    /// The changes may use the space that is reserved for a full disk.
    pub is_urgent: bool,
}

impl Changes {
    /// Reserves space for the results of the TTL checks among these.
    pub fn expect_results(&mut self, checks: &[BuiltCheck]) {
        let with_ttl = checks.iter().filter(|it| it.spec.ttl.0 > 0);
        self.awaiting_results.extend(with_ttl.map(|it| it.check.check_id.clone()));
    }
}

/// Stored result of a TTL check, valid until its TTL expires.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StoredCheckState {
    /// Check ID.
    #[serde(rename = "CheckID")]
    pub check_id: CheckId,
    /// Check output.
    #[serde(default)]
    pub output: String,
    /// Check status.
    pub status: String,
    /// Expiration time in seconds since 1970.
    pub expires: u64,
}

impl StoredCheckState {
    /// Creates a result that expires `ttl` after `now`.
    #[must_use]
    pub fn new(
        check_id: CheckId,
        status: String,
        output: String,
        ttl: Duration,
        now: SystemTime,
    ) -> Self {
        Self { check_id, output, status, expires: unix_seconds(now + ttl) }
    }

    /// Returns whether the state is still valid.
    #[must_use]
    pub fn is_valid(&self, now: SystemTime) -> bool {
        self.expires > unix_seconds(now)
    }
}

fn unix_seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Contents of the store.
#[derive(Debug, Default)]
pub struct StoredRegistrations {
    /// Services.
    pub services: Vec<StoredService>,
    /// Checks.
    pub checks: Vec<StoredCheck>,
    /// Results of TTL checks by check ID.
    pub states: BTreeMap<CheckId, StoredCheckState>,
}

/// Store in a data directory.
#[derive(Clone, Debug)]
pub struct Store {
    root: PathBuf,
    services: PathBuf,
    checks: PathBuf,
    states: PathBuf,
    /// Latest results of TTL checks that are not written yet.
    staged: Arc<Mutex<BTreeMap<CheckId, StoredCheckState>>>,
    state_locks: Arc<[Mutex<()>; STATE_LOCKS]>,
}

impl Store {
    /// Opens the store in a data directory and creates missing directories.
    ///
    /// # Errors
    /// If a directory cannot be created.
    pub fn open(data_dir: &Path) -> Result<Self, StoreError> {
        let checks = data_dir.join("checks");
        let store = Self {
            root: data_dir.to_owned(),
            services: data_dir.join("services"),
            states: checks.join("state"),
            checks,
            staged: Arc::default(),
            state_locks: Arc::default(),
        };
        for dir in [&store.services, &store.states] {
            fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(dir)
                .map_err(StoreError::new("create", dir))?;
        }
        Spare::of(data_dir).refill();
        Ok(store)
    }

    /// Reads all registrations. Unreadable files are moved aside.
    ///
    /// # Errors
    /// If a directory cannot be listed.
    pub fn load(&self) -> Result<StoredRegistrations, StoreError> {
        let states: Vec<StoredCheckState> =
            load_dir(&self.states, |state: &StoredCheckState| &state.check_id)?;
        Ok(StoredRegistrations {
            services: load_repaired(&self.services, |stored: &StoredService| &stored.service.id)?,
            checks: load_repaired(&self.checks, |stored: &StoredCheck| &stored.check.check_id)?,
            states: states.into_iter().map(|state| (state.check_id.clone(), state)).collect(),
        })
    }

    /// Makes changes durably. After a crash, no service lacks one of its checks.
    ///
    /// # Errors
    /// If a file cannot be written or removed. Nothing has changed then.
    pub fn commit(&self, changes: &Changes) -> Result<(), StoreError> {
        let mut batch = Batch::default();
        if changes.is_urgent {
            batch = batch.with_spare(Spare::of(&self.root));
        }
        changes
            .removed_services
            .iter()
            .for_each(|id| batch.remove(self.services.join(file_name(id))));
        for stored in &changes.checks {
            // The file of the service has the tags.
            let mut stored = stored.clone();
            stored.check.service_tags.clear();
            batch.write(self.checks.join(file_name(&stored.check.check_id)), to_json(&stored));
        }
        for stored in &changes.services {
            batch.write(self.services.join(file_name(&stored.service.id)), to_json(stored));
        }
        for id in changes.removed_checks.iter().chain(&changes.removed_definitions) {
            batch.remove(self.checks.join(file_name(id)));
        }
        batch.commit()?;
        changes.removed_checks.iter().for_each(|id| self.remove_state(id));
        changes.awaiting_results.iter().for_each(|id| self.reserve_state(id));
        Ok(())
    }

    /// Reads the chosen ports.
    pub(crate) fn ports(&self) -> StoredPorts {
        self.read_or_default(PORTS)
    }

    /// Stores the chosen ports durably.
    pub(crate) fn put_ports(&self, ports: &StoredPorts) -> Result<(), StoreError> {
        self.write(PORTS, ports)
    }

    /// Returns the stored tokens that may be copies of a default token. It remembers their digests,
    /// because `was_default` forgets a token with its rotation.
    pub(crate) fn copied_tokens(
        &self,
        stored: &StoredRegistrations,
        was_default: impl Fn(&Token) -> bool,
    ) -> HashSet<Token> {
        let services = stored.services.iter().map(|it| (&it.token, it.is_token_sent));
        let all = services.chain(stored.checks.iter().map(|it| (&it.token, it.is_token_sent)));
        let unclear = all.filter(|(token, is_sent)| !is_sent && !token.secret().is_empty());
        let mut tokens: HashSet<Token> = unclear.map(|(token, _)| token.clone()).collect();
        let known: BTreeSet<String> = self.read_or_default(COPIED_TOKENS);
        let digest = |token: &Token| hex(model::digest::sha256(token.secret()).as_ref());
        tokens.retain(|token| was_default(token) || known.contains(&digest(token)));
        let digests = BTreeSet::from_iter(tokens.iter().map(digest));
        if digests != known
            && let Err(error) = self.write(COPIED_TOKENS, &digests)
        {
            tracing::warn!(target: "agent::local", %error, "cannot record which registrations have a copy of the default token");
        }
        tokens
    }

    fn read_or_default<T: DeserializeOwned + Default>(&self, name: &str) -> T {
        let path = self.root.join(name);
        let read = tokens::read(&path).inspect_err(|error| quarantine(&path, &error.to_string()));
        read.ok().flatten().unwrap_or_default()
    }

    fn write(&self, name: &str, content: &impl Serialize) -> Result<(), StoreError> {
        let path = self.root.join(name);
        tokens::write(&path, content).map_err(StoreError::new("write", &path))
    }

    /// Sets the result that the next [`Self::flush_state`] stores. Does not wait for the disk.
    pub fn stage_state(&self, state: StoredCheckState) {
        self.staged.lock().insert(state.check_id.clone(), state);
    }

    /// Stores the latest result of a TTL check, unless a concurrent call has done so. It does not
    /// sync the file, because the result expires soon anyway.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn flush_state(&self, id: &CheckId) -> Result<(), StoreError> {
        let _writing = self.state_lock(id).lock();
        let Some(state) = self.staged.lock().remove(id) else { return Ok(()) };
        let path = self.states.join(file_name(id));
        let written = write_state(&path, &state).or_else(|_| {
            // On a full disk, a long output exceeds the space that the file has.
            write_state(&path, &StoredCheckState { output: String::new(), ..state.clone() })
        });
        if written.is_err() {
            // The previous result must not return with a restart. The caller gets the first error.
            drop(stored_file::remove(&path));
            // Concurrent calls must not report success.
            self.staged.lock().entry(id.clone()).or_insert(state);
        }
        written
    }

    fn state_lock(&self, id: &CheckId) -> &Mutex<()> {
        &self.state_locks[usize::from(Md5::digest(id.as_bytes())[0]) % STATE_LOCKS]
    }

    /// Creates an expired result unless there is one. Later results then need no free space.
    fn reserve_state(&self, id: &CheckId) {
        let _writing = self.state_lock(id).lock();
        let path = self.states.join(file_name(id));
        if !path.exists() {
            let status = Status::Critical.to_string();
            let expired = StoredCheckState::new(
                id.clone(),
                status,
                String::new(),
                Duration::ZERO,
                UNIX_EPOCH,
            );
            // The first result tries again, and reports the error.
            drop(write_state(&path, &expired));
        }
    }

    fn remove_state(&self, id: &CheckId) {
        let _writing = self.state_lock(id).lock();
        self.staged.lock().remove(id);
        if let Err(error) = stored_file::remove(&self.states.join(file_name(id))) {
            tracing::warn!(target: "agent::local", %error, "cannot remove the result of a removed check");
        }
    }
}

fn write_state(path: &Path, state: &StoredCheckState) -> Result<(), StoreError> {
    stored_file::replace(path, &to_json(state), stored_file::Durability::Unsynced)
}

/// Repairs the files of a folder, reads them, and copies the files of other programs.
fn load_repaired<T: DeserializeOwned>(
    dir: &Path,
    id: impl Fn(&T) -> &str,
) -> Result<Vec<T>, StoreError> {
    let verify = |path: &Path| {
        let is_named = |stored: T| path.ends_with(file_name(id(&stored)));
        let is_valid = |content: &[u8]| serde_json::from_slice(content).is_ok_and(is_named);
        match stored_file::verify(path, Policy::Removable, is_valid) {
            Ok(None) => {}
            Ok(Some(finding)) => tracing::warn!(target: "agent::local", "{finding}"),
            // The copy stays for the next start.
            Err(error) => quarantine(path, &error.to_string()),
        }
    };
    let copied: BTreeSet<PathBuf> = stored_file::with_copies(dir).into_iter().collect();
    copied.iter().for_each(|path| verify(path));
    let loaded = load_dir(dir, &id)?;
    let paths = loaded.iter().map(|stored| dir.join(file_name(id(stored))));
    paths.filter(|path| !copied.contains(path)).for_each(|path| verify(&path));
    Ok(loaded)
}

fn load_dir<T: DeserializeOwned>(
    dir: &Path,
    id: impl Fn(&T) -> &str,
) -> Result<Vec<T>, StoreError> {
    let mut loaded = Vec::new();
    for entry in fs::read_dir(dir).map_err(StoreError::new("list", dir))? {
        let path = entry.map_err(StoreError::new("list", dir))?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default().to_owned();
        if path.is_dir() || name.ends_with(CORRUPT) {
            continue;
        }
        if name.ends_with(TEMPORARY) {
            // Temporary file of an interrupted write; the original file is unchanged.
            fs::remove_file(&path).map_err(StoreError::new("remove", &path))?;
            continue;
        }
        match read_file::<T>(&path) {
            Ok(stored) => {
                settle_name(&path, &file_name(id(&stored)));
                loaded.push(stored);
            }
            Err(reason) => quarantine(&path, &reason),
        }
    }
    Ok(loaded)
}

fn read_file<T: DeserializeOwned>(path: &Path) -> Result<T, String> {
    let file = File::open(path).map_err(|error| error.to_string())?;
    let mut content = Vec::new();
    file.take(STORED_FILE_BYTES_MAX + 1)
        .read_to_end(&mut content)
        .map_err(|error| error.to_string())?;
    if content.len() as u64 > STORED_FILE_BYTES_MAX {
        return Err(format!("larger than {STORED_FILE_BYTES_MAX} bytes"));
    }
    serde_json::from_slice(&content).map_err(|error| error.to_string())
}

/// Renames registrations of other Consul versions to the expected name, which later removals use.
fn settle_name(path: &Path, expected: &str) {
    if path.file_name().and_then(|name| name.to_str()) == Some(expected) {
        return;
    }
    if let Err(error) = fs::rename(path, path.with_file_name(expected)) {
        tracing::warn!(target: "agent::local", ?path, %error, "cannot rename a stored registration");
    }
}

fn quarantine(path: &Path, reason: &str) {
    let aside = with_suffix(path, CORRUPT);
    match fs::rename(path, &aside) {
        Ok(()) => {
            tracing::error!(target: "agent::local", ?path, ?aside, reason, "unreadable registration moved aside");
        }
        Err(error) => {
            tracing::error!(target: "agent::local", ?path, reason, %error, "unreadable registration ignored");
        }
    }
}

fn file_name(id: &str) -> String {
    hex(Md5::digest(id.as_bytes()))
}

fn to_json<T: Serialize>(value: &T) -> Vec<u8> {
    let mut json = serde_json::to_value(value)
        .expect("registrations have text keys only, so they always serialize");
    remove_unused(&mut json);
    json.to_string().into_bytes()
}

/// Removes the newer fields that have no value. Consul drops a registration with a field that its
/// version lacks, and must be able to take the directory back.
fn remove_unused(json: &mut Json) {
    let Json::Object(fields) = json else {
        return json.as_array_mut().into_iter().flatten().for_each(remove_unused);
    };
    fields.retain(|name, field| {
        let is_unused = field.is_null()
            || *field == 0
            || *field == ""
            || field.as_object().is_some_and(|it| it.is_empty());
        if !["Config", "Header", "Meta"].contains(&name.as_str()) {
            remove_unused(field);
        }
        !(is_unused && NEWER_FIELDS.contains(&name.as_str()))
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(id: &str) -> StoredService {
        let service = NodeService {
            id: id.into(),
            service: "web".into(),
            port: 80,
            ..NodeService::default()
        };
        StoredService {
            token: Token::new("t"),
            is_token_sent: true,
            service,
            source: Source::Remote,
            is_sidecar: false,
        }
    }

    impl Store {
        fn put_service(&self, stored: &StoredService) -> Result<(), StoreError> {
            self.commit(&Changes { services: vec![stored.clone()], ..Changes::default() })
        }
    }

    fn store() -> (tempfile::TempDir, Store) {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let store = Store::open(dir.path()).expect("an empty store");
        (dir, store)
    }

    #[test]
    fn stored_registrations_are_restored_and_removed_ones_are_not() {
        let (dir, store) = store();
        store.put_service(&service("a/b")).expect("written");
        store.put_service(&service("c")).expect("written");
        let removed_services = vec!["c".into(), "never there".into()];
        store.commit(&Changes { removed_services, ..Changes::default() }).expect("removed");
        let again = Store::open(dir.path()).expect("opens").load().expect("loads");
        assert_eq!(again.services, [service("a/b")]);
    }

    #[test]
    fn file_names_are_consuls() {
        assert_eq!(file_name("web"), "2567a5ec9705eb7ac2c984033e06189d");
    }

    #[test]
    fn files_of_consul_are_read() {
        let (dir, store) = store();
        let stored = br#"{"Check":{"Node":"b1","CheckID":"own","Name":"mine","Status":"passing","Notes":"n","Output":"","ServiceID":"db1","ServiceName":"db","ServiceTags":null,"Type":"ttl","Definition":{},"CreateIndex":0,"ModifyIndex":0},"ChkType":{"CheckID":"own","Name":"mine","Status":"passing","Notes":"n","ScriptArgs":null,"HTTP":"","Header":null,"Method":"","Body":"","TCP":"","Interval":0,"AliasNode":"","AliasService":"","DockerContainerID":"","Shell":"","GRPC":"","GRPCUseTLS":false,"TLSSkipVerify":false,"Timeout":0,"TTL":3600000000000,"SuccessBeforePassing":0,"FailuresBeforeCritical":0,"ProxyHTTP":"","ProxyGRPC":"","DeregisterCriticalServiceAfter":0,"OutputMaxSize":0},"Token":"","Source":"remote"}"#;
        fs::write(dir.path().join("checks/under-another-name"), stored).expect("written");
        let loaded = store.load().expect("loads");
        assert_eq!(
            loaded.checks[0].spec.as_ref().map(|spec| spec.ttl.duration()),
            Some(Duration::from_secs(3600))
        );
        assert!(
            dir.path().join("checks").join(file_name("own")).exists(),
            "renamed, so that it can be removed"
        );
    }

    #[test]
    fn an_interrupted_write_keeps_the_old_content() {
        let (dir, store) = store();
        store.put_service(&service("web")).expect("written");
        // The two states after a crash: an incomplete temporary file, and a complete one that was
        // not renamed yet.
        let beside = dir.path().join("services").join(format!("{}{TEMPORARY}", file_name("web")));
        for left in [
            &b"{\"Token\":\"\",\"Serv"[..],
            &to_json(&StoredService { source: Source::Local, ..service("web") }),
        ] {
            fs::write(&beside, left).expect("written");
            let loaded = store.load().expect("loads");
            assert_eq!(loaded.services, [service("web")]);
            assert!(!beside.exists());
        }
    }

    #[test]
    fn unreadable_files_are_moved_aside_and_the_rest_is_loaded() {
        let (dir, store) = store();
        store.put_service(&service("web")).expect("written");
        let bad = dir.path().join("services/bad");
        for content in [&b""[..], b"\0\0\0\0", b"[]", b"{\"Service\":3}", b"\xff\xfe"] {
            fs::write(&bad, content).expect("written");
            assert_eq!(store.load().expect("loads").services.len(), 1);
            assert!(!bad.exists());
            assert_eq!(fs::read(with_suffix(&bad, CORRUPT)).expect("kept for inspection"), content);
        }
    }

    #[test]
    fn states_end_with_their_ttl() {
        let now = UNIX_EPOCH + Duration::from_secs(1000);
        let state = StoredCheckState::new(
            "c".into(),
            "passing".into(),
            String::new(),
            Duration::from_secs(10),
            now,
        );
        assert!(state.is_valid(now + Duration::from_secs(9)));
        assert!(!state.is_valid(now + Duration::from_secs(10)));
    }

    #[test]
    fn a_late_write_stores_neither_an_older_result_nor_the_result_of_a_removed_check() {
        let (_dir, store) = store();
        let id = CheckId::from("ttl");
        let state = |output: &str| {
            StoredCheckState::new(
                id.clone(),
                "passing".into(),
                output.into(),
                Duration::ZERO,
                UNIX_EPOCH,
            )
        };
        store.stage_state(state("first"));
        store.stage_state(state("second"));
        for _ in 0..2 {
            store.flush_state(&id).expect("written");
            assert_eq!(store.load().expect("loads").states[&id], state("second"));
        }
        store.stage_state(state("third"));
        let removed_checks = vec![id.clone()];
        store.commit(&Changes { removed_checks, ..Changes::default() }).expect("removed");
        store.flush_state(&id).expect("nothing to write");
        assert!(store.load().expect("loads").states.is_empty());
    }
}
