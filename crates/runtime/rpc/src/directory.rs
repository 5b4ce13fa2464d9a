//! Server directory: IDs and current addresses from gossip, stored on disk, with the Raft
//! configuration as a fallback.
//!
//! A pod that restarts with another address keeps its server ID. Connections are therefore opened
//! by ID, and this directory returns the address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use model::{MemberStatus, NodeName, ServerId};
use parking_lot::Mutex;
use stored_file::Durability;
use tokio::sync::watch;
use tokio::time::Instant;

use super::pool::ConnectionPool;

/// Server as known from gossip.
#[derive(Clone, Debug, PartialEq)]
pub struct KnownServer {
    /// Server ID (tag `id`).
    pub id: ServerId,
    /// Node name.
    pub name: NodeName,
    /// RPC address: gossip address and tag `port`.
    pub address: SocketAddr,
    /// Gossip status.
    pub status: MemberStatus,
    /// `-bootstrap-expect` (tag `expect`); 1 for `-bootstrap`, 0 for none.
    pub expect: u32,
    /// Consul version (tag `build`).
    pub version: String,
    /// The server never votes (tag `nonvoter` or `read_replica`).
    pub is_non_voter: bool,
    /// The server accepts TLS on its RPC port (tag `use_tls`).
    pub takes_tls: bool,
    /// Time since which the server has this status, on this agent's clock.
    pub since: Instant,
}

#[derive(Default)]
struct Table {
    gossip: BTreeMap<ServerId, KnownServer>,
    /// Last known addresses, including those from before a restart.
    remembered: BTreeMap<ServerId, SocketAddr>,
    /// True if the file has outdated addresses.
    is_unwritten: bool,
    configured: BTreeMap<ServerId, SocketAddr>,
    /// Members of the configuration that gossip has known, and knows no longer.
    pruned: BTreeSet<ServerId>,
    /// Servers of other Raft clusters than the one that this client agent uses.
    foreign: BTreeSet<ServerId>,
    /// Reason why this client agent uses none of the running servers.
    obstacle: Option<String>,
}

impl Table {
    fn address(&self, id: &ServerId) -> Option<SocketAddr> {
        let gossip = self.gossip.get(id).map(|server| server.address);
        gossip
            .or_else(|| self.remembered.get(id).copied())
            .or_else(|| self.configured.get(id).copied())
    }
}

/// Servers of this datacenter. Clones share the directory.
#[derive(Clone)]
pub struct Directory {
    table: Arc<Mutex<Table>>,
    file: Option<Arc<PathBuf>>,
    pool: ConnectionPool,
    changed: watch::Sender<u64>,
}

impl Directory {
    /// Creates a directory with the addresses stored in `file`, if any. An unreadable file is
    /// ignored, because gossip provides the addresses again.
    #[must_use]
    pub fn new(pool: ConnectionPool, file: Option<PathBuf>) -> Self {
        let remembered = file.as_deref().map(read_file).unwrap_or_default();
        let table = Table { remembered, ..Table::default() };
        Self {
            table: Arc::new(Mutex::new(table)),
            file: file.map(Arc::new),
            pool,
            changed: watch::Sender::new(0),
        }
    }

    fn with_table<R>(&self, act: impl FnOnce(&mut Table) -> R) -> R {
        act(&mut self.table.lock())
    }

    /// Replaces the servers known from gossip. `servers` contains all servers of this datacenter,
    /// regardless of their status. Connections to outdated addresses are closed, so that no caller
    /// waits for an unreachable server.
    pub fn update_from_gossip(&self, mut servers: Vec<KnownServer>) {
        // A renamed server is also listed under its former name. The last one of each ID counts.
        servers.sort_by_key(|server| match server.status {
            MemberStatus::Left => 0,
            MemberStatus::Failed => 1,
            MemberStatus::Leaving => 2,
            MemberStatus::Alive => 3,
        });
        self.pool.set_tls_servers(
            servers.iter().filter(|it| it.takes_tls).map(|it| it.address).collect(),
        );
        let servers: BTreeMap<ServerId, KnownServer> =
            servers.into_iter().map(|it| (it.id.clone(), it)).collect();
        let left = self.with_table(|table| {
            if table.gossip == servers {
                return None;
            }
            let left: Vec<SocketAddr> = servers
                .values()
                .filter_map(|server| {
                    table.address(&server.id).filter(|address| *address != server.address)
                })
                .collect();
            let mut remembered = table.remembered.clone();
            remembered.extend(servers.values().map(|server| (server.id.clone(), server.address)));
            table.is_unwritten |= remembered != table.remembered;
            table.pruned.extend(table.gossip.keys().cloned());
            table
                .pruned
                .retain(|id| !servers.contains_key(id) && table.configured.contains_key(id));
            table.gossip = servers;
            table.remembered = remembered;
            Some(left)
        });
        let Some(left) = left else { return };
        for address in left {
            self.pool.close_address(address, "the server has another address now");
        }
        self.changed.send_modify(|version| *version += 1);
    }

    /// Writes the addresses to the file if they have changed. This blocks on disk I/O and must not
    /// run on an async task.
    pub fn remember(&self) {
        let remembered = self.with_table(|table| {
            let is_unwritten = std::mem::take(&mut table.is_unwritten);
            is_unwritten.then(|| table.remembered.clone())
        });
        if let (Some(file), Some(remembered)) = (&self.file, remembered)
            && let Err(error) = write_file(file, &remembered)
        {
            tracing::warn!(%error, file = %file.display(), "failed to write the server addresses");
        }
    }

