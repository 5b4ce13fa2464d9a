//! Access to the data model for `?filter=` expressions, without converting rows to JSON.
//!
//! The field names come from the schemas in the `filter` crate, which validate each path.

use std::collections::BTreeMap;

use filter::{Kind, Leaf, PROXY, Row, any_json};
use model::{
    CheckServiceNode, HealthCheck, Intention, Node, NodeService, ServiceAddress, ServiceInstance,
    ServicePort, TextMap, Weights,
};

type Test<'t> = &'t mut dyn FnMut(Leaf<'_>) -> bool;

/// Row of `/v1/catalog/nodes`, for [`filter::NODE`].
pub struct NodeRow<'a>(pub &'a Node);

/// Service of `/v1/catalog/node/:node`, for [`filter::NODE_SERVICE`].
pub struct NodeServiceRow<'a>(pub &'a NodeService);

/// Row of `/v1/catalog/service/:service`, for [`filter::SERVICE_INSTANCE`].
pub struct ServiceInstanceRow<'a>(pub &'a ServiceInstance);

/// Row of `/v1/health/service/:service`, for [`filter::HEALTH`].
pub struct HealthRow<'a>(pub &'a CheckServiceNode);

/// Row of `/v1/health/node/:node` and other lists of checks, for [`filter::CHECK`].
pub struct CheckRow<'a>(pub &'a HealthCheck);

/// Row of `/v1/connect/intentions`, for [`filter::INTENTION`].
pub struct IntentionRow<'a>(pub &'a Intention);

impl Row for IntentionRow<'_> {
    fn any(&self, path: &[String], test: Test<'_>) -> bool {
        let Some((step, rest)) = path.split_first() else { return test(Leaf::Missing) };
        let intention = self.0;
        match step.as_str() {
            "ID" => test(Leaf::Text(&intention.id)),
            "Description" => test(Leaf::Text(&intention.description)),
            "SourceNS" => test(Leaf::Text(&intention.source_ns)),
            "SourceName" => test(Leaf::Text(&intention.source_name)),
            "DestinationNS" => test(Leaf::Text(&intention.destination_ns)),
            "DestinationName" => test(Leaf::Text(&intention.destination_name)),
            "SourceType" => test(Leaf::Text(&intention.source_type)),
            "SourcePeer" => test(Leaf::Text(&intention.source_peer)),
            "Action" => test(Leaf::Text(intention.action.as_str())),
            "Precedence" => test(Leaf::Int(intention.precedence)),
            "Meta" => any_text(Some(&intention.meta), rest, test),
            _ => test(Leaf::Missing),
        }
    }
}

impl Row for NodeRow<'_> {
    fn any(&self, path: &[String], test: Test<'_>) -> bool {
        let Some((step, rest)) = path.split_first() else { return test(Leaf::Missing) };
        let node = self.0;
        match step.as_str() {
            "ID" => test(Leaf::Text(&node.id)),
            "Node" => test(Leaf::Text(&node.node)),
            "Address" => test(Leaf::Text(&node.address)),
            "Datacenter" => test(Leaf::Text(&node.datacenter)),
            "TaggedAddresses" => any_text(node.tagged_addresses.as_ref(), rest, test),
            "Meta" => any_text(node.meta.as_ref(), rest, test),
            _ => any_serialized(node, &Kind::Struct(&filter::NODE), path, test),
        }
    }
}

impl Row for NodeServiceRow<'_> {
    fn any(&self, path: &[String], test: Test<'_>) -> bool {
        let Some((step, rest)) = path.split_first() else { return test(Leaf::Missing) };
        any_of_service(self.0, step, rest, test)
    }
}

fn any_of_service(service: &NodeService, field: &str, rest: &[String], test: Test<'_>) -> bool {
    match field {
        "Kind" => test(Leaf::Text(service.kind.as_str())),
        "ID" => test(Leaf::Text(&service.id)),
        "Service" => test(Leaf::Text(&service.service)),
        "Tags" => test(Leaf::Texts(&service.tags)),
        "Address" => test(Leaf::Text(&service.address)),
        "TaggedAddresses" => any_address(&service.tagged_addresses, rest, test),
        "Meta" => any_text(service.meta.as_ref(), rest, test),
        "Port" => test(Leaf::Int(service.port)),
        "Ports" => any_port(&service.ports, rest, test),
        "SocketPath" => test(Leaf::Text(&service.socket_path)),
        "Weights" => test_weight(service.weights, rest, test),
        "Proxy" => any_serialized(&service.proxy, &Kind::Struct(&PROXY), rest, test),
        "Connect" => any_serialized(&service.connect, &Kind::Struct(&filter::CONNECT), rest, test),
        _ => any_serialized(
            service,
            &Kind::Struct(&filter::NODE_SERVICE),
            &[&[field.to_owned()], rest].concat(),
            test,
        ),
    }
}

