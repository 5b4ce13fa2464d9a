//! The messages of the delta discovery stream, as far as Concord reads and writes them.
//! See <https://www.envoyproxy.io/docs/envoy/latest/api-docs/xds_protocol>.

use std::collections::HashMap;

use bytes::Bytes;

/// Request of a proxy (`envoy.service.discovery.v3.DeltaDiscoveryRequest`).
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeltaDiscoveryRequest {
    /// The proxy. Only the first request of a stream has to name it.
    #[prost(message, optional, tag = "1")]
    pub node: Option<Node>,
    /// Type of the resources.
    #[prost(string, tag = "2")]
    pub type_url: String,
    /// Names that the proxy subscribes to.
    #[prost(string, repeated, tag = "3")]
    pub resource_names_subscribe: Vec<String>,
    /// Names that it no longer needs.
    #[prost(string, repeated, tag = "4")]
    pub resource_names_unsubscribe: Vec<String>,
    /// Versions that it has from an earlier stream, by name.
    #[prost(map = "string, string", tag = "5")]
    pub initial_resource_versions: HashMap<String, String>,
    /// Nonce of the response that this request acknowledges or rejects.
    #[prost(string, tag = "6")]
    pub response_nonce: String,
    /// Reason of a rejection.
    #[prost(message, optional, tag = "7")]
    pub error_detail: Option<Status>,
}

/// A proxy (`envoy.config.core.v3.Node`).
#[derive(Clone, PartialEq, prost::Message)]
pub struct Node {
    /// ID of the proxy's registration.
    #[prost(string, tag = "1")]
    pub id: String,
    /// Service that it represents.
    #[prost(string, tag = "2")]
    pub cluster: String,
    /// Metadata from its bootstrap configuration.
    #[prost(message, optional, tag = "3")]
    pub metadata: Option<Metadata>,
    /// Version of the program.
    #[prost(message, optional, tag = "8")]
    pub user_agent_build_version: Option<BuildVersion>,
}

/// Metadata (`google.protobuf.Struct`).
#[derive(Clone, PartialEq, prost::Message)]
pub struct Metadata {
    /// Values by name.
    #[prost(map = "string, message", tag = "1")]
    pub fields: HashMap<String, MetadataValue>,
}

impl Metadata {
    /// Returns a text that is not empty.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&str> {
        self.fields.get(name).map(|value| value.text.as_str()).filter(|text| !text.is_empty())
    }
}

/// A value of metadata (`google.protobuf.Value`).
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct MetadataValue {
    /// Text; empty for other types.
    #[prost(string, tag = "3")]
    pub text: String,
}

/// Version of a program (`envoy.config.core.v3.BuildVersion`).
#[derive(Clone, PartialEq, prost::Message)]
pub struct BuildVersion {
    /// Its number.
    #[prost(message, optional, tag = "1")]
    pub version: Option<SemanticVersion>,
}

/// A version number (`envoy.type.v3.SemanticVersion`).
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct SemanticVersion {
    /// Major version.
    #[prost(uint32, tag = "1")]
    pub major_number: u32,
    /// Minor version.
    #[prost(uint32, tag = "2")]
    pub minor_number: u32,
    /// Patch version.
    #[prost(uint32, tag = "3")]
    pub patch: u32,
}

/// An error (`google.rpc.Status`).
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Status {
    /// gRPC status code.
    #[prost(int32, tag = "1")]
    pub code: i32,
    /// Description.
    #[prost(string, tag = "2")]
    pub message: String,
}

/// Response with new, changed and removed resources
/// (`envoy.service.discovery.v3.DeltaDiscoveryResponse`).
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeltaDiscoveryResponse {
    /// New and changed resources.
    #[prost(message, repeated, tag = "2")]
    pub resources: Vec<DiscoveredResource>,
    /// Type of the resources.
    #[prost(string, tag = "4")]
    pub type_url: String,
    /// Identifies the response when the proxy acknowledges or rejects it.
    #[prost(string, tag = "5")]
    pub nonce: String,
    /// Names of removed resources.
    #[prost(string, repeated, tag = "6")]
    pub removed_resources: Vec<String>,
}

/// A resource with its name and version (`envoy.service.discovery.v3.Resource`).
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DiscoveredResource {
    /// Version.
    #[prost(string, tag = "1")]
    pub version: String,
    /// Content.
    #[prost(message, optional, tag = "2")]
    pub resource: Option<AnyMessage>,
    /// Name.
    #[prost(string, tag = "3")]
    pub name: String,
}

/// An encoded message with its type (`google.protobuf.Any`).
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AnyMessage {
    /// Type.
    #[prost(string, tag = "1")]
    pub type_url: String,
    /// Encoded message.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}
