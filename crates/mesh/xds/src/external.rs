//! Calls of a transparent proxy to the addresses in the `Destination` of a service, which go to a
//! terminating gateway.
//!
//! The proxy recognizes an IP address by the connection, and a host name by the server name of TLS
//! or, for an HTTP service, by the header `Host`. Its own server name lets the gateway know the
//! address.
//!
//! It also recognizes the addresses that intentions deny, and refuses these calls. Otherwise they
//! would leave the mesh like any other, and reach the host without the gateway.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::entry::{ExternalAddress, Protocol, ProxyDefaults};
use model::{Json, same_name};

use crate::dialing::{DialedChain, Dialing};
use crate::envoy::{CONNECT_TIMEOUT, HTTP_MANAGER, NO_TIMEOUT, extension, outbound_tls, with};
use crate::inputs::InputKey;
use crate::meter::{self, Part};
use crate::settings::milliseconds;
use crate::snapshot::{Snapshot, Upstream};
use crate::targets::{Render, TargetCluster, healthy};
use crate::{filters, routes, transparent};

/// Ports on which a proxy looks for the host names that it must not call. On other ports, the
/// server may speak first, and looking would delay unrelated connections, such as all to MySQL.
const WEB_PORTS: [i64; 4] = [80, 443, 8080, 8443];

/// Returns the cluster for an address, in callers and gateways. No service can have this name.
pub(crate) fn cluster_name(service: &str, address: &ExternalAddress) -> String {
    format!("destination~{}~{service}", address.label)
}

/// Returns the server name for an address, which is also its name in metrics.
pub(crate) fn server_name(snapshot: &Snapshot<'_>, service: &str, it: &ExternalAddress) -> String {
    let subset = format!("destination.{}", it.label);
    snapshot.server_name(&subset, service, &snapshot.proxy.datacenter).to_lowercase()
}

/// A service with a `Destination`.
#[derive(Clone, Copy)]
struct Callee<'s> {
    name: &'s str,
    protocol: Protocol,
    addresses: &'s [ExternalAddress],
    /// Its upstream, which has the settings; `None` while it must not be called.
    upstream: Option<&'s Upstream>,
    is_allowed: bool,
}

/// Returns the services with a `Destination`. The allowed ones come first, so that they get an
/// address that several have.
fn callees<'s>(snapshot: &'s Snapshot<'_>) -> Vec<Callee<'s>> {
    let all = transparent::all_defaults(snapshot.inputs).map_or(&[][..], |it| &it.external);
    if all.is_empty() || snapshot.dialed.is_none() {
        return Vec::new();
    }
    let global: ProxyDefaults = snapshot.inputs.entry(&InputKey::ProxyDefaults);
    let default = model::entry::protocol(None, Some(&global)).known().unwrap_or(Protocol::Tcp);
    let is_allowed = transparent::allowed(snapshot);
    meter::compare(all.len() * snapshot.upstreams.len());
    let upstream = |name: &str| {
        let found = snapshot.upstreams.iter().find(|it| same_name(&it.id, name));
        found.filter(|it| it.chain.is_some())
    };
    let mut callees = Vec::from_iter(all.iter().map(|it| {
        let is_allowed = is_allowed(&it.name);
        Callee {
            name: &it.name,
            protocol: it.protocol.unwrap_or(default),
            addresses: &it.addresses,
            upstream: is_allowed.then(|| upstream(&it.name)).flatten(),
            is_allowed,
        }
    }));
    // Without a way out of the mesh, the default chain closes these connections.
    let may_leave = transparent::may_leave_mesh(snapshot);
    callees.retain(|it| it.is_allowed || may_leave);
    callees.sort_by_key(|it| !it.is_allowed);
    callees
}

/// Returns the input with the gateways in front of a service.
fn gateways(snapshot: &Snapshot<'_>, service: &str) -> InputKey {
    InputKey::instances(service, &snapshot.proxy.datacenter, "")
}