    /// Sets the addresses from the Raft configuration, which are only used for servers without a
    /// better known address.
    pub fn update_from_configuration(
        &self,
        servers: impl IntoIterator<Item = (ServerId, SocketAddr)>,
    ) {
        let servers: BTreeMap<ServerId, SocketAddr> = servers.into_iter().collect();
        let changed = self.with_table(|table| {
            let changed = table.configured != servers;
            table.configured = servers;
            changed
        });
        if changed {
            self.changed.send_modify(|version| *version += 1);
        }
    }

    /// Returns the address of a server, if known.
    #[must_use]
    pub fn address(&self, id: &ServerId) -> Option<SocketAddr> {
        self.with_table(|table| table.address(id))
    }

    /// Returns whether a server has this IP address.
    #[must_use]
    pub fn has_server_at(&self, ip: std::net::IpAddr) -> bool {
        self.with_table(|table| {
            let ids = table.gossip.keys().chain(table.configured.keys());
            ids.filter_map(|id| table.address(id))
                .any(|address| address.ip().to_canonical() == ip.to_canonical())
        })
    }

    /// Returns all servers known from gossip, by ID.
    #[must_use]
    pub fn servers(&self) -> Vec<KnownServer> {
        self.with_table(|table| table.gossip.values().cloned().collect())
    }

    /// Like [`Self::servers`], without the servers of other clusters.
    #[must_use]
    pub fn own_servers(&self) -> Vec<KnownServer> {
        self.with_table(|table| {
            table.gossip.values().filter(|it| !table.foreign.contains(&it.id)).cloned().collect()
        })
    }

    /// Sets the servers of other clusters, and ends the requests that wait for them.
    pub fn set_foreign(&self, servers: &BTreeSet<ServerId>) {
        let before =
            self.with_table(|table| std::mem::replace(&mut table.foreign, servers.clone()));
        if before == *servers {
            return;
        }
        for server in servers.difference(&before).filter_map(|id| self.server(id)) {
            self.pool.close_address(server.address, "the server belongs to another cluster");
        }
        self.changed.send_modify(|version| *version += 1);
    }

    /// Sets the reason why this client agent uses none of the running servers. Returns whether the
    /// reason has changed.
    #[must_use]
    pub fn set_obstacle(&self, reason: Option<&str>) -> bool {
        let reason = reason.map(str::to_owned);
        self.with_table(|table| std::mem::replace(&mut table.obstacle, reason.clone()) != reason)
    }

    /// Returns that reason, with the ways to end it.
    #[must_use]
    pub fn obstacle(&self) -> Option<String> {
        self.with_table(|table| table.obstacle.clone())
    }

    /// Returns the members of the Raft configuration that gossip has known, and knows no longer.
    #[must_use]
    pub fn pruned(&self) -> BTreeSet<ServerId> {
        self.with_table(|table| table.pruned.clone())
    }

    /// Returns a server known from gossip.
    #[must_use]
    pub fn server(&self, id: &ServerId) -> Option<KnownServer> {
        self.with_table(|table| table.gossip.get(id).cloned())
    }

    /// Returns a receiver that is notified of each change of the directory.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }
}

fn read_file(path: &Path) -> BTreeMap<ServerId, SocketAddr> {
    let Ok(text) = std::fs::read(path) else { return BTreeMap::new() };
    serde_json::from_slice(&text).unwrap_or_else(|error| {
        tracing::warn!(%error, file = %path.display(), "failed to read the server addresses, ignoring them");
        BTreeMap::new()
    })
}

fn write_file(path: &Path, addresses: &BTreeMap<ServerId, SocketAddr>) -> std::io::Result<()> {
    Ok(stored_file::replace(path, &serde_json::to_vec(addresses)?, Durability::Unsynced)?)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub fn server(id: &str, address: &str) -> KnownServer {
        KnownServer {
            id: id.into(),
            name: id.into(),
            address: address.parse().unwrap(),
            status: MemberStatus::Alive,
            expect: 3,
            version: String::new(),
            is_non_voter: false,
            takes_tls: false,
            since: Instant::now(),
        }
    }

    #[tokio::test]
    async fn the_former_name_of_a_server_does_not_hide_it() {
        let directory = Directory::new(ConnectionPool::for_tests(), None);
        let renamed = server("a", "10.0.0.2:8300");
        for status in [MemberStatus::Failed, MemberStatus::Left] {
            let former = KnownServer { name: "z".into(), status, ..server("a", "10.0.0.1:8300") };
            directory.update_from_gossip(vec![renamed.clone(), former]);
            assert_eq!(directory.servers(), std::slice::from_ref(&renamed));
        }
    }

    #[tokio::test]
    async fn gossip_takes_precedence_over_stored_addresses_and_the_configuration() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("addresses.json");
        let id = ServerId::from("a");
        let directory = Directory::new(ConnectionPool::for_tests(), Some(file.clone()));
        assert_eq!(directory.address(&id), None);
        directory.update_from_configuration([(id.clone(), "10.0.0.1:8300".parse().unwrap())]);
        assert_eq!(directory.address(&id), Some("10.0.0.1:8300".parse().unwrap()));
        let mut changes = directory.changes();
        changes.mark_unchanged();
        directory.update_from_gossip(vec![server("a", "10.0.0.2:8300")]);
        assert!(changes.has_changed().unwrap());
        assert_eq!(directory.address(&id), Some("10.0.0.2:8300".parse().unwrap()));

        directory.remember();
        let restarted = Directory::new(ConnectionPool::for_tests(), Some(file));
        restarted.update_from_configuration([(id.clone(), "10.0.0.1:8300".parse().unwrap())]);
        assert_eq!(restarted.address(&id), Some("10.0.0.2:8300".parse().unwrap()));
    }
}
