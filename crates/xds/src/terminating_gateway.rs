//! Terminating gateways: services outside of the mesh, such as databases, which services of the mesh call with mutual TLS. For
//! each of them, the gateway has the certificate of the service and enforces its intentions.

use std::net::IpAddr;

use model::protection::limit;
use model::{CheckServiceNode, EntryKind, GatewayLink, Json, Status, merge_central_config};
use serde::Deserialize as _;
use serde_json::json;

use crate::envoy::{address, extension, inbound_tls, separate_filter, text};
use crate::inputs::InputKey;
use crate::intentions::{CONNECTIONS, IntentionFilter, NETWORK_FILTER, Policy, REQUESTS};
use crate::listeners::{HTTP_MANAGER, inbound_manager, listener, read_server_names, tcp_proxy, with_connection_limit};
use crate::resource::Kind;
use crate::snapshot::{Snapshot, is_http, setting};

/// Time to connect to a service.
const CONNECT_TIMEOUT: &str = "5s";
/// Name of the listener, also in metrics.
const LISTENER: &str = "terminating_gateway";

/// Returns whether a proxy is a terminating gateway.
pub(crate) fn is_one(kind: Option<EntryKind>) -> bool {
    kind == Some(EntryKind::TerminatingGateway)
}

/// Returns the services behind the gateway. The servers have replaced `*` by names.
fn links(snapshot: &Snapshot<'_>) -> Vec<GatewayLink> {
    Vec::deserialize(snapshot.inputs.json(&InputKey::GatewayServices)).unwrap_or_default()
}

fn protocol_key(service: &str) -> InputKey {
    InputKey::ConfigEntry { kind: EntryKind::ServiceDefaults, name: service.to_owned() }
}

/// Returns the inputs for each service.
pub(crate) fn inputs(snapshot: &Snapshot<'_>) -> Vec<InputKey> {
    let of = |link: GatewayLink| {
        let service = link.service.name;
        [
            protocol_key(&service),
            InputKey::LeafOf { service: service.clone() },
            InputKey::IntentionsOf { service: service.clone() },
            InputKey::InstancesOutside { service },
        ]
    };
    links(snapshot).into_iter().flat_map(of).collect()
}

/// Returns all resources of a kind, with their names.
pub(crate) fn documents(snapshot: &Snapshot<'_>, kind: Kind) -> Vec<(String, Json)> {
    let links = links(snapshot);
    let all = links.iter().map(|link| Outside { snapshot, link });
    match kind {
        Kind::Cluster => all.filter_map(|it| Some((it.server_name(), it.cluster()?))).collect(),
        Kind::Listener => {
            let chains: Vec<Json> = all.map(|it| it.chain()).collect();
            let port = snapshot.config("bind_port").as_i64().unwrap_or(snapshot.proxy.service.port);
            let mut found = listener(LISTENER, &snapshot.bind_host(), port, "INBOUND", &Json::Null);
            read_server_names(&mut found);
            found["filter_chains"] = chains.into();
            if links.is_empty() { Vec::new() } else { vec![(text(&found, "name").to_owned(), found)] }
        }
        Kind::Endpoints | Kind::Secret | Kind::Filter | Kind::Routes => Vec::new(),
    }
}

/// Returns the filters that enforce the intentions of the services.
pub(crate) fn intention_filters(snapshot: &Snapshot<'_>) -> Vec<IntentionFilter> {
    links(snapshot).iter().map(|link| Outside { snapshot, link }.filter()).collect()
}

/// Returns the services whose callers are denied, each with the setting that cannot be enforced.
pub(crate) fn blocked(snapshot: &Snapshot<'_>) -> Vec<(String, String)> {
    let blocked = |link: &GatewayLink| Some((link.service.name.clone(), Outside { snapshot, link }.blocked_by()?));
    links(snapshot).iter().filter_map(blocked).collect()
}

/// Returns the certificates of the services, by the names of their secrets.
pub(crate) fn certificates(snapshot: &Snapshot<'_>) -> Vec<(String, InputKey)> {
    let of = |link: GatewayLink| (secret_name(&link.service.name), InputKey::LeafOf { service: link.service.name });
    links(snapshot).into_iter().map(of).collect()
}

fn secret_name(service: &str) -> String {
    format!("leaf/{service}")
}

/// A service outside of the mesh.
struct Outside<'s> {
    snapshot: &'s Snapshot<'s>,
    link: &'s GatewayLink,
}