/// Returns the inputs for these calls.
pub(crate) fn inputs(snapshot: &Snapshot<'_>) -> Vec<InputKey> {
    let allowed = callees(snapshot).into_iter().filter(|it| it.is_allowed);
    allowed.map(|it| gateways(snapshot, it.name)).collect()
}

/// Returns the resources of the targets: one for each address.
pub(crate) fn targets<'s>(snapshot: &'s Snapshot<'_>, render: Render) -> Vec<Part<'s, Json>> {
    let target = move |Callee { name, protocol, upstream, .. }: Callee<'s>, address| {
        let config = &upstream?.config;
        let key = gateways(snapshot, name);
        let instances = snapshot.inputs.instances(&key).iter();
        let server_name = server_name(snapshot, name, address);
        let uri = snapshot.uri(name, &snapshot.proxy.datacenter);
        let timeout = Some(config.connect_timeout_ms).filter(|timeout| *timeout > 0);
        let cluster = TargetCluster {
            name: cluster_name(name, address),
            config: Some(config),
            protocol: Some(protocol),
            connect_timeout: timeout.map_or_else(|| CONNECT_TIMEOUT.to_owned(), milliseconds),
            tls: outbound_tls(&snapshot.mesh, &server_name, &[uri]),
            metrics_name: Some(server_name),
            endpoints: healthy(instances.filter(|it| it.is_terminating_gateway), false, false),
            has_unknown_endpoints: snapshot.inputs.is_unreadable(&key),
            ..TargetCluster::default()
        };
        render(snapshot, &cluster)
    };
    let part = |callee: Callee<'s>| {
        let all = move || callee.addresses.iter().filter_map(|it| target(callee, it)).collect();
        Part::new(callee.name, all)
    };
    callees(snapshot).into_iter().map(part).collect()
}

/// Returns whether the proxy looks for an address in connections and requests.
fn is_recognized(callee: Callee<'_>, address: &ExternalAddress) -> bool {
    callee.is_allowed
        || address.host.parse::<IpAddr>().is_ok()
        || WEB_PORTS.contains(&address.port.into())
}

/// Returns the connections that lead to an address; `None` if only their requests show it.
fn dialing(callee: Callee<'_>, address: &ExternalAddress) -> Option<Dialing> {
    let port = address.port.into();
    match address.host.parse::<IpAddr>() {
        Ok(ip) => Some(Dialing::AddressAndPort(ip, port)),
        Err(_) if callee.protocol != Protocol::Tcp => None,
        Err(_) => Some(Dialing::ServerName(address.host.clone(), port)),
    }
}

/// Host names of HTTP services at one port, with their services.
type Hosts<'s> = Vec<(Callee<'s>, &'s ExternalAddress)>;

/// Returns the host names that requests can have, by port. The first service with one keeps it.
fn hosts<'s>(callees: &[Callee<'s>]) -> BTreeMap<i64, Hosts<'s>> {
    let mut all = BTreeMap::<i64, Hosts<'s>>::new();
    let mut taken = BTreeSet::new();
    for &callee in callees {
        let recognized = callee.addresses.iter().filter(|it| is_recognized(callee, it));
        for address in recognized.filter(|it| dialing(callee, it).is_none()) {
            let port = address.port.into();
            if taken.insert((&address.host, port)) {
                all.entry(port).or_default().push((callee, address));
            }
        }
    }
    all
}

/// Returns the name of the chain and of the route table for the host names at a port.
fn hosts_name(port: i64) -> String {
    format!("destinations~{port}")
}

fn request_filters(
    snapshot: &Snapshot<'_>,
    statistics: &str,
    table: &str,
    own: Protocol,
) -> Vec<Json> {
    let guards = filters::protocol_filters(Some(own), filters::Origin::Application);
    let manager = filters::outbound_requests(snapshot, statistics, table, guards);
    vec![extension("http", HTTP_MANAGER, manager)]
}

