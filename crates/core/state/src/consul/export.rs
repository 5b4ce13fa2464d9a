//! Export of the state in Consul's format, for the way back. It is the reverse of the import,
//! record by record.
//!
//! Consul ignores fields that it does not know, so config entries with such fields are left out.
//! Intentions have the format of 1.8 if that can express them, because later versions convert it.

use std::io::{self, Write};

use model::{
    CaProvider, ConfigEntry, EntryKind, Intention, Json, MeshCa, Node, Timestamp, parse_nanos,
};
use serde::Serialize;

use super::value::{Value, invalid};
use crate::key::key;
use crate::source::Table;
use crate::tables::{BOOTSTRAP, Tables};

/// Fields that are durations in Consul's records and text in the API.
const DURATIONS: &[&str] = &[
    "BaseEjectionTime",
    "BaseInterval",
    "CacheDuration",
    "ConnectTimeout",
    "DeregisterCriticalServiceAfter",
    "IdleTimeout",
    "Interval",
    "LastContactThreshold",
    "MaxInterval",
    "MaxTokenTTL",
    "RequestTimeout",
    "ServerStabilizationTime",
    "TTL",
    "Timeout",
];

/// Fields that are binary timestamps in Consul's records and text in the API.
const TIMES: &[&str] = &[
    "CreateTime",
    "CreatedAt",
    "ExpirationTime",
    "LastTransitionTime",
    "LegacyCreateTime",
    "LegacyUpdateTime",
    "NotAfter",
    "NotBefore",
    "UpdatedAt",
];

/// Fields whose content is chosen by users, and is not converted.
const OPAQUE: &[&str] = &["Add", "Arguments", "Config", "Header", "LegacyMeta", "Meta", "Set"];

/// Major and minor version of the Consul that restores an export. A record that it does not know
/// would crash it.
pub type ConsulVersion = (u32, u32);

/// Returns the first version of Consul that has a kind of config entry.
#[must_use]
pub fn first_version_with_kind(kind: EntryKind) -> ConsulVersion {
    use EntryKind as Kind;
    match kind {
        Kind::IngressGateway
        | Kind::ProxyDefaults
        | Kind::ServiceDefaults
        | Kind::ServiceIntentions
        | Kind::ServiceResolver
        | Kind::ServiceRouter
        | Kind::ServiceSplitter
        | Kind::TerminatingGateway => (1, 8),
        Kind::Mesh => (1, 10),
        Kind::ExportedServices => (1, 13),
        Kind::ApiGateway | Kind::HttpRoute | Kind::InlineCertificate | Kind::TcpRoute => (1, 15),
        Kind::ControlPlaneRequestLimit | Kind::JwtProvider | Kind::SamenessGroup => (1, 16),
        Kind::FileSystemCertificate => (1, 19),
        Kind::RateLimit => (2, 0),
        Kind::InferenceGateway => (2, 1),
    }
}

/// Fields in the config entries of Consul 1.8.
const FIELDS_OF_1_8: &str = "CAFile CertFile Checks Config ConnectTimeout CreateIndex Datacenter Datacenters \
    DefaultSubset Destination Enabled Exact Expose ExternalSNI Failover Filter HTTP Hash Header Hosts Invert KeyFile \
    Kind ListenerPort Listeners LocalPathPort Match MeshGateway Meta Methods Mode ModifyIndex Name Namespace \
    NumRetries OnlyPassing ParsedFromCheck Path PathExact PathPrefix PathRegex Paths Port Prefix PrefixRewrite \
    Present Protocol QueryParam Redirect Regex RequestTimeout RetryOnConnectFailure RetryOnStatusCodes Routes SNI \
    Service ServiceSubset Services Splits Subsets Suffix TLS Weight";

/// Returns a version of Consul that has a field of an entry. `parent` is empty at the top level.
fn version_with_field(parent: &str, name: &str) -> ConsulVersion {
    match (parent, name) {
        (_, "LoadBalancer") => (1, 9),
        ("", "Mode") | (_, "TransparentProxy" | "UpstreamConfig") => (1, 10),
        ("Listeners" | "Services", "TLS")
        | (_, "Partition" | "RequestHeaders" | "ResponseHeaders" | "SDS") => (1, 11),
        (_, "CipherSuites" | "TLSMaxVersion" | "TLSMinVersion") => (1, 12),
        ("", "Destination") | (_, "MaxInboundConnections") => (1, 13),
        (
            _,
            "Defaults"
            | "LocalConnectTimeoutMs"
            | "LocalRequestTimeoutMs"
            | "Peer"
            | "RetryOn"
            | "Targets",
        ) => (1, 14),
        ("", "RequestTimeout") | (_, "AccessLogs" | "EnvoyExtensions" | "IdleTimeout") => (1, 15),
        (_, "FailoverPolicy" | "MutualTLSMode" | "Policy" | "SamenessGroup") => (1, 16),
        _ if FIELDS_OF_1_8.split_whitespace().any(|known| known == name) => (1, 8),
        _ => (2, 0),
    }
}

