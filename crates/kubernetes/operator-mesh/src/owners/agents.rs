//! Requests to the agents of one cluster. They use the token of the agents, which each node has
//! anyway: a client agent must never receive the management token.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use client::{Client, InstanceName};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt as _;
use kube::api::Api;
use kube::runtime::events::EventType;
use kubernetes_catalog::owners::{Registered, Verdict};
use model::agentless::is_shared_node;
use model::owner::OwnerChange;
use model::{Locality, Node, Token};
use operator_api::ConsulCluster;
use operator_api::names::{CLUSTER_META, Names};
use operator_cluster::secrets::Store;
use operator_runtime::ResourceContext;
use operator_runtime::connect::{Access, client_of, response_limit};
use rand::seq::IteratorRandom as _;

use super::pods::has_ended;

/// Timeout for responses of an agent.
const RESPONSE_MAX: Duration = Duration::from_secs(5);
/// Maximum number of concurrent requests to one agent.
const REQUESTS_MAX: usize = 8;
/// Cause of a removal in the history.
const CAUSE: &str = "pod ended";

/// Agent that can change an instance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    /// Any ready server, or a client agent if the servers run elsewhere.
    Any,
    /// The server in the pod with this name.
    Server(String),
    /// The client agent on this Kubernetes node.
    Client(String),
}

/// Change of an instance.
pub(super) struct Change {
    pub name: InstanceName,
    pub instance: Registered,
    pub verdict: Verdict,
    /// Locality of the new owner.
    pub locality: Option<Locality>,
}

/// Access to the agents of a cluster.
pub(super) struct Agents {
    pub resources: Arc<ResourceContext>,
    pub cluster: Arc<ConsulCluster>,
    names: Names,
}

impl Agents {
    pub(super) fn new(resources: Arc<ResourceContext>, cluster: Arc<ConsulCluster>) -> Self {
        Self { names: Names::of(&cluster), resources, cluster }
    }

    /// Returns the only namespace whose pods can own instances; `None` for all.
    pub(super) fn namespace(&self) -> Option<&str> {
        let own = self.names.namespace.as_str();
        (self.resources.namespace.is_some() || !self.resources.trust.includes(own)).then_some(own)
    }

    /// Returns the ID of this Kubernetes cluster, which catalog synchronization uses too.
    pub(super) async fn kubernetes_id(&self) -> kube::Result<String> {
        let namespaces: Api<Namespace> = Api::all(self.resources.client.clone());
        let home = self.resources.namespace.as_deref().unwrap_or("kube-system");
        Ok(format!("{:.8}", namespaces.get(home).await?.uid().unwrap_or_default()))
    }

    /// Returns the agent for the instances of a node; `None` for machines and external nodes.
    pub(super) fn target(&self, node: &Node) -> Option<Target> {
        let name = node.node.as_str();
        let mark = node.meta.as_ref().and_then(|meta| meta.get(CLUSTER_META));
        if mark == Some(&self.names.mark()) {
            Some(Target::Client(name.to_owned()))
        } else if !self.cluster.spec.has_servers() {
            None
        } else if is_shared_node(name) {
            Some(Target::Any)
        } else {
            let (set, _) = name.rsplit_once('-')?;
            (set == self.names.server()).then(|| Target::Server(name.to_owned()))
        }
    }

    /// Returns a client for an agent. Its address comes from Kubernetes, never from the catalog.
    pub(super) async fn connect(&self, target: &Target) -> Result<Client> {
        let kube = &self.resources.client;
        let in_use = Store::new(kube, &self.names).in_use(&self.cluster).await?;
        let token = Token::new(in_use.agent.unwrap_or_default());
        let access = match target {
            Target::Any | Target::Server(_) => Access::of(kube, &self.cluster, &token).await?,
            Target::Client(node) => {
                Access::of_clients(kube, &self.cluster, &token, Some(node)).await?
            }
        };
        let suitable = access.pods.iter().filter(|pod| match target {
            Target::Any => pod.is_ready,
            Target::Server(name) => pod.name == *name,
            Target::Client(_) => true,
        });
        // The pod of a failed node stays ready for a while, so a retry must be able to avoid it.
        let pod = suitable.choose(&mut rand::rng()).context("no agent is running for it")?;
        Ok(client_of(&pod.address, &access)?.with_stall_timeout(RESPONSE_MAX))
    }

    /// Returns a client that can read the whole catalog.
    pub(super) async fn connect_for_catalog(&self) -> Result<Client> {
        let limit = response_limit(&self.resources.trust, &self.names.namespace);
        Ok(self.connect(&Target::Any).await?.with_response_limit(limit))
    }

    /// Sends changes to an agent. Stops if the agent or the API server does not respond.
    pub(super) async fn send(&self, target: &Target, changes: &[Change]) -> Result<()> {
        let client = self.connect(target).await?;
        let mut refusal = None;
        for together in changes.chunks(REQUESTS_MAX) {
            let requests = Vec::from_iter(together.iter().map(|it| self.send_one(&client, it)));
            refusal = refusal.or(try_join_all(requests).await?.into_iter().flatten().next());
        }
        refusal.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Sends a change. Returns the refusal of the agent, which need not apply to other changes.
    async fn send_one(&self, client: &Client, change: &Change) -> Result<Option<client::Error>> {
        let Change { name, instance, verdict, locality } = change;
        if let Verdict::Ended(owner) = verdict
            && !has_ended(&self.resources.client, owner, instance.address).await?
        {
            return Ok(None);
        }
        let (owner, cause) = match verdict {
            Verdict::Bind(owner) => (Some(owner.to_string()), "bound to its pod"),
            Verdict::Ended(_) | Verdict::Superseded => (None, CAUSE),
        };
        let request = OwnerChange {
            node: name.node.as_str().into(),
            service_id: name.id.as_str().into(),
            expected: instance.ownership.clone(),
            ended: owner.is_none(),
            owner: owner.unwrap_or_default(),
            locality: locality.clone(),
        };
        match client.with_cause(cause).change_owner(&request).await {
            Ok(true) if request.ended => {
                tracing::info!(
                    cluster = self.names.mark(), id = name.id, address = %instance.address,
                    "removed an instance whose pod has ended"
                );
                Ok(None)
            }
            Ok(_) => Ok(None),
            Err(error) if error.is_refusal() => Ok(Some(error)),
            Err(error) => Err(error.into()),
        }
    }

    /// Publishes a warning that instances can outlive their pods.
    pub(super) async fn warn(&self, cause: &str) {
        let note = format!("instances can outlive their pods: {cause}");
        self.resources
            .event(&*self.cluster, EventType::Warning, "InstancesNotTracked", &note)
            .await;
    }
}
