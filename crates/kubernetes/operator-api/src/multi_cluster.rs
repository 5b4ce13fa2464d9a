//! `ServiceExport` and `ServiceImport` of the Multi-Cluster Services API of Kubernetes (KEP-1645).
//!
//! Other programs may have installed their definitions, so unknown fields are ignored.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{CustomResource, CustomResourceExt as _, Resource};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::Condition;
use crate::objects::Labels;

/// API group of both resources.
pub const GROUP: &str = "multicluster.x-k8s.io";
/// Older version with the same fields, which CoreDNS reads.
pub const OLD_VERSION: &str = "v1alpha1";

/// Returns both definitions, each with both versions.
pub fn definitions() -> [CustomResourceDefinition; 2] {
    [ExportDefinition::crd(), ServiceImport::crd()].map(|mut definition| {
        for mut version in std::mem::take(&mut definition.spec.versions) {
            let root = version.schema.as_mut().and_then(|it| it.open_api_v3_schema.as_mut());
            if let Some(root) = root {
                root.required = None;
            }
            let mut old = version.clone();
            (old.name, old.storage) = (OLD_VERSION.to_owned(), false);
            definition.spec.versions.extend([old, version]);
        }
        definition
    })
}

/// Export of the Service with the same name. Unlike the derived type, it needs no `spec`.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Resource, Serialize)]
#[resource(inherit = "ExportDefinition")]
#[serde(default)]
pub struct ServiceExport {
    /// Name, namespace and age.
    pub metadata: ObjectMeta,
    /// Metadata for the imports.
    pub spec: ExportSpec,
    /// Result of the export.
    #[serde(deserialize_with = "readable_status")]
    pub status: ExportStatus,
}

/// Skips the conditions that only other definitions allow, such as those without a reason. One of
/// them would make the list of all exports unreadable.
fn readable_status<'de, D: Deserializer<'de>>(input: D) -> Result<ExportStatus, D::Error> {
    let status = Value::deserialize(input)?;
    let all = status["conditions"].as_array().into_iter().flatten();
    Ok(ExportStatus { conditions: all.filter_map(|it| Condition::deserialize(it).ok()).collect() })
}

/// Metadata for the imports of a Service.
#[derive(CustomResource, JsonSchema, Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[kube(
    group = "multicluster.x-k8s.io",
    version = "v1beta1",
    kind = "ServiceExport",
    root = "ExportDefinition",
    namespaced,
    status = "ExportStatus",
    shortname = "svcex",
    shortname = "svcexport",
    doc = "Shares the Service with the same name with the other clusters of the cluster set.",
    printcolumn = r#"{"name": "Ready", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].status"}"#,
    printcolumn = r#"{"name": "Conflict", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Conflict')].reason"}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase", default)]
pub struct ExportSpec {
    /// Labels of the imports.
    #[serde(skip_serializing_if = "Labels::is_empty")]
    pub exported_labels: Labels,
    /// Annotations of the imports.
    #[serde(skip_serializing_if = "Labels::is_empty")]
    pub exported_annotations: Labels,
}

/// Status of an export.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct ExportStatus {
    /// Conditions Valid, Ready and Conflict.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// Properties of a service in the cluster set.
#[derive(CustomResource, JsonSchema, Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[kube(
    group = "multicluster.x-k8s.io",
    version = "v1beta1",
    kind = "ServiceImport",
    namespaced,
    status = "ImportStatus",
    shortname = "svcim",
    shortname = "svcimport",
    doc = "A service that one or more clusters of the cluster set export.",
    printcolumn = r#"{"name": "Type", "type": "string", "jsonPath": ".spec.type"}"#,
    printcolumn = r#"{"name": "IP", "type": "string", "jsonPath": ".spec.ips[0]"}"#,
    printcolumn = r#"{"name": "Ready", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].status"}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase")]
