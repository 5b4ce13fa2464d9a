//! Terminating gateways: services outside of the mesh, such as databases, which services of the
//! mesh call with mutual TLS. For each of them, the gateway has the certificate of the service and
//! enforces its intentions.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::identity;
use std::net::IpAddr;
use std::rc::Rc;

use mesh_node::egress::AllowedAddresses;
use model::entry::Protocol;
use model::entry::{ExternalAddress, ServiceDefaults, ServiceResolver, Subset, TerminatingGateway};
use model::protection::{limit, setting};
use model::{
    EntryKind, GatewayLink, Json, MergedProxy, ProxySettings, WILDCARD, merge_central_config,
    mesh_pod, same_name,
};

use crate::callers::{self, Callers, Entrance};
use crate::document::{Instance, texts_bytes};
use crate::envoy::extension;
use crate::filters::Inbound;
use crate::gateway::{self, Resolver};
use crate::inputs::InputKey;
use crate::intentions::{self, IntentionFilter, Policy};
use crate::limits::RESULTS_PART;
use crate::meter::{self, Part};
use crate::settings::ProxyConfig;
use crate::snapshot::{Role, Snapshot};
use crate::targets::{self, Render, TargetCluster};
use crate::{external, routes};

/// Returns the services behind the gateway; none for other proxies. The servers have replaced `*`
/// by names.
fn links(snapshot: &Snapshot<'_>) -> Vec<GatewayLink> {
    if snapshot.role != Role::TerminatingGateway {
        return Vec::new();
    }
    snapshot.inputs.read(&InputKey::GatewayServices).unwrap_or_default()
}

/// Returns values for each service that callers can choose. A server name is also the name of a
/// cluster, so the service `v1.api` is left out if `api` has the subset `v1`. The same applies to
/// the server name of an address in a `Destination`.
fn services<'s, T>(
    snapshot: &'s Snapshot<'_>,
    compute: impl Fn(&Outside<'_>) -> Vec<T> + Clone + 's,
) -> Vec<Part<'s, T>> {
    let links = links(snapshot);
    let names = links.iter().map(|it| (it.service.name.to_lowercase(), it.service.name.clone()));
    let names: Rc<BTreeMap<String, String>> = Rc::new(names.collect());
    let part = |link: GatewayLink| {
        let name = link.service.name.clone();
        let names = Rc::clone(&names);
        let compute = compute.clone();
        Part::new(&name, move || {
            let name = link.service.name.to_lowercase();
            let is_subset = name.match_indices('.').any(|(at, _)| {
                names.get(&name[at + 1..]).is_some_and(|service| {
                    let key = entry_key(EntryKind::ServiceResolver, service);
                    let resolver: ServiceResolver = snapshot.inputs.entry(&key);
                    let label = name[..at].trim_start_matches("destination.");
                    let defaults =
                        snapshot.inputs.entry(&entry_key(EntryKind::ServiceDefaults, service));
                    resolver.subsets.keys().any(|subset| same_name(subset, &name[..at]))
                        || addresses(&defaults).iter().any(|it| it.label == label)
                })
            });
            if is_subset { Vec::new() } else { compute(&Outside::new(snapshot, &link)) }
        })
    };
    let left_out = too_expensive(snapshot, &links);
    links.into_iter().filter(|it| !left_out.contains(&it.service.name)).map(part).collect()
}

/// Returns the services that are left out, because their team needs too much memory.
fn too_expensive(snapshot: &Snapshot<'_>, links: &[GatewayLink]) -> BTreeSet<String> {
    let resolver = |it: &str| snapshot.inputs.entry(&entry_key(EntryKind::ServiceResolver, it));
    crate::load::excess_of_gateway(snapshot, links.iter().map(|it| &*it.service.name), resolver)
}

/// Returns the same for all services of the gateway.
pub(crate) fn left_out(snapshot: &Snapshot<'_>) -> BTreeSet<String> {
    too_expensive(snapshot, &links(snapshot))
}

/// Returns the addresses in the `Destination` of a service.
fn addresses(defaults: &ServiceDefaults) -> Vec<ExternalAddress> {
    defaults.destination.iter().flat_map(|it| it.parsed().flatten()).collect()
}

fn entry_key(kind: EntryKind, service: &str) -> InputKey {
    InputKey::ConfigEntry { kind, name: service.to_owned() }
}

