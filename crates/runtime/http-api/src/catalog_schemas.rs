//! Schemas for the bodies of `/v1/catalog/register` and `deregister`, and for the parts shared with other bodies.

use std::time::Duration;

use model::{ServicePort, default_port, format_duration};
use serde::Deserialize as _;
use serde_json::{Map, Value};

use super::decode::{Shape, Struct, field, object};

/// `/v1/catalog/register`
pub static REGISTRATION: Struct = object(&[
    field("Datacenter", Shape::Text),
    field("ID", Shape::Text),
    field("Node", Shape::Text),
    field("Address", Shape::Text),
    field("TaggedAddresses", Shape::TEXT_MAP),
    field("NodeMeta", Shape::TEXT_MAP),
    field("Locality", Shape::Struct(&LOCALITY)),
    field("Service", Shape::Struct(&SERVICE)),
    field("Check", Shape::Struct(&CHECK)),
    field("Checks", Shape::List(&Shape::Struct(&CHECK))),
    field("SkipNodeUpdate", Shape::Bool),
    field("Token", Shape::Text),
]);

/// `/v1/catalog/deregister`
pub static DEREGISTRATION: Struct = object(&[
    field("Datacenter", Shape::Text),
    field("Node", Shape::Text),
    field("Address", Shape::Text),
    field("ServiceID", Shape::Text),
    field("CheckID", Shape::Text),
    field("Token", Shape::Text),
]);

static SERVICE: Struct = Struct {
    fields: &[
        field("Kind", Shape::Text),
        field("ID", Shape::Text),
        field("Service", Shape::Text),
        field("Tags", Shape::TEXTS),
        field("Address", Shape::Text),
        field("TaggedAddresses", TAGGED_ADDRESSES),
        field("Meta", Shape::TEXT_MAP),
        field("Port", Shape::Int),
        field("Ports", PORTS),
        field("SocketPath", Shape::Text),
        field("Weights", Shape::Struct(&WEIGHTS)),
        field("EnableTagOverride", Shape::Bool),
        field("Proxy", Shape::Struct(&PROXY)),
        field("Connect", Shape::Struct(&CONNECT)),
        field("Locality", Shape::Struct(&LOCALITY)),
        field("CreateIndex", Shape::Uint),
        field("ModifyIndex", Shape::Uint),
    ],
    finish: Some(fill_port),
};

/// Region and zone.
pub static LOCALITY: Struct = object(&[field("Region", Shape::Text), field("Zone", Shape::Text)]);

/// Named ports.
pub const PORTS: Shape = Shape::List(&Shape::Struct(&PORT));

static PORT: Struct = object(&[field("Name", Shape::Text), field("Port", Shape::Int), field("Default", Shape::Bool)]);

/// Sets the port to the default one of several named ports, for clients that only support a single port.
pub fn fill_port(service: &mut Map<String, Value>) {
    let ports: Vec<ServicePort> =
        service.get("Ports").and_then(|ports| Vec::deserialize(ports).ok()).unwrap_or_default();
    if !ports.is_empty() && service.get("Port").and_then(Value::as_i64).unwrap_or(0) == 0 {
        service.insert("Port".to_owned(), default_port(&ports).into());
    }
}

/// Tagged addresses of a service.
pub const TAGGED_ADDRESSES: Shape = Shape::Map(&Shape::Struct(&SERVICE_ADDRESS));

static SERVICE_ADDRESS: Struct = object(&[field("Address", Shape::Text), field("Port", Shape::Int)]);

/// SRV weights. A missing value is 0, and 0 for both values means the default.
pub static WEIGHTS: Struct = Struct {
    fields: &[field("Passing", Shape::Int), field("Warning", Shape::Int)],
    finish: Some(|weights| {
        let given = |name: &str| weights.get(name).and_then(Value::as_i64).unwrap_or(0);
        let (passing, warning) = match (given("Passing"), given("Warning")) {
            (0, 0) => (1, 1),
            other => other,
        };
        weights.insert("Passing".to_owned(), passing.into());
        weights.insert("Warning".to_owned(), warning.into());
    }),
};

