//! Node ID of this agent: a UUID that is generated once and stored in the file `node-id` of the
//! data directory.

use std::io;
use std::path::{Path, PathBuf};

use model::NodeId;
use model::digest::{sha256, sha512};
use stored_file::{Finding, Policy};
use uuid::Uuid;

use super::store::StoreError;

/// Reason why there is no valid node ID.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The file does not contain a UUID.
    #[error(
        "{path:?} contains {content:?}, which is not a UUID; write the node's UUID to it, or remove it to generate one"
    )]
    NotUuid {
        /// Path of the file.
        path: PathBuf,
        /// Beginning of its content.
        content: String,
    },
    /// The configured node ID is not a UUID.
    #[error(
        "node_id {0:?} is not a UUID; use 36 characters such as 5ca1ab1e-0000-4000-8000-000000000001"
    )]
    ConfiguredNotUuid(String),
    /// The file cannot be read.
    #[error("failed to read {path:?}: {cause}")]
    Unreadable {
        /// Path of the file.
        path: PathBuf,
        /// System error.
        cause: io::Error,
    },
    /// The file cannot be written.
    #[error(transparent)]
    Unwritable(#[from] StoreError),
}

/// Repairs the stored node ID. Removing the file is the usual way to get a new ID, so a missing one
/// is only restored if `is_bound` says that other data depends on it.
///
/// # Errors
/// If the file is damaged and cannot be written.
pub fn verify_node_id(data_dir: &Path, is_bound: bool) -> Result<Option<Finding>, StoreError> {
    let policy = if is_bound { Policy::Protected } else { Policy::Removable };
    let is_valid = |content: &[u8]| parse(content).is_some();
    stored_file::verify(&data_dir.join("node-id"), policy, is_valid)
}

/// Returns the configured node ID, the stored one or a new one. It is stored if there is a data
/// directory.
///
/// # Errors
/// If the configured or stored ID is not a UUID, or the file cannot be read or written.
pub fn load_node_id(
    data_dir: Option<&Path>,
    configured: Option<&str>,
) -> Result<NodeId, IdentityError> {
    let configured = match configured {
        Some(text) => Some(
            Uuid::try_parse(text).map_err(|_| IdentityError::ConfiguredNotUuid(text.to_owned()))?,
        ),
        None => None,
    };
    let Some(data_dir) = data_dir else {
        return Ok(node_id(configured.unwrap_or_else(Uuid::new_v4)));
    };
    let path = data_dir.join("node-id");
    let stored = match configured {
        Some(_) => None,
        None => read_stored(&path)?,
    };
    if let Some(stored) = stored {
        return Ok(node_id(stored));
    }
    let id = node_id(configured.unwrap_or_else(Uuid::new_v4));
    // An agent must be able to restart on a full disk.
    if configured.is_none() || read_stored(&path).ok().flatten() != configured {
        stored_file::write(&path, id.as_bytes())?;
    }
    Ok(id)
}

/// Returns the node ID derived from a name (`node_id_from_name`), which is the same on every host
/// and after a loss of data.
#[must_use]
pub fn node_id_of_name(datacenter: &str, name: &str) -> NodeId {
    let digest = sha256(format!("{datacenter}/{name}"));
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&digest.as_ref()[..16]);
    node_id(uuid::Builder::from_custom_bytes(bytes).into_uuid())
}

/// Returns the node ID derived from the machine ID (`disable_host_node_id = false`), unless the
/// data directory contains another one. The machine ID is hashed, because the IDs of similar
/// machines may differ in a few digits only.
#[must_use]
pub fn node_id_of_host(data_dir: Option<&Path>) -> Option<NodeId> {
    if data_dir.is_some_and(|dir| dir.join("node-id").exists()) {
        return None;
    }
    let files =
        ["/sys/class/dmi/id/product_uuid", "/etc/machine-id", "/proc/sys/kernel/random/boot_id"];
    let id = files
        .iter()
        .find_map(|file| Uuid::try_parse(std::fs::read_to_string(file).ok()?.trim()).ok())?;
    Uuid::from_slice(&sha512(id.hyphenated().to_string()).as_ref()[..16]).ok().map(node_id)
}

fn node_id(uuid: Uuid) -> NodeId {
    NodeId::from(uuid.hyphenated().to_string())
}

fn parse(content: &[u8]) -> Option<Uuid> {
    Uuid::try_parse(text_file::decode(content).ok()?.trim()).ok()
}

fn read_stored(path: &Path) -> Result<Option<Uuid>, IdentityError> {
    let content = match std::fs::read(path) {
        Ok(content) => content,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(cause) => return Err(IdentityError::Unreadable { path: path.to_owned(), cause }),
    };
    match parse(&content) {
        Some(uuid) => Ok(Some(uuid)),
        None => Err(IdentityError::NotUuid {
            path: path.to_owned(),
            content: String::from_utf8_lossy(&content).chars().take(64).collect(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_id_is_stable() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let first = load_node_id(Some(dir.path()), None).expect("a new one");
        assert_eq!(load_node_id(Some(dir.path()), None).expect("the kept one"), first);
        let given = "5ca1ab1e-0000-4000-8000-000000000001";
        assert_eq!(&*load_node_id(Some(dir.path()), Some(given)).expect("the given one"), given);
        assert_eq!(&*load_node_id(Some(dir.path()), None).expect("now kept"), given);
    }

    #[test]
    fn an_unchanged_node_id_is_not_written_again() {
        use std::os::unix::fs::MetadataExt as _;
        let dir = tempfile::tempdir().expect("a temporary folder");
        let id = load_node_id(Some(dir.path()), None).expect("a new one");
        let file = || std::fs::metadata(dir.path().join("node-id")).expect("it exists").ino();
        let before = file();
        assert_eq!(load_node_id(Some(dir.path()), Some(&id)).expect("the same one"), id);
        assert_eq!(file(), before);
    }

    #[test]
    fn a_damaged_file_is_reported_and_not_modified() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        std::fs::write(dir.path().join("node-id"), "nonsense").expect("written");
        let error = load_node_id(Some(dir.path()), None).expect_err("not a UUID").to_string();
        assert!(error.contains("node-id") && error.contains("nonsense"), "{error}");
        assert_eq!(std::fs::read(dir.path().join("node-id")).expect("still there"), b"nonsense");
    }

    #[test]
    fn without_a_data_directory_the_node_id_is_random() {
        let one = load_node_id(None, None);
        let other = load_node_id(None, None);
        assert_ne!(one.expect("new"), other.expect("new"));
    }

    #[test]
    fn a_node_id_derived_from_a_name_is_stable() {
        let id = node_id_of_name("dc1", "node1");
        assert_eq!(id, node_id_of_name("dc1", "node1"));
        assert_ne!(id, node_id_of_name("dc2", "node1"));
        assert_ne!(id, node_id_of_name("dc1", "node2"));
        assert_eq!(&*load_node_id(None, Some(&id)).expect("a UUID"), &*id);
    }
}