/// Returns the inputs with the settings of each service.
pub(crate) fn inputs(snapshot: &Snapshot<'_>) -> Vec<InputKey> {
    let of = |link: GatewayLink| {
        let service = link.service.name;
        [
            entry_key(EntryKind::ServiceDefaults, &service),
            entry_key(EntryKind::ServiceResolver, &service),
            InputKey::LeafOf { service: service.clone() },
            InputKey::IntentionsOf { service },
        ]
    };
    links(snapshot).into_iter().flat_map(of).collect()
}

/// Returns the inputs with the instances of each service.
pub(crate) fn instance_inputs<'s>(snapshot: &'s Snapshot<'_>) -> Vec<Part<'s, InputKey>> {
    services(snapshot, |outside| {
        let filters = outside.resolver.all_subsets().map(|(_, subset)| &subset.filter);
        BTreeSet::from_iter(filters).into_iter().map(|filter| outside.instances(filter)).collect()
    })
}

/// Returns values for the settings that a sidecar of each service would have.
pub(crate) fn of_settings<'s, T>(
    snapshot: &'s Snapshot<'_>,
    compute: impl Fn(&MergedProxy) -> Vec<T> + Copy + 's,
) -> Vec<Part<'s, T>> {
    services(snapshot, move |outside| compute(&outside.settings))
}

/// Returns the filter chains: one for each service, subset and address, and for each entrance of
/// peers.
pub(crate) fn chains<'s>(snapshot: &'s Snapshot<'_>) -> Vec<Part<'s, Json>> {
    let entry: Rc<TerminatingGateway> = Rc::new(gateway::entry(snapshot));
    services(snapshot, move |it| {
        let chain = |name: &str, cluster: &str, callers: Callers<'_>| {
            meter::scope(|| it.chain(name, cluster, callers, &entry), meter::size)
        };
        let of_subsets = it.resolver.all_subsets().map(|(subset, _)| {
            let name = it.server_name(subset);
            chain(&name, &name, Callers::Local)
        });
        let of_addresses = it.addresses.iter().map(|address| {
            let name = external::server_name(snapshot, it.service(), address);
            chain(&name, &external::cluster_name(it.service(), address), Callers::Local)
        });
        let of_peers = it.entrances().into_iter().map(|(name, Entrance { callers, subset })| {
            chain(&name, &it.server_name(subset), callers)
        });
        of_subsets.chain(of_addresses).chain(of_peers).collect()
    })
}

/// Returns the resources of the targets: one for each service, subset and address.
pub(crate) fn targets<'s>(snapshot: &'s Snapshot<'_>, render: Render) -> Vec<Part<'s, Json>> {
    services(snapshot, move |outside| {
        let target = |name, metrics_name, instances: &[Instance], only_passing, tls| {
            let instances = instances.iter().filter(|it| {
                is_allowed(snapshot, outside.service(), it) && !exposes_admin_port(snapshot, it)
            });
            let endpoints = targets::with_health(None, instances, false, only_passing);
            let cluster = outside.resolver.cluster(snapshot, name, endpoints);
            let protocol = outside.config.protocol.known();
            render(snapshot, &TargetCluster { metrics_name, protocol, tls, ..cluster })
        };
        let at = |name, metrics_name, address: &ExternalAddress| {
            let tls = outside.tls(Some(address));
            target(name, metrics_name, &[Instance::external(address)], false, tls)
        };
        let of_subset = |(name, subset): (&str, &Subset)| {
            let known = snapshot.inputs.known_instances(&outside.instances(&subset.filter));
            let cluster = outside.server_name(name);
            match (known, outside.addresses.first()) {
                // Callers that are not transparent only name the service.
                (Some([]), Some(first)) if name.is_empty() => at(cluster, None, first),
                _ => {
                    let instances = known.unwrap_or_default();
                    target(cluster, None, instances, subset.only_passing, outside.tls(None))
                }
            }
        };
        let of_address = |address: &ExternalAddress| {
            let metrics_name = external::server_name(snapshot, outside.service(), address);
            at(external::cluster_name(outside.service(), address), Some(metrics_name), address)
        };
        let subsets = outside.resolver.all_subsets().filter_map(of_subset);
        subsets.chain(outside.addresses.iter().filter_map(of_address)).collect()
    })
}

/// Returns whether the administrator of the gateway allows the address of an instance.
fn is_allowed(snapshot: &Snapshot<'_>, service: &str, instance: &Instance) -> bool {
    let allowed = &snapshot.config.envoy_gateway_allowed_addresses;
    let address = instance.local.as_ref();
    address
        .is_none_or(|(host, port)| allowed.allows(&snapshot.service, service, host, (*port).into()))
}