/// Returns the chains of the listener for outgoing connections.
pub(crate) fn chains<'s>(snapshot: &'s Snapshot<'_>) -> Vec<Part<'s, DialedChain>> {
    let of_address = move |callee: Callee<'_>, address: &ExternalAddress| {
        // A denied caller must not reach an HTTP service with its own TLS either.
        let with_tls = (!callee.is_allowed)
            .then(|| Dialing::ServerName(address.host.clone(), address.port.into()));
        let dialing = dialing(callee, address).or(with_tls);
        let dialings = vec![dialing.filter(|_| is_recognized(callee, address))?];
        let name = cluster_name(callee.name, address);
        let statistics =
            format!("upstream.{}.default.default.{}", callee.name, snapshot.proxy.datacenter);
        let filters = callee.upstream.map(|_| {
            if callee.protocol == Protocol::Tcp {
                filters::outbound_connections(snapshot, &statistics, &name)
            } else {
                request_filters(snapshot, &statistics, &name, callee.protocol)
            }
        });
        Some(DialedChain { name, filters, dialings })
    };
    let of_callee = |&callee: &Callee<'s>| {
        let all = move || callee.addresses.iter().filter_map(|it| of_address(callee, it)).collect();
        Part::new(callee.name, all)
    };
    let of_port = |(port, hosts): (i64, Hosts<'s>)| {
        let has_grpc = hosts.iter().any(|(callee, _)| callee.protocol == Protocol::Grpc);
        let protocol = if has_grpc { Protocol::Grpc } else { Protocol::Http };
        Part::new(&hosts_name(port), move || {
            let name = hosts_name(port);
            let filters = Some(request_filters(snapshot, &name, &name, protocol));
            vec![DialedChain { name, filters, dialings: vec![Dialing::Plain(port)] }]
        })
    };
    let all = callees(snapshot);
    all.iter().map(of_callee).chain(hosts(&all).into_iter().map(of_port)).collect()
}

/// Returns the route tables of these chains.
pub(crate) fn route_tables<'s>(snapshot: &'s Snapshot<'_>) -> Vec<Part<'s, Json>> {
    let route = |action: Json| json!({"match": {"prefix": "/"}, "route": action});
    // Without an upstream, the cluster does not exist, and requests fail.
    let to = move |service: &str, it| route(json!({"cluster": cluster_name(service, it)}));
    let of_callee = |&callee: &Callee<'s>| {
        let table =
            move |it| routes::configuration(&cluster_name(callee.name, it), &[to(callee.name, it)]);
        Part::new(callee.name, move || {
            callee.addresses.iter().filter(|it| dialing(callee, it).is_some()).map(table).collect()
        })
    };
    let of_port = |(port, hosts): (i64, Hosts<'s>)| {
        Part::new(&hosts_name(port), move || {
            let host = |domains: &[&str], route: Json| json!({"name": domains[0], "domains": domains, "routes": [route]});
            let known = hosts.iter().map(|&(callee, it)| {
                let route = if callee.is_allowed {
                    to(callee.name, it)
                } else {
                    json!({"match": {"prefix": "/"}, "direct_response": {"status": 403}})
                };
                host(&[&it.host, &format!("{}.", it.host)], route)
            });
            let outside = transparent::may_leave_mesh(snapshot).then(|| {
                host(&["*"], route(json!({"cluster": transparent::OUTSIDE, "timeout": NO_TIMEOUT})))
            });
            let table = json!({"name": hosts_name(port), "ignore_port_in_host_matching": true});
            vec![with(table, "virtual_hosts", Vec::from_iter(known.chain(outside)))]
        })
    };
    let all = callees(snapshot);
    let with_requests = all.iter().filter(|it| it.is_allowed && it.protocol != Protocol::Tcp);
    with_requests.map(of_callee).chain(hosts(&all).into_iter().map(of_port)).collect()
}

