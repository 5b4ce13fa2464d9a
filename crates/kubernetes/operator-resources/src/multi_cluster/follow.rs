//! The task that reads the exports of one peer from the local servers.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use client::{Client, InstanceEvent, QueryOptions};
use cluster_set::peer::{Link, Remote};
use model::{PeeringDocument, PeeringLink, PeeringState};
use operator_runtime::ResourceContext;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::sleep;

use super::members::{Home, Member};

/// Interval for reading the state of the peering, and for retries.
const POLL: Duration = Duration::from_secs(2);
/// Time without contact to a peer after which its endpoints count as out of date.
const GRACE: Duration = Duration::from_secs(15);
/// Interval for listing the instances again while some do not fit.
const OVERFULL_RETRY: Duration = Duration::from_secs(60);

/// Reader of one peer.
pub(super) struct Follower {
    pub member: Member,
    pub remote: Mutex<Remote>,
    /// Time at which changes could last arrive.
    contact: Mutex<Instant>,
    wake: mpsc::Sender<()>,
}

impl Follower {
    /// Creates a reader that notifies `wake` of changes.
    pub fn new(member: Member, wake: mpsc::Sender<()>) -> Self {
        let remote = Mutex::new(Remote::new(Arc::clone(&member.peer)));
        Self { member, remote, contact: Mutex::new(Instant::now()), wake }
    }

    /// Runs until it is dropped.
    pub async fn run(self: Arc<Self>, resources: Arc<ResourceContext>, home: Home) {
        loop {
            let Err(error) = self.follow(&resources, &home).await;
            tracing::debug!("following the peer {}: {error:#}", self.member.peer.name);
            self.fail(format!("{error:#}"));
            sleep(POLL).await;
        }
    }

    async fn follow(&self, resources: &ResourceContext, home: &Home) -> Result<Infallible> {
        let consul = home.connect(resources).await?;
        self.peering(&consul).await?;
        let listed = Notify::new();
        let pairs = [("peer", self.member.peer.name.as_str()), ("stale", "")];
        let instances = consul.follow_instances(&pairs, |event| {
            let mut remote = self.remote.lock();
            match event {
                InstanceEvent::Reset => remote.reset(),
                InstanceEvent::Put(row) => remote.put(&row),
                InstanceEvent::Delete(name) => remote.delete(&name.service, name.node, name.id),
                InstanceEvent::Current => {
                    remote.commit();
                    listed.notify_one();
                    self.wake.try_send(()).ok();
                }
            }
        });
        tokio::select! {
            ended = instances => ended.context("cannot read the services of the peer"),
            ended = self.observe(&consul, &listed) => ended,
        }
    }

    async fn peering(&self, consul: &Client) -> Result<PeeringDocument> {
        let path = ["peering", self.member.peer.name.as_str()];
        let found: PeeringDocument = consul
            .document(&path, &[], &QueryOptions::default())
            .await
            .context("cannot read the peering")?;
        ensure!(
            self.member.id.as_ref() == Some(&found.id),
            "the peering in Consul does not belong to this resource"
        );
        Ok(found)
    }

    async fn observe(&self, consul: &Client, listed: &Notify) -> Result<Infallible> {
        tokio::time::timeout(OVERFULL_RETRY, listed.notified())
            .await
            .context("the list of the peer's services is not complete")?;
        let start = Instant::now();
        loop {
            let peering = self.peering(consul).await?;
            if peering.state == PeeringState::Active.as_str() {
                *self.contact.lock() = Instant::now();
                self.remote.lock().set_services(&peering.stream_status.imported_services);
                self.set(Link::Active);
            } else if peering.state == PeeringState::Terminated.as_str() {
                self.set(Link::Ended);
            } else {
                self.backdate_contact(consul).await?;
                self.fail(format!("the peering is {}", peering.state));
            }
            let is_overfull = self.remote.lock().is_overfull();
            ensure!(!is_overfull || start.elapsed() < OVERFULL_RETRY, "the peer exports too much");
            sleep(POLL).await;
        }
    }

    /// Starts the grace period at the last message of the peer, because a silent peering remains
    /// active for some time.
    async fn backdate_contact(&self, consul: &Client) -> Result<()> {
        let path = ["internal", "peering-link", self.member.peer.name.as_str()];
        let link: Option<PeeringLink> = consul
            .document(&path, &[], &QueryOptions::default())
            .await
            .context("cannot read the last contact of the peering")?;
        let silence = link.and_then(|it| it.silence_millis).map(Duration::from_millis);
        if let Some(last) = silence.and_then(|it| Instant::now().checked_sub(it)) {
            let mut contact = self.contact.lock();
            *contact = last.min(*contact);
        }
        Ok(())
    }

    fn fail(&self, cause: String) {
        if self.contact.lock().elapsed() >= GRACE {
            self.set(Link::Lost(cause));
        }
    }

    fn set(&self, link: Link) {
        self.remote.lock().set_link(link);
        self.wake.try_send(()).ok();
    }
}
