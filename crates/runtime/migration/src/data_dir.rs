//! Data directory from which a server of Consul starts with an exported state.
//!
//! A restore through the API needs a running cluster and one of its tokens. Until the restore, that
//! cluster would serve no data or old data, including revoked tokens. So the state goes into the
//! directory as a snapshot of Raft. The node ID and the tokens of the agent stay.

use std::fmt::Write as _;
use std::fs::{self, File, TryLockError};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serf::keyring_file::{self, KeyringFileError};
use state::View;
use stored_file::{Durability, FileError};

/// Entries that are set aside. Consul refuses to start if the last one is older than a week.
const REPLACED: [&str; 3] = ["raft", "serf", "server_metadata.json"];

/// File that each server of Consul has, and no server of Concord.
const MARKER: &str = "raft/peers.info";

/// Default port of gossip. The catalog does not have the ports of the agents.
const GOSSIP_PORT: u16 = 8301;

/// Address of the first voter, which it replaces with its own once it leads.
const UNKNOWN_ADDRESS: &str = "0.0.0.0:8300";

/// Reason why a directory was not prepared.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// The new keyring is unusable.
    #[error(transparent)]
    Keyring(#[from] KeyringFileError),
    /// The new keyring does not exist.
    #[error("the keyring {} does not exist", .0.display())]
    NoSuchKeyring(PathBuf),
    /// The server has gossip keys, and no new ones were given.
    #[error(
        "this server encrypts gossip, and its key may be outdated: pass a copy of \
         serf/local.keyring of a current agent with -keyring"
    )]
    NeedsKeyring,
    /// The Raft files are not Consul's.
    #[error("the directory has the data of another program: use the one of a server of Consul")]
    NotOfConsul,
    /// Consul has its database open.
    #[error("a server of Consul uses the directory: stop it first")]
    InUse,
    /// Consul could not use the new files.
    #[error("the directory belongs to the user with the ID {0}: run the command as that user")]
    OtherOwner(u32),
    /// The ID of the first voter is missing or invalid.
    #[error(
        "found no valid node ID: if the server's configuration sets node_id, pass it with -node-id"
    )]
    NoNodeId,
}

/// Way in which a server starts.
#[derive(Clone, Copy, Debug)]
pub enum Start<'a> {
    /// It elects itself. Without an ID, it has the one in its directory.
    Leader {
        /// The `node_id` of its configuration.
        node_id: Option<&'a str>,
    },
    /// It waits until the leader adds it.
    Follower,
}

/// Data directory of a stopped server of Consul.
#[derive(Debug)]
pub struct DataDir<'a> {
    /// Its path.
    pub path: &'a Path,
    /// File with the current gossip keys.
    pub keyring: Option<&'a Path>,
    /// Role of the server in the new Raft cluster.
    pub start: Start<'a>,
}

/// Contents of `meta.json` in a directory of snapshots.
#[derive(Serialize)]
struct StoredMeta {
    #[serde(flatten)]
    meta: archive::Meta,
    #[serde(rename = "CRC")]
    checksum: String,
}