#[cfg(test)]
mod tests {
    use model::{EntryKind, ServiceKind};

    use super::*;
    use crate::Kind;
    use crate::envoy::list;
    use crate::tests::Mesh;

    fn defaults(name: &str, protocol: &str, addresses: &[&str]) -> Json {
        let destination = json!({"Addresses": addresses, "Port": 443});
        json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol, "Destination": destination})
    }

    /// Returns the chain that a matcher selects for these values of its inputs.
    fn selected<'j>(matcher: &'j Json, values: &Json) -> Option<&'j str> {
        let follow = |step: &'j Json| {
            let chain = step["action"]["typed_config"]["value"].as_str();
            chain.or_else(|| selected(step.get("matcher")?, values))
        };
        let tree = &matcher["matcher_tree"];
        let value = values[tree["input"]["name"].as_str()?].as_str()?;
        follow(&tree["exact_match_map"]["map"][value]).or_else(|| follow(&matcher["on_no_match"]))
    }

    #[test]
    fn a_transparent_proxy_recognizes_the_addresses_of_destinations() {
        let mut mesh = Mesh::new(ServiceKind::ConnectProxy, json!({"Mode": "transparent"}));
        let all = [
            defaults("denied", "tcp", &["denied.test", "192.0.2.1"]),
            defaults("bank", "tcp", &["Bank.test.", "192.0.2.1", "10.0.0.0/8"]),
            defaults("shop", "", &["shop.test", "192.0.2.2"]),
            defaults("unknown", "tcp", &["unknown.test"]),
        ];
        mesh.set(InputKey::ConfigEntries { kind: EntryKind::ServiceDefaults }, &json!(all));
        let denial = json!({
            "SourceNS": "default", "SourceName": "own", "Action": "deny",
            "DestinationNS": "default", "DestinationName": "denied",
        });
        mesh.set(InputKey::IntentionsFrom { service: "own".to_owned() }, &json!({"own": [denial]}));
        mesh.set(InputKey::VirtualIps, &json!({"bank": "240.0.0.1", "shop": "240.0.0.2"}));
        for service in ["bank", "shop"] {
            mesh.set(InputKey::Addresses { service: service.to_owned() }, &json!([]));
            mesh.chain(service, 1);
        }
        let listener = &mesh.documents(Kind::Listener)["outbound_listener:127.0.0.1:15001"];
        for (address, port, name, expected) in [
            ("192.0.2.1", "443", "shop.test", Some("destination~192-0-2-1~bank")),
            ("192.0.2.1", "80", "", None),
            ("192.0.2.2", "443", "", Some("destination~192-0-2-2~shop")),
            ("192.0.2.9", "443", "bank.test", Some("destination~bank-test-~bank")),
            ("192.0.2.9", "8443", "bank.test", None),
            ("192.0.2.9", "443", "denied.test", Some("destination~denied-test~denied")),
            ("192.0.2.9", "443", "", Some("destinations~443")),
            ("240.0.0.2", "443", "bank.test", Some("virtual~shop")),
            ("240.0.0.2", "443", "", Some("virtual~shop")),
        ] {
            let values = json!({
                "DestinationIPInput": address, "DestinationPortInput": port, "ServerNameInput": name,
                "TransportProtocolInput": if name.is_empty() { "raw_buffer" } else { "tls" },
            });
            assert_eq!(selected(&listener["filter_chain_matcher"], &values), expected, "{values}");
        }
        let closed = list(listener, "filter_chains").iter().filter(|it| it["filters"].is_null());
        let closed = Vec::from_iter(closed.map(|it| &it["name"]));
        assert_eq!(
            closed,
            [
                "destination~unknown-test~unknown",
                "destination~denied-test~denied",
                "destination~192-0-2-1~denied"
            ]
        );
        let cluster = &mesh.documents(Kind::Cluster)["destination~shop-test~shop"];
        let tls = cluster["transport_socket"].to_string();
        assert!(
            tls.contains("destination.shop-test.shop.default.dc1.") && tls.contains("/svc/shop")
        );
        let routes = mesh.documents(Kind::Routes);
        let hosts = list(&routes["destinations~443"], "virtual_hosts").iter();
        assert_eq!(Vec::from_iter(hosts.map(|it| &it["name"])), ["shop.test", "*"]);
        assert!(routes.get("destination~192-0-2-2~shop").is_some());
    }

    #[test]
    fn a_denied_host_name_is_closed_on_web_ports_and_delays_no_other_port() {
        let listener = |protocol: &str, port: u16| {
            let mut mesh = Mesh::new(ServiceKind::ConnectProxy, json!({"Mode": "transparent"}));
            mesh.proxy.allows_by_default = false;
            let mut entry = defaults("denied", protocol, &["denied.test"]);
            entry["Destination"]["Port"] = port.into();
            mesh.set(InputKey::ConfigEntries { kind: EntryKind::ServiceDefaults }, &json!([entry]));
            mesh.set(InputKey::IntentionsFrom { service: "own".to_owned() }, &json!({"own": []}));
            mesh.documents(Kind::Listener)["outbound_listener:127.0.0.1:15001"].take()
        };
        let values = json!({
            "DestinationPortInput": "443", "TransportProtocolInput": "tls",
            "ServerNameInput": "denied.test",
        });
        for protocol in ["tcp", "http"] {
            let web = listener(protocol, 443);
            let name = selected(&web["filter_chain_matcher"], &values).unwrap();
            let chain = list(&web, "filter_chains").iter().find(|it| it["name"] == name).unwrap();
            assert!(chain["filters"].is_null(), "{chain}");
            let database = listener(protocol, 3306);
            assert!(!database.to_string().contains("tls_inspector"), "{database}");
            assert_eq!(database["filter_chains"], json!([]));
        }
    }

    #[test]
    fn a_terminating_gateway_serves_each_address_with_the_intentions_of_its_service() {
        let mut mesh = Mesh::new(ServiceKind::TerminatingGateway, json!({}));
        let listener =
            |mesh: &Mesh| mesh.documents(Kind::Listener)["terminating_gateway:0.0.0.0:8443"].take();
        assert_eq!(
            listener(&mesh)["default_filter_chain"],
            json!({}),
            "it listens without services"
        );
        let link = |name| json!({"Service": {"Name": name}, "CAFile": "/ca"});
        let links = json!([link("destination.a-test.shop"), link("shop")]);
        mesh.set(InputKey::GatewayServices, &links);
        mesh.entry(
            EntryKind::ServiceDefaults,
            "shop",
            defaults("shop", "tcp", &["a.test", "192.0.2.1"]),
        );
        let (service, datacenter, filter) = ("shop".to_owned(), "dc1".to_owned(), String::new());
        mesh.set(InputKey::InstancesOutside { service, datacenter, filter }, &json!([]));
        let (listener, clusters) = (listener(&mesh), mesh.documents(Kind::Cluster));
        let describe = |chain: &Json| {
            assert_eq!(chain["filters"][0]["name"], "intentions-tcp/shop");
            let cluster =
                &clusters[chain["filters"][1]["typed_config"]["cluster"].as_str().unwrap()];
            let name = &chain["filter_chain_match"]["server_names"][0];
            format!("{name} {}", cluster["transport_socket"]["typed_config"]["sni"])
        };
        assert_eq!(
            Vec::from_iter(list(&listener, "filter_chains").iter().map(describe)),
            [
                r#""shop.default.dc1.internal." "a.test""#,
                r#""destination.a-test.shop.default.dc1.internal." "a.test""#,
                r#""destination.192-0-2-1.shop.default.dc1.internal." """#,
            ]
        );
        assert!(
            mesh.documents(Kind::Endpoints).to_string().contains(r#""192.0.2.1","port_value":443"#)
        );
    }
}
