//! Connect CA on the leader: signs certificates for services and agents, with a rate limit, and
//! makes the changes that involve Vault.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use connect_ca::{CaChange, CaError, CaSettings, DISABLED, Signing, SigningRequest};
use model::{CaProvider, Json, MeshCa, Token};
use raft::node::ProposeError;
use server::request::{Consistency, ErrorKind, MeshWrite, RequestError, Response, Write};
use tokio::time::Instant;
use vault_ca::{Vault, VaultConnector, VaultError};

use crate::server::Server;

/// Maximum time that a signing request waits because of the rate limit.
const TURN_WAIT_MAX: Duration = Duration::from_millis(500);

/// State of the certificate authority on this server, besides the replicated state.
#[derive(Default)]
pub(super) struct ConnectCa {
    enabled: bool,
    /// Earliest time of the next signature.
    next_turn: Mutex<Option<Instant>>,
    /// Has one more reference for each signature in progress.
    signing: Arc<()>,
    vault: VaultConnector,
    /// Held while the mounts in Vault and the state are changed together.
    pub(super) changing: tokio::sync::Mutex<()>,
}

/// Converts an error for the client.
pub(super) fn vault_failure(error: VaultError) -> RequestError {
    match error {
        VaultError::Ca(error) => error.into(),
        other => RequestError::failed(other.to_string()),
    }
}

impl ConnectCa {
    pub(super) fn new(enabled: bool) -> Self {
        Self { enabled, ..Self::default() }
    }

    /// Sets the `connect.ca_config` of this server.
    pub(super) fn configured(self, config: &Json) -> Self {
        Self { vault: VaultConnector::new(config), ..self }
    }

    /// Returns the Vault of a configuration.
    pub(super) fn vault(&self, config: &Json) -> Result<Vault, RequestError> {
        self.vault.open(config).map_err(vault_failure)
    }

    /// Returns the Vault of an authority; `None` if the servers have the key.
    pub(super) fn vault_of(&self, ca: &MeshCa) -> Result<Option<Vault>, RequestError> {
        (ca.provider() == CaProvider::Vault).then(|| self.vault(&ca.config)).transpose()
    }

    fn require(&self) -> Result<(), RequestError> {
        if self.enabled { Ok(()) } else { Err(RequestError::failed(DISABLED)) }
    }

    /// Returns an error for changes of the CA if it is disabled.
    pub(super) fn check_write(&self, write: &Write) -> Result<(), RequestError> {
        match write {
            Write::Mesh(write) if matches!(**write, MeshWrite::SetCa(_)) => self.require(),
            _ => Ok(()),
        }
    }

    /// Returns the earliest time of the next signature, or `None` if it is too far in the future.
    /// Bursts of one second are allowed.
    fn turn(&self, settings: &CaSettings, now: Instant) -> Option<Instant> {
        if settings.requests_per_second <= 0.0 {
            return Some(now);
        }
        let gap = Duration::try_from_secs_f64(settings.requests_per_second.recip()).ok()?;
        let mut next = self.next_turn.lock().unwrap_or_else(PoisonError::into_inner);
        let saved = now.checked_sub(Duration::from_secs(1)).unwrap_or(now);
        let turn = next.unwrap_or(saved).max(saved);
        if turn > now + TURN_WAIT_MAX {
            return None;
        }
        *next = Some(turn + gap);
        Some(turn)
    }
}

impl Server {
    /// Signs a certificate. The caller must already be authorized.
    pub(super) async fn sign(&self, csr: &str) -> Result<Response, RequestError> {
        self.authority.require()?;
        let settings = self
            .raft
            .reader()
            .load()
            .mesh_ca()
            .map(|ca| CaSettings::read(&ca.config).unwrap_or_default());
        let settings = settings.ok_or(CaError::NoRoot)?;
        let busy = || RequestError::new(ErrorKind::Busy, "rate limit reached, try again later");
        match self.authority.turn(&settings, Instant::now()) {
            Some(turn) => tokio::time::sleep_until(turn).await,
            None => return Err(busy()),
        }
        let view = self.raft.reader().view();
        let ca = view.mesh_ca().ok_or(CaError::NoRoot)?;
        let request = SigningRequest::read(csr)?;
        let gateway = match request.identity() {
            connect_ca::Identity::Service { name, .. } => {
                view.config_entry(model::EntryKind::IngressGateway, name)
            }
            connect_ca::Identity::Agent { .. } => None,
        };
        let signing = Signing {
            datacenter: &self.datacenter,
            gateway: gateway.map(|entry| &**entry),
            serial: rand::random(),
            index: view.index(),
            now: SystemTime::now(),
        };
        let issued = match self.authority.vault_of(ca)? {
            // This takes less than a millisecond, so `CSRMaxConcurrent` is not needed.
            None => request.sign(ca, &signing)?,
            Some(vault) => {
                let in_progress = Arc::clone(&self.authority.signing);
                let limit = usize::try_from(settings.requests_at_once).unwrap_or_default();
                if limit > 0 && Arc::strong_count(&in_progress) - 1 > limit {
                    return Err(busy());
                }
                let leaf = vault.sign(ca, csr, &request.permitted_names(ca, &signing)?).await;
                request.issued(leaf.map_err(vault_failure)?, signing.index)
            }
        };
        let wrong = |error| RequestError::failed(format!("failed to encode the response: {error}"));
        Ok(Response::Json(model::to_json(&issued).map_err(wrong)?.into()))
    }

