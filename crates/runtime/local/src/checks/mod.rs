//! Health checks. Each file implements one type, with a function that runs the check once.
//! `check_runner` schedules them.

mod dialers;
mod docker;
mod grpc;
mod h2ping;
mod http;
mod os_service;
mod outcome;
pub mod output;
pub(crate) mod script;
mod secrets;
mod tcp;
pub mod ttl;
mod udp;

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use budget::{FairQueue, Flow, Principal};
use client::dial::{CheckTls, Reach};
use client::tls::TlsSettings;
use model::{Status, Token};
use tokio::sync::Semaphore;

use crate::Action;
use crate::limits::{
    CONCURRENT_OS_SERVICES_MAX, CONCURRENT_PROBES_MAX, PROBE_RESERVES, RESERVED_PROBES,
};
pub use dialers::Dialers;
pub use http::run as http_request;
pub use outcome::Outcome;
pub use output::Tail;
pub(crate) use secrets::{HIDDEN, Secrets};

/// Context shared by all runs of checks.
pub struct CheckContext {
    /// Limits the number of concurrent checks of system services.
    os_services: Semaphore,
    /// Limits the number of concurrent network checks.
    probes: FairQueue,
    /// Reserves of the tokens, by their hashes.
    reserves: Vec<Semaphore>,
    hasher: RandomState,
    dialers: Arc<Dialers>,
    docker: docker::Docker,
}

impl CheckContext {
    /// Creates the context with the TLS settings for all checks, and the reach of restricted ones.
    /// The address of the Docker daemon is read from `DOCKER_HOST`.
    #[must_use]
    pub fn new(tls: Option<TlsSettings>, restricted: Reach) -> Self {
        let docker = std::env::var("DOCKER_HOST").ok().filter(|host| !host.is_empty());
        Self {
            os_services: Semaphore::new(CONCURRENT_OS_SERVICES_MAX),
            probes: FairQueue::new(CONCURRENT_PROBES_MAX),
            reserves: (0..PROBE_RESERVES).map(|_| Semaphore::new(RESERVED_PROBES)).collect(),
            hasher: RandomState::new(),
            dialers: Arc::new(Dialers::new(tls, restricted)),
            docker: docker::Docker::new(docker.unwrap_or_else(|| docker::HOST_DEFAULT.to_owned())),
        }
    }

    pub(crate) fn dialers(&self) -> &Arc<Dialers> {
        &self.dialers
    }

    /// Waits until a check may run, and returns the permit to hold while it runs.
    pub(crate) async fn permit(&self, action: &Action, token: &Token) -> impl Send {
        // The semaphores are never closed, so they always return a permit.
        match action {
            // A limit would let hanging scripts delay all others. It would protect nothing, because
            // a script can start any number of processes.
            Action::Script(_) | Action::Docker { .. } => (None, None),
            Action::OsService(_) => (self.os_services.acquire().await.ok(), None),
            _ => {
                // The accessor of the token is not known here, so a hash takes its place.
                let hash = self.hasher.hash_one(token);
                let flow = Flow::from(Principal::Token(hash.to_string().into()));
                let reserve = &self.reserves[hash as usize % PROBE_RESERVES];
                tokio::select! {
                    biased;
                    permit = reserve.acquire() => (permit.ok(), None),
                    slot = self.probes.acquire(&flow, 1) => (None, Some(slot)),
                }
            }
        }
    }

    /// Returns the addresses that a check may connect to.
    #[must_use]
    pub fn reach(&self, spec: &crate::spec::CheckSpec) -> Reach {
        if spec.is_restricted { self.dialers.restricted_reach() } else { Reach::Any }
    }

    /// Runs a check once, after waiting for a free slot. The timeout does not include the waiting
    /// time. `token` has registered the check. With a restricted reach, the output omits the body
    /// of a response.
    pub async fn run(
        &self,
        action: &Action,
        reach: Reach,
        token: &Token,
        timeout: Duration,
        limit: usize,
    ) -> Outcome {
        let _permit = self.permit(action, token).await;
        match action {
            // Script checks handle the timeout themselves, with a more detailed message.
            Action::Script(args) => {
                script::run(args, timeout, limit).await.without(Secrets::of_arguments(args))
            }
            Action::OsService(service) => os_service::run("systemctl", service, timeout).await,
            Action::Docker { container, args } => {
                let run = self.docker.run(container, args, timeout, limit);
                run.await.without(Secrets::of_arguments(args))
            }
            _ if reach == Reach::Any => {
                run_network(action, &self.dialers.get(false), timeout, limit).await
            }
            _ => run_network(action, &self.dialers.get(true), timeout, 0).await,
        }
    }
}

/// Runs a network check whose target an untrusted party has chosen. That party can read the output,
/// so it has nothing of the body. Returns `None` if the lookups of others may have caused a
/// failure.
pub(crate) async fn run_restricted(
    action: &Action,
    dialer: &CheckTls,
    timeout: Duration,
) -> Option<Outcome> {
    let run = Box::pin(run_network(action, dialer, timeout, 0));
    let (outcome, has_waited) = client::lookup::noting_waits(run).await;
    (!has_waited || outcome.status != Status::Critical).then_some(outcome)
}

/// Runs a check that sends something over the network, and refuses any other. The output has up to
/// `limit` bytes of the body of a response.
async fn run_network(
    action: &Action,
    dialer: &CheckTls,
    timeout: Duration,
    limit: usize,
) -> Outcome {
    match action {
        // HTTP checks handle the timeout themselves, with a more detailed message.
        Action::Http(probe) => http::run(probe, dialer, timeout, limit).await,
        Action::Tcp { address, tls } => {
            let run = tcp::run(address, tls.as_ref(), dialer);
            within(timeout, &format!("dial tcp {address}"), run).await
        }
        Action::Udp(address) => {
            within(
                timeout,
                &format!("dial udp {address}"),
                udp::run(address, dialer.reach(), timeout),
            )
            .await
        }
        Action::Grpc(probe) => {
            let what = format!("gRPC check {}", probe.target);
            within(timeout, &what, grpc::run(probe, dialer)).await
        }
        Action::H2Ping(probe) => {
            let what = format!("HTTP2 ping of {}", probe.address);
            within(timeout, &what, h2ping::run(probe, dialer)).await
        }
        Action::Script(_) | Action::Docker { .. } | Action::OsService(_) => {
            Outcome::new(Status::Critical, "this is no network check".to_owned())
        }
    }
}

/// Returns the result of a run, or a timeout error.
async fn within(timeout: Duration, what: &str, run: impl Future<Output = Outcome>) -> Outcome {
    match tokio::time::timeout(timeout, run).await {
        Ok(outcome) => outcome,
        Err(_) => Outcome::new(Status::Critical, format!("{what}: i/o timeout")),
    }
}

#[cfg(test)]
mod tests;
