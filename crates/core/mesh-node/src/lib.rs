//! Data that the operator and the node proxies exchange, besides the registrations of pods.
//!
//! With a [`Revision`], the operator confirms that the catalog matches Kubernetes. With a
//! [`NodeReport`], a proxy reports which pods it protects.
//!
//! The modules hold shared rules of the mesh on Kubernetes: [`routing`] and [`ports`] for calls
//! from pods, [`index`] for finding discovery chains, [`egress`] for terminating gateways, and
//! [`load`] for the memory limits of teams.

pub mod egress;
pub mod index;
pub mod load;
pub mod ports;
pub mod routing;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use model::NodeService;
use serde::{Deserialize, Serialize};

/// Metadata key with the name of a pod.
pub const POD_NAME: &str = "pod-name";

/// Number that the operator writes after each complete change of the pods in the catalog. It is a
/// time in milliseconds, so that it also increases when the servers have lost their data.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Revision(pub u64);

impl Revision {
    /// ID of the instance that has the revision. Its service is [`model::mesh_pod::NAMESPACES`].
    pub const ID: &str = "kubernetes-mesh-revision";
    /// Metadata key of that instance.
    pub const KEY: &str = "concord-revision";
    /// Tolerated difference between clocks.
    const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

    /// Returns the revision that an instance has, if any.
    #[must_use]
    pub fn of(instance: &NodeService) -> Option<Self> {
        instance.meta.as_ref()?.get(Self::KEY)?.parse().ok().map(Self)
    }

    /// Returns the revision that follows the highest `known` one.
    #[must_use]
    pub fn after(known: Option<Self>, now: SystemTime) -> Self {
        Self::at(now).max(Self(known.map_or(0, |it| it.capped(now).0.saturating_add(1))))
    }

    /// Limits a revision from the future, so that one wrong clock does not outdate all later ones.
    #[must_use]
    pub fn capped(self, now: SystemTime) -> Self {
        self.min(Self::at(now + Self::CLOCK_SKEW_MAX))
    }

    fn at(time: SystemTime) -> Self {
        Self(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis() as u64)
    }
}

/// Observations of a node proxy. Pods are named by their UID.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeReport {
    /// Progress of the proxy's start.
    pub stage: ProxyStage,
    /// State of the CNI plugin.
    pub plugin: PluginState,
    /// Namespaces whose pods the installed plugin holds back, even while no proxy runs.
    pub namespaces: Option<BTreeSet<String>>,
    /// Reason why pods can start without the plugin after a reboot, with the remedy.
    pub reboot_risk: Option<String>,
    /// Pods that the proxy serves.
    pub protected: BTreeSet<String>,
    /// Pods that cannot join, with the cause.
    pub missed: BTreeMap<String, String>,
    /// Protected pods that ran before they had their rules.
    pub started_unprotected: BTreeSet<String>,
    /// Reason why changes of intentions or pods do not reach the proxy.
    pub outdated: Option<String>,
    /// True if any of its pods admits callers that no intention names.
    pub allows_by_default: bool,
    /// Number of all nodes with pods of the mesh, once they are counted. With it, an alert notices
    /// a node that has no proxy to report for it.
    pub nodes_with_pods: Option<usize>,
}

impl NodeReport {
    /// Path of the report on the port for metrics.
    pub const PATH: &str = "/status";
}

/// Progress of the start of a node proxy.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub enum ProxyStage {
    /// The proxy has not tried all pods yet.
    #[default]
    Starting,
    /// No pod can join, so the proxy must not replace another one.
    Blocked,
    /// The proxy serves its node.
    Ready,
}

/// State of the CNI plugin on a node.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub enum PluginState {
    /// The proxy has not tried to install the plugin yet.
    #[default]
    Pending,
    /// The plugin is turned off, or the catalog has no mesh.
    Unused,
    /// New pods wait for the proxy.
    Installed,
    /// The plugin cannot be installed. The text has the cause and the remedy.
    Failed(String),
}