/// Returns a field with a value that a version of Consul may not know.
fn newer_field(parent: &str, value: &Json, version: ConsulVersion) -> Option<String> {
    let fields = match value {
        Json::Array(list) => {
            return list.iter().find_map(|item| newer_field(parent, item, version));
        }
        Json::Object(fields) => fields,
        _ => return None,
    };
    fields.iter().filter(|(_, field)| !is_unset(field)).find_map(|(name, field)| {
        match (parent, name.as_str()) {
            // Users choose these names.
            ("Failover" | "Subsets", _) => newer_field("*", field, version),
            (_, "Config" | "Meta") => None,
            _ => match version_with_field(parent, name) {
                first if first > version => Some(name.clone()),
                (1, 8) => newer_field(name, field, version),
                _ => None,
            },
        }
    })
}

fn is_unset(value: &Json) -> bool {
    match value {
        Json::Object(fields) => fields.values().all(is_unset),
        Json::Array(list) => list.is_empty(),
        _ => value.is_null() || *value == false || *value == 0 || *value == "" || *value == "0s",
    }
}

/// Returns the description of an entry if a version of Consul would not apply all of it.
fn lost_entry(entry: &ConfigEntry, version: ConsulVersion) -> Option<String> {
    let description = format!("the config entry {} {:?}", entry.kind(), entry.name);
    match first_version_with_kind(entry.kind()) {
        first if first > version || entry.is_of_cluster_set() => Some(description),
        _ if entry.body.has_route_extensions() => {
            Some(format!("{description} because of settings that only Concord has"))
        }
        (1, 8) if entry.kind() != EntryKind::ServiceIntentions => {
            let field = newer_field("", &serde_json::to_value(entry).ok()?, version)?;
            Some(format!("{description} because of its field {field}"))
        }
        _ => None,
    }
}

/// Returns the first version of Consul that enforces an entry of intentions.
fn first_enforcing_version(entry: &ConfigEntry) -> io::Result<ConsulVersion> {
    fn needed(value: &Value) -> ConsulVersion {
        let of_field = |(name, field): &(Vec<u8>, Value)| match &**name {
            b"Meta" | b"LegacyMeta" => (1, 8),
            b"Permissions" => needed(field).max((1, 9)),
            b"Peer" => (1, 13),
            b"JWT" | b"SamenessGroup" => (1, 16),
            b"Contains" | b"IgnoreCase" => (1, 20),
            _ => needed(field),
        };
        match value {
            Value::List(list) => list.iter().map(needed).max(),
            Value::Map(fields) => fields.iter().map(of_field).max(),
            _ => None,
        }
        .unwrap_or((1, 8))
    }
    plain(entry).map(|fields| needed(&fields))
}

/// Returns descriptions of the data that a version of Consul cannot hold.
pub(crate) fn losses(tables: &Tables, version: ConsulVersion) -> Vec<String> {
    let newer = tables.config_entries.iter().filter_map(|entry| lost_entry(entry, version));
    let counted = [
        (tables.expiries.len(), "the TTLs of keys, which would never expire"),
        (tables.peerings.len(), "peerings, which must be established again"),
        (
            tables.mesh_ca.iter().filter(|ca| ca.provider() != CaProvider::Consul).count(),
            "the CA in Vault",
        ),
        (intentions(tables).filter(|it| it.dry_run).count(), "intentions with DryRun"),
    ];
    counted
        .into_iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, what)| format!("{what} ({count})"))
        .chain(newer)
        .collect()
}

