//! Observes the connections of a listener for metrics and the access log.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Instant, SystemTime};

use tokio::io::{AsyncRead, AsyncWrite};

use crate::access_log::{AccessLog, Entry};
use crate::call_metrics::{Ends, OpenCall, Outcome};
use crate::identity::Refusal;
use crate::instances::Instance;
use crate::metrics::{CountedStream, Counters, Metrics, Open, Purpose};
use crate::tunnel::copy;

/// Metrics and access log of a listener. Cloning shares them.
#[derive(Clone)]
pub struct Monitor {
    metrics: Arc<Metrics>,
    counters: Arc<Counters>,
    service: String,
    log: AccessLog,
    /// Name of the destination in the access log.
    cluster: String,
    /// Datacenter of the upstream; empty for the datacenter of the agent.
    datacenter: String,
    /// Metadata `version` of the local instance; empty if it is unknown.
    version: String,
}

impl Monitor {
    /// Observes a listener of a service.
    #[must_use]
    pub fn new(metrics: &Arc<Metrics>, log: &AccessLog, service: &str, purpose: Purpose) -> Self {
        let (cluster, datacenter) = match &purpose {
            Purpose::Public => ("local_app".to_owned(), String::new()),
            Purpose::Upstream { service, datacenter } => (service.clone(), datacenter.clone()),
        };
        let counters = metrics.of(service, purpose);
        Self {
            metrics: Arc::clone(metrics),
            counters,
            service: service.to_owned(),
            log: log.clone(),
            cluster,
            datacenter,
            version: String::new(),
        }
    }

    /// Adds the version of the local instance to the metrics of incoming connections.
    #[must_use]
    pub fn with_version(self, version: String) -> Self {
        Self { version, ..self }
    }

    /// Counts a connection of a caller.
    pub(crate) fn count_incoming(&self, caller: &str, outcome: Outcome) {
        let (destination, version) = (self.service.clone(), self.version.clone());
        self.metrics
            .calls
            .count(Ends::Incoming { source: caller.to_owned(), destination, version }, outcome);
    }

    /// Counts a connection that has failed because the upstream has no instance.
    pub fn count_without_instance(&self) {
        self.count_outgoing(None, Outcome::Failed);
    }

    /// Counts a connection to an instance, or to the upstream if it has none.
    pub(crate) fn count_outgoing(&self, instance: Option<&Instance>, outcome: Outcome) -> OpenCall {
        let ends = Ends::Outgoing {
            source: self.service.clone(),
            destination: instance.map_or(&self.cluster, |it| &it.service).clone(),
            subset: instance.map(|it| it.subset.clone()).unwrap_or_default(),
            datacenter: instance.map_or(&self.datacenter, |it| &it.datacenter).clone(),
        };
        self.metrics.calls.count(ends, outcome)
    }

    /// Begins a connection.
    pub(crate) fn begin(&self, remote: SocketAddr) -> Record {
        let entry = Entry {
            started: SystemTime::now(),
            duration: Default::default(),
            remote: remote.to_string(),
            caller: String::new(),
            server_name: String::new(),
            upstream: String::new(),
            cluster: self.cluster.clone(),
            received: 0,
            sent: 0,
            details: String::new(),
        };
        let monitor = self.clone();
        let bytes = Default::default();
        let since = Instant::now();
        Record { _open: self.counters.open(), monitor, bytes, since, is_logged: true, entry }
    }
}

/// An observed connection. It is written to the access log when it is dropped.
pub(crate) struct Record {
    monitor: Monitor,
    _open: Open,
    bytes: [AtomicU64; 2],
    since: Instant,
    is_logged: bool,
    pub(crate) entry: Entry,
}

impl Record {
    /// Notes that this service may connect.
    pub(crate) fn allowed(&self, caller: &str) {
        self.monitor.counters.allowed.fetch_add(1, Relaxed);
        self.monitor.metrics.count_call(caller, &self.monitor.service, true);
    }

    /// Notes why a caller was refused.
    pub(crate) fn refused(&mut self, refusal: &Refusal) {
        if let Refusal::Denied { caller, service } = refusal {
            self.monitor.counters.denied.fetch_add(1, Relaxed);
            self.monitor.metrics.count_call(caller, service, false);
            self.monitor.count_incoming(caller, Outcome::Denied);
        }
        // Health checks would fill the log.
        self.is_logged = !matches!(refusal, Refusal::Closed);
        self.entry.details = refusal.to_string();
    }

    /// Notes that the destination was reached.
    pub(crate) fn connected(&mut self, address: &str) {
        self.monitor.counters.connected.fetch_add(1, Relaxed);
        address.clone_into(&mut self.entry.upstream);
    }

    /// Notes that a destination was not reached.
    pub(crate) fn failed(&mut self, cause: &impl Error) {
        self.monitor.counters.failed.fetch_add(1, Relaxed);
        self.entry.details = cause.to_string();
    }

    /// Counts the bytes of a connection that was copied elsewhere: its first ones, and the bytes of
    /// both directions.
    pub(crate) fn add_bytes(&self, first: u64, copied: io::Result<(u64, u64)>) {
        let (received, sent) = copied.unwrap_or_default();
        let counters = &self.monitor.counters;
        for (counter, own, count) in [
            (&counters.received, &self.bytes[0], first + received),
            (&counters.sent, &self.bytes[1], sent),
        ] {
            counter.fetch_add(count, Relaxed);
            own.fetch_add(count, Relaxed);
        }
    }

    /// Copies in both directions until both are closed, and counts the bytes of the caller.
    pub(crate) async fn copy(
        &self,
        caller: &mut (impl AsyncRead + AsyncWrite + Unpin),
        destination: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> io::Result<(u64, u64)> {
        copy(&mut CountedStream::new(caller, &self.monitor.counters, &self.bytes), destination)
            .await
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        if !self.is_logged {
            return;
        }
        self.monitor.log.write(|| Entry {
            duration: self.since.elapsed(),
            received: self.bytes[0].load(Relaxed),
            sent: self.bytes[1].load(Relaxed),
            ..self.entry.clone()
        });
    }
}
