//! Services behind gateways, derived from config entries and service names.

use std::collections::BTreeMap;

use model::{
    ConfigEntry, EntryKind, GatewayLink, INGRESS_GATEWAY, IngressFields, Json, Named, TERMINATING_GATEWAY,
    TerminatingFields, WILDCARD,
};

use crate::view::View;

/// Name of the servers' own service, which wildcards exclude.
const SERVERS: &str = "consul";
/// Protocol of services without a configured protocol.
const PROTOCOL_DEFAULT: &str = "tcp";

impl View {
    /// Returns the services behind a gateway, sorted by name and port. Empty if the gateway has no config entry.
    #[must_use]
    pub fn gateway_links(&self, gateway: &str) -> Vec<GatewayLink> {
        let mut links = Vec::new();
        for kind in [EntryKind::TerminatingGateway, EntryKind::IngressGateway] {
            if let Some(entry) = self.config_entry(kind, gateway) {
                links.extend(self.links_of(entry));
            }
        }
        links
    }

    /// Returns the names of the gateways of a kind that lead to a service.
    #[must_use]
    pub fn gateways_to(&self, kind: EntryKind, service: &str) -> Vec<String> {
        let leads = |entry: &&std::sync::Arc<ConfigEntry>| {
            written_links(entry).iter().any(|link| {
                link.service.name.eq_ignore_ascii_case(service)
                    || (link.service.name == WILDCARD && self.is_ordinary(service))
            })
        };
        self.config_entries_of(kind).filter(leads).map(|entry| entry.name.clone()).collect()
    }

    /// Returns the configured protocol of a service.
    #[must_use]
    pub fn protocol_of(&self, service: &str) -> String {
        let own = self.config_entry(EntryKind::ServiceDefaults, service).map(|entry| entry.text("Protocol"));
        if let Some(own) = own.filter(|own| !own.is_empty()) {
            return own.to_owned();
        }
        let global = self.config_entry(EntryKind::ProxyDefaults, "global");
        let global = global.and_then(|entry| entry.fields.get("Config")?.get("protocol"));
        global.and_then(Json::as_str).filter(|text| !text.is_empty()).unwrap_or(PROTOCOL_DEFAULT).to_owned()
    }

    fn links_of(&self, entry: &ConfigEntry) -> Vec<GatewayLink> {
        let mut links: BTreeMap<(String, i64), GatewayLink> = BTreeMap::new();
        let (wild, exact): (Vec<_>, Vec<_>) =
            written_links(entry).into_iter().partition(|link| link.service.name == WILDCARD);
        for link in exact {
            links.insert((link.service.name.clone(), link.port), link);
        }
        for link in wild {
            let mut last = "";
            for instance in self.instances() {
                let name: &str = &instance.service.service;
                // Instances are sorted by name, so equal names are adjacent.
                let speaks = link.gateway_kind != INGRESS_GATEWAY || link.protocol == self.protocol_of(name);
                if name == last || !speaks || !self.is_ordinary(name) {
                    continue;
                }
                last = name;
                let entry_key = (name.to_owned(), link.port);
                links.entry(entry_key).or_insert_with(|| GatewayLink {
                    service: Named { name: name.to_owned() },
                    from_wildcard: true,
                    ..link.clone()
                });
            }
        }
        links.into_values().collect()
    }

    /// Returns the names of the services that a wildcard matches.
    #[must_use]
    pub fn ordinary_services(&self) -> Vec<String> {
        let mut names: Vec<String> = self.instances().map(|instance| instance.service.service.to_string()).collect();
        names.dedup_by(|a, b| a.eq_ignore_ascii_case(b));
        names.retain(|name| self.is_ordinary(name));
        names
    }

    /// Returns whether a wildcard matches a service: it must not be a proxy, a gateway or the service of the servers.
    #[must_use]
    pub fn is_ordinary(&self, service: &str) -> bool {
        !service.eq_ignore_ascii_case(SERVERS)
            && self.instances_of(service).any(|instance| instance.service.kind.is_empty())
    }
}

/// Returns the links in a config entry, without expanding wildcards.
fn written_links(entry: &ConfigEntry) -> Vec<GatewayLink> {
    let base = |kind: &str, service: &str| GatewayLink {
        gateway: Named { name: entry.name.clone() },
        service: Named { name: service.to_owned() },
        gateway_kind: kind.to_owned(),
        create_index: entry.modify_index,
        modify_index: entry.modify_index,
        ..GatewayLink::default()
    };
    match entry.kind {
        EntryKind::TerminatingGateway => {
            let services = entry.read::<TerminatingFields>().services.into_iter();
            services
                .map(|service| GatewayLink {
                    ca_file: service.ca_file,
                    cert_file: service.cert_file,
                    key_file: service.key_file,
                    sni: service.sni,
                    ..base(TERMINATING_GATEWAY, &service.name)
                })
                .collect()
        }
        EntryKind::IngressGateway => {
            let listeners = entry.read::<IngressFields>().listeners.into_iter();
            listeners
                .flat_map(|listener| {
                    listener
                        .services
                        .into_iter()
                        .map(move |service| (listener.port, listener.protocol.clone(), service))
                })
                .map(|(port, protocol, service)| GatewayLink {
                    port,
                    protocol,
                    hosts: service.hosts,
                    ..base(INGRESS_GATEWAY, &service.name)
                })
                .collect()
        }
        _ => Vec::new(),
    }
}