/// Describes the services with an instance whose address is not allowed.
pub(crate) fn refused<'s>(snapshot: &'s Snapshot<'_>) -> impl Iterator<Item = String> + 's {
    links(snapshot).into_iter().filter_map(move |link| {
        let service = link.service.name;
        snapshot.config.envoy_gateway_allowed_addresses.of(&snapshot.service, &service)?;
        let datacenter = snapshot.proxy.datacenter.clone();
        let key = InputKey::InstancesOutside {
            service: service.clone(),
            datacenter,
            filter: String::new(),
        };
        let mut instances = snapshot.inputs.instances(&key).iter();
        let (host, port) =
            instances.find(|it| !is_allowed(snapshot, &service, it))?.local.as_ref()?;
        let (port, setting) = (i64::from(*port), AllowedAddresses::SETTING);
        Some(format!("the address {host}:{port} of {service}, which is not in {setting}"))
    })
}

/// Returns whether an instance can lead to the admin interface in the pod of a gateway, which shows
/// the ACL token for all linked services. Any host name can resolve to a loopback address.
fn exposes_admin_port(snapshot: &Snapshot<'_>, instance: &Instance) -> bool {
    let meta = snapshot.proxy.service.meta.as_ref();
    meta.is_some_and(|it| it.contains_key(mesh_pod::NAMESPACE))
        && instance
            .local
            .as_ref()
            .is_some_and(|it| i64::from(it.1) == i64::from(mesh_pod::ADMIN_PORT))
        && !crate::direct::is_callable(snapshot, instance)
}

/// Returns the filters that enforce the intentions of the services.
pub(crate) fn intention_filters<'s>(snapshot: &'s Snapshot<'_>) -> Vec<Part<'s, IntentionFilter>> {
    services(snapshot, move |outside| {
        let filter = |callers| {
            let (policy, dry_run) = outside.policies(callers);
            IntentionFilter {
                name: outside.filter_name(callers),
                policy,
                dry_run,
                is_http: outside.config.is_http(),
            }
        };
        callers::origins(&outside.entrances()).into_iter().map(filter).collect()
    })
}

/// Returns the services whose callers are denied, each with the setting that cannot be enforced.
pub(crate) fn blocked(snapshot: &Snapshot<'_>) -> Vec<(String, String)> {
    let parts = services(snapshot, |it| {
        Vec::from_iter(it.blocked_by().map(|setting| (it.service().to_owned(), setting)))
    });
    let bytes = |all: &[(String, String)]| texts_bytes(all.iter().flat_map(|(a, b)| [a, b]));
    Part::collect(&parts, RESULTS_PART, identity, bytes)
}

/// Returns the input with the intentions of a linked service, whether it has HTTP requests, and the
/// setting because of which its callers are denied.
pub(crate) fn admission(
    snapshot: &Snapshot<'_>,
    service: &str,
) -> Option<(InputKey, bool, Option<String>)> {
    let link = links(snapshot).into_iter().find(|it| same_name(&it.service.name, service))?;
    let outside = Outside::new(snapshot, &link);
    Some((outside.intentions(), outside.config.is_http(), outside.blocked_by()))
}

/// Returns the certificates of the services, by the names of their secrets.
pub(crate) fn certificates(snapshot: &Snapshot<'_>) -> Vec<(String, InputKey)> {
    let of = |link: GatewayLink| {
        (secret_name(&link.service.name), InputKey::LeafOf { service: link.service.name })
    };
    links(snapshot).into_iter().map(of).collect()
}

fn secret_name(service: &str) -> String {
    format!("leaf/{service}")
}

/// A service outside of the mesh.
struct Outside<'s> {
    snapshot: &'s Snapshot<'s>,
    link: &'s GatewayLink,
    /// Settings that a sidecar of the service would have, with the extensions and limits of the
    /// gateway.
    settings: MergedProxy,
    config: ProxyConfig,
    resolver: Resolver,
    /// Addresses of its `Destination`.
    addresses: Vec<ExternalAddress>,
}

