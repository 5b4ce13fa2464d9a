//! Conversion of a compiled chain to the format of `/v1/discovery-chain`.

use std::time::Duration;

use model::{DEFAULT_NAMESPACE, Json, format_duration};
use serde_json::{Map, json};

use super::chain::{Chain, Node, Target};
use crate::request::mesh::Overrides;

/// Returns the `Chain` object of the response.
pub(super) fn document(chain: Chain, trust_domain: &str) -> Json {
    let mut rendered = Map::new();
    rendered.insert("ServiceName".to_owned(), chain.service.into());
    rendered.insert("Namespace".to_owned(), DEFAULT_NAMESPACE.into());
    rendered.insert("Datacenter".to_owned(), chain.datacenter.into());
    if chain.customized != Overrides::default() {
        rendered.insert("CustomizationHash".to_owned(), customization_hash(&chain.customized).into());
    }
    let is_default = matches!(chain.nodes.get(&chain.start), Some(Node::Resolver(resolver)) if resolver.is_default);
    if is_default {
        rendered.insert("Default".to_owned(), true.into());
    }
    rendered.insert("Protocol".to_owned(), chain.protocol.into());
    if !chain.meta.is_null() {
        rendered.insert("ServiceMeta".to_owned(), chain.meta);
    }
    rendered.insert("StartNode".to_owned(), chain.start.into());
    let nodes = chain.nodes.iter().map(|(key, rendered)| (key.clone(), node(key, rendered)));
    rendered.insert("Nodes".to_owned(), Json::Object(nodes.collect()));
    let targets = chain.targets.iter().map(|(id, rendered)| (id.clone(), target(id, rendered, trust_domain)));
    rendered.insert("Targets".to_owned(), Json::Object(targets.collect()));
    Json::Object(rendered)
}

fn node(key: &str, node: &Node) -> Json {
    let name = key.split_once(':').map_or(key, |(_, name)| name);
    match node {
        Node::Router(routes) => {
            let route = |(definition, next): &(Json, String)| json!({"Definition": definition, "NextNode": next});
            json!({"Type": "router", "Name": name, "Routes": routes.iter().map(route).collect::<Vec<_>>()})
        }
        Node::Splitter(splits) => {
            let split = |(weight, next, headers): &(i64, String, Json)| match headers {
                Json::Null => json!({"Weight": percent(*weight), "NextNode": next}),
                headers => json!({"Definition": headers, "Weight": percent(*weight), "NextNode": next}),
            };
            json!({"Type": "splitter", "Name": name, "Splits": splits.iter().map(split).collect::<Vec<_>>()})
        }
        Node::Resolver(resolver) => {
            let mut rendered = Map::new();
            rendered.insert("ConnectTimeout".to_owned(), duration(resolver.connect_timeout));
            if !resolver.request_timeout.is_empty() {
                rendered.insert("RequestTimeout".to_owned(), resolver.request_timeout.clone().into());
            }
            if resolver.is_default {
                rendered.insert("Default".to_owned(), true.into());
            }
            rendered.insert("Target".to_owned(), resolver.target.clone().into());
            if !resolver.failover.is_empty() {
                let mut failover = json!({"Targets": resolver.failover});
                if !resolver.failover_policy.is_null() {
                    failover["Policy"] = resolver.failover_policy.clone();
                }
                rendered.insert("Failover".to_owned(), failover);
            }
            let mut node = json!({"Type": "resolver", "Name": name, "Resolver": rendered});
            if !resolver.load_balancer.is_null() {
                node["LoadBalancer"] = resolver.load_balancer.clone();
            }
            node
        }
    }
}

/// Converts hundredths of a percent to percent, as an integer if possible.
fn percent(weight: i64) -> Json {
    if weight % 100 == 0 { json!(weight / 100) } else { json!(weight as f64 / 100.0) }
}

fn duration(nanos: i64) -> Json {
    format_duration(Duration::from_nanos(nanos.unsigned_abs())).into()
}

/// Returns the SNI for the target. For another cluster, it is part of the imported instances.
fn certificate_name(target: &Target, trust_domain: &str) -> String {
    let Target { service, subset, namespace, datacenter, peer, .. } = target;
    match (peer.as_str(), subset.as_str()) {
        ("", "") => format!("{service}.{namespace}.{datacenter}.internal.{trust_domain}"),
        ("", subset) => format!("{subset}.{service}.{namespace}.{datacenter}.internal.{trust_domain}"),
        _ => String::new(),
    }
}

fn target(id: &str, target: &Target, trust_domain: &str) -> Json {
    let name = certificate_name(target, trust_domain);
    let mut rendered = Map::new();
    rendered.insert("ConnectTimeout".to_owned(), duration(target.connect_timeout));
    rendered.insert("ID".to_owned(), id.into());
    rendered.insert("Service".to_owned(), target.service.clone().into());
    if !target.subset.is_empty() {
        rendered.insert("ServiceSubset".to_owned(), target.subset.clone().into());
    }
    rendered.insert("Namespace".to_owned(), target.namespace.clone().into());
    if target.peer.is_empty() {
        rendered.insert("Datacenter".to_owned(), target.datacenter.clone().into());
    } else {
        rendered.insert("Peer".to_owned(), target.peer.clone().into());
    }
    let gateway = if target.mesh_gateway.is_empty() { json!({}) } else { json!({"Mode": target.mesh_gateway}) };
    rendered.insert("MeshGateway".to_owned(), gateway);
    rendered.insert("Subset".to_owned(), target.subset_definition.clone());
    rendered.extend(target.locality.map(|policy| (model::LocalityPolicy::FIELD.to_owned(), json!(policy))));
    if !target.external_sni.is_empty() {
        rendered.insert("External".to_owned(), true.into());
    }
    let sni = if target.external_sni.is_empty() { &name } else { &target.external_sni };
    rendered.insert("SNI".to_owned(), sni.clone().into());
    rendered.insert("Name".to_owned(), name.into());
    Json::Object(rendered)
}

/// Returns the first eight digits of Consul's hash of the overrides (a structural hash based on 64-bit FNV-1), so that
/// proxies see the same names with both implementations.
fn customization_hash(overrides: &Overrides) -> String {
    let field = |name: &str, value: u64| ordered(text(name), value);
    let gateway = text("MeshGatewayConfig") ^ field("Mode", text(&overrides.mesh_gateway));
    let whole = text("")
        ^ field("OverrideMeshGateway", gateway)
        ^ field("OverrideProtocol", text(&overrides.protocol))
        ^ field("OverrideConnectTimeout", fnv(&overrides.connect_timeout.to_le_bytes()));
    let digits = format!("{whole:x}");
    digits.chars().take(8).collect()
}

fn text(text: &str) -> u64 {
    fnv(text.as_bytes())
}

fn ordered(first: u64, second: u64) -> u64 {
    let bytes: Vec<u8> = first.to_le_bytes().into_iter().chain(second.to_le_bytes()).collect();
    fnv(&bytes)
}

fn fnv(bytes: &[u8]) -> u64 {
    const BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0100_0000_01b3;
    bytes.iter().fold(BASIS, |hash, byte| hash.wrapping_mul(PRIME) ^ u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_of_overrides_matches_consul() {
        let overrides = Overrides {
            protocol: "grpc".to_owned(),
            connect_timeout: 22_000_000_000,
            mesh_gateway: "local".to_owned(),
        };
        assert_eq!(customization_hash(&overrides), "98809527");
    }
}
