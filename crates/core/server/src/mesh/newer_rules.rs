//! Validation of config entry kinds and fields that were added in Consul 1.9 and later.

use std::collections::BTreeSet;

use connect_ca::check_pair;
use model::{ConfigEntry, EntryKind, Json, WILDCARD};

use super::entry_rules::list;
use super::graph::text;

/// TLS versions in ascending order. An empty text and `TLS_AUTO` set no limit.
const TLS_VERSIONS: [&str; 4] = ["TLSv1_0", "TLSv1_1", "TLSv1_2", "TLSv1_3"];

/// Validates an entry.
pub(super) fn check(entry: &ConfigEntry) -> Result<(), String> {
    if let Some(only) = entry.kind.only_name().filter(|only| *only != entry.name) {
        return Err(format!("{} Name must be \"{only}\"", entry.kind));
    }
    match entry.kind {
        EntryKind::ServiceDefaults => check_service_defaults(entry),
        EntryKind::Mesh => check_mesh(entry),
        EntryKind::ExportedServices => check_exports(entry),
        EntryKind::SamenessGroup => check_members(entry),
        EntryKind::ApiGateway => check_api_gateway(entry),
        EntryKind::TcpRoute if list_of(entry, "Services").len() > 1 => {
            Err("tcp-route currently only supports one service".to_owned())
        }
        EntryKind::InlineCertificate => check_pair(entry.text("Certificate"), entry.text("PrivateKey")),
        EntryKind::FileSystemCertificate => {
            let missing = ["Certificate", "PrivateKey"].into_iter().find(|field| entry.text(field).is_empty());
            missing
                .map_or(Ok(()), |field| Err(format!("{field} is required: the path of a file on the gateway's host")))
        }
        EntryKind::JwtProvider => check_jwt_provider(entry),
        EntryKind::ControlPlaneRequestLimit if entry.text("Mode").is_empty() => {
            Err("Mode is required: 'permissive', 'enforcing' or 'disabled'".to_owned())
        }
        _ => Ok(()),
    }
}

fn list_of<'e>(entry: &'e ConfigEntry, field: &str) -> &'e [Json] {
    entry.fields.get(field).and_then(Json::as_array).map(Vec::as_slice).unwrap_or_default()
}

fn check_service_defaults(entry: &ConfigEntry) -> Result<(), String> {
    if entry.name == WILDCARD {
        return Err("service-defaults name must be the name of a service, and not a wildcard".to_owned());
    }
    let upstreams = entry.fields.get("UpstreamConfig").unwrap_or(&Json::Null);
    if upstreams.get("Defaults").is_some_and(|defaults| !text(defaults, "Name").is_empty()) {
        return Err("error in upstream defaults: Name must be empty".to_owned());
    }
    if list(upstreams, "Overrides").iter().any(|upstream| text(upstream, "Name").is_empty()) {
        return Err("error in upstream override: Name is required".to_owned());
    }
    let Some(destination) = entry.fields.get("Destination") else { return Ok(()) };
    let addresses = list(destination, "Addresses");
    if addresses.is_empty() {
        return Err("Destination.Addresses is required: host names or IP addresses".to_owned());
    }
    match addresses.iter().filter_map(Json::as_str).find(|address| address.is_empty() || address.contains(WILDCARD)) {
        Some(address) => Err(format!(
            "Destination.Addresses: \"{address}\" is not valid; use host names without wildcards or IP addresses"
        )),
        None => Ok(()),
    }
}

fn check_mesh(entry: &ConfigEntry) -> Result<(), String> {
    let tls = entry.fields.get("TLS").unwrap_or(&Json::Null);
    for direction in ["Incoming", "Outgoing"] {
        let settings = tls.get(direction).unwrap_or(&Json::Null);
        let rank = |field: &str| TLS_VERSIONS.iter().position(|version| *version == text(settings, field));
        if let (Some(lowest), Some(highest)) = (rank("TLSMinVersion"), rank("TLSMaxVersion"))
            && highest < lowest
        {
            return Err(format!(
                "TLS.{direction}: TLSMaxVersion {} is less than TLSMinVersion {}",
                TLS_VERSIONS[highest], TLS_VERSIONS[lowest]
            ));
        }
    }
    Ok(())
}

