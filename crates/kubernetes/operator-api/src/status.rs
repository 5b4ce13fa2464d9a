//! Status of a cluster.

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Observed state of a cluster.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsulClusterStatus {
    /// Generation of the spec that this status describes.
    pub observed_generation: i64,
    /// Summary: Pending, Bootstrapping, Running, Degraded, Updating, Scaling, Recovering,
    /// Restoring, QuorumLost, Hibernated, Paused, Failed or Deleting.
    pub phase: String,
    /// Pod of the leader, or its address if the servers run elsewhere. Absent if there is no
    /// leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Number of voting servers.
    pub voters: i32,
    /// Number of additional servers that can fail without an outage. Absent if there is no leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure_tolerance: Option<i64>,
    /// Current target number of servers. It approaches `spec.server.replicas` in safe steps.
    pub replicas: i32,
    /// Label selector of the server pods.
    pub selector: String,
    /// Reports whether the cluster was bootstrapped. After that, servers with empty disks always
    /// join it.
    pub bootstrapped: bool,
    /// IDs of the voting servers when there last was a leader.
    #[serde(rename = "voterIDs", skip_serializing_if = "Vec::is_empty")]
    pub voter_ids: Vec<String>,
    /// Server that is no longer part of `replicas`, until its pod and its volume are removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removing: Option<String>,
    /// Servers that remain after a lost majority.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RaftRecovery>,
    /// Progress of the restore into a cluster without data, which serves no requests until then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seeding: Option<crate::Seeding>,
    /// Next or current stage of enabling ACLs, in a cluster that has run without them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acl_stage: Option<AclStage>,
    /// Time at which the first certificate expires, in RFC 3339 format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificates_expire: Option<String>,
    /// Time of the last gossip key rotation, in RFC 3339 format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gossip_key_since: Option<String>,
    /// Ready and desired servers, such as `3/3`.
    pub servers_ready: String,
    /// Ready and desired client agents, such as `5/5`.
    pub clients_ready: String,
    /// Number of client agents that do not work on their nodes, and that the cluster does not wait
    /// for.
    pub absent_clients: i32,
    /// The same for the node proxies of the mesh.
    pub absent_proxies: i32,
    /// Requested version of the agents.
    pub version: String,
    /// Image of the agents.
    pub image: String,
    /// Servers.
    pub servers: Vec<ServerStatus>,
    /// Other datacenters that the servers know.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub datacenters: Vec<DatacenterStatus>,
    /// Addresses of the cluster inside Kubernetes.
    pub endpoints: Endpoints,
    /// Service mesh, if it is enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mesh: Option<MeshStatus>,
    /// Support for the Gateway API, until it is turned off and its gateways are removed.
    #[serde(rename = "gatewayAPI", skip_serializing_if = "Option::is_none")]
    pub gateway_api: Option<crate::gateway_api::GatewayApiStatus>,
    /// Terminating gateway, until it is removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub terminating_gateway: Option<crate::terminating_gateway::TerminatingGatewayStatus>,
    /// Support for the resources of consul-k8s, if it is enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consul_k8s: Option<crate::consul_k8s::ConsulK8sStatus>,
    /// Migration from Consul, while `spec.migration` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub migration: Option<crate::MigrationProgress>,
    /// Teams, if the cluster has or had `spec.teams`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub teams: Option<crate::teams::TeamsStatus>,
    /// ConfigMap with the block for CoreDNS, if you have to add it manually.
    #[serde(rename = "coreDNSSnippet", skip_serializing_if = "Option::is_none")]
    pub core_dns_snippet: Option<String>,
    /// Operation in progress. Absent if there is none. Each step is written before it starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<Operation>,
    /// Result of the last one-time operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_request: Option<RequestResult>,
    /// Ready, Available, Reconciling, Stalled, Degraded, QuorumLost and Secure, and with some specs
    /// Healthy, DNSReady, TLSReady, GossipEncrypted, ACLReady, StorageReady, ClientDataKept,
    /// PrimaryReachable, TeamsSeparated, RestartNeeded, Paused and Hibernated. Rotations add
    /// GossipKeyRotated, TokensRotated, CertificatesRotated and AuthorityRotated.
    pub conditions: Vec<Condition>,
}

/// Stage of enabling ACLs in a running cluster. Requests that no rule matches are still allowed.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Eq, Serialize)]
pub enum AclStage {
    /// The servers enable ACLs, and the operator creates the tokens.
    Servers,
    /// The client agents and node proxies enable ACLs, and all agents get their tokens.
    Agents,
}

/// Operation with several steps. One runs at a time.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Operation {
    /// Type of the operation.
    #[serde(rename = "type")]
    pub type_: String,
    /// Current step.
    pub step: String,
    /// Reason why the operation waits. Empty if it does not.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Affected pod. Empty if all are affected.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub target: String,
    /// Start time, in RFC 3339 format.
    pub started_at: String,
}

/// Servers that remain after a lost majority. The agents apply this once.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RaftRecovery {
    /// Name.
    pub id: String,
    /// Servers, as `id@ip:port`.
    pub peers: Vec<String>,
    /// IDs of the servers that had data but no vote. They can only join with an empty volume.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<String>,
}

/// Result of a one-time operation.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RequestResult {
    /// ID of the request.
    pub id: String,
    /// Reports whether the operation succeeded.
    pub succeeded: bool,
    /// Result, or the reason of the failure.
    pub message: String,
    /// End time, in RFC 3339 format.
    pub finished_at: String,
}