static CHECK: Struct = Struct {
    fields: &[
        field("Node", Shape::Text),
        field("CheckID", Shape::Text),
        field("Name", Shape::Text),
        field("Status", Shape::Text),
        field("Notes", Shape::Text),
        field("Output", Shape::Text),
        field("ServiceID", Shape::Text),
        field("ServiceName", Shape::Text),
        field("ServiceTags", Shape::TEXTS),
        field("Type", Shape::Text),
        field("ExposedPort", Shape::Int),
        field("Definition", Shape::Struct(&DEFINITION)),
        field("CreateIndex", Shape::Uint),
        field("ModifyIndex", Shape::Uint),
    ],
    finish: Some(fill_check_kind),
};

/// Sets the type of a check according to its definition if it is missing.
pub fn fill_check_kind(check: &mut Map<String, Value>) {
    let kind = check.get("Definition").map_or("", check_kind);
    if !kind.is_empty() && check.get("Type").and_then(Value::as_str).unwrap_or_default().is_empty() {
        check.insert("Type".to_owned(), kind.into());
    }
}

/// Definition of a check. The fields are in the order of responses.
pub static DEFINITION: Struct = Struct {
    fields: &[
        field("Interval", Shape::Duration),
        field("OutputMaxSize", Shape::Uint),
        field("Timeout", Shape::Duration),
        field("DeregisterCriticalServiceAfter", Shape::Duration),
        field("HTTP", Shape::Text),
        field("TLSServerName", Shape::Text),
        field("TLSSkipVerify", Shape::Bool),
        field("Header", Shape::Map(&Shape::TEXTS)),
        field("Method", Shape::Text),
        field("Body", Shape::Text),
        field("DisableRedirects", Shape::Bool),
        field("TCP", Shape::Text),
        field("TCPUseTLS", Shape::Bool),
        field("UDP", Shape::Text),
        field("ScriptArgs", Shape::TEXTS),
        field("DockerContainerID", Shape::Text),
        field("Shell", Shape::Text),
        field("GRPC", Shape::Text),
        field("GRPCUseTLS", Shape::Bool),
        field("H2PING", Shape::Text),
        field("H2PingUseTLS", Shape::Bool),
        field("OSService", Shape::Text),
        field("SessionName", Shape::Text),
        field("AliasNode", Shape::Text),
        field("AliasService", Shape::Text),
        field("TTL", Shape::Duration),
    ],
    finish: Some(|definition| {
        let mut rendered = Map::new();
        for field in DEFINITION.fields {
            let Some(value) = definition.remove(field.name).filter(|value| !is_zero(value)) else { continue };
            let is_text = matches!(field.name, "Interval" | "Timeout" | "DeregisterCriticalServiceAfter");
            let value = match value.as_u64() {
                Some(nanos) if is_text => format_duration(Duration::from_nanos(nanos)).into(),
                _ => value,
            };
            rendered.insert(field.name.to_owned(), value);
        }
        *definition = rendered;
    }),
};

/// Returns the type of check described by a definition; empty if there is none.
fn check_kind(definition: &Value) -> &'static str {
    let has = |name: &str| definition.get(name).is_some();
    let runs = has("Interval");
    match () {
        () if has("GRPC") && runs => "grpc",
        () if has("HTTP") && runs => "http",
        () if has("TTL") => "ttl",
        () if has("TCP") && runs => "tcp",
        () if has("UDP") && runs => "udp",
        () if has("H2PING") && runs => "h2ping",
        () if has("OSService") && runs => "os_service",
        () if has("AliasNode") || has("AliasService") => "alias",
        () if has("DockerContainerID") && has("ScriptArgs") && runs => "docker",
        () if has("ScriptArgs") && runs => "script",
        () => "",
    }
}

