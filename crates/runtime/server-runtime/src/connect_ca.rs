//! State of the Connect CA on one server: the rate limit for signatures, and the connection to
//! Vault.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use budget::Backoff;
use connect_ca::{CaSettings, DISABLED};
use model::{CaProvider, Json, MeshCa};
use parking_lot::Mutex;
use server::request::{MeshWrite, RequestError, Write};
use tokio::time::Instant;
use vault_ca::{Vault, VaultConnector, VaultError};

/// Maximum time that a signing request waits because of the rate limit.
const PERMIT_WAIT_MAX: Duration = Duration::from_millis(500);

/// State of the certificate authority on this server, besides the replicated state.
#[derive(Default)]
pub(super) struct ConnectCa {
    enabled: bool,
    /// Earliest time of the next signature.
    next_permit: Mutex<Option<Instant>>,
    /// Has one more reference for each signature in progress.
    pub(super) signing: Arc<()>,
    pub(super) vault: VaultConnector,
    /// Held while the mounts in Vault and the state are changed together.
    pub(super) changing: tokio::sync::Mutex<()>,
}

/// Backoff between replacements of an intermediate certificate that is not valid yet.
const EARLY_RETRY: Backoff = Backoff::new(Duration::from_mins(1), Duration::from_mins(15));

/// Time by which the leader judges an intermediate certificate. If the clock of the leader is the
/// wrong one, each new certificate seems to be from the future too, and each costs a new key.
#[derive(Default)]
pub(super) struct IntermediateClock {
    attempts: u32,
    retry_at: Option<Instant>,
}

impl IntermediateClock {
    /// Returns the current time, or the start of the certificate during the backoff.
    pub(super) fn time_for(&mut self, certificate: &str) -> SystemTime {
        let now = SystemTime::now();
        if !connect_ca::is_early(certificate, now) {
            *self = Self::default();
        } else if self.retry_at.is_some_and(|at| Instant::now() < at) {
            return connect_ca::valid_from(certificate);
        } else {
            self.retry_at = Some(Instant::now() + EARLY_RETRY.delay(self.attempts));
            self.attempts += 1;
        }
        now
    }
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

    pub(super) fn require(&self) -> Result<(), RequestError> {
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
    pub(super) fn permit(&self, settings: &CaSettings, now: Instant) -> Option<Instant> {
        if settings.requests_per_second <= 0.0 {
            return Some(now);
        }
        let gap = Duration::try_from_secs_f64(settings.requests_per_second.recip()).ok()?;
        let mut next = self.next_permit.lock();
        let saved = now.checked_sub(Duration::from_secs(1)).unwrap_or(now);
        let permit = next.unwrap_or(saved).max(saved);
        if permit > now + PERMIT_WAIT_MAX {
            return None;
        }
        *next = Some(permit + gap);
        Some(permit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_are_rate_limited() {
        let authority = ConnectCa::new(true);
        let settings = CaSettings { requests_per_second: 2.0, ..CaSettings::default() };
        let now = Instant::now() + Duration::from_secs(10);
        let permits: Vec<_> = (0..5).map(|_| authority.permit(&settings, now)).collect();
        let later = |millis| Some(now + Duration::from_millis(millis));
        assert!(
            permits[..2].iter().all(|permit| permit.is_some_and(|permit| permit < now)),
            "a burst of one second is allowed"
        );
        assert_eq!(permits[2..], [later(0), later(500), None]);
        let unlimited = CaSettings { requests_per_second: 0.0, ..CaSettings::default() };
        assert_eq!(authority.permit(&unlimited, now), Some(now));
        assert_eq!(authority.permit(&settings, now + Duration::from_secs(60)), later(59_000));
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_whose_clock_is_behind_rarely_replaces_the_intermediate() {
        let mut ca = MeshCa { cluster_id: "1".to_owned(), ..MeshCa::default() };
        let ahead = SystemTime::now() + Duration::from_hours(2);
        let (root, _) = connect_ca::own_root(&mut ca, &CaSettings::default(), ahead).unwrap();
        let (mut clock, mut replacements) = (IntermediateClock::default(), Vec::new());
        for minute in 0..60 {
            if connect_ca::is_early(&root.root_cert, clock.time_for(&root.root_cert)) {
                replacements.push(minute);
            }
            tokio::time::advance(Duration::from_mins(1)).await;
        }
        assert_eq!(replacements, [0, 1, 3, 7, 15, 30, 45]);
    }

    #[test]
    fn a_disabled_ca_rejects_requests() {
        let write = MeshWrite::SetCa(server::request::CaChange::default()).into();
        assert_eq!(ConnectCa::new(false).check_write(&write).unwrap_err().message, DISABLED);
        assert!(ConnectCa::new(true).check_write(&write).is_ok());
    }
}
