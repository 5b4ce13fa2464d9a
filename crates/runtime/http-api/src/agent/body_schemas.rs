//! Schemas for the request bodies of the agent endpoints.

use local::{CheckSpec, StandaloneCheckSpec};
use model::{ServiceId, Token};
use serde::Deserialize;

use crate::catalog_schemas::{LOCALITY, PORTS, PROXY, TAGGED_ADDRESSES};
use crate::decode::{Shape, Struct, alias, field, object};

/// `/v1/agent/service/register`
pub static SERVICE: Struct = object(&[
    field("Kind", Shape::Text),
    field("ID", Shape::Text),
    field("Name", Shape::Text),
    field("Tags", Shape::TEXTS),
    field("Address", Shape::Text),
    field("TaggedAddresses", TAGGED_ADDRESSES),
    field("Meta", Shape::TEXT_MAP),
    field("Port", Shape::Int),
    field("Ports", PORTS),
    field("SocketPath", Shape::Text),
    field("Locality", Shape::Struct(&LOCALITY)),
    field("Check", Shape::Struct(&CHECK)),
    field("Checks", Shape::List(&Shape::Struct(&CHECK))),
    field("Weights", Shape::Struct(&WEIGHTS)),
    field("Token", Shape::Text),
    field("EnableTagOverride", Shape::Bool),
    field("Proxy", Shape::Struct(&PROXY)),
    field("Connect", Shape::Struct(&CONNECT)),
]);

static WEIGHTS: Struct = object(&[field("Passing", Shape::Int), field("Warning", Shape::Int)]);

static CONNECT: Struct = object(&[field("Native", Shape::Bool), field("SidecarService", Shape::Struct(&SERVICE))]);

/// Defines the fields that identify a check, followed by those common to all checks.
macro_rules! check_fields {
    ($($name:expr),* $(,)?) => {
        &[
            $($name,)*
            field("Name", Shape::Text),
            field("Status", Shape::Text),
            field("Notes", Shape::Text),
            alias("ScriptArgs", &["Args"], Shape::TEXTS),
            field("HTTP", Shape::Text),
            field("Header", Shape::Map(&Shape::TEXTS)),
            field("Method", Shape::Text),
            field("Body", Shape::Text),
            field("TCP", Shape::Text),
            field("TCPUseTLS", Shape::Bool),
            field("Interval", Shape::Duration),
            field("AliasNode", Shape::Text),
            field("AliasService", Shape::Text),
            field("DockerContainerID", Shape::Text),
            field("Shell", Shape::Text),
            field("GRPC", Shape::Text),
            field("GRPCUseTLS", Shape::Bool),
            field("TLSSkipVerify", Shape::Bool),
            field("Timeout", Shape::Duration),
            field("TTL", Shape::Duration),
            field("SuccessBeforePassing", Shape::Int),
            field("FailuresBeforeCritical", Shape::Int),
            field("DeregisterCriticalServiceAfter", Shape::Duration),
            field("OutputMaxSize", Shape::Int),
            // Added after Consul 1.8.7.
            field("TLSServerName", Shape::Text),
            field("DisableRedirects", Shape::Bool),
            field("UDP", Shape::Text),
            field("H2PING", Shape::Text),
            field("H2PingUseTLS", Shape::Bool),
            field("OSService", Shape::Text),
            field("FailuresBeforeWarning", Shape::Int),
        ]
    };
}

/// Check within a service definition.
static CHECK: Struct = object(check_fields![
    alias("CheckID", &["ID"], Shape::Text),
    // Some clients repeat the ID of the containing service here.
    field("ServiceID", Shape::Text),
]);

/// `/v1/agent/check/register`
pub static STANDALONE_CHECK: Struct = object(check_fields![
    alias("ID", &["CheckID"], Shape::Text),
    field("ServiceID", Shape::Text),
    field("Token", Shape::Text),
]);

/// Body of `/v1/agent/check/update/:id`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Update {
    /// New status.
    pub status: String,
    /// New output.
    pub output: String,
}

/// Body of `/v1/agent/check/register`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CheckBody {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "ServiceID")]
    service_id: ServiceId,
    token: Token,
    #[serde(flatten)]
    check: CheckSpec,
}

impl From<CheckBody> for StandaloneCheckSpec {
    fn from(body: CheckBody) -> Self {
        let check = CheckSpec { check_id: body.id.into(), ..body.check };
        Self { service_id: body.service_id, token: body.token, check }
    }
}