/// Proxy settings.
pub static PROXY: Struct = Struct {
    fields: &[
        field("DestinationServiceName", Shape::Text),
        field("DestinationServiceID", Shape::Text),
        field("LocalServiceAddress", Shape::Text),
        field("LocalServicePort", Shape::Int),
        field("LocalServicePorts", PORTS),
        field("LocalServiceSocketPath", Shape::Text),
        field("Mode", Shape::Text),
        field("TransparentProxy", Shape::Struct(&TRANSPARENT_PROXY)),
        field("Config", Shape::Map(&Shape::Any)),
        field("Upstreams", Shape::List(&Shape::Struct(&UPSTREAM))),
        field("MeshGateway", Shape::Struct(&MESH_GATEWAY)),
        field("Expose", Shape::Struct(&EXPOSE)),
        field("AccessLogs", Shape::Struct(&ACCESS_LOGS)),
        field("EnvoyExtensions", ENVOY_EXTENSIONS),
    ],
    finish: Some(|proxy| {
        if let Value::Object(rendered) = model::proxy_json(Value::Object(std::mem::take(proxy))) {
            *proxy = rendered;
        }
    }),
};

static TRANSPARENT_PROXY: Struct = Struct {
    fields: &[field("OutboundListenerPort", Shape::Int), field("DialedDirectly", Shape::Bool)],
    finish: Some(|transparent| normalize_fields(transparent, TRANSPARENT_PROXY.fields)),
};

static ACCESS_LOGS: Struct = Struct {
    fields: &[
        field("Enabled", Shape::Bool),
        field("DisableListenerLogs", Shape::Bool),
        field("Type", Shape::Text),
        field("Path", Shape::Text),
        field("JSONFormat", Shape::Text),
        field("TextFormat", Shape::Text),
    ],
    finish: Some(|logs| normalize_fields(logs, ACCESS_LOGS.fields)),
};

const ENVOY_EXTENSIONS: Shape = Shape::List(&Shape::Struct(&ENVOY_EXTENSION));

static ENVOY_EXTENSION: Struct = object(&[
    field("Name", Shape::Text),
    field("Required", Shape::Bool),
    field("Arguments", Shape::Map(&Shape::Any)),
    field("ConsulVersion", Shape::Text),
    field("EnvoyVersion", Shape::Text),
]);

static UPSTREAM: Struct = object(&[
    field("DestinationType", Shape::Text),
    field("DestinationNamespace", Shape::Text),
    field("DestinationPeer", Shape::Text),
    field("DestinationName", Shape::Text),
    field("DestinationPort", Shape::Text),
    field("Datacenter", Shape::Text),
    field("LocalBindAddress", Shape::Text),
    field("LocalBindPort", Shape::Int),
    field("LocalBindSocketPath", Shape::Text),
    field("LocalBindSocketMode", Shape::Text),
    field("Config", Shape::Map(&Shape::Any)),
    field("MeshGateway", Shape::Struct(&MESH_GATEWAY)),
    field("CentrallyConfigured", Shape::Bool),
]);

static MESH_GATEWAY: Struct = Struct {
    fields: &[field("Mode", Shape::Text)],
    finish: Some(|gateway| normalize_fields(gateway, MESH_GATEWAY.fields)),
};

static EXPOSE: Struct =
    object(&[field("Checks", Shape::Bool), field("Paths", Shape::List(&Shape::Struct(&EXPOSED_PATH)))]);

static EXPOSED_PATH: Struct = object(&[
    field("ListenerPort", Shape::Int),
    field("Path", Shape::Text),
    field("LocalPathPort", Shape::Int),
    field("Protocol", Shape::Text),
    field("ParsedFromCheck", Shape::Bool),
]);

/// Service mesh settings of a service in the catalog.
pub static CONNECT: Struct = Struct {
    fields: &[field("Native", Shape::Bool), field("SidecarService", Shape::Any)],
    finish: Some(|connect| normalize_fields(connect, CONNECT.fields)),
};