impl Outside<'_> {
    fn service(&self) -> &str {
        &self.link.service.name
    }

    /// Returns the server name by which callers choose the service, which is also the name of its cluster.
    fn server_name(&self) -> String {
        let (datacenter, trust_domain) = (&self.snapshot.proxy.datacenter, &self.snapshot.trust_domain);
        format!("{}.default.{datacenter}.internal.{trust_domain}", self.service())
    }

    /// Returns the settings that a sidecar of the service would have, with the extensions of the gateway.
    fn settings(&self) -> Json {
        let entries =
            [protocol_key(self.service()), InputKey::ProxyDefaults].map(|key| self.snapshot.inputs.json(&key));
        let own = json!({"EnvoyExtensions": self.snapshot.settings["EnvoyExtensions"]});
        let mut settings = merge_central_config(&own, entries[0].as_object(), entries[1].as_object());
        for name in ["max_inbound_connections", "max_request_headers_kb"] {
            let limits = [&settings, &self.snapshot.settings].map(|settings| limit(&settings["Config"], name));
            settings["Config"][name] = limits.into_iter().flatten().min().into();
        }
        settings
    }

    fn is_http(&self) -> bool {
        is_http(setting(&self.settings()["Config"], "protocol").as_str().unwrap_or_default())
    }

    fn blocked_by(&self) -> Option<String> {
        let (settings, is_http) = (self.settings(), self.is_http());
        [&settings, &self.snapshot.settings]
            .into_iter()
            .find_map(|it| self.snapshot.enforcer(it).blocks_callers(is_http))
    }

    fn filter_name(&self) -> String {
        format!("{}/{}", if self.is_http() { REQUESTS } else { CONNECTIONS }, self.service())
    }

    fn policies(&self) -> (Policy, Option<Policy>) {
        if self.blocked_by().is_some() {
            return (Policy::closed(), None);
        }
        let service = self.service();
        self.snapshot.policies(&InputKey::IntentionsOf { service: service.to_owned() }, service, self.is_http())
    }

    fn filter(&self) -> IntentionFilter {
        let (policy, dry_run) = self.policies();
        IntentionFilter { name: self.filter_name(), policy, dry_run, is_http: self.is_http() }
    }

    /// Returns the part of the listener for connections to the service.
    fn chain(&self) -> Json {
        let (snapshot, name) = (self.snapshot, self.server_name());
        let statistics = format!("upstream.{}.default.default.{}", self.service(), snapshot.proxy.datacenter);
        let settings = self.settings();
        let filters = if self.is_http() {
            let mut manager = inbound_manager(snapshot, &settings, &statistics, &self.filter_name());
            let route = json!({"match": {"prefix": "/"}, "route": {"cluster": name}});
            let host = json!({"name": name, "domains": ["*"], "routes": [route]});
            manager["route_config"] = json!({"name": name, "virtual_hosts": [host]});
            vec![extension("http", HTTP_MANAGER, manager)]
        } else {
            vec![separate_filter(&self.filter_name(), NETWORK_FILTER), tcp_proxy(snapshot, &statistics, &name)]
        };
        json!({
            // Envoy closes the open connections of a filter chain that is gone. So a new denial gives the chain another name.
            "name": format!("{} denied: {}", self.service(), self.policies().0.denied().join(", ")),
            "filter_chain_match": {"server_names": [name]},
            "transport_socket": inbound_tls(&snapshot.mesh, &secret_name(self.service())),
            "filters": with_connection_limit(&settings, filters),
        })
    }

    /// Returns the cluster of the service; `None` if it has no healthy instance.
    fn cluster(&self) -> Option<Json> {
        let rows = self.snapshot.inputs.json(&InputKey::InstancesOutside { service: self.service().to_owned() });
        let rows = rows.as_array().into_iter().flatten().filter_map(|row| CheckServiceNode::deserialize(row).ok());
        let is_well = |row: &CheckServiceNode| row.checks.iter().all(|it| it.status != Status::Critical.as_str());
        let rows: Vec<CheckServiceNode> = rows.filter(is_well).collect();
        let hosts: Vec<(&str, i64)> = rows.iter().filter_map(|row| row.address(false)).collect();
        let endpoints: Vec<Json> =
            hosts.iter().map(|(host, port)| json!({"endpoint": {"address": address(host, *port)}})).collect();
        let has_names = hosts.iter().any(|(host, _)| host.parse::<IpAddr>().is_err());
        let name = self.server_name();
        let mut cluster = json!({
            "name": name,
            "type": if has_names { "STRICT_DNS" } else { "STATIC" },
            "connect_timeout": CONNECT_TIMEOUT,
            "load_assignment": {"cluster_name": name, "endpoints": [{"lb_endpoints": endpoints}]},
        });
        if !self.link.ca_file.is_empty() {
            cluster["transport_socket"] = self.tls();
        }
        (!hosts.is_empty()).then_some(cluster)
    }

    /// Returns TLS settings for the service. The files are on the node of the gateway.
    fn tls(&self) -> Json {
        let GatewayLink { ca_file, cert_file, key_file, sni, .. } = self.link;
        let mut validation = json!({"trusted_ca": {"filename": ca_file}});
        if !sni.is_empty() {
            validation["match_typed_subject_alt_names"] = json!([{"san_type": "DNS", "matcher": {"exact": sni}}]);
        }
        let mut common = json!({"validation_context": validation});
        if !cert_file.is_empty() {
            let certificate =
                json!({"certificate_chain": {"filename": cert_file}, "private_key": {"filename": key_file}});
            common["tls_certificates"] = json!([certificate]);
        }
        let message = "envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext";
        extension("tls", message, json!({"common_tls_context": common, "sni": sni}))
    }
}