pub struct ImportSpec {
    /// Meaning of the name of the service in DNS.
    #[serde(rename = "type")]
    pub type_: ImportType,
    /// Ports of all exports.
    pub ports: Vec<Port>,
    /// Virtual addresses in this cluster, in the order of `ipFamilies`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 2))]
    pub ips: Vec<String>,
    /// Families of the addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 2))]
    pub ip_families: Vec<Family>,
    /// `ClientIP` or `None`, as in a Service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_affinity: Option<String>,
    /// Settings of the session affinity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_affinity_config: Option<AffinityConfig>,
    /// `Cluster` or `Local`, as in a Service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub internal_traffic_policy: Option<String>,
    /// Preference for endpoints, as in a Service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traffic_distribution: Option<String>,
}

/// Type of an import.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub enum ImportType {
    /// The name resolves to a virtual address.
    #[default]
    #[serde(rename = "ClusterSetIP")]
    ClusterSetIp,
    /// The name resolves to the ready endpoints.
    Headless,
}

/// Port of a service.
#[derive(
    Clone, Debug, Default, Deserialize, Eq, JsonSchema, Ord, PartialEq, PartialOrd, Serialize,
)]
#[serde(rename_all = "camelCase")]
pub struct Port {
    /// Name; optional for the only port.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Transport protocol.
    #[serde(default)]
    pub protocol: Protocol,
    /// Application protocol.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app_protocol: Option<String>,
    /// Number.
    pub port: i32,
}

/// Transport protocol.
#[derive(
    Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, Ord, PartialEq, PartialOrd, Serialize,
)]
#[serde(rename_all = "UPPERCASE")]
pub enum Protocol {
    /// TCP.
    #[default]
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

impl Protocol {
    /// Returns the name in Kubernetes.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "TCP",
            Self::Udp => "UDP",
            Self::Sctp => "SCTP",
        }
    }

    /// Parses the name in Kubernetes.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Tcp, Self::Udp, Self::Sctp].into_iter().find(|it| it.as_str() == text)
    }
}

/// Family of IP addresses.
#[derive(
    Clone, Copy, Debug, Deserialize, Eq, JsonSchema, Ord, PartialEq, PartialOrd, Serialize,
)]
pub enum Family {
    /// Version 4.
    IPv4,
    /// Version 6.
    IPv6,
}

impl Family {
    /// Returns the family of an address.
    pub fn of(address: std::net::IpAddr) -> Self {
        if address.is_ipv4() { Self::IPv4 } else { Self::IPv6 }
    }

    /// Returns the name in Kubernetes.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::IPv4 => "IPv4",
            Self::IPv6 => "IPv6",
        }
    }

    /// Parses the name in Kubernetes.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::IPv4, Self::IPv6].into_iter().find(|it| it.as_str() == text)
    }
}

/// Settings of the session affinity.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct AffinityConfig {
    /// Settings of the affinity `ClientIP`.
    #[serde(rename = "clientIP", skip_serializing_if = "Option::is_none")]
    pub client_ip: Option<ClientAffinity>,
}

/// Settings of the affinity `ClientIP`.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClientAffinity {
    /// Time for which an idle client keeps its endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_seconds: Option<i32>,
}

/// Status of an import.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ImportStatus {
    /// Clusters that export the service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["cluster"]))]
    pub clusters: Vec<SourceCluster>,
    /// `Present` if EndpointSlices list the endpoints, otherwise `Absent`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint_slice_objects: Option<String>,
    /// Condition Ready.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// Cluster that exports a service.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct SourceCluster {
    /// Name of the cluster.
    pub cluster: String,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_unreadable_condition_does_not_hide_the_export() {
        let conditions = json!([
            {"type": "Synced", "status": "True"},
            {"type": "Ready", "status": "True", "reason": "Exported", "message": ""},
        ]);
        for (export, count) in [(json!({"status": {"conditions": conditions}}), 1), (json!({}), 0)]
        {
            let export: ServiceExport = serde_json::from_value(export).unwrap();
            assert_eq!(export.status.conditions.len(), count);
        }
    }
}