impl DataDir<'_> {
    /// Replaces the server's state with `exported`, which was made from `view`. Returns the
    /// directory with the replaced files.
    ///
    /// # Errors
    /// See [`DataDirError`]. No file is deleted, and the call can be repeated.
    pub fn install(&self, view: &View, exported: &[u8]) -> Result<PathBuf, DataDirError> {
        let at = |name: &str| self.path.join(name);
        let owner = fs::metadata(self.path).map_err(FileError::new("read", self.path))?.uid();
        let _lock = self.lock()?;
        let (keys, voters) = (self.keys()?, self.voters()?);
        let new_dir = |prefix| {
            let created = tempfile::Builder::new().prefix(prefix).tempdir_in(self.path);
            created.map_err(FileError::new("write to", self.path))
        };
        let staged = new_dir("export-")?;
        let new = staged.path();
        if fs::metadata(new).map_err(FileError::new("read", new))?.uid() != owner {
            return Err(DataDirError::OtherOwner(owner));
        }
        write_snapshot(new, view.index(), exported, voters)?;
        write(new, MARKER, b"")?;
        write(new, "serf/local.snapshot", gossip_peers(view).as_bytes())?;
        if let Some(keys) = keys {
            for pool in ["serf/local.keyring", "serf/remote.keyring"] {
                write(new, pool, &keys)?;
            }
        }
        let old = new_dir("before-export-")?.keep();
        for name in REPLACED {
            for (from, to) in [(at(name), old.join(name)), (new.join(name), at(name))] {
                if from.exists() {
                    fs::rename(&from, to).map_err(FileError::new("move", &from))?;
                }
            }
        }
        sync(self.path)?;
        Ok(old)
    }

    /// Takes the lock that a running server has on its database.
    fn lock(&self) -> Result<Option<File>, DataDirError> {
        if self.path.join("raft").exists() && !self.path.join(MARKER).exists() {
            return Err(DataDirError::NotOfConsul);
        }
        let paths = ["raft/raft.db", "raft/wal/wal-meta.db"].map(|name| self.path.join(name));
        let Some(path) = paths.iter().find(|it| it.exists()) else { return Ok(None) };
        let file = File::open(path).map_err(FileError::new("open", path))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(file)),
            Err(TryLockError::WouldBlock) => Err(DataDirError::InUse),
            Err(TryLockError::Error(error)) => Err(FileError::new("lock", path)(error).into()),
        }
    }

    /// Returns the contents of the new keyring files.
    fn keys(&self) -> Result<Option<Vec<u8>>, DataDirError> {
        let Some(path) = self.keyring else {
            let has_keys = self.path.join("serf/local.keyring").exists();
            return if has_keys { Err(DataDirError::NeedsKeyring) } else { Ok(None) };
        };
        let keys = keyring_file::read(path)?;
        let keys = keys.ok_or_else(|| DataDirError::NoSuchKeyring(path.to_owned()))?;
        let texts = serde_json::Value::from_iter(keys.iter().map(|key| model::encode_base64(key)));
        Ok(Some(texts.to_string().into()))
    }

    /// Returns the Raft configuration. With an empty one, a server never forms its own cluster.
    fn voters(&self) -> Result<Vec<archive::Server>, DataDirError> {
        let Start::Leader { node_id } = self.start else { return Ok(Vec::new()) };
        let stored = || fs::read_to_string(self.path.join("node-id")).ok();
        let id = node_id.map(str::to_owned).or_else(stored).map(|it| it.trim().to_lowercase());
        let id = id.filter(|it| model::valid::is_uuid(it)).ok_or(DataDirError::NoNodeId)?;
        Ok(vec![archive::Server { suffrage: 0, id, address: UNKNOWN_ADDRESS.to_owned() }])
    }
}

fn write_snapshot(
    dir: &Path,
    index: u64,
    state: &[u8],
    servers: Vec<archive::Server>,
) -> Result<(), FileError> {
    // The term is below that of the first election. Raft then notices if a follower has another
    // snapshot, and replaces it.
    let id = format!("0-{index}-0");
    let folder = format!("raft/snapshots/{id}");
    let meta = archive::Meta {
        version: 1,
        id,
        index,
        term: 0,
        peers: String::new(),
        configuration_index: u64::from(!servers.is_empty()),
        configuration: archive::Servers { servers },
        size: state.len() as u64,
    };
    let checksum = model::encode_base64(&crc64(state).to_be_bytes());
    let meta = serde_json::to_vec(&StoredMeta { meta, checksum });
    let meta = meta.map_err(|error| FileError::new("write to", dir)(error.into()))?;
    write(dir, &format!("{folder}/state.bin"), state)?;
    write(dir, &format!("{folder}/meta.json"), &meta)
}

/// Returns the client agents in the format of Serf's snapshot. A server joins them when it starts.
/// Otherwise, the first leader would remove their nodes, with all services and sessions.
fn gossip_peers(view: &View) -> String {
    // Agents remember that this server has left, and ignore a join with an earlier logical time.
    // That time rises with joins and leaves, so more slowly than the index.
    let mut lines = format!("clock: {}\n", view.index());
    for node in view.nodes() {
        let name = node.node.as_str();
        if view.check(name, model::SERF_CHECK_ID).is_some_and(|it| it.is_passing())
            && view.instance(name, state::CONSUL_SERVICE).is_none()
            && let Ok(ip) = node.address.parse::<IpAddr>()
        {
            // A string accepts all writes.
            let _ = writeln!(lines, "alive: {name} {}", SocketAddr::new(ip, GOSSIP_PORT));
        }
    }
    lines
}

