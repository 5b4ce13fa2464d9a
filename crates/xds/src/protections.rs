//! Settings that protect a service, and the traffic that is denied because one of them cannot be enforced.

use model::protection::{Direction, Enforcer, Extension, ExtensionKind, Program, is_set};
use model::{API_GATEWAY, INGRESS_GATEWAY, Json};

use crate::gateway;
use crate::resource::{Kind, OnRejection};
use crate::snapshot::{Proxy, Snapshot, is_http};
use crate::terminating_gateway;

/// Removes the extensions for callers of sidecars from `proxy-defaults`, for gateways into the mesh. Their listeners have all
/// other extensions, whatever the direction.
pub(crate) fn retain_extensions_of(proxy: &Proxy, defaults: &mut Json) {
    let is_edge = [API_GATEWAY, INGRESS_GATEWAY].contains(&proxy.service.kind.as_str());
    if let Some(Json::Array(extensions)) = defaults.get_mut("EnvoyExtensions").filter(|_| is_edge) {
        let is_of_sidecars = |it: Extension| it.direction == Some(Direction::Inbound) && it.proxy_kind.is_none();
        extensions.retain(|extension| !is_of_sidecars(Extension::read(extension)));
    }
}

impl Snapshot<'_> {
    /// Returns this proxy with settings: its own, or those of a service behind it.
    pub(crate) fn enforcer<'s>(&'s self, settings: &'s Json) -> Enforcer<'s> {
        Enforcer { program: Program::Envoy, kind: &self.proxy.service.kind, settings, mesh: &self.mesh }
    }

    /// Takes the chains away from the upstreams that must not be called, so that they get no resources.
    pub(crate) fn block_upstreams(&mut self) {
        let mut upstreams = std::mem::take(&mut self.upstreams);
        let enforcer = self.enforcer(&self.settings);
        for upstream in &mut upstreams {
            let is_http = upstream.chain.as_ref().is_some_and(|chain| is_http(&chain.protocol));
            let of_gateway = || enforcer.blocks_callers(is_http).filter(|_| !self.is_sidecar());
            upstream.blocked_by = enforcer.blocks_upstream(&upstream.config, is_http).or_else(of_gateway);
            upstream.chain.take_if(|_| upstream.blocked_by.is_some());
        }
        self.upstreams = upstreams;
    }

    /// Returns the traffic that the proxy denies because it cannot enforce a setting, each with that setting.
    #[must_use]
    pub fn blocked(&self) -> Vec<(String, String)> {
        let own = self.enforcer(&self.settings).blocks_callers(self.is_http()).filter(|_| self.is_sidecar());
        let mut callers = Vec::from_iter(own.map(|setting| (self.service.clone(), setting)));
        if self.is_terminating() {
            callers.extend(terminating_gateway::blocked(self));
        }
        let callers = callers.into_iter().map(|(service, setting)| (format!("callers of {service}"), setting));
        let upstreams =
            self.upstreams.iter().filter_map(|it| Some((format!("calls of {}", it.id), it.blocked_by.clone()?)));
        let listeners = gateway::listeners(self).into_iter();
        let listeners = listeners.filter_map(|it| Some((format!("port {}", it.port), it.blocked_by?.to_owned())));
        callers.chain(upstreams).chain(listeners).collect()
    }

    /// Returns what happens to a resource that Envoy rejects. Its previous version may lack a protection that this one has.
    pub(crate) fn on_rejection(&self, kind: Kind, document: &Json) -> OnRejection {
        let is_essential = |it: Extension| it.is_required || it.kind == ExtensionKind::RateLimit;
        let protects = match kind {
            Kind::Listener => {
                !self.is_sidecar()
                    || is_set(&self.mesh["TLS"])
                    || is_set(&self.mesh["HTTP"])
                    || Extension::all(&self.settings).any(is_essential)
                    || ["max_inbound_connections", "max_request_headers_kb"].iter().any(|it| is_set(&self.config(it)))
            }
            Kind::Cluster => {
                is_set(&self.mesh["TLS"]["Outgoing"]) || is_set(&document["circuit_breakers"]) || self.is_terminating()
            }
            // Those of a gateway decide what callers outside of the mesh can reach.
            Kind::Routes => !self.is_sidecar(),
            Kind::Endpoints | Kind::Secret | Kind::Filter => false,
        };
        if protects { OnRejection::Remove } else { OnRejection::Keep }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::{CONNECT_PROXY, EntryKind, NodeService, TERMINATING_GATEWAY};
    use serde_json::json;

    use super::*;
    use crate::{InputKey, Inputs};

    /// Returns the text of the resources of a kind for the proxy of `api`, with entries that were stored without validation.
    fn rendered(proxy_kind: &str, entries: &[(InputKey, Json)], kind: Kind) -> String {
        let proxy = json!({"DestinationServiceName": "api"});
        let service =
            NodeService { kind: proxy_kind.to_owned(), service: "api".into(), proxy, ..NodeService::default() };
        let proxy = Proxy {
            service: Arc::new(service),
            datacenter: "dc1".to_owned(),
            dns_domain: "consul".to_owned(),
            allows_by_default: true,
            exposed_checks: Vec::new(),
        };
        let mut link = model::GatewayLink::default();
        link.service.name = "api".to_owned();
        let mut inputs = Inputs::default();
        let intentions = [InputKey::Intentions, InputKey::IntentionsOf { service: "api".to_owned() }];
        let always = intentions.map(|key| (key, json!({"api": []})));
        for (key, document) in always.iter().chain(&[(InputKey::GatewayServices, json!([link]))]).chain(entries) {
            inputs.set(key.clone(), Some(document.to_string().into()));
        }
        json!(Snapshot::new(&proxy, &inputs).documents(kind)).to_string()
    }

    #[test]
    fn stored_settings_that_are_not_enforced_deny_all_callers() {
        let of_service = InputKey::ConfigEntry { kind: EntryKind::ServiceDefaults, name: "api".to_owned() };
        let authorization = json!({"EnvoyExtensions": [{"Name": "builtin/ext-authz", "Required": true}]});
        let lua = json!({"EnvoyExtensions": [{"Name": "builtin/lua", "Arguments": {"Script": "x"}}]});
        for (kind, own) in [(CONNECT_PROXY, InputKey::ServiceDefaults), (TERMINATING_GATEWAY, of_service)] {
            let denies = |defaults: &Json, global: &Json| {
                let entries = [(own.clone(), defaults.clone()), (InputKey::ProxyDefaults, global.clone())];
                rendered(kind, &entries, Kind::Filter).contains(r#""policies":{}"#)
            };
            assert!(!denies(&lua, &Json::Null));
            assert!(denies(&authorization, &Json::Null));
            assert!(denies(&lua, &authorization), "a service cannot replace the extensions of the mesh");
            assert!(denies(&json!({"RateLimits": {"InstanceLevel": {"RequestsPerSecond": 1}}}), &Json::Null));
            assert!(denies(&Json::Null, &json!({"Config": {"envoy_public_listener_json": "{}"}})));
        }
    }

    #[test]
    fn a_listener_of_an_api_gateway_that_asks_for_tls_is_never_plain() {
        let key = InputKey::ConfigEntry { kind: EntryKind::ApiGateway, name: "api".to_owned() };
        let listens = |gateway: &Json, own: &Json| {
            let entry =
                json!({"TLS": gateway, "Listeners": [{"Name": "a", "Port": 80, "Protocol": "http", "TLS": own}]});
            rendered(API_GATEWAY, &[(key.clone(), entry)], Kind::Listener) != "[]"
        };
        let (none, sds) = (Json::Null, json!({"SDS": {"ClusterName": "vault", "CertResource": "a"}}));
        assert!(listens(&none, &none));
        assert!(!listens(&sds, &none) && !listens(&none, &sds));
        assert!(!listens(&json!({"Enabled": true}), &none) && !listens(&none, &json!({"MinVersion": "TLSv1_3"})));
    }
}
