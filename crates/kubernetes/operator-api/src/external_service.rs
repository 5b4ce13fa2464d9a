//! `ConsulExternalService`: an instance of a service that has no agent, with a check that the
//! servers run.

use std::collections::BTreeMap;

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::duration::Span;
use crate::validation::rules;
use crate::{DeclaredStatus, SharedClusterRef, SyncOptions};

/// Instance of a service outside of the cluster.
#[derive(CustomResource, JsonSchema, Clone, Debug, Deserialize, PartialEq, Serialize)]
#[kube(
    group = "concord.dev",
    version = "v1alpha1",
    kind = "ConsulExternalService",
    namespaced,
    status = "DeclaredStatus",
    derive = "PartialEq",
    category = "consul",
    cel,
    doc = "An instance of a service without an agent, such as a managed database.",
    printcolumn = r#"{"name": "Service", "type": "string", "jsonPath": ".spec.service"}"#,
    printcolumn = r#"{"name": "Address", "type": "string", "jsonPath": ".spec.address"}"#,
    printcolumn = r#"{"name": "Ready", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].status"}"#,
    printcolumn = r#"{"name": "Reason", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].reason"}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("self.service.lowerAscii() != 'consul'", "spec.service cannot be consul, which is the service of the servers"),
])))]
pub struct ConsulExternalServiceSpec {
    /// Cluster.
    pub cluster: SharedClusterRef,
    /// Name of the service. Resources with the same name are its instances.
    #[schemars(regex(pattern = r"^[A-Za-z0-9_-]+$"), length(max = 63))]
    pub service: String,
    /// IP address or host name.
    #[schemars(regex(pattern = r"^[A-Za-z0-9_.:-]+$"), length(max = 253))]
    pub address: String,
    /// Port.
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
    /// Tags.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// Metadata of the instance.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub meta: BTreeMap<String, String>,
    /// Health check. Without one, the instance always counts as healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<ExternalCheck>,
    /// Options for the synchronization.
    #[serde(default, rename = "management")]
    pub sync_options: SyncOptions,
}

/// Check of an external instance.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ExternalCheck {
    /// Protocol.
    pub protocol: CheckProtocol,
    /// Port to check; defaults to the port of the instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: Option<u16>,
    /// For HTTP, the path; for gRPC, a slash and the name of the service.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^/"), length(max = 1024))]
    pub path: Option<String>,
    /// Uses TLS, and verifies the certificate.
    pub tls: bool,
    /// Expected name in the certificate; defaults to the address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_server_name: Option<String>,
    /// Interval between runs; at least a second.
    pub interval: Span,
    /// Timeout of one run; at most a minute.
    pub timeout: Span,
}

impl Default for ExternalCheck {
    fn default() -> Self {
        Self {
            protocol: CheckProtocol::default(),
            port: None,
            path: None,
            tls: false,
            tls_server_name: None,
            interval: Span::new("10s"),
            timeout: Span::new("5s"),
        }
    }
}

/// Protocol of a check.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum CheckProtocol {
    /// Opens a connection.
    #[default]
    Tcp,
    /// Sends a GET request, which must have a status of 2xx.
    Http,
    /// Calls the standard health service.
    Grpc,
}