/// Writes the content of `state.bin`.
pub(crate) fn write(
    tables: &Tables,
    version: ConsulVersion,
    output: &mut impl Write,
) -> io::Result<()> {
    map([("LastIndex", Value::Uint(tables.index))]).write(output)?;
    let mut put = |kind: u8, record: Value| {
        output.write_all(&[kind])?;
        record.write(output)
    };
    for node in tables.nodes.iter() {
        put(0, node_record(node)?)?;
    }
    for instance in tables.services.iter() {
        put(0, node_record(&instance.node)?.with("Service", plain(&instance.service)?))?;
    }
    for check in tables.checks.iter() {
        let Some(node) = tables.node(&check.node) else { continue };
        put(0, node_record(node)?.with("Check", converted(check)?))?;
    }
    for session in tables.sessions.iter() {
        put(3, plain(session)?)?;
    }
    write_acl(tables, &mut put)?;
    for entry in tables.kv.iter() {
        let key = Value::Bytes(entry.key.to_vec());
        let value = Value::Bytes(entry.value.0.to_vec());
        let numbers = map([
            ("LockIndex", Value::Uint(entry.lock_index)),
            ("Flags", Value::Uint(entry.flags)),
            ("CreateIndex", Value::Uint(entry.create_index)),
            ("ModifyIndex", Value::Uint(entry.modify_index)),
        ]);
        put(
            2,
            numbers.with("Key", key).with("Value", value).with("Session", text(&entry.session)),
        )?;
    }
    for query in tables.prepared_queries.iter() {
        put(7, plain(query)?)?;
    }
    if let Some(autopilot) = &tables.autopilot {
        put(9, converted(autopilot)?)?;
    }
    write_mesh(tables, version, &mut put)?;
    // No result may have a lower index than before.
    let names =
        [Table::Nodes, Table::Services, Table::Checks, Table::Kv, Table::Sessions].map(Table::name);
    let bootstrap = tables.indexes.get(&key([BOOTSTRAP])).map(|index| (BOOTSTRAP, *index));
    let serial = tables.mesh_ca.iter().map(|ca| (super::connect_ca::SERIAL_INDEX, ca.last_serial));
    for (name, index) in
        names.into_iter().map(|name| (name, tables.index)).chain(bootstrap).chain(serial)
    {
        put(16, map([("Key", text(name)), ("Value", Value::Uint(index))]))?;
    }
    Ok(())
}

fn write_acl(tables: &Tables, put: &mut impl FnMut(u8, Value) -> io::Result<()>) -> io::Result<()> {
    let acl = &tables.acl;
    acl.tokens.iter().try_for_each(|token| put(17, converted(token)?))?;
    acl.policies.iter().try_for_each(|policy| put(19, converted(policy)?))?;
    acl.roles.iter().try_for_each(|role| put(23, converted(role)?))?;
    acl.auth_methods.iter().try_for_each(|method| put(27, converted(method)?))?;
    acl.binding_rules.iter().try_for_each(|rule| put(25, converted(rule)?))
}

fn write_mesh(
    tables: &Tables,
    version: ConsulVersion,
    put: &mut impl FnMut(u8, Value) -> io::Result<()>,
) -> io::Result<()> {
    for ca in tables.mesh_ca.iter().filter(|ca| ca.provider() == CaProvider::Consul) {
        write_ca(ca, put)?;
    }
    let mut is_old_format = true;
    for entry in tables.intention_entries() {
        let needed @ (major, minor) = first_enforcing_version(entry)?;
        if needed > version {
            let name = &entry.name;
            return Err(invalid(format!(
                "the intentions of {name:?} need Consul {major}.{minor}: change them first"
            )));
        }
        is_old_format &= needed == (1, 8);
    }
    if is_old_format {
        for intention in intentions(tables).filter(|it| !it.dry_run) {
            put(12, converted(&with_id(intention))?)?;
        }
    } else {
        put(31, map([("Key", text("intention-format")), ("Value", text("config-entry"))]))?;
    }
    let entries = tables.config_entries.iter().filter(|entry| lost_entry(entry, version).is_none());
    for entry in
        entries.filter(|entry| !is_old_format || entry.kind() != EntryKind::ServiceIntentions)
    {
        put(22, entry_record(entry)?)?;
    }
    Ok(())
}

fn intentions(tables: &Tables) -> impl Iterator<Item = Intention> {
    tables.intention_entries().flat_map(|entry| entry.intentions())
}

/// Gives an intention the UUID that the old format requires.
fn with_id(mut intention: Intention) -> Intention {
    if intention.id.is_empty() {
        let names = format!("{}\0{}", intention.source_name, intention.destination_name);
        let hex = model::hex(model::digest::sha256(names.as_bytes()));
        intention.id = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..32]].join("-");
    }
    intention
}

fn entry_record(entry: &ConfigEntry) -> io::Result<Value> {
    let mut fields = converted(entry)?;
    if let (EntryKind::ServiceIntentions, Value::Map(fields)) = (entry.kind(), &mut fields) {
        for (_, sources) in fields.iter_mut().filter(|(name, _)| name == b"Sources") {
            let Value::List(sources) = sources else { continue };
            // Consul would enforce them.
            sources.retain(|source| *source.get("DryRun") != Value::Bool(true));
        }
    }
    if entry.kind() == EntryKind::ProxyDefaults {
        fields = encoded(&[fields])?;
    }
    encoded(&[text(entry.kind().as_str()), map([("Entry", fields)])])
}

