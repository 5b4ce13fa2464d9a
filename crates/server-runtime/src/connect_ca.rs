//! Connect CA on the leader: signs certificates for services and agents, with a rate limit.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use connect_ca::{CaError, CaSettings, DISABLED, Signing, SigningRequest};
use server::request::{ErrorKind, MeshWrite, RequestError, Response, Write};
use tokio::time::Instant;

use crate::server::Server;

/// Maximum time that a signing request waits because of the rate limit.
const TURN_WAIT_MAX: Duration = Duration::from_millis(500);

/// State of the certificate authority on this server, besides the replicated state.
#[derive(Default)]
pub(super) struct ConnectCa {
    enabled: bool,
    /// Earliest time of the next signature.
    next_turn: Mutex<Option<Instant>>,
}

impl ConnectCa {
    pub(super) fn new(enabled: bool) -> Self {
        Self { enabled, ..Self::default() }
    }

    fn require(&self) -> Result<(), RequestError> {
        if self.enabled { Ok(()) } else { Err(RequestError::new(ErrorKind::Failed, DISABLED)) }
    }

    /// Returns an error for changes of the CA if it is disabled.
    pub(super) fn check_write(&self, write: &Write) -> Result<(), RequestError> {
        match write {
            Write::Mesh(write) if matches!(**write, MeshWrite::SetCa(_)) => self.require(),
            _ => Ok(()),
        }
    }

    /// Returns the earliest time of the next signature, or `None` if it is too far in the future. Bursts of one second
    /// are allowed.
    fn turn(&self, settings: &CaSettings, now: Instant) -> Option<Instant> {
        // Signing takes less than a millisecond and is sequential, so any limit on concurrent requests is met.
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
    pub(super) async fn sign(&self, request: &str) -> Result<Response, RequestError> {
        self.authority.require()?;
        let settings = self.raft.reader().load().mesh_ca().map(|ca| CaSettings::read(&ca.config).unwrap_or_default());
        let settings = settings.ok_or(CaError::NoRoot)?;
        match self.authority.turn(&settings, Instant::now()) {
            Some(turn) => tokio::time::sleep_until(turn).await,
            None => return Err(RequestError::new(ErrorKind::Busy, "rate limit reached, try again later")),
        }
        let view = self.raft.reader().view();
        let ca = view.mesh_ca().ok_or(CaError::NoRoot)?;
        let request = SigningRequest::read(request)?;
        let gateway = match request.identity() {
            connect_ca::Identity::Service { name, .. } => view.config_entry(model::EntryKind::IngressGateway, name),
            connect_ca::Identity::Agent { .. } => None,
        };
        let signing = Signing {
            datacenter: &self.datacenter,
            gateway: gateway.map(|entry| &**entry),
            serial: rand::random(),
            index: view.index(),
            now: SystemTime::now(),
        };
        let issued = request.sign(ca, &signing)?;
        let wrong = |error| RequestError::new(ErrorKind::Failed, format!("failed to encode the response: {error}"));
        Ok(Response::Json(model::to_json(&issued).map_err(wrong)?.into()))
    }

    /// Signs the certificate of another datacenter's authority. The caller must already be authorized.
    pub(super) fn sign_intermediate(&self, request: &str) -> Result<Response, RequestError> {
        self.authority.require()?;
        let view = self.raft.reader().view();
        let ca = view.mesh_ca().ok_or(CaError::NoRoot)?;
        let certificate = connect_ca::sign_intermediate(ca, request, rand::random(), SystemTime::now())?;
        Ok(Response::Json(model::Json::from(certificate).to_string().into()))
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
        assert!(turns[..2].iter().all(|turn| turn.is_some_and(|turn| turn < now)), "a burst of one second is allowed");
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