impl Row for ServiceInstanceRow<'_> {
    fn any(&self, path: &[String], test: Test<'_>) -> bool {
        let Some((step, rest)) = path.split_first() else { return test(Leaf::Missing) };
        let node = &*self.0.node;
        let service = &*self.0.service;
        match step.as_str() {
            "ID" | "Node" | "Address" | "Datacenter" | "TaggedAddresses" | "PeerName" => {
                NodeRow(node).any(path, test)
            }
            "NodeMeta" => any_text(node.meta.as_ref(), rest, test),
            "ServiceName" => test(Leaf::Text(&service.service)),
            other => any_of_service(
                service,
                other.strip_prefix("Service").unwrap_or_default(),
                rest,
                test,
            ),
        }
    }
}

impl Row for HealthRow<'_> {
    fn any(&self, path: &[String], test: Test<'_>) -> bool {
        let Some((step, rest)) = path.split_first() else { return test(Leaf::Missing) };
        match step.as_str() {
            "Node" => NodeRow(&self.0.node).any(rest, test),
            "Service" => NodeServiceRow(&self.0.service).any(rest, test),
            "Checks" if rest.is_empty() => {
                test(Leaf::Collection { length: self.0.checks.len(), has: &|_| false })
            }
            "Checks" => self.0.checks.iter().any(|check| CheckRow(check).any(rest, test)),
            _ => test(Leaf::Missing),
        }
    }
}

impl Row for CheckRow<'_> {
    fn any(&self, path: &[String], test: Test<'_>) -> bool {
        let check = self.0;
        match path.first().map(String::as_str) {
            Some("Node") => test(Leaf::Text(&check.node)),
            Some("CheckID") => test(Leaf::Text(&check.check_id)),
            Some("Name") => test(Leaf::Text(&check.name)),
            Some("Status") => test(Leaf::Text(check.status.as_str())),
            Some("Notes") => test(Leaf::Text(&check.notes)),
            Some("Output") => test(Leaf::Text(&check.output)),
            Some("ServiceID") => test(Leaf::Text(&check.service_id)),
            Some("ServiceName") => test(Leaf::Text(&check.service_name)),
            Some("ServiceTags") => test(Leaf::Texts(&check.service_tags)),
            Some("Type") => test(Leaf::Text(&check.kind)),
            _ => any_serialized(check, &Kind::Struct(&filter::CHECK), path, test),
        }
    }
}

/// Tests a part of a row that filters rarely select, in its JSON form.
fn any_serialized(
    value: &impl serde::Serialize,
    kind: &Kind,
    rest: &[String],
    test: Test<'_>,
) -> bool {
    any_json(serde_json::to_value(value).ok().as_ref(), kind, rest, test)
}

fn any_text(map: Option<&TextMap>, rest: &[String], test: Test<'_>) -> bool {
    let Some(key) = rest.first() else {
        let has = |key: &str| map.is_some_and(|map| map.contains_key(key));
        return test(Leaf::Collection { length: map.map_or(0, TextMap::len), has: &has });
    };
    test(map.and_then(|map| map.get(key)).map_or(Leaf::Missing, |text| Leaf::Text(text)))
}

fn any_address(map: &BTreeMap<String, ServiceAddress>, rest: &[String], test: Test<'_>) -> bool {
    let Some((key, rest)) = rest.split_first() else {
        return test(Leaf::Collection { length: map.len(), has: &|key| map.contains_key(key) });
    };
    match (map.get(key), rest.first().map(String::as_str)) {
        (Some(address), Some("Address")) => test(Leaf::Text(&address.address)),
        (Some(address), Some("Port")) => test(Leaf::Int(address.port)),
        _ => test(Leaf::Missing),
    }
}

fn any_port(ports: &[ServicePort], rest: &[String], test: Test<'_>) -> bool {
    let Some(field) = rest.first() else {
        return test(Leaf::Collection { length: ports.len(), has: &|_| false });
    };
    ports.iter().any(|port| match field.as_str() {
        "Name" => test(Leaf::Text(&port.name)),
        "Port" => test(Leaf::Int(port.port)),
        "Default" => test(Leaf::Bool(port.default)),
        _ => test(Leaf::Missing),
    })
}

fn test_weight(weights: Weights, rest: &[String], test: Test<'_>) -> bool {
    match rest.first().map(String::as_str) {
        Some("Passing") => test(Leaf::Int(weights.passing)),
        Some("Warning") => test(Leaf::Int(weights.warning)),
        _ => test(Leaf::Missing),
    }
}

#[cfg(test)]
mod tests {
    use filter::Filter;
    use serde_json::json;

    use super::*;

    #[test]
    fn rarely_used_selectors_read_their_fields() {
        let row: CheckServiceNode = serde_json::from_value(json!({
            "Node": {"PeerName": "a", "Locality": {"Zone": "z"}},
            "Service": {"PeerName": "a", "Proxy": {"Mode": "transparent"}},
            "Checks": [{"ExposedPort": 7}],
        }))
        .unwrap();
        for text in [
            "Node.PeerName == a and Node.Locality.Zone == z",
            "Service.PeerName == a and Service.Proxy.Mode == transparent",
            "Checks.ExposedPort == 7",
        ] {
            assert!(
                Filter::parse(text, &filter::HEALTH).unwrap().matches(&HealthRow(&row)),
                "{text}"
            );
        }
    }
}
