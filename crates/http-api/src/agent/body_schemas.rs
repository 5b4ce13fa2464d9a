//! Schemas for the request bodies of the agent endpoints.
//!
//! Error messages contain the path of an invalid value as in Consul, where the outermost type has no name.

use local::{CheckSpec, StandaloneCheckSpec};
use model::{ServiceId, Token};
use serde::Deserialize;

use crate::catalog_schemas::{LOCALITY, PORTS, PROXY, TAGGED_ADDRESSES};
use crate::decode::{Shape, Struct, alias, field};

/// `/v1/agent/service/register`
pub static SERVICE: Struct = Struct {
    type_name: "",
    fields: &[
        field("Kind", Shape::Text("structs.ServiceKind")),
        field("ID", Shape::TEXT),
        field("Name", Shape::TEXT),
        field("Tags", Shape::TEXTS),
        field("Address", Shape::TEXT),
        alias("TaggedAddresses", &["tagged_addresses"], TAGGED_ADDRESSES),
        field("Meta", Shape::TEXT_MAP),
        field("Port", Shape::INT),
        field("Ports", PORTS),
        alias("SocketPath", &["socket_path"], Shape::TEXT),
        field("Locality", Shape::Struct(&LOCALITY)),
        field("Check", Shape::Struct(&CHECK)),
        field("Checks", Shape::List("structs.CheckTypes", &Shape::Struct(&CHECK))),
        field("Weights", Shape::Struct(&WEIGHTS)),
        field("Token", Shape::TEXT),
        alias("EnableTagOverride", &["enable_tag_override"], Shape::Bool),
        field("Proxy", Shape::Struct(&PROXY)),
        field("Connect", Shape::Struct(&CONNECT)),
    ],
    opaque: false,
    finish: None,
};

static WEIGHTS: Struct = Struct {
    type_name: "structs.Weights",
    fields: &[field("Passing", Shape::INT), field("Warning", Shape::INT)],
    opaque: false,
    finish: None,
};

static CONNECT: Struct = Struct {
    type_name: "structs.ServiceConnect",
    fields: &[field("Native", Shape::Bool), alias("SidecarService", &["sidecar_service"], Shape::Struct(&SERVICE))],
    opaque: true,
    finish: None,
};

/// Defines the fields that identify a check, followed by those common to all checks.
macro_rules! check_fields {
    ($($name:expr),* $(,)?) => {
        &[
            $($name,)*
            field("Name", Shape::TEXT),
            field("Status", Shape::TEXT),
            field("Notes", Shape::TEXT),
            alias("ScriptArgs", &["Args", "script_args"], Shape::TEXTS),
            field("HTTP", Shape::TEXT),
            field("Header", Shape::Map("map[string][]string", &Shape::TEXTS)),
            field("Method", Shape::TEXT),
            field("Body", Shape::TEXT),
            field("TCP", Shape::TEXT),
            alias("TCPUseTLS", &["tcp_use_tls"], Shape::Bool),
            field("Interval", Shape::Duration),
            alias("AliasNode", &["alias_node"], Shape::TEXT),
            alias("AliasService", &["alias_service"], Shape::TEXT),
            alias("DockerContainerID", &["docker_container_id"], Shape::TEXT),
            field("Shell", Shape::TEXT),
            field("GRPC", Shape::TEXT),
            alias("GRPCUseTLS", &["grpc_use_tls"], Shape::Bool),
            alias("TLSSkipVerify", &["tls_skip_verify"], Shape::Bool),
            field("Timeout", Shape::Duration),
            field("TTL", Shape::Duration),
            field("SuccessBeforePassing", Shape::INT),
            field("FailuresBeforeCritical", Shape::INT),
            alias("DeregisterCriticalServiceAfter", &["deregister_critical_service_after"], Shape::Duration),
            field("OutputMaxSize", Shape::INT),
            // Added after Consul 1.8.7.
            alias("TLSServerName", &["tls_server_name"], Shape::TEXT),
            alias("DisableRedirects", &["disable_redirects"], Shape::Bool),
            field("UDP", Shape::TEXT),
            field("H2PING", Shape::TEXT),
            alias("H2PingUseTLS", &["h2ping_use_tls"], Shape::Bool),
            alias("OSService", &["os_service"], Shape::TEXT),
            alias("FailuresBeforeWarning", &["failures_before_warning"], Shape::INT),
        ]
    };
}

/// Check within a service definition.
static CHECK: Struct = Struct {
    type_name: "structs.CheckType",
    fields: check_fields![
        alias("CheckID", &["check_id", "ID"], Shape::Text("types.CheckID")),
        // Some clients repeat the ID of the containing service here.
        alias("ServiceID", &["service_id"], Shape::TEXT),
    ],
    opaque: true,
    finish: None,
};

/// `/v1/agent/check/register`
pub static STANDALONE_CHECK: Struct = Struct {
    type_name: "",
    fields: check_fields![
        alias("ID", &["CheckID", "check_id"], Shape::Text("types.CheckID")),
        alias("ServiceID", &["service_id"], Shape::TEXT),
        field("Token", Shape::TEXT),
    ],
    opaque: false,
    finish: None,
};

/// `/v1/agent/check/update/:id`
pub static UPDATE: Struct = Struct {
    type_name: "agent.checkUpdate",
    fields: &[field("Status", Shape::TEXT), field("Output", Shape::TEXT)],
    opaque: false,
    finish: None,
};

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
