//! Leader election with a Lease: only its holder reconciles, the other replicas wait. A holder that
//! cannot renew the Lease in time exits, so that two operators are never active at the same time.
//!
//! Clocks of different machines are never compared: a holder is considered dead when its Lease has
//! not changed for [`DURATION`] of local time.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, PostParams};
use kube::{Client, ResourceExt};

use crate::kubernetes::lookup::Lookup as _;

/// Name of the Lease.
pub const NAME: &str = crate::access::rules::LEASE;
/// Time for which a Lease is valid without a renewal.
const DURATION: Duration = Duration::from_secs(15);
/// Time after which a holder that could not renew the Lease stops; shorter than [`DURATION`].
const GIVE_UP: Duration = Duration::from_secs(10);
/// Interval between two attempts.
const INTERVAL: Duration = Duration::from_secs(2);

/// Possible action on the Lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaseAction {
    /// Acquire or renew the Lease.
    Take,
    /// Another replica holds the Lease.
    Wait,
}

/// Time since the current version of a Lease was first seen.
#[derive(Debug)]
struct Observation {
    version: String,
    since: Instant,
}

/// Decides whether to acquire the Lease. `unchanged` is the time since its last change.
fn evaluate(holder: Option<&str>, me: &str, unchanged: Duration) -> LeaseAction {
    match holder {
        None | Some("") => LeaseAction::Take,
        Some(holder) if holder == me => LeaseAction::Take,
        Some(_) if unchanged >= DURATION => LeaseAction::Take,
        Some(_) => LeaseAction::Wait,
    }
}

/// Candidate in the leader election.
pub struct Election {
    api: Api<Lease>,
    me: String,
    seen: Option<Observation>,
}

impl Election {
    /// Creates a candidate; `me` must be a unique name.
    pub fn new(client: Client, namespace: &str, me: String) -> Self {
        Self { api: Api::namespaced(client, namespace), me, seen: None }
    }

    /// Waits until the Lease is acquired.
    pub async fn win(&mut self) {
        let mut is_logged = false;
        loop {
            match self.try_take().await {
                Ok(true) => return,
                Ok(false) if !is_logged => {
                    tracing::info!("another replica is the leader; waiting");
                    is_logged = true;
                }
                Ok(false) => {}
                Err(error) => tracing::warn!("cannot take the Lease {NAME}: {error:#}"),
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Renews the Lease until this fails.
    ///
    /// # Errors
    /// Fails when the Lease is lost: the program must stop immediately.
    pub async fn hold(&mut self) -> Result<()> {
        let mut renewed = Instant::now();
        loop {
            tokio::time::sleep(INTERVAL).await;
            match tokio::time::timeout(GIVE_UP.saturating_sub(renewed.elapsed()), self.try_take())
                .await
            {
                Ok(Ok(true)) => renewed = Instant::now(),
                Ok(Ok(false)) => bail!("another replica has taken the Lease {NAME}"),
                Ok(Err(error)) => tracing::warn!("cannot renew the Lease {NAME}: {error:#}"),
                Err(_) => {}
            }
            if renewed.elapsed() >= GIVE_UP {
                bail!("could not renew the Lease {NAME} for {} s", GIVE_UP.as_secs());
            }
        }
    }

    /// Releases the Lease, so that another replica can acquire it immediately.
    pub async fn release(&self) {
        let released = async {
            let mut lease = self.api.get(NAME).await?;
            let spec = lease.spec.get_or_insert_default();
            if spec.holder_identity.as_deref() == Some(&*self.me) {
                spec.holder_identity = None;
                self.api.replace(NAME, &PostParams::default(), &lease).await?;
            }
            Ok::<(), kube::Error>(())
        };
        if let Err(error) = released.await {
            tracing::warn!("cannot release the Lease {NAME}: {error}");
        }
    }

    /// Acquires or renews the Lease if possible. Returns whether this replica holds it.
    async fn try_take(&mut self) -> Result<bool> {
        let Some(mut lease) = self.api.find(NAME).await.context("cannot read it")? else {
            let mut lease = Lease { spec: Some(self.spec(None)), ..Lease::default() };
            lease.metadata.name = Some(NAME.to_owned());
            return written(self.api.create(&PostParams::default(), &lease).await);
        };
        let version = lease.resource_version().unwrap_or_default();
        let seen = match self.seen.take() {
            Some(seen) if seen.version == version => seen,
            _ => Observation { version, since: Instant::now() },
        };
        let unchanged = seen.since.elapsed();
        self.seen = Some(seen);
        let old = lease.spec.take();
        let holder = old.as_ref().and_then(|spec| spec.holder_identity.as_deref());
        if evaluate(holder, &self.me, unchanged) == LeaseAction::Wait {
            return Ok(false);
        }
        lease.spec = Some(self.spec(old.as_ref()));
        // Contains the resource version: if two replicas acquire the Lease at the same time, one
        // fails.
        written(self.api.replace(NAME, &PostParams::default(), &lease).await)
    }

    fn spec(&self, old: Option<&LeaseSpec>) -> LeaseSpec {
        let now = Some(MicroTime(Timestamp::now()));
        let is_same = old.is_some_and(|old| old.holder_identity.as_deref() == Some(&*self.me));
        let transitions = old.and_then(|old| old.lease_transitions).unwrap_or_default();
        LeaseSpec {
            holder_identity: Some(self.me.clone()),
            lease_duration_seconds: i32::try_from(DURATION.as_secs()).ok(),
            acquire_time: old
                .filter(|_| is_same)
                .map_or(now.clone(), |old| old.acquire_time.clone()),
            renew_time: now,
            lease_transitions: Some(if is_same { transitions } else { transitions + 1 }),
            ..LeaseSpec::default()
        }
    }
}

/// Treats a conflict as a lost race for the Lease.
fn written(result: kube::Result<Lease>) -> Result<bool> {
    match result {
        Ok(_) => Ok(true),
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(false),
        Err(error) => Err(error).context("cannot write it"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_taken_only_when_nobody_uses_it() {
        let fresh = Duration::from_secs(14);
        assert_eq!(evaluate(None, "a", Duration::ZERO), LeaseAction::Take);
        assert_eq!(evaluate(Some(""), "a", Duration::ZERO), LeaseAction::Take);
        assert_eq!(evaluate(Some("a"), "a", fresh), LeaseAction::Take);
        assert_eq!(evaluate(Some("b"), "a", fresh), LeaseAction::Wait);
        assert_eq!(evaluate(Some("b"), "a", DURATION), LeaseAction::Take);
        // The old holder must stop before another replica can acquire the Lease.
        assert!(GIVE_UP + INTERVAL < DURATION);
    }
}
