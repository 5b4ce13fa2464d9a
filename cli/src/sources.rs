//! Configuration files from disk, and the facts about this host that they may refer to.

use std::path::Path;
use std::{fs, io};

use anyhow::{Result, anyhow, bail};
use config::{Format, Host, Interface, Source};
use nix::net::if_::InterfaceFlags;

use crate::user::effective_user;

/// Files of one `-config-file` or `-config-dir`, and those that were skipped.
#[derive(Debug, Default)]
pub struct ConfigFiles {
    /// Files in lexical order.
    pub sources: Vec<Source>,
    /// Names of files whose format is not known, for a warning.
    pub skipped: Vec<String>,
}

impl ConfigFiles {
    /// Adds a file that is not on disk, if `dir` was read and is its folder.
    #[must_use]
    pub fn with_file(mut self, dir: &str, file: Option<&Source>) -> Self {
        if let Some(file) =
            file.filter(|file| Path::new(&file.name).parent() == Some(Path::new(dir)))
        {
            self.sources.retain(|source| Path::new(&source.name) != Path::new(&file.name));
            self.sources.push(file.clone());
            self.sources.sort_by(|one, other| Path::new(&one.name).cmp(Path::new(&other.name)));
        }
        self
    }
}

/// Reads a file, or the `*.json` and `*.hcl` files of a directory (not of those below it) in
/// lexical order. Only a directory can have skipped files: an agent must not start without a file
/// that it was given by name, which may be the one that enables ACLs.
pub fn read(path: &str, format: Option<Format>) -> Result<ConfigFiles> {
    let info = fs::metadata(path).map_err(|error| cannot_open(path, &error))?;
    let mut found = ConfigFiles::default();
    let mut paths = vec![path.to_owned()];
    if info.is_dir() {
        paths.clear();
        for entry in fs::read_dir(path).map_err(|error| cannot_open(path, &error))? {
            let entry = entry.map_err(|error| cannot_open(path, &error))?.path();
            if !entry.is_dir() {
                paths.push(entry.display().to_string());
            }
        }
        paths.sort();
    }
    for path in paths {
        // In a directory, `.HCL` stays a way to disable a file, as in Consul.
        let name = if info.is_dir() { path.clone() } else { path.to_ascii_lowercase() };
        let Some(format) = format.or_else(|| Format::of_name(&name)) else {
            if !info.is_dir() {
                bail!(
                    "file {path} has unknown extension; must be .hcl or .json, or config format must be set"
                );
            }
            // The packages put the environment of the systemd unit beside the configuration.
            if !path.ends_with("/consul.env") {
                found.skipped.push(format!(
                    "skipping file {path}, extension must be .hcl or .json, or config format must \
                     be set"
                ));
            }
            continue;
        };
        found.sources.push(Source { text: read_text(&path)?, name: path, format });
    }
    Ok(found)
}

fn read_text(path: &str) -> Result<String> {
    let bytes = text_file::read_bytes(path).map_err(|error| cannot_open(path, &error))?;
    text_file::decode(&bytes).map_err(|error| anyhow!("config: {path}: {error}"))
}

fn cannot_open(path: &str, error: &io::Error) -> anyhow::Error {
    let (cause, advice) = (client::os_error_text(error), access_advice(error));
    anyhow!("config: Open failed on {path}. open {path}: {cause}{advice}")
}

/// Returns the end of the message for a denied access to a file: the user and the fix. It is empty
/// for other errors. In a container, the user is not obvious, because the entry point changes it.
#[must_use]
pub fn access_advice(error: &io::Error) -> String {
    match effective_user() {
        Some(user) if error.kind() == io::ErrorKind::PermissionDenied => format!(
            "; consul runs as user {user}, so give that user access, for example with chown, or \
             run consul as the owner"
        ),
        _ => String::new(),
    }
}

/// Checks that a data directory is, or can become, one.
pub fn check_data_dir(path: &Path) -> Result<()> {
    match fs::metadata(path) {
        Ok(info) if info.is_dir() => Ok(()),
        Ok(_) => Err(anyhow!("data_dir {:?} is not a directory", path.display().to_string())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(anyhow!(
            "Error getting info on data_dir: stat {}: {}{}",
            path.display(),
            client::os_error_text(&error),
            access_advice(&error)
        )),
    }
}

/// Returns the name and addresses of this host. Unknown values are empty.
#[must_use]
pub fn host() -> Host {
    let name = nix::unistd::gethostname()
        .ok()
        .and_then(|name| name.into_string().ok())
        .unwrap_or_default();
    let interfaces = nix::ifaddrs::getifaddrs()
        .map(|all| all.filter_map(|entry| interface(&entry)).collect())
        .unwrap_or_default();
    Host { name, interfaces, default_interface: platform::default_interface().unwrap_or_default() }
}

fn interface(entry: &nix::ifaddrs::InterfaceAddress) -> Option<Interface> {
    if !entry.flags.contains(InterfaceFlags::IFF_UP) {
        return None;
    }
    let address = entry.address.as_ref()?;
    let ip = match (address.as_sockaddr_in(), address.as_sockaddr_in6()) {
        (Some(v4), _) => v4.ip().into(),
        (_, Some(v6)) => v6.ip().into(),
        _ => return None,
    };
    let mask = entry.netmask.as_ref().and_then(|mask| {
        match (mask.as_sockaddr_in(), mask.as_sockaddr_in6()) {
            (Some(v4), _) => Some(v4.ip().to_bits().count_ones()),
            (_, Some(v6)) => Some(v6.ip().to_bits().count_ones()),
            _ => None,
        }
    });
    let named = [
        (InterfaceFlags::IFF_BROADCAST, "broadcast"),
        (InterfaceFlags::IFF_MULTICAST, "multicast"),
        (InterfaceFlags::IFF_POINTOPOINT, "point-to-point"),
    ];
    let bare = Interface::new(&entry.interface_name, ip);
    let prefix = mask.and_then(|bits| u8::try_from(bits).ok()).unwrap_or(bare.prefix);
    let flags = named
        .iter()
        .filter(|(flag, _)| entry.flags.contains(*flag))
        .map(|(_, name)| *name)
        .collect();
    let mtu = fs::read_to_string(format!("/sys/class/net/{}/mtu", entry.interface_name));
    let mtu = mtu.ok().and_then(|text| text.trim().parse().ok()).unwrap_or_default();
    Some(Interface { prefix, mtu, flags, ..bare })
}