/// Sorts the fields and removes empty ones.
fn normalize_fields(object: &mut Map<String, Value>, fields: &[super::decode::Field]) {
    let mut rendered = Map::new();
    for field in fields {
        if let Some(value) = object.remove(field.name).filter(|value| !is_zero(value)) {
            rendered.insert(field.name.to_owned(), value);
        }
    }
    *object = rendered;
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) => false,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(pairs) => pairs.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use model::Registration;

    use super::super::decode::decode;
    use super::*;

    fn refused(body: &str) -> String {
        decode::<Registration>(body.as_bytes(), &REGISTRATION).expect_err(body).to_string()
    }

    fn taken(body: &str) -> Registration {
        decode(body.as_bytes(), &REGISTRATION).expect(body)
    }

    #[test]
    fn errors_name_the_field() {
        let cases = [
            ("[]", "expected an object, found a list"),
            (r#"{"Service":{"Partition":"x"}}"#, "Service.Partition: Partitions are a Consul Enterprise feature"),
            (r#"{"Checks":[{},{"Status":1}]}"#, "Checks[1].Status: expected a string, found a number"),
            (
                r#"{"Check":{"Definition":{"Interval":"abc"}}}"#,
                "Check.Definition.Interval: time: invalid duration \"abc\"",
            ),
            (
                r#"{"Service":{"Proxy":{"Upstreams":[{"local_bind_port":"x"}]}}}"#,
                "Service.Proxy.Upstreams[0].local_bind_port: expected a whole number, found a string",
            ),
        ];
        for (body, expected) in cases {
            assert_eq!(refused(body), expected, "{body}");
        }
    }

    #[test]
    fn unknown_fields_and_the_default_tenancy_are_ignored() {
        let body =
            r#"{"Node":"x","Bogus":{"a":[1]},"Partition":"default","Service":{"Service":"w","Namespace":"","B":1}}"#;
        let registration = taken(body);
        assert_eq!(&*registration.node, "x");
        assert_eq!(&*registration.service.expect("given").service, "w");
    }

    #[test]
    fn names_match_in_any_case_and_nulls_are_absent() {
        let registration = taken(r#"{"node":"x","ADDRESS":"1","Service":null,"checks":null,"NodeMeta":{"a":"b"}}"#);
        assert_eq!((&*registration.node, &*registration.address), ("x", "1"));
        assert!(registration.service.is_none() && registration.checks.is_empty());
    }

    #[test]
    fn weights_follow_the_rule_of_zeros() {
        let weights = |text: &str| {
            let body = format!(r#"{{"Service":{{"Service":"w","Weights":{text}}}}}"#);
            let service = taken(&body).service.expect("given");
            (service.weights.passing, service.weights.warning)
        };
        assert_eq!(weights("null"), (1, 1));
        assert_eq!(weights(r#"{"Passing":10}"#), (10, 0));
        assert_eq!(weights(r#"{"Passing":0,"Warning":0}"#), (1, 1));
    }

    #[test]
    fn definitions_are_kept_as_answers_show_them() {
        let body = r#"{"Check":{"Definition":{"tcp":"x:1","Timeout":"90s","Interval":10000000000,"TTL":"5s","Bogus":1,
            "HTTP":"","Header":{}}}}"#;
        let check = taken(body).check.expect("given");
        let expected = r#"{"Interval":"10s","Timeout":"1m30s","TCP":"x:1","TTL":5000000000}"#;
        assert_eq!(check.definition.to_string(), expected);
        assert_eq!(check.kind, "ttl");
    }

    #[test]
    fn proxies_are_kept_as_answers_show_them() {
        let body = r#"{"Service":{"Service":"w","Connect":{"Native":true,"Bogus":1},
            "Proxy":{"upstreams":[{"destination_name":"z","local_bind_port":3}],"destination_service_name":"x"}}}"#;
        let service = taken(body).service.expect("given");
        let expected = concat!(
            r#"{"DestinationServiceName":"x","Upstreams":[{"DestinationType":"","DestinationName":"z","Datacenter":"","#,
            r#""LocalBindPort":3,"Config":null,"MeshGateway":{}}],"MeshGateway":{},"Expose":{}}"#
        );
        assert_eq!(service.proxy.to_string(), expected);
        assert_eq!(service.connect.to_string(), r#"{"Native":true}"#);
    }
}
