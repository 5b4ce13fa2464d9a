//! Members of the cluster set, from the `ConsulPeering` resources.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::Client;
use cluster_set::Key;
use cluster_set::peer::Peer;
use operator_api::{ClusterRef, ClusterSet, ConsulCluster, ConsulPeering};
use operator_runtime::access::{self, AccessError};
use operator_runtime::{ResourceContext, Trust};

use super::cache::Cache;
use super::status::CLUSTER_SET;

/// Name of this cluster in imports if its `ConsulCluster` has no `spec.peering`.
const UNNAMED: &str = "local";

/// The `ConsulCluster` that connects this Kubernetes cluster with the others.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Home {
    pub namespace: String,
    pub reference: ClusterRef,
}

impl Home {
    /// Returns the namespace and name of the resource.
    pub fn key(&self) -> Key {
        Key::new(&self.namespace, self.reference.display_name())
    }

    /// Returns a client for a ready server.
    pub async fn connect(&self, resources: &ResourceContext) -> Result<Client, AccessError> {
        Box::pin(access::connect_to_manage(&self.reference, resources, &self.namespace)).await
    }
}

/// Another cluster.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Member {
    pub peer: Arc<Peer>,
    /// ID of the peering in Consul. No data is exchanged with another peering of the same name.
    pub id: Option<String>,
}

/// This cluster and its peers.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Members {
    /// It outlives the last peer, so that the exports can be withdrawn.
    pub home: Option<Home>,
    /// Name of this cluster in imports.
    pub name: String,
    /// Datacenter of the home; empty until its resource exists.
    pub datacenter: String,
    pub peers: BTreeMap<String, Member>,
    /// Peerings that cannot be members, with the reasons.
    pub refused: BTreeMap<Key, String>,
}

/// Returns whether a peering in a trusted namespace has or had a `clusterSet`.
pub(super) fn takes_part(peering: &ConsulPeering, trust: &Trust) -> bool {
    let mut conditions = peering.status.iter().flat_map(|it| &it.conditions);
    trust.includes(&Key::of(peering).namespace)
        && (peering.spec.cluster_set.is_some() || conditions.any(|it| it.type_ == CLUSTER_SET))
}

fn settings(peering: &ConsulPeering) -> Option<&ClusterSet> {
    peering.spec.cluster_set.as_ref().filter(|_| peering.metadata.deletion_timestamp.is_none())
}

impl Members {
    /// Returns the members that the resources declare now. The oldest peering chooses the home.
    pub fn updated(
        &self,
        peerings: &Cache<ConsulPeering>,
        clusters: &Cache<ConsulCluster>,
        trust: &Trust,
    ) -> Self {
        let all = peerings.all().map(|it| &**it);
        let mut all: Vec<&ConsulPeering> = all.filter(|it| takes_part(it, trust)).collect();
        all.sort_by_key(|it| (settings(it).is_none(), it.metadata.creation_timestamp.clone()));
        let home_of = |it: &ConsulPeering| Home {
            namespace: Key::of(it).namespace,
            reference: it.spec.cluster.clone(),
        };
        let mut new = Self { peers: BTreeMap::new(), refused: BTreeMap::new(), ..self.clone() };
        let Some(home) = all.first().copied().map(home_of) else { return new };
        if let Some(cluster) = clusters.get(&home.key()) {
            new.datacenter.clone_from(&cluster.spec.datacenter);
            cluster
                .spec
                .peering
                .as_ref()
                .map_or(UNNAMED, |it| &it.cluster_name)
                .clone_into(&mut new.name);
        } else if new.name.is_empty() {
            UNNAMED.clone_into(&mut new.name);
        }
        for peering in all {
            let (key, Some(set)) = (Key::of(peering), settings(peering)) else { continue };
            if home_of(peering).key() != home.key() {
                let used = home.key();
                new.refused.insert(
                    key,
                    format!(
                        "the cluster set already uses the ConsulCluster {used}: peer with that one"
                    ),
                );
            } else if key.name == new.name {
                let reason = "the peer has the name of this cluster: rename it, or change spec.peering.clusterName";
                new.refused.insert(key, reason.to_owned());
            } else {
                let id = peering.status.as_ref().and_then(|it| it.id.clone());
                let peer = Arc::new(Peer::new(&key.name, set));
                new.peers.insert(key.name, Member { peer, id });
            }
        }
        Self { home: Some(home), ..new }
    }

    /// Returns whether a namespace is shared with any peer.
    pub fn share(&self, namespace: &str) -> bool {
        self.peers.values().any(|member| member.peer.shares(namespace))
    }
}
