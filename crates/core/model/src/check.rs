//! Health checks in the catalog.

use std::fmt;
use std::str::FromStr;

use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Serialize, Serializer};

use crate::service::null_as_default;
use crate::{CheckId, Json, NodeName, ServiceId, ServiceName};

/// ID of the check that mirrors a node's status in the gossip pool.
pub const SERF_CHECK_ID: &str = "serfHealth";
/// Name of the check [`SERF_CHECK_ID`].
pub const SERF_CHECK_NAME: &str = "Serf Health Status";

/// Status reported by a check. The catalog itself accepts any text, as in Consul.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// The service or node is healthy.
    Passing,
    /// The service is usable, but needs attention.
    Warning,
    /// The service or node is not usable.
    Critical,
}

/// Error for an unknown check status.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown check status {0:?}; use passing, warning or critical")]
pub struct UnknownStatus(pub String);

impl Status {
    /// Returns the text used in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Status {
    type Err = UnknownStatus;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "passing" => Ok(Self::Passing),
            "warning" => Ok(Self::Warning),
            "critical" => Ok(Self::Critical),
            _ => Err(UnknownStatus(text.to_owned())),
        }
    }
}

/// Definition of a check, stored as given; `{}` if unknown.
pub type CheckDefinition = Json;

/// Health check, in the format of `/v1/health/node/:node`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HealthCheck {
    /// Node that the check belongs to.
    pub node: NodeName,
    /// Check ID, unique on the node.
    #[serde(rename = "CheckID")]
    pub check_id: CheckId,
    /// Human-readable name.
    pub name: String,
    /// `passing`, `warning` or `critical`. Any other text is stored, and counts as neither passing nor critical.
    pub status: String,
    /// Human-readable description from the definition.
    pub notes: String,
    /// Output of the last run.
    pub output: String,
    /// Service instance of the check; empty for node checks.
    #[serde(rename = "ServiceID")]
    pub service_id: ServiceId,
    /// Name of the service.
    pub service_name: ServiceName,
    /// Tags of the service. `null` is read as an empty list.
    #[serde(deserialize_with = "null_as_default")]
    pub service_tags: Vec<String>,
    /// Type such as `ttl` or `http`; empty if unknown.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Port of the proxy listener that exposes the service for an HTTP or gRPC check; 0 for none.
    pub exposed_port: i64,
    /// Configuration of the check.
    pub definition: CheckDefinition,
    /// Name of the peering from which the check was imported; empty for local checks.
    pub peer_name: String,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

impl Default for HealthCheck {
    fn default() -> Self {
        Self {
            node: NodeName::default(),
            check_id: CheckId::default(),
            name: String::new(),
            status: String::new(),
            notes: String::new(),
            output: String::new(),
            service_id: ServiceId::default(),
            service_name: ServiceName::default(),
            service_tags: Vec::new(),
            kind: String::new(),
            exposed_port: 0,
            definition: serde_json::json!({}),
            peer_name: String::new(),
            create_index: 0,
            modify_index: 0,
        }
    }
}

impl Serialize for HealthCheck {
    /// JSON always contains the exposed port. The binary format omits 0 for compatibility with older servers.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let shows_port = serializer.is_human_readable() || self.exposed_port != 0;
        let fields = 13 + usize::from(shows_port) + usize::from(!self.peer_name.is_empty());
        let mut check = serializer.serialize_struct("HealthCheck", fields)?;
        check.serialize_field("Node", &self.node)?;
        check.serialize_field("CheckID", &self.check_id)?;
        check.serialize_field("Name", &self.name)?;
        check.serialize_field("Status", &self.status)?;
        check.serialize_field("Notes", &self.notes)?;
        check.serialize_field("Output", &self.output)?;
        check.serialize_field("ServiceID", &self.service_id)?;
        check.serialize_field("ServiceName", &self.service_name)?;
        check.serialize_field("ServiceTags", &self.service_tags)?;
        check.serialize_field("Type", &self.kind)?;
        if shows_port {
            check.serialize_field("ExposedPort", &self.exposed_port)?;
        }
        check.serialize_field("Definition", &self.definition)?;
        if !self.peer_name.is_empty() {
            check.serialize_field("PeerName", &self.peer_name)?;
        }
        check.serialize_field("CreateIndex", &self.create_index)?;
        check.serialize_field("ModifyIndex", &self.modify_index)?;
        check.end()
    }
}

impl HealthCheck {
    /// Returns whether the check is critical, which excludes the instance from all results.
    #[must_use]
    pub fn is_critical(&self) -> bool {
        self.status == "critical"
    }

    /// Returns whether the check is passing.
    #[must_use]
    pub fn is_passing(&self) -> bool {
        self.status == "passing"
    }

    /// Returns whether both are equal except for their indexes.
    #[must_use]
    pub fn is_same_definition(&self, other: &Self) -> bool {
        let with_indexes = Self { create_index: other.create_index, modify_index: other.modify_index, ..self.clone() };
        with_indexes == *other
    }
}