fn check_exports(entry: &ConfigEntry) -> Result<(), String> {
    for (at, service) in list_of(entry, "Services").iter().enumerate() {
        if text(service, "Name").is_empty() {
            return Err(format!("Services[{at}]: service name cannot be empty"));
        }
        let consumers = list(service, "Consumers");
        if consumers.is_empty() {
            return Err(format!("Services[{at}]: must have at least one consumer"));
        }
        for (number, consumer) in consumers.iter().enumerate() {
            let set = ["Peer", "SamenessGroup"].map(|field| text(consumer, field));
            if set.iter().filter(|name| !name.is_empty()).count() != 1 {
                return Err(format!(
                    "Services[{at}].Consumers[{number}]: must define exactly one of Peer or SamenessGroup"
                ));
            }
            if set.contains(&WILDCARD) {
                return Err(format!(
                    "Services[{at}].Consumers[{number}]: exporting to all peers (wildcard) is not supported"
                ));
            }
        }
    }
    Ok(())
}

fn check_members(entry: &ConfigEntry) -> Result<(), String> {
    let members = list_of(entry, "Members");
    let name = |member: &Json| (text(member, "Partition").to_owned(), text(member, "Peer").to_owned());
    if members.is_empty() {
        return Err("sameness groups must have at least one member".to_owned());
    }
    match members.iter().position(|member| text(member, "Partition").is_empty() == text(member, "Peer").is_empty()) {
        Some(at) => Err(format!("Members[{at}]: must define exactly one of Partition or Peer")),
        None if members.iter().map(name).collect::<BTreeSet<_>>().len() < members.len() => {
            Err("sameness groups cannot contain duplicate members".to_owned())
        }
        None => Ok(()),
    }
}

fn check_api_gateway(entry: &ConfigEntry) -> Result<(), String> {
    let listeners = list_of(entry, "Listeners");
    if listeners.is_empty() {
        return Err("api gateway must have at least one listener".to_owned());
    }
    let mut names = BTreeSet::new();
    for listener in listeners {
        let name = text(listener, "Name");
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
            return Err(format!(
                "listener name \"{name}\" is invalid, must be at least 1 character and contain only letters, numbers, or dashes"
            ));
        }
        if !names.insert(name) {
            return Err(format!("found multiple listeners with the name \"{name}\""));
        }
        if text(listener, "Protocol").is_empty() {
            return Err(format!("listener \"{name}\" has no Protocol: use 'http' or 'tcp'"));
        }
        let port = listener.get("Port").and_then(Json::as_i64).unwrap_or_default();
        if !(1..=65_535).contains(&port) {
            return Err(format!("listener port {port} not in the range 1-65535"));
        }
    }
    Ok(())
}

fn check_jwt_provider(entry: &ConfigEntry) -> Result<(), String> {
    let keys = entry.fields.get("JSONWebKeySet").unwrap_or(&Json::Null);
    match (keys.get("Local"), keys.get("Remote")) {
        (Some(local), None) if text(local, "JWKS").is_empty() == text(local, "Filename").is_empty() => {
            return Err("must specify exactly one of String or filename for local keyset".to_owned());
        }
        (None, Some(remote)) if text(remote, "URI").is_empty() => {
            return Err("Remote JWKS URI is required".to_owned());
        }
        (Some(_), None) | (None, Some(_)) => {}
        _ => return Err("must specify exactly one of Local or Remote JSON Web key set".to_owned()),
    }
    let is_single = |location: &Json| location.as_object().is_some_and(|fields| fields.len() == 1);
    match list_of(entry, "Locations").iter().position(|location| !is_single(location)) {
        Some(at) => Err(format!("Locations[{at}]: must set exactly one of: JWT header, query param or cookie")),
        None => Ok(()),
    }
}

/// Validates the load balancing policy of a resolver.
pub(super) fn check_load_balancer(balancer: &Json) -> Result<(), String> {
    let policy = text(balancer, "Policy");
    for (field, its_policy) in [("RingHashConfig", "ring_hash"), ("LeastRequestConfig", "least_request")] {
        if balancer.get(field).is_some() && policy != its_policy {
            return Err(format!(
                "Bad LoadBalancer configuration. {field} specified for incompatible load balancing policy \"{policy}\""
            ));
        }
    }
    let hashes = list(balancer, "HashPolicies");
    if !hashes.is_empty() && !matches!(policy, "ring_hash" | "maglev") {
        return Err(format!(
            "Bad LoadBalancer configuration: HashPolicies specified for non-hash-based Policy: \"{policy}\""
        ));
    }
    for (at, hash) in hashes.iter().enumerate() {
        check_hash_policy(hash).map_err(|error| format!("Bad LoadBalancer HashPolicy[{at}]: {error}"))?;
    }
    Ok(())
}

