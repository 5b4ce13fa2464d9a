//! Certificate authority of the service mesh (Connect CA). It creates roots, cross-signs new ones
//! with the old one, and signs the certificates of services and agents. It has no state: its
//! results are stored in the replicated state.
//!
//! `settings` parses the configuration, `keys` handles private keys, `root` creates roots,
//! `identity` contains the subject of a certificate, `leaf` creates and signs certificate signing
//! requests, and `intermediate` is the authority of secondary datacenters. `external` checks the
//! certificates that Vault signs.

mod external;
mod identity;
mod intermediate;
mod keys;
mod leaf;
mod root;
mod settings;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use model::{CaProvider, Json, MeshCa};
use rcgen::CertificateParams;
use state::{Command, PutMeshCa, View};

pub use external::{LeafNames, SignedLeaf};
pub use identity::Identity;
pub use intermediate::{
    PrimaryRoots, adopt, check_intermediate, is_current, is_fresh, is_signed_by, new_intermediate,
    sign_intermediate,
};
pub use leaf::{
    IssuedCertificate, ServerCertificate, Signing, SigningRequest, new_request, server_certificate,
};
pub use root::{
    activate, check_pair, cross_sign, external_root, first_certificate, own_root, seconds_left,
};
pub use settings::{CaChange, CaSettings, default_config, with_defaults};

/// Error for requests if the certificate authority is disabled.
pub const DISABLED: &str = "Connect must be enabled in order to use this endpoint";

/// Name of the built-in provider.
pub const PROVIDER: &str = "consul";

/// Interval by which certificates are backdated, for clocks that are behind.
const BACKDATE: Duration = Duration::from_mins(1);

/// Lifetimes of a leaf certificate for which an inactive root stays published, so that all
/// certificates signed by it have expired before.
const OLD_ROOT_LIVES: u32 = 2;

/// Error of the certificate authority. `Display` is shown to the client, in Consul's wording if
/// Consul has one.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// Creating or signing a certificate failed.
    #[error("error generating certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// The configuration is invalid.
    #[error("{0}")]
    Settings(String),
    /// The signing request is invalid.
    #[error("{0}")]
    Request(String),
    /// The provider state is read-only.
    #[error(
        "Bad request: Provider State is read-only. It must be omitted or identical to the current value"
    )]
    ReadOnly,
    /// Another provider has returned a certificate that must not be used.
    #[error("the certificate from the provider {0}")]
    Foreign(&'static str),
    /// There is no active root.
    #[error("the mesh has no certificate authority yet; try again")]
    NoRoot,
}

/// Returns the command that a new leader uses to initialize the certificate authority from its
/// configuration, or `None` if it is initialized. `new_cluster_id` is the cluster's UUID if the
/// configuration has none.
///
/// # Errors
/// If the configuration is invalid.
pub fn initialize(
    view: &View,
    given: &Json,
    new_cluster_id: String,
    now: SystemTime,
) -> Result<Option<Command>, CaError> {
    let Some((mut ca, settings)) = first_state(view, given, new_cluster_id)? else {
        return Ok(None);
    };
    root::add(&mut ca, &settings, true, now)?;
    Ok(Some(put(ca.modify_index, ca)))
}

/// Returns the state to which a provider adds the first root of a primary datacenter; `None` if it
/// has one.
///
/// # Errors
/// If the configuration is invalid.
pub fn first_state(
    view: &View,
    given: &Json,
    new_cluster_id: String,
) -> Result<Option<(MeshCa, CaSettings)>, CaError> {
    let old = view.mesh_ca();
    if old.is_some_and(|ca| ca.active_root().is_some() && !ca.is_secondary()) {
        return Ok(None);
    }
    let config = settings::with_defaults(given);
    let settings = CaSettings::read(&config)?;
    let mut ca = old.map(|ca| MeshCa::clone(ca)).unwrap_or_default();
    if ca.is_secondary() {
        // It was a secondary datacenter, which cannot sign a root.
        (ca.private_key, ca.intermediate_cert, ca.vault_cert) = Default::default();
    }
    if ca.cluster_id.is_empty() {
        ca.cluster_id = settings.cluster_id.clone().unwrap_or(new_cluster_id);
    }
    ca.state = settings.state.clone();
    ca.config = config;
    Ok(Some((ca, settings)))
}