impl<'s> Outside<'s> {
    fn new(snapshot: &'s Snapshot<'s>, link: &'s GatewayLink) -> Self {
        let key = |kind| entry_key(kind, &link.service.name);
        let inputs = snapshot.inputs;
        let of_gateway = &snapshot.settings.proxy;
        let defaults = inputs.entry(&key(EntryKind::ServiceDefaults));
        let global = inputs.entry(&InputKey::ProxyDefaults);
        let own = ProxySettings {
            envoy_extensions: of_gateway.envoy_extensions.clone(),
            ..ProxySettings::default()
        };
        let mut settings = merge_central_config(&own, &defaults, &global);
        let config = &mut settings.proxy.config;
        for name in ["max_inbound_connections", "max_request_headers_kb"] {
            let smallest =
                limit(config, name).into_iter().chain(limit(&of_gateway.config, name)).min();
            config.set(name, smallest);
        }
        for name in ["local_request_timeout_ms", "local_idle_timeout_ms"] {
            if setting(config, name).is_null() {
                config.set(name, setting(&of_gateway.config, name));
            }
        }
        if !settings.rate_limits.is_set() {
            settings.rate_limits = snapshot.settings.rate_limits.clone();
        }
        let config = ProxyConfig::read(&settings).config;
        let resolver = Resolver(inputs.entry(&key(EntryKind::ServiceResolver)));
        Self { snapshot, link, settings, config, resolver, addresses: addresses(&defaults) }
    }

    fn service(&self) -> &str {
        &self.link.service.name
    }

    fn instances(&self, filter: &str) -> InputKey {
        let service = self.service().to_owned();
        let datacenter = self.snapshot.proxy.datacenter.clone();
        meter::charge(service.len());
        InputKey::InstancesOutside { service, datacenter, filter: filter.to_owned() }
    }

    /// Returns the server name by which callers choose a subset, which is also the name of its
    /// cluster.
    fn server_name(&self, subset: &str) -> String {
        self.snapshot
            .server_name(subset, self.service(), &self.snapshot.proxy.datacenter)
            .to_lowercase()
    }

    fn blocked_by(&self) -> Option<String> {
        let all = [&self.settings, &self.snapshot.settings];
        all.into_iter()
            .find_map(|it| self.snapshot.enforcer(it).blocks_callers(self.config.is_http()))
            .or_else(|| self.snapshot.invalid_protection.clone())
            .or_else(|| self.snapshot.inputs.invalid_entry())
            .or_else(|| {
                let is_lost =
                    |kind| self.snapshot.inputs.is_too_large(&entry_key(kind, self.service()));
                let lost = [
                    (EntryKind::ServiceDefaults, "service-defaults that need too much memory"),
                    (EntryKind::ServiceResolver, "a service-resolver that needs too much memory"),
                ];
                lost.into_iter().find(|(kind, _)| is_lost(*kind)).map(|(_, cause)| cause.to_owned())
            })
    }

    /// Returns the entrances of peers by their server names.
    fn entrances(&self) -> BTreeMap<String, Entrance<'s>> {
        let is_linked =
            |name: &str| links(self.snapshot).iter().any(|it| same_name(&it.service.name, name));
        callers::entrances(self.snapshot, self.service(), self.config.is_http(), is_linked)
    }

    fn filter_name(&self, callers: Callers<'_>) -> String {
        callers.name(&format!(
            "{}/{}",
            intentions::filter_name(self.config.is_http()),
            self.service()
        ))
    }

    fn intentions(&self) -> InputKey {
        InputKey::IntentionsOf { service: self.service().to_owned() }
    }

    fn policies(&self, callers: Callers<'_>) -> (Policy, Option<Policy>) {
        if self.blocked_by().is_some() {
            return (Policy::closed(), None);
        }
        self.snapshot.policies(&self.intentions(), self.service(), callers, self.config.is_http())
    }

    /// Returns the part of the listener for connections with a server name. `entry` is the config
    /// entry of the gateway.
    fn chain(
        &self,
        name: &str,
        cluster: &str,
        callers: Callers<'_>,
        entry: &TerminatingGateway,
    ) -> Json {
        let Self { snapshot, settings, config, resolver, .. } = self;
        let service = self.service();
        let named = |name: &str| entry.services.iter().find(|it| same_name(it.name.as_str(), name));
        let keeps_host = named(service)
            .or_else(|| named(WILDCARD))
            .is_some_and(|it| it.disable_auto_host_rewrite);
        let action = json!({
            "cluster": cluster,
            "timeout": routes::timeout(resolver.0.request_timeout),
            "hash_policy": routes::hash_policies(resolver.0.load_balancer.as_ref()),
            // It only applies to instances with a host name.
            "auto_host_rewrite": !keeps_host,
        });
        let intentions = self.intentions();
        let filter_name = self.filter_name(callers);
        let is_forwarded = callers.are_forwarded();
        let inbound =
            Inbound { snapshot, service, settings, config, intentions, filter_name, is_forwarded };
        let statistics =
            format!("upstream.{service}.default.default.{}", snapshot.proxy.datacenter);
        json!({
            "name": name,
            "filter_chain_match": {"server_names": [name]},
            "transport_socket": callers.tls(snapshot, &secret_name(service)),
            "filters": inbound.filters(&statistics, action),
        })
    }

    /// Returns TLS settings for the service; null without `CAFile`. The files are on the node of
    /// the gateway. Without `SNI`, the certificate must have the host name of the address.
    fn tls(&self, address: Option<&ExternalAddress>) -> Json {
        let GatewayLink { ca_file, cert_file, key_file, sni, .. } = self.link;
        let host = address.map(|it| &it.host).filter(|host| host.parse::<IpAddr>().is_err());
        let sni = host.filter(|_| sni.is_empty()).unwrap_or(sni);
        if ca_file.is_empty() {
            return Json::Null;
        }
        let mut validation = json!({"trusted_ca": {"filename": ca_file}});
        if !sni.is_empty() {
            validation["match_typed_subject_alt_names"] =
                json!([{"san_type": "DNS", "matcher": {"exact": sni}}]);
        }
        let parameters = json!({"tls_maximum_protocol_version": "TLSv1_3"});
        let mut common = json!({"tls_params": parameters, "validation_context": validation});
        if self.config.protocol.known().is_some_and(Protocol::is_http2) {
            common["alpn_protocols"] = json!(["h2"]);
        }
        if !cert_file.is_empty() {
            let certificate = json!({"certificate_chain": {"filename": cert_file}, "private_key": {"filename": key_file}});
            common["tls_certificates"] = json!([certificate]);
        }
        let message = "envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext";
        extension("tls", message, json!({"common_tls_context": common, "sni": sni}))
    }
}