fn write_ca(ca: &MeshCa, put: &mut impl FnMut(u8, Value) -> io::Result<()>) -> io::Result<()> {
    let is_secondary = !ca.intermediate_cert.is_empty();
    for root in &ca.roots {
        let mut root = root.clone();
        if root.active && is_secondary {
            root.intermediate_certs.get_or_insert_default().push(ca.intermediate_cert.clone());
        }
        let rotated_out = ca
            .rotated_out
            .get(&root.id)
            .map(|seconds| Timestamp(seconds.saturating_mul(1_000_000_000)));
        put(
            13,
            converted(&root)?.with("RotatedOutAt", rotated_out.map_or(Value::Nil, Value::of_time)),
        )?;
    }
    let config = plain(&ca.config)?;
    let indexes = || {
        map([
            ("CreateIndex", Value::Uint(ca.create_index)),
            ("ModifyIndex", Value::Uint(ca.modify_index)),
        ])
    };
    // The oldest form of the ID, which all versions look for.
    let id = format!("{},{}", config.get("PrivateKey").text(), config.get("RootCert").text());
    let root = ca
        .roots
        .iter()
        .find(|root| root.active && !is_secondary)
        .map_or("", |root| &root.root_cert);
    let key = indexes().with("ID", text(&id)).with("PrivateKey", text(&ca.private_key));
    put(
        14,
        key.with("RootCert", text(root)).with("IntermediateCert", text(&ca.intermediate_cert)),
    )?;
    put(
        15,
        indexes()
            .with("ClusterID", text(&ca.cluster_id))
            .with("Provider", text("consul"))
            .with("Config", config),
    )
}

fn node_record(node: &Node) -> io::Result<Value> {
    Ok(plain(node)?.with("NodeMeta", plain(&node.meta)?))
}

fn text(text: &str) -> Value {
    Value::Bytes(text.as_bytes().to_vec())
}

fn map<const N: usize>(fields: [(&str, Value); N]) -> Value {
    Value::Map(fields.into_iter().map(|(name, value)| (name.as_bytes().to_vec(), value)).collect())
}

/// Returns a byte string that contains these values.
fn encoded(values: &[Value]) -> io::Result<Value> {
    let mut bytes = Vec::new();
    values.iter().try_for_each(|value| value.write(&mut bytes))?;
    Ok(Value::Bytes(bytes))
}

/// Returns an object with the fields of its JSON.
fn plain(object: &impl Serialize) -> io::Result<Value> {
    Ok(Value::of_json(&serde_json::to_value(object)?))
}

/// Like [`plain`], with durations and timestamps in their binary form, and without the hash, which
/// Consul computes.
fn converted(object: &impl Serialize) -> io::Result<Value> {
    let mut value = plain(object)?;
    convert(&mut value);
    Ok(value)
}

fn convert(value: &mut Value) {
    match value {
        Value::List(list) => list.iter_mut().for_each(convert),
        Value::Map(fields) => {
            for (name, field) in fields {
                let is_in = |names: &[&str]| names.iter().any(|it| it.as_bytes() == name);
                match field {
                    _ if is_in(OPAQUE) => {}
                    _ if name == b"Hash" => *field = Value::Nil,
                    Value::Bytes(_) if is_in(DURATIONS) => {
                        *field = Value::Int(parse_nanos(&field.text()).unwrap_or(0));
                    }
                    Value::Bytes(_) if is_in(TIMES) => {
                        *field = Timestamp::parse(&field.text()).map_or(Value::Nil, Value::of_time);
                    }
                    _ => convert(field),
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_that_consul_would_ignore_are_found() {
        let found = |entry: Json, minor| newer_field("", &entry, (1, minor));
        let listener = json!({"Listeners": [{"Port": 1, "TLS": {"Enabled": true}}]});
        assert_eq!(found(listener.clone(), 10).as_deref(), Some("TLS"));
        assert_eq!(found(listener, 11), None);
        assert_eq!(found(json!({"TLS": {"Enabled": true}, "TransparentProxy": {}}), 8), None);
        assert_eq!(
            found(json!({"Failover": {"v1": {"Targets": [{}]}}}), 8).as_deref(),
            Some("Targets")
        );
        assert_eq!(found(json!({"Redirect": {"Peer": "p"}}), 13).as_deref(), Some("Peer"));
        assert_eq!(
            found(json!({"Subsets": {"Peer": {"Filter": "f"}}, "Config": {"Peer": 1}}), 8),
            None
        );
        assert_eq!(found(json!({"AddedLater": 1}), 16).as_deref(), Some("AddedLater"));
    }
}