/// Returns the command that changes the configuration. A different private key or root certificate
/// rotates the root.
///
/// # Errors
/// If the change is invalid.
pub fn change(view: &View, change: &CaChange, now: SystemTime) -> Result<Command, CaError> {
    let old = view.mesh_ca().ok_or(CaError::NoRoot)?;
    if needs_vault(old, change) {
        return Err(CaError::Settings(
            "the provider was changed by another request meanwhile; try again".to_owned(),
        ));
    }
    let (mut ca, settings) = reconfigured(old, change)?;
    let before = CaSettings::read(&old.config).unwrap_or_default();
    if old.is_secondary() {
        if !settings.private_key.is_empty() || !settings.root_cert.is_empty() {
            let text =
                "the root belongs to the primary datacenter: change PrivateKey and RootCert there";
            return Err(CaError::Settings(text.to_owned()));
        }
        return Ok(put(old.modify_index, ca));
    }
    let is_same =
        (&before.private_key, &before.root_cert) == (&settings.private_key, &settings.root_cert);
    if !is_same || ca.active_root().is_none() {
        root::add(&mut ca, &settings, !change.force_without_cross_signing, now)?;
    }
    Ok(put(old.modify_index, ca))
}

/// Returns whether Vault is the provider before or after a change, so that [`change`] cannot make
/// it.
#[must_use]
pub fn needs_vault(old: &MeshCa, change: &CaChange) -> bool {
    old.provider() == CaProvider::Vault
        || CaProvider::named(&change.provider) == Some(CaProvider::Vault)
}

/// Returns the state with a new configuration and its old roots.
///
/// # Errors
/// If the change is invalid.
pub fn reconfigured(old: &MeshCa, change: &CaChange) -> Result<(MeshCa, CaSettings), CaError> {
    if change.state.as_ref().is_some_and(|state| *state != old.state) {
        return Err(CaError::ReadOnly);
    }
    check_provider(&change.provider)?;
    let settings = CaSettings::read(&change.config)?;
    let mut ca = old.clone();
    ca.config = change.config.clone();
    ca.state = settings.state.clone();
    ca.force_without_cross_signing = change.force_without_cross_signing;
    Ok((ca, settings))
}

/// Returns the command that removes expired inactive roots, or `None` if there are none.
#[must_use]
pub fn prune(view: &View, now: SystemTime) -> Option<Command> {
    let old = view.mesh_ca()?;
    let retention = CaSettings::read(&old.config).unwrap_or_default().leaf_ttl * OLD_ROOT_LIVES;
    let now = seconds(now);
    let is_old = |id: &String| {
        old.rotated_out.get(id).is_some_and(|since| since.saturating_add(retention.as_secs()) < now)
    };
    if !old.roots.iter().any(|root| !root.active && is_old(&root.id)) {
        return None;
    }
    let mut ca = MeshCa::clone(old);
    ca.roots.retain(|root| root.active || !is_old(&root.id));
    ca.rotated_out.retain(|id, _| ca.roots.iter().any(|root| root.id == *id));
    Some(put(old.modify_index, ca))
}

fn check_provider(name: &str) -> Result<(), CaError> {
    match name {
        name if CaProvider::named(name).is_some() => Ok(()),
        "aws-pca" => Err(CaError::Settings(format!(
            "could not initialize provider: the CA provider {name:?} is not supported: use \"consul\" or \"vault\""
        ))),
        other => Err(CaError::Settings(format!(
            "could not initialize provider: unknown CA provider {other:?}"
        ))),
    }
}

/// Returns the command that stores a state, unless the stored one has another index than expected.
#[must_use]
pub fn put(expected_index: u64, ca: MeshCa) -> Command {
    Command::PutMeshCa(PutMeshCa { ca, expected_index })
}

/// Returns the domain part of certificate names: the first part of the cluster ID.
fn domain_name(cluster_id: &str) -> String {
    format!("{}.consul", cluster_id.get(..8).unwrap_or(cluster_id))
}

/// Removes the characters of a name that certificate names cannot contain.
fn alphanumeric(name: &str) -> String {
    name.to_lowercase().chars().filter(char::is_ascii_alphanumeric).collect()
}

/// Formats bytes as in fingerprints: `0a:1b`.
fn hex_with_colons(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":")
}

/// Returns the seconds since 1970.
fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

fn rfc3339(time: SystemTime) -> String {
    humantime::format_rfc3339_seconds(time).to_string()
}

fn set_validity(params: &mut CertificateParams, from: SystemTime, until: SystemTime) {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + Duration::from_secs(seconds(from));
    params.not_after = epoch + Duration::from_secs(seconds(until));
}

#[cfg(test)]
mod tests;
