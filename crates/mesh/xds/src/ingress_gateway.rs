//! Listeners of `ingress-gateway` entries: each service has its own host names, and its own routes apply.

use std::collections::BTreeSet;

use model::{EntryKind, GatewayLink, Json};
use serde::Deserialize as _;
use serde_json::json;

use crate::envoy::{LEAF, list, secret, text, tls_parameters};
use crate::gateway::{self, Destination, GatewayListener, ServerTls, Traffic};
use crate::inputs::InputKey;
use crate::routes;
use crate::snapshot::{Snapshot, is_http};

const WILDCARD: &str = "*";

/// Returns the services behind the gateway. The servers have replaced `*` by names.
fn links(snapshot: &Snapshot<'_>) -> Vec<GatewayLink> {
    Vec::deserialize(snapshot.inputs.json(&InputKey::GatewayServices)).unwrap_or_default()
}

/// Returns the part of a listener about a service.
fn settings<'e>(listener: &'e Json, service: &str) -> &'e Json {
    let services = list(listener, "Services");
    let named = |name: &str| services.iter().find(|settings| text(settings, "Name") == name);
    named(service).or_else(|| named(WILDCARD)).unwrap_or(&Json::Null)
}

fn listener_at(entry: &Json, port: i64) -> &Json {
    list(entry, "Listeners").iter().find(|listener| listener["Port"] == port).unwrap_or(&Json::Null)
}

pub(crate) fn destinations(snapshot: &Snapshot<'_>) -> Vec<Destination> {
    let entry = gateway::entry(snapshot, EntryKind::IngressGateway);
    let destination = |link: GatewayLink| {
        let own = settings(listener_at(&entry, link.port), &link.service.name);
        Destination::new(&link.service.name, own, &entry["Defaults"])
    };
    links(snapshot).into_iter().map(destination).collect()
}

pub(crate) fn listeners(snapshot: &Snapshot<'_>) -> Vec<GatewayListener> {
    let (entry, links) = (gateway::entry(snapshot, EntryKind::IngressGateway), links(snapshot));
    let mut all = Vec::new();
    for settings in list(&entry, "Listeners") {
        let Some(port) = settings["Port"].as_i64() else { continue };
        // A service with its own certificate is only reachable with that certificate.
        let has_own = |link: &&GatewayLink| !self::settings(settings, &link.service.name)["TLS"]["SDS"].is_null();
        let (separate, shared): (Vec<_>, Vec<_>) = links.iter().filter(|link| link.port == port).partition(has_own);
        if !shared.is_empty() || separate.is_empty() {
            all.extend(listener(snapshot, &entry, settings, &shared, &Json::Null));
        }
        for link in separate {
            let own = &self::settings(settings, &link.service.name)["TLS"];
            let Some(mut found) = listener(snapshot, &entry, settings, &[link], own) else { continue };
            found.name = format!("{port}_{}", link.service.name);
            found.host_names = hosts(link).filter(|host| *host != WILDCARD).map(str::to_owned).collect();
            if found.host_names.is_empty() && list(settings, "Services").len() > 1 {
                found.blocked_by = Some("TLS.SDS of a service without Hosts");
            }
            all.push(found);
        }
    }
    all
}

/// Returns a listener for some of the services in its settings. `own_tls` is the block of such a service.
fn listener(
    snapshot: &Snapshot<'_>,
    entry: &Json,
    settings: &Json,
    links: &[&GatewayLink],
    own_tls: &Json,
) -> Option<GatewayListener> {
    let port = settings["Port"].as_i64()?;
    let traffic = if is_http(text(settings, "Protocol")) {
        let hosts = links.iter().filter_map(|link| virtual_host(snapshot, settings, link)).collect();
        Traffic::Requests { guards: Vec::new(), hosts }
    } else {
        Traffic::Connections(links.first()?.service.name.clone())
    };
    let blocks = [own_tls, &settings["TLS"], &entry["TLS"]];
    let external = gateway::external_certificate(&blocks);
    let blocked_by = external.as_ref().err().copied();
    let of_mesh = || blocks.iter().any(|tls| tls["Enabled"] == true).then(|| secret(LEAF));
    let certificate = external.ok().flatten().or_else(of_mesh);
    let tls = certificate.map(|it| ServerTls { certificates: vec![it], parameters: tls_parameters(&blocks) });
    let (name, host_names) = (port.to_string(), Vec::new());
    Some(GatewayListener { name, port, host_names, tls, traffic, headers_kb_max: None, blocked_by })
}

/// Returns the `Hosts` of a service without their ports, each once.
fn hosts(link: &GatewayLink) -> impl Iterator<Item = &str> {
    link.hosts.iter().filter_map(|host| host.split(':').next()).collect::<BTreeSet<_>>().into_iter()
}

fn virtual_host(snapshot: &Snapshot<'_>, listener: &Json, link: &GatewayLink) -> Option<Json> {
    let service = &link.service.name;
    let chain = snapshot.chain_of(service)?;
    let mut host = json!({"name": service, "domains": domains(link), "routes": routes::routes_of(chain)?});
    routes::add_header_changes(&mut host, settings(listener, service));
    Some(host)
}

/// Returns the host names of a service, as in Consul.
fn domains(link: &GatewayLink) -> Vec<String> {
    if link.hosts.is_empty() { vec![format!("{}.ingress.*", link.service.name)] } else { link.hosts.clone() }
}

/// Returns the names in the certificate for callers: those of the services, and those that DNS answers for gateways.
pub(crate) fn host_names(snapshot: &Snapshot<'_>) -> Vec<String> {
    let entry = gateway::entry(snapshot, EntryKind::IngressGateway);
    let with_tls = |tls: &Json| tls["Enabled"] == true;
    if !with_tls(&entry["TLS"]) && !list(&entry, "Listeners").iter().any(|listener| with_tls(&listener["TLS"])) {
        return Vec::new();
    }
    let (datacenter, domain) = (&snapshot.proxy.datacenter, &snapshot.proxy.dns_domain);
    let mut names = vec![format!("*.ingress.{domain}"), format!("*.ingress.{datacenter}.{domain}")];
    let hosts = links(snapshot).into_iter().flat_map(|link| link.hosts).filter(|host| host != WILDCARD);
    names.extend(hosts.filter_map(|host| host.split(':').next().map(str::to_owned)));
    names.sort_unstable();
    names.dedup();
    names
}
