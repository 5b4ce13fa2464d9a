//! Commands that initialize the certificate authority, change its configuration and remove its
//! expired roots.

use std::time::SystemTime;

use model::{CaProvider, Json, MeshCa};
use state::{Command, PutMeshCa, View};

use crate::error::CaError;
use crate::fields::seconds;
use crate::settings::{CaChange, CaSettings};
use crate::{root, settings};

/// Lifetimes of a leaf certificate for which an inactive root stays published, so that all
/// certificates signed by it have expired before.
const OLD_ROOT_LIVES: u32 = 2;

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
    ca.config = config;
    Ok(Some((ca, settings)))
}

/// Returns the command that changes the configuration. A different private key, kind of generated
/// key or root certificate rotates the root.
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
    let has_other_kind = settings.private_key.is_empty() && settings.key_kind != before.key_kind;
    if !is_same || has_other_kind || ca.active_root().is_none() {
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

/// Returns the command that replaces a root that is not valid yet, because a leader with a wrong
/// clock has generated it. Roots from the configuration, from Vault or from the primary datacenter
/// stay.
///
/// # Errors
/// If the root or its key cannot be read.
pub fn repair_root(view: &View, now: SystemTime) -> Result<Option<Command>, CaError> {
    let is_early =
        |ca: &MeshCa| ca.active_root().is_some_and(|it| root::is_early(&it.root_cert, now));
    let Some(old) = view.mesh_ca().filter(|ca| is_early(ca) && has_generated_root(ca)) else {
        return Ok(None);
    };
    let mut ca = MeshCa::clone(old);
    root::backdate(&mut ca, now)?;
    Ok(Some(put(old.modify_index, ca)))
}

fn has_generated_root(ca: &MeshCa) -> bool {
    ca.provider() == CaProvider::Consul
        && !ca.is_secondary()
        && CaSettings::read(&ca.config).is_ok_and(|it| it.root_cert.is_empty())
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