#[cfg(test)]
mod tests {
    use model::ServiceKind;

    use super::*;
    use crate::Kind;
    use crate::tests::Mesh;

    /// Returns whether a gateway with a list for `team-a--db` connects to the only instance of a
    /// service.
    fn connects(patterns: &Json, service: &str, host: &str) -> bool {
        let config = json!({AllowedAddresses::SETTING: {"team-a--db": patterns}});
        let mut mesh = Mesh::new(ServiceKind::TerminatingGateway, json!({"Config": config}));
        mesh.links(&[service.to_owned()]);
        let (datacenter, filter) = ("dc1".to_owned(), String::new());
        let key = InputKey::InstancesOutside { service: service.to_owned(), datacenter, filter };
        let instance = json!({"Service": service, "Address": host, "Port": 5432});
        mesh.set(key, &json!([{"Node": {"Node": "n"}, "Service": instance, "Checks": []}]));
        let resources = [Kind::Cluster, Kind::Endpoints].map(|kind| mesh.documents(kind));
        let connects = json!(resources).to_string().contains(&format!(r#""address":"{host}""#));
        let reports = Snapshot::new(&mesh.proxy, &mesh.inputs).ignored();
        assert_eq!(reports.concat().contains(host), !connects, "{reports:?}");
        connects
    }

    #[test]
    fn a_team_reaches_only_the_addresses_that_are_allowed_for_its_service() {
        for (pattern, host, expected) in [
            ("10.1.0.0/16", "10.1.255.7", true),
            ("10.1.0.0/16", "10.2.0.7", false),
            ("10.1.0.0/16", "10.1.0.7.example", false),
            ("10.1.0.7:5432", "10.1.0.7", true),
            ("10.1.0.7:5433", "10.1.0.7", false),
            ("[fd01::/64]:5432", "fd01::7", true),
            ("fd01::7", "fd01::7", true),
            ("0.0.0.0/0", "192.0.2.1", true),
            ("0.0.0.0/0", "169.254.169.254", false),
            ("::/0", "::ffff:169.254.169.254", false),
            ("127.0.0.1", "127.0.0.1", true),
            ("A.example:5432", "a.example", true),
            ("*.a.example", "db.a.example", true),
            ("*.a.example", "dba.example", false),
            ("*", "a.example", false),
            ("10.1.0.0/x", "10.1.0.7", false),
        ] {
            assert_eq!(
                connects(&json!([pattern]), "Team-A--db", host),
                expected,
                "{pattern} {host}"
            );
        }
        let all = json!(["0.0.0.0/0"]);
        assert!(!connects(&all, "team-b--db", "192.0.2.1"));
        assert!(connects(&all, "billing", "192.0.2.1"));
    }
}