    /// Signs the certificate of another datacenter's authority. The caller must already be
    /// authorized.
    pub(super) async fn sign_intermediate(&self, request: &str) -> Result<Response, RequestError> {
        self.authority.require()?;
        let view = self.raft.reader().view();
        let ca = view.mesh_ca().ok_or(CaError::NoRoot)?;
        let certificate = match self.authority.vault_of(ca)? {
            None => connect_ca::sign_intermediate(ca, request, rand::random(), SystemTime::now())?,
            Some(vault) => {
                connect_ca::check_intermediate(ca, request)?;
                vault.sign_intermediate(&ca.trust_domain(), request).await.map_err(vault_failure)?
            }
        };
        Ok(Response::Json(Json::from(certificate).to_string().into()))
    }

    /// Returns the change in a write if it involves Vault.
    pub(super) fn vault_change<'w>(&self, write: &'w Write) -> Option<&'w CaChange> {
        let Write::Mesh(write) = write else { return None };
        let MeshWrite::SetCa(change) = &**write else { return None };
        self.raft
            .reader()
            .load()
            .mesh_ca()
            .is_some_and(|ca| connect_ca::needs_vault(ca, change))
            .then_some(change)
    }

    /// Makes a change that involves Vault. `write` contains it.
    pub(super) async fn change_vault(
        &self,
        token: &Token,
        write: &Write,
        change: &CaChange,
    ) -> Result<Response, ProposeError> {
        self.raft.ready_to_read(Consistency::Default).await?;
        let authorized = || {
            let caller = self.caller(token)?;
            server::acl::table::check_write(&caller, write).map(|()| caller)
        };
        authorized().map_err(ProposeError::Failed)?;
        let _changing = self.authority.changing.lock().await;
        let prepare = async {
            let old = self.raft.reader().load().mesh_ca().cloned().ok_or(CaError::NoRoot)?;
            let changed =
                vault_ca::change(&self.authority.vault, &old, change, SystemTime::now()).await;
            let command = connect_ca::put(old.modify_index, changed.map_err(vault_failure)?);
            // The token may have changed while Vault was working.
            let view = self.raft.reader().view();
            server::acl::objects::encode_authorized(&view, &authorized()?, &command)
        };
        let outcome =
            self.raft.propose(prepare.await.map_err(ProposeError::Failed)?.into()).await?;
        server::endpoint::finish_write(outcome).map_err(ProposeError::Failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_take_turns() {
        let authority = ConnectCa::new(true);
        let settings = CaSettings { requests_per_second: 2.0, ..CaSettings::default() };
        let now = Instant::now() + Duration::from_secs(10);
        let turns: Vec<_> = (0..5).map(|_| authority.turn(&settings, now)).collect();
        let later = |millis| Some(now + Duration::from_millis(millis));
        assert!(
            turns[..2].iter().all(|turn| turn.is_some_and(|turn| turn < now)),
            "a burst of one second is allowed"
        );
        assert_eq!(turns[2..], [later(0), later(500), None]);
        let unlimited = CaSettings { requests_per_second: 0.0, ..CaSettings::default() };
        assert_eq!(authority.turn(&unlimited, now), Some(now));
        assert_eq!(authority.turn(&settings, now + Duration::from_secs(60)), later(59_000));
    }

    #[test]
    fn a_disabled_ca_rejects_requests() {
        let write = MeshWrite::SetCa(server::request::CaChange::default()).into();
        assert_eq!(ConnectCa::new(false).check_write(&write).unwrap_err().message, DISABLED);
        assert!(ConnectCa::new(true).check_write(&write).is_ok());
    }
}