/// Status of a server.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ServerStatus {
    /// Pod of the server.
    pub name: String,
    /// ID in the Raft configuration. Empty until the server has joined.
    pub id: String,
    /// Address of the pod. Empty until it has one.
    pub address: String,
    /// Reports whether the server is the leader.
    pub leader: bool,
    /// Reports whether the server has a vote.
    pub voter: bool,
    /// Reports whether the pod is ready.
    pub ready: bool,
}

/// Status of another datacenter.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DatacenterStatus {
    /// Name.
    pub name: String,
    /// Number of known servers.
    pub servers: i32,
    /// Number of servers that respond.
    pub alive: i32,
}

/// Status of the service mesh.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MeshStatus {
    /// Number of callers from outside of the mesh in the last hour. If it is 0,
    /// `spec.mesh.plaintext` can be `Refused`.
    pub outside_callers_count: i64,
    /// The callers with the most connections.
    pub outside_callers: Vec<OutsideCaller>,
    /// Protection of nodes and pods, as the node proxies report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protection: Option<MeshProtection>,
    /// Up to 20 network policies and 20 exports whose calls fail because of the mesh.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub blocked: Vec<BlockedCalls>,
    /// Time at which the node proxies were last asked, in RFC 3339 format. It advances each minute
    /// while the operator runs. The condition `MeshSecure` is no newer than this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_at: Option<String>,
}

impl MeshStatus {
    /// Age at which an unchanged status is written again.
    pub const REFRESH: SignedDuration = SignedDuration::from_mins(1);
    /// Age beyond which the status says nothing about the present.
    pub const AGE_MAX: SignedDuration = SignedDuration::from_mins(3);

    /// Returns the time since the observation, if it is known.
    #[must_use]
    pub fn age(&self, now: Timestamp) -> Option<SignedDuration> {
        Some(now.duration_since(self.observed_at.as_ref()?.parse().ok()?))
    }

    /// Sets the time of the observation. An equal, recent status keeps its time, which saves a
    /// write.
    #[must_use]
    pub fn observed(mut self, old: Option<&Self>, now: Timestamp) -> Self {
        self.observed_at = old.and_then(|old| old.observed_at.clone());
        if old != Some(&self) || self.age(now).is_none_or(|age| age.abs() >= Self::REFRESH) {
            self.observed_at = Some(format!("{now:.0}"));
        }
        self
    }
}

/// Object whose calls fail because of the mesh.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct BlockedCalls {
    /// `NetworkPolicy` or `ServiceExport`.
    pub kind: String,
    /// Name of the object, as `NAMESPACE/NAME`.
    pub name: String,
    /// Cause and remedy.
    pub message: String,
}

/// Protection of nodes and pods by the mesh.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MeshProtection {
    /// Number of nodes with a node proxy or with pods of the mesh.
    pub nodes: i64,
    /// Number of these nodes without a problem.
    pub protected_nodes: i64,
    /// Number of running pods in the mesh.
    pub pods: i64,
    /// Number of these pods that a node proxy serves.
    pub protected_pods: i64,
    /// Up to 20 nodes with a problem.
    pub problems: Vec<NodeProblem>,
    /// Number of pods that ran before they joined. Their connections from that time stay plain.
    pub started_unprotected_count: i64,
    /// Up to 20 of these pods, as `NAMESPACE/NAME`.
    pub started_unprotected: Vec<String>,
}

/// Problem of a node in the mesh.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct NodeProblem {
    /// Name of the node.
    pub node: String,
    /// Kind of the problem.
    pub reason: NodeProblemReason,
    /// Cause and remedy.
    pub message: String,
}

/// Kind of a node's problem, the most serious first.
#[derive(
    Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Eq, PartialOrd, Ord, Serialize,
)]
pub enum NodeProblemReason {
    /// Pods of the mesh run on a node without a proxy.
    NoProxy,
    /// The CNI plugin is not installed.
    PluginMissing,
    /// A running pod has not joined.
    PodsUnprotected,
    /// The helper of a proxy can enter no pod.
    ProxyBlocked,
    /// Changes of intentions or pods do not reach the proxy.
    ProxyOutdated,
    /// The proxy admits callers without an intention, although the spec denies them.
    DefaultAllow,
    /// No ready proxy reports, so the state is unknown.
    NodeSilent,
    /// The node is protected, but its pods can start unprotected after a reboot.
    OpenAfterReboot,
}

impl NodeProblemReason {
    /// Returns the reason for a condition.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NoProxy => "NoProxy",
            Self::PluginMissing => "PluginMissing",
            Self::PodsUnprotected => "PodsUnprotected",
            Self::ProxyBlocked => "ProxyBlocked",
            Self::ProxyOutdated => "ProxyOutdated",
            Self::DefaultAllow => "DefaultAllow",
            Self::NodeSilent => "NodeSilent",
            Self::OpenAfterReboot => "OpenAfterReboot",
        }
    }
}

/// Caller from outside of the mesh.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OutsideCaller {
    /// Namespace and name of the pod, or address of another caller.
    pub source: String,
    /// Called service.
    pub service: String,
    /// Number of new connections in the last hour.
    pub connections: i64,
}

/// Addresses inside Kubernetes.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Endpoints {
    /// HTTP API of the servers.
    pub http: String,
    /// HTTP API of the client agent on the caller's node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// Address of the DNS Service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dns: Option<String>,
}

/// Condition in the standard Kubernetes format.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// Type of the condition.
    #[serde(rename = "type")]
    pub type_: String,
    /// `True`, `False` or `Unknown`.
    pub status: String,
    /// Reason, as a single word.
    pub reason: String,
    /// Message that explains the reason.
    pub message: String,
    /// Generation of the spec that this condition describes.
    #[serde(default)]
    pub observed_generation: i64,
    /// Time of the last status change, in RFC 3339 format.
    #[serde(default)]
    pub last_transition_time: String,
}
