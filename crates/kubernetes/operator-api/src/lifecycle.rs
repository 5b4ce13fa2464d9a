//! Lifecycle settings of a cluster: updates, evictions, recovery and deletion.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::duration::Span;
use super::validation::rules;

/// Handling of data when a cluster is deleted.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub enum DeletionPolicy {
    /// Keeps volumes and Secrets. A new cluster with the same name uses them.
    #[default]
    Retain,
    /// Deletes everything.
    Delete,
}

/// Rolling updates of the servers: one at a time, unhealthy ones first, the leader last.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Update {
    /// Update strategy.
    pub strategy: Strategy,
    /// Maintenance windows in which healthy servers can be replaced. Defaults to any time.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub windows: Vec<Window>,
}

/// Update strategy.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub enum Strategy {
    /// Updates all servers.
    #[default]
    Unsupervised,
    /// Updates all servers except the leader, which waits for a ConsulOperation that restarts it.
    Supervised,
}

/// Weekly maintenance window, in UTC.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("self.hours >= 1 && self.hours <= 24", "the hours of a window of spec.update.windows must be between 1 and 24"),
])))]
pub struct Window {
    /// Days on which the window starts. Defaults to every day.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 7))]
    pub days: Vec<Day>,
    /// Start time, as `HH:MM`.
    #[schemars(regex(pattern = r"^([01][0-9]|2[0-3]):[0-5][0-9]$"))]
    pub start: String,
    /// Length in hours.
    pub hours: i32,
}

/// Day of the week.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Eq, Serialize)]
pub enum Day {
    /// Monday.
    Mon,
    /// Tuesday.
    Tue,
    /// Wednesday.
    Wed,
    /// Thursday.
    Thu,
    /// Friday.
    Fri,
    /// Saturday.
    Sat,
    /// Sunday.
    Sun,
}

/// Disruption budget for evictions.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Disruption {
    /// Limits evictions to `maxUnavailable` servers at a time. Clusters of one or two servers have
    /// no limit, because it would prevent nodes from being drained.
    pub enabled: bool,
    /// Maximum number of unavailable servers. The budget never allows the loss of the majority.
    #[schemars(range(min = 1, max = 3))]
    pub max_unavailable: i32,
}

/// Replacement of lost servers.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Recovery {
    /// Replaces a server that lost its volume, or its node with the volume, while the others have a
    /// majority.
    pub replace_lost_server: Replace,
    /// Time to wait before a server is replaced.
    pub replace_after: Span,
}

/// Automatic or manual replacement.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub enum Replace {
    /// The operator replaces the server.
    #[default]
    Auto,
    /// The operator waits. Delete the claim and the pod to replace the server.
    Manual,
}

/// Monitoring.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Metrics {
    /// Creates a `ServiceMonitor` and a `PrometheusRule` for the Prometheus operator.
    pub monitor: Monitor,
    /// URL of Prometheus, from which the web UI draws the traffic map. It also enables `mesh`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512), regex(pattern = r"^https?://[^@?#\s]+$"))]
    pub prometheus: Option<String>,
    /// Lets Prometheus scrape the node proxies, and Envoy in new pods. Port 20200 of these pods
    /// then serves metrics to all callers. Defaults to true if `prometheus` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mesh: Option<bool>,
}

impl Metrics {
    /// Returns whether Prometheus can find and scrape all proxies of the mesh.
    #[must_use]
    pub fn covers_mesh(&self) -> bool {
        self.mesh.unwrap_or(self.prometheus.is_some())
    }
}

/// Creation of objects for the Prometheus operator.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub enum Monitor {
    /// If the Prometheus operator is installed.
    #[default]
    Auto,
    /// Never.
    Disabled,
}

impl Default for Disruption {
    fn default() -> Self {
        Self { enabled: true, max_unavailable: 1 }
    }
}

impl Default for Recovery {
    fn default() -> Self {
        Self { replace_lost_server: Replace::default(), replace_after: Span::new("5m") }
    }
}
