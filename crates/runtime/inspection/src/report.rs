//! Report of one agent about itself and its links to the servers.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use backend::tokens::now;
use diagnostics::evidence::{AgentReport, BrokenLink, Certificate, Port, Refusal, RefusalKind};
use futures::future::{BoxFuture, join, join_all};
use gossip::ProblemKind;
use model::MemberStatus;
use rpc::directory::{Directory, KnownServer};
use rpc::frame::ConnectionKind;
use rpc::pool::{ConnectionPool, Target};
use tokio::time::timeout;

/// Timeout for the probe of one port.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which a refused connection is reported. Agents retry more often.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(60);

/// Parts of an agent that its report describes.
pub struct Inspector {
    /// LAN gossip pool.
    pub lan: serf::Pool,
    /// Connections to the servers.
    pub connections: ConnectionPool,
    /// Known servers.
    pub directory: Directory,
    /// Data directory of a client agent. A server reports its disk together with its Raft log.
    pub client_data_dir: Option<PathBuf>,
}

impl Inspector {
    /// Probes the ports of all servers, and returns the part of a report that every agent has.
    pub fn report(&self) -> BoxFuture<'_, AgentReport> {
        Box::pin(async move {
            let readings = self.connections.admission().meter().readings();
            let disk = self.client_data_dir.as_deref().and_then(|it| platform::disk_usage(it).ok());
            let mut report = AgentReport {
                client_disk_free_bytes: disk.map(|it| it.free),
                node: self.lan.local().name.to_string(),
                version: model::version::CONCORD_VERSION.to_owned(),
                started: now(),
                gossip_keys: self.lan.key_hashes(),
                join_error: self.lan.join_error(),
                cluster_obstacle: self.directory.obstacle(),
                throttled_per_second: readings.into_iter().map(|it| it.throttled).sum(),
                ..AgentReport::default()
            };
            let mut servers = self.servers();
            servers.retain(|server| *server.name != *report.node);
            let probes = servers.iter().map(|it| join(self.probe_rpc(it), self.probe_gossip(it)));
            let results = join_all(probes).await;
            for (server, (rpc, gossip)) in servers.iter().zip(results) {
                if rpc.is_ok() {
                    report.reached.push(server.name.to_string());
                }
                for (port, result) in [(Port::Rpc, rpc), (Port::GossipTcp, gossip)] {
                    let link = |error| BrokenLink { to: server.name.to_string(), port, error };
                    report.broken_links.extend(result.err().map(link));
                }
            }
            self.add_gossip_problems(&mut report);
            self.add_tls(&mut report);
            AgentReport { finished: now(), ..report }
        })
    }

    /// Returns the servers that have not left, sorted by name.
    pub(crate) fn servers(&self) -> Vec<KnownServer> {
        let mut servers = self.directory.servers();
        servers.retain(|server| server.status != MemberStatus::Left);
        servers.sort_by(|a, b| a.name.cmp(&b.name));
        servers
    }

    async fn probe_rpc(&self, server: &KnownServer) -> Result<(), String> {
        let probe =
            self.connections.test_link(target(server, ConnectionKind::LargeProbes), PROBE_TIMEOUT);
        probe.await.map_err(|error| error.to_string())
    }

    async fn probe_gossip(&self, server: &KnownServer) -> Result<(), String> {
        let address =
            self.lan.members().iter().find(|it| *it.name == *server.name).map(|it| it.addr);
        let Some(address) = address else { return Ok(()) };
        match timeout(PROBE_TIMEOUT, self.lan.test_stream(address)).await {
            Ok(result) => result.map_err(|error| format!("cannot connect to {address}: {error}")),
            Err(_) => Err(format!("timed out connecting to {address}")),
        }
    }

    fn add_gossip_problems(&self, report: &mut AgentReport) {
        for (problem, age) in self.lan.problems() {
            let link = |port| BrokenLink {
                to: problem.member.clone(),
                port,
                error: format!("{} ({}s ago)", problem.reason, age.as_secs()),
            };
            let refused = |kind| refusal(kind, (problem.address.ip(), problem.reason.clone(), age));
            match problem.kind {
                ProblemKind::Udp => report.broken_links.push(link(Port::GossipUdp)),
                // The probe of a server is more recent.
                ProblemKind::Tcp if report.reached.contains(&problem.member) => {}
                ProblemKind::Tcp => report.broken_links.push(link(Port::GossipTcp)),
                ProblemKind::Key => report.refusals.push(refused(RefusalKind::GossipKey)),
                ProblemKind::Membership => report.refusals.push(refused(RefusalKind::Membership)),
            }
        }
    }

    fn add_tls(&self, report: &mut AgentReport) {
        let tls = self.connections.tls();
        let refused = tls.refusals().within(REFUSAL_AGE_MAX);
        report.refusals.extend(refused.into_iter().map(|it| refusal(RefusalKind::Tls, it)));
        report.certificates.extend(tls.lifetimes().into_iter().map(|it| Certificate {
            file: it.file.display().to_string(),
            seconds_left: it.left.as_secs(),
            expires_soon: it.ends_soon,
            starts_in_seconds: it.starts_in.as_secs(),
        }));
    }
}

/// Converts an address, a reason and the time since the refusal for a report.
#[must_use]
pub fn refusal(kind: RefusalKind, (address, reason, age): (IpAddr, String, Duration)) -> Refusal {
    Refusal {
        kind,
        address: address.to_canonical().to_string(),
        reason,
        seconds_ago: age.as_secs(),
    }
}

pub(crate) fn target(server: &KnownServer, connection_kind: ConnectionKind) -> Target {
    Target {
        address: server.address,
        server: uuid::Uuid::parse_str(&server.id).ok(),
        connection_kind,
    }
}