/// Durably writes a private file, and the folders between it and `dir`.
fn write(dir: &Path, name: &str, content: &[u8]) -> Result<(), FileError> {
    let path = dir.join(name);
    let folder = path.parent().unwrap_or(dir);
    fs::create_dir_all(folder).map_err(FileError::new("create", folder))?;
    stored_file::replace(&path, content, Durability::Synced)?;
    folder.ancestors().take_while(|it| *it != dir).try_for_each(sync)
}

fn sync(dir: &Path) -> Result<(), FileError> {
    File::open(dir).and_then(|it| it.sync_all()).map_err(FileError::new("write to", dir))
}

/// Returns the CRC-64/XZ checksum, which Consul verifies when it opens a snapshot.
fn crc64(bytes: &[u8]) -> u64 {
    const POLYNOMIAL: u64 = 0xC96C_5795_D787_0F42;
    let step = |crc: u64, _| (crc >> 1) ^ (POLYNOMIAL * (crc & 1));
    let table: [u64; 256] = std::array::from_fn(|byte| (0..8).fold(byte as u64, step));
    !bytes.iter().fold(!0, |crc, byte| table[usize::from(crc as u8 ^ byte)] ^ (crc >> 8))
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: &str = r#"["pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s="]"#;

    fn files_of(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
        let mut paths = Vec::from_iter(fs::read_dir(dir).unwrap().map(|it| it.unwrap().path()));
        paths.sort();
        let read = |path: PathBuf| match fs::read(&path) {
            Ok(content) => vec![(path, content)],
            Err(_) => [files_of(&path), vec![(path, Vec::new())]].concat(),
        };
        paths.into_iter().flat_map(read).collect()
    }

    #[test]
    fn the_checksum_is_the_standard_one() {
        assert_eq!(crc64(b"123456789"), 0x995D_C9BB_DF19_39FA);
    }

    #[test]
    fn mistakes_change_nothing_and_the_old_files_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let (path, view) = (dir.path(), state::Store::new().snapshot().view());
        for (name, content) in [
            ("raft/raft.db", "old log"),
            ("serf/local.keyring", "old keys"),
            ("server_metadata.json", "{}"),
            ("acl-tokens.json", "tokens"),
            ("keys", KEYS),
        ] {
            write(path, name, content.as_bytes()).unwrap();
        }
        let install = |keyring: Option<&str>| {
            let keyring = keyring.map(|name| path.join(name));
            let start = Start::Leader { node_id: None };
            DataDir { path, keyring: keyring.as_deref(), start }.install(&view, b"state")
        };
        let refuses = |keyring, cause: &str| {
            let before = files_of(path);
            let error = install(keyring).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
            assert_eq!(files_of(path), before);
        };
        refuses(Some("keys"), "another program");
        write(path, MARKER, b"").unwrap();
        let running = File::open(path.join("raft/raft.db")).unwrap();
        running.lock().unwrap();
        refuses(Some("keys"), "stop it first");
        running.unlock().unwrap();
        refuses(None, "-keyring");
        refuses(Some("missing"), "does not exist");
        refuses(Some("acl-tokens.json"), "damaged");
        refuses(Some("keys"), "-node-id");
        write(path, "node-id", b"6a1f1f5e-7d0c-4c58-9b1c-0f0e5c1d2a3b\n").unwrap();

        let old = install(Some("keys")).unwrap();
        install(Some("keys")).unwrap();
        let text = |path: PathBuf| fs::read_to_string(path).unwrap();
        assert_eq!(text(old.join("raft/raft.db")), "old log");
        assert_eq!(text(path.join("acl-tokens.json")), "tokens");
        assert_eq!(text(path.join("serf/local.keyring")), KEYS);
        assert!(!path.join("raft/raft.db").exists() && !path.join(REPLACED[2]).exists());
    }
}