fn check_hash_policy(hash: &Json) -> Result<(), String> {
    let (field, value) = (text(hash, "Field"), text(hash, "FieldValue"));
    let is_true = |object: &Json, field: &str| object.get(field) == Some(&Json::Bool(true));
    if is_true(hash, "SourceIP") && !field.is_empty() {
        return Err(format!("a single hash policy cannot hash both a source address and a \"{field}\""));
    }
    if field.is_empty() != value.is_empty() {
        return Err("Field and FieldValue must be set together".to_owned());
    }
    match hash.get("CookieConfig") {
        Some(_) if field != "cookie" => Err(format!("cookie_config provided for \"{field}\"")),
        Some(cookie) if is_true(cookie, "Session") && cookie.get("TTL").is_some() => {
            Err("a session cookie cannot have an associated TTL".to_owned())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn verdict(kind: EntryKind, fields: &Json) -> Result<(), String> {
        let name = kind.only_name().unwrap_or("a").to_owned();
        let fields = fields.as_object().cloned().unwrap_or_default();
        check(&ConfigEntry { kind, name, fields, create_index: 0, modify_index: 0 })
    }

    #[test]
    fn invalid_entries_are_rejected_with_the_cause() {
        let listener = |name: &str| json!({"Name": name, "Port": 80, "Protocol": "http"});
        let cases = [
            (EntryKind::ServiceDefaults, json!({"Destination": {"Addresses": ["*.x"]}}), "without wildcards"),
            (EntryKind::ServiceDefaults, json!({"UpstreamConfig": {"Overrides": [{}]}}), "Name is required"),
            (
                EntryKind::Mesh,
                json!({"TLS": {"Incoming": {"TLSMinVersion": "TLSv1_3", "TLSMaxVersion": "TLSv1_1"}}}),
                "TLSMaxVersion TLSv1_1 is less",
            ),
            (EntryKind::ExportedServices, json!({"Services": [{"Name": "a"}]}), "at least one consumer"),
            (
                EntryKind::ExportedServices,
                json!({"Services": [{"Name": "a", "Consumers": [{}]}]}),
                "exactly one of Peer",
            ),
            (EntryKind::ApiGateway, json!({"Listeners": [listener("a"), listener("a")]}), "multiple listeners"),
            (EntryKind::ApiGateway, json!({"Listeners": [listener("a b")]}), "is invalid"),
            (EntryKind::TcpRoute, json!({"Services": [{"Name": "a"}, {"Name": "b"}]}), "one service"),
            (EntryKind::JwtProvider, json!({}), "exactly one of Local or Remote"),
            (EntryKind::InlineCertificate, json!({"Certificate": "x", "PrivateKey": "y"}), "Certificate"),
            (EntryKind::ControlPlaneRequestLimit, json!({"Mode": ""}), "Mode is required"),
        ];
        for (kind, fields, part) in cases {
            let error = verdict(kind, &fields).expect_err("it is wrong");
            assert!(error.contains(part), "{kind} {fields}: {error}");
        }
        let exports = json!({"Services": [{"Name": "*", "Consumers": [{"Peer": "alpha"}]}]});
        assert_eq!(verdict(EntryKind::ExportedServices, &exports), Ok(()));
        assert_eq!(verdict(EntryKind::HttpRoute, &json!({"Rules": null})), Ok(()));
    }

    #[test]
    fn a_load_balancer_has_the_settings_of_its_policy() {
        let good = json!({"Policy": "ring_hash", "RingHashConfig": {}, "HashPolicies": [{"SourceIP": true}]});
        assert_eq!(check_load_balancer(&good), Ok(()));
        for wrong in [
            json!({"Policy": "random", "RingHashConfig": {}}),
            json!({"Policy": "random", "HashPolicies": [{"SourceIP": true}]}),
            json!({"Policy": "maglev", "HashPolicies": [{"Field": "header"}]}),
            json!({"Policy": "maglev", "HashPolicies": [{"Field": "header", "FieldValue": "x", "CookieConfig": {}}]}),
        ] {
            assert!(check_load_balancer(&wrong).is_err(), "{wrong}");
        }
    }
}
