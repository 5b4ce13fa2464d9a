//! Standby of a cluster that has restored the snapshot of other servers.
//!
//! The snapshot has the secrets of peerings and of Vault, and the addresses of checks. In a drill,
//! the original cluster still uses them: a second dialer would replace the services that the peer
//! imports, and a second CA would replace the key in Vault. The cluster therefore leaves them alone
//! until it takes over from the original.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::agentless::is_external_node;
use model::{CaProvider, NodeId, NodeName, Peering, SERF_CHECK_ID, Token};
use serde::{Deserialize, Serialize};

use crate::key::key;
use crate::tables::Tables;
use crate::write_set::CONSUL_SERVICE;

/// Maximum number of agents, and of servers, by which the original cluster is recognized.
const NODES_MAX: usize = 1024;

/// Restored data that the cluster must not act on. Archives contain it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Standby {
    /// Index of the restore.
    pub since: u64,
    /// Names and addresses of the servers in the snapshot.
    pub servers: Vec<(NodeName, String)>,
    /// IDs of agents in the snapshot. The cluster that one of them joins has replaced the original.
    pub agents: BTreeSet<NodeId>,
    /// Secrets of the peerings that the original cluster dials.
    pub peerings: Vec<Token>,
    /// True if the CA of the snapshot is in Vault.
    pub has_vault: bool,
    /// True if the servers of the snapshot have answered a probe; `None` until that is known.
    pub is_original_running: Option<bool>,
}

impl Standby {
    /// Returns the standby for a snapshot that is restored at `since`; `None` if it has nothing that
    /// would make the servers contact others.
    pub(crate) fn of(snapshot: &Tables, since: u64) -> Option<Arc<Self>> {
        let dialed = snapshot.peerings.iter().filter(|it| it.is_dialer());
        let peerings = Vec::from_iter(dialed.map(|it| it.secret.clone()));
        let has_vault = snapshot.mesh_ca().is_some_and(|ca| ca.provider() == CaProvider::Vault);
        let has_probes = snapshot.shared_checks.len() > 0
            || snapshot.nodes.iter().any(|it| is_external_node(it));
        if peerings.is_empty() && !has_vault && !has_probes {
            return None;
        }
        let servers = snapshot.instances.prefix(&key([CONSUL_SERVICE]));
        let servers = servers.map(|it| (it.node.node.clone(), it.node.address.clone()));
        let agents = snapshot
            .nodes
            .iter()
            .filter(|it| !it.id.is_empty() && snapshot.check(&it.node, SERF_CHECK_ID).is_some());
        Some(Arc::new(Self {
            since,
            servers: servers.take(NODES_MAX).collect(),
            agents: agents.map(|it| it.id.clone()).take(NODES_MAX).collect(),
            peerings,
            has_vault,
            is_original_running: None,
        }))
    }

    /// Returns whether a peering still has the secret that the original cluster uses.
    #[must_use]
    pub fn pauses(&self, peering: &Peering) -> bool {
        peering.is_dialer() && self.peerings.contains(&peering.secret)
    }
}

impl crate::View {
    /// Returns the standby of this cluster, if it waits for a takeover.
    #[must_use]
    pub fn standby(&self) -> Option<&Arc<Standby>> {
        self.tables.standby.as_ref()
    }

    /// Returns the `CreateIndex` below which the servers do not probe a check; 0 if they probe all.
    ///
    /// Checks only wait while the original servers respond. A recovered cluster without checks would
    /// return failed instances, which is worse than a second probe.
    #[must_use]
    pub fn probes_paused_below(&self) -> u64 {
        self.standby().filter(|it| it.is_original_running != Some(false)).map_or(0, |it| it.since)
    }
}
