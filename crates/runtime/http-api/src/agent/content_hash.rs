//! Content hash of a service for `?hash`. It equals Consul's, so that clients can switch between
//! the two programs.
//!
//! Consul hashes the object of its Go client with 64-bit FNV-1. A list combines the hashes of its
//! elements in order. A map or structure combines its (name, value) pairs with XOR, and a structure
//! adds the hash of its type name. Missing values count as the number 0. The result is tested
//! against the value in the tests of Consul's Go client.

use model::{AgentService, Json};

/// Type name of a structure with its fields and their types.
type Shape = (&'static str, &'static [(&'static str, Kind)]);

/// Types of values in a service.
#[derive(Clone, Copy)]
enum Kind {
    Text,
    Number,
    Flag,
    /// Any JSON value, such as the opaque settings of a proxy.
    Free,
    List(&'static Kind),
    Map(&'static Kind),
    Struct(&'static Shape),
    /// Optional structure.
    Pointer(&'static Shape),
}

use Kind::{Flag, Free, List, Map, Number, Pointer, Struct, Text};

const ADDRESS: Shape = ("ServiceAddress", &[("Address", Text), ("Port", Number)]);
const WEIGHTS: Shape = ("AgentWeights", &[("Passing", Number), ("Warning", Number)]);
const MESH_GATEWAY: Shape = ("MeshGatewayConfig", &[("Mode", Text)]);
const PATH: Shape = (
    "ExposePath",
    &[
        ("ListenerPort", Number),
        ("Path", Text),
        ("LocalPathPort", Number),
        ("Protocol", Text),
        ("ParsedFromCheck", Flag),
    ],
);
const EXPOSE: Shape = ("ExposeConfig", &[("Checks", Flag), ("Paths", List(&Struct(&PATH)))]);
const PORT: Shape = ("ServicePort", &[("Name", Text), ("Port", Number), ("Default", Flag)]);
const UPSTREAM: Shape = (
    "Upstream",
    &[
        ("DestinationType", Text),
        ("DestinationPartition", Text),
        ("DestinationNamespace", Text),
        ("DestinationPeer", Text),
        ("DestinationName", Text),
        ("DestinationPort", Text),
        ("Datacenter", Text),
        ("LocalBindAddress", Text),
        ("LocalBindPort", Number),
        ("LocalBindSocketPath", Text),
        ("LocalBindSocketMode", Text),
        ("Config", Map(&Free)),
        ("MeshGateway", Struct(&MESH_GATEWAY)),
        ("CentrallyConfigured", Flag),
    ],
);
const TRANSPARENT_PROXY: Shape =
    ("TransparentProxyConfig", &[("OutboundListenerPort", Number), ("DialedDirectly", Flag)]);
const ACCESS_LOGS: Shape = (
    "AccessLogsConfig",
    &[
        ("Enabled", Flag),
        ("DisableListenerLogs", Flag),
        ("Type", Text),
        ("Path", Text),
        ("JSONFormat", Text),
        ("TextFormat", Text),
    ],
);
const ENVOY_EXTENSION: Shape = (
    "EnvoyExtension",
    &[
        ("Name", Text),
        ("Required", Flag),
        ("Arguments", Map(&Free)),
        ("ConsulVersion", Text),
        ("EnvoyVersion", Text),
    ],
);
const PROXY: Shape = (
    "AgentServiceConnectProxyConfig",
    &[
        ("EnvoyExtensions", List(&Struct(&ENVOY_EXTENSION))),
        ("DestinationServiceName", Text),
        ("DestinationServiceID", Text),
        ("LocalServiceAddress", Text),
        ("LocalServicePort", Number),
        ("LocalServicePorts", List(&Struct(&PORT))),
        ("LocalServiceSocketPath", Text),
        ("Mode", Text),
        ("TransparentProxy", Pointer(&TRANSPARENT_PROXY)),
        ("Config", Map(&Free)),
        ("Upstreams", List(&Struct(&UPSTREAM))),
        ("MeshGateway", Struct(&MESH_GATEWAY)),
        ("Expose", Struct(&EXPOSE)),
        ("AccessLogs", Pointer(&ACCESS_LOGS)),
    ],
);
const CONNECT: Shape = ("AgentServiceConnect", &[("Native", Flag), ("SidecarService", Free)]);
const SERVICE: Shape = (
    "AgentService",
    &[
        ("Kind", Text),
        ("ID", Text),
        ("Service", Text),
        ("Tags", List(&Text)),
        ("Meta", Map(&Text)),
        ("Port", Number),
        ("Ports", List(&Struct(&PORT))),
        ("Address", Text),
        ("SocketPath", Text),
        ("TaggedAddresses", Map(&Struct(&ADDRESS))),
        ("Weights", Struct(&WEIGHTS)),
        ("EnableTagOverride", Flag),
        ("CreateIndex", Number),
        ("ModifyIndex", Number),
        ("ContentHash", Text),
        ("Proxy", Pointer(&PROXY)),
        ("Connect", Pointer(&CONNECT)),
        ("PeerName", Text),
        // Always missing here: the role of a service in AI applications.
        ("AI", Free),
    ],
);

/// Fields of a service that Consul leaves out.
const NOT_HASHED: [&str; 2] = ["Datacenter", "Locality"];

/// Returns the hash in Consul's format: hexadecimal without leading zeros.
#[must_use]
pub fn content_hash(service: &AgentService<'_>) -> String {
    let service = model::to_value(service);
    // Otherwise a change of a field that this file does not list would wake no query.
    let is_listed = |name: &str| {
        NOT_HASHED.contains(&name) || SERVICE.1.iter().any(|(listed, _)| *listed == name)
    };
    let others = service.as_object().into_iter().flatten().filter(|(name, _)| !is_listed(name));
    let others = others.fold(0, |hash, (name, value)| hash ^ folded(text(name), free(value)));
    format!("{:x}", of(Struct(&SERVICE), &service) ^ others)
}

/// Returns the 64-bit FNV-1 hash (Fowler, Noll, Vo).
fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
        hash.wrapping_mul(0x0100_0000_01b3) ^ u64::from(*byte)
    })
}

fn folded(first: u64, second: u64) -> u64 {
    fnv(&[first.to_le_bytes(), second.to_le_bytes()].concat())
}

fn text(text: &str) -> u64 {
    fnv(text.as_bytes())
}

fn number(number: i64) -> u64 {
    fnv(&number.to_le_bytes())
}

fn of(kind: Kind, value: &Json) -> u64 {
    match kind {
        Text => text(value.as_str().unwrap_or_default()),
        Number => number(value.as_i64().unwrap_or_default()),
        Flag => fnv(&[u8::from(value.as_bool().unwrap_or_default())]),
        Free => free(value),
        List(of_member) => {
            let members = value.as_array().into_iter().flatten();
            members.fold(0, |hash, member| folded(hash, of(*of_member, member)))
        }
        Map(of_value) => {
            let pairs = value.as_object().into_iter().flatten();
            pairs.fold(0, |hash, (key, value)| hash ^ folded(text(key), of(*of_value, value)))
        }
        Pointer(_) if value.is_null() => number(0),
        Struct((name, fields)) | Pointer((name, fields)) => {
            let pair = |(name, kind): &(&str, Kind)| folded(text(name), of(*kind, &value[*name]));
            fields.iter().fold(text(name), |hash, field| hash ^ pair(field))
        }
    }
}

/// Hashes an opaque JSON value, in which every number is a float.
fn free(value: &Json) -> u64 {
    match value {
        Json::Null => number(0),
        Json::Bool(flag) => fnv(&[u8::from(*flag)]),
        Json::Number(number) => fnv(&number.as_f64().unwrap_or_default().to_le_bytes()),
        Json::String(word) => text(word),
        Json::Array(_) => of(List(&Free), value),
        Json::Object(_) => of(Map(&Free), value),
    }
}

#[cfg(test)]
mod tests {
    use model::TextMap;

    use model::{NodeService, ServiceKind};
    use serde_json::json;

    use super::*;

    fn hash(service: &NodeService, proxy: Option<&Json>, connect: Option<&Json>) -> String {
        let mut service = service.clone();
        if let Some(proxy) = proxy {
            (service.kind, service.proxy) =
                (ServiceKind::ConnectProxy.into(), serde_json::from_value(proxy.clone()).unwrap());
        }
        service.connect = serde_json::from_value(json!(connect)).unwrap();
        content_hash(&AgentService::new(&service, "dc1"))
    }

    fn foo() -> NodeService {
        NodeService {
            id: "foo".into(),
            service: "foo".into(),
            tags: vec!["bar".to_owned(), "baz".to_owned()],
            port: 8000,
            meta: Some(TextMap::new()),
            ..NodeService::default()
        }
    }

    #[test]
    fn the_hash_is_consuls() {
        assert_eq!(hash(&foo(), None, None), "1d5d568c14309fa8");
    }

    #[test]
    fn every_part_counts() {
        let mut hashes = vec![hash(&foo(), None, None)];
        let mut other = foo();
        other.tags.reverse();
        hashes.push(hash(&other, None, None));
        other.meta = Some(TextMap::from([("a".to_owned(), "1".to_owned())]));
        hashes.push(hash(&other, None, None));
        hashes.push(hash(&other, Some(&json!({"DestinationServiceName": "web"})), None));
        hashes.push(hash(&other, Some(&json!({"Config": {"a": 1}})), None));
        hashes.push(hash(&other, None, Some(&json!({"Native": true}))));
        other.ports =
            vec![model::ServicePort { name: "http".to_owned(), port: 8000, default: true }];
        hashes.push(hash(&other, None, None));
        let count = hashes.len();
        hashes.sort();
        hashes.dedup();
        assert_eq!(hashes.len(), count);
    }
}
