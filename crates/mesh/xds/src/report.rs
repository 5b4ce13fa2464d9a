//! Report of the settings that a proxy ignores, and of the traffic that it denies because it cannot
//! enforce a setting.

use std::collections::BTreeSet;

use model::protection::{lost_destinations, unknown_keys};

use crate::gateway::Detail;
use crate::limits::REPORTS_MAX;
use crate::snapshot::{Role, Snapshot};
use crate::{edge, listeners, mesh_gateway, terminating_gateway};

impl Snapshot<'_> {
    /// Returns the first settings that have no effect although they are given, because they are
    /// invalid or not supported.
    #[must_use]
    pub fn ignored(&self) -> Vec<String> {
        let of_upstreams =
            self.upstreams.iter().flat_map(|it| it.ignored.iter().map(|key| (&it.id, key)));
        let of_upstreams = of_upstreams.map(|(id, key)| format!("{key} of the upstream {id}"));
        self.ignored
            .iter()
            .cloned()
            .chain(unknown_keys(&self.proxy.service.proxy.config, &crate::proxy_keys()))
            .chain(lost_destinations(&self.settings.proxy).map(str::to_owned))
            .chain(of_upstreams)
            .chain(crate::patches::invalid(self, false))
            .chain(crate::peers::unreachable(self))
            .chain(crate::exported::without_effect(self))
            .chain(crate::direct::refused(self))
            .chain(terminating_gateway::refused(self))
            .take(REPORTS_MAX)
            .collect()
    }

    /// Returns the destinations that are left out, because their team needs more than its part of
    /// the proxy's memory.
    #[must_use]
    pub fn too_expensive(&self) -> Vec<String> {
        let services = match self.role {
            Role::MeshGateway => mesh_gateway::too_expensive(self),
            Role::TerminatingGateway => terminating_gateway::left_out(self),
            Role::Sidecar | Role::IngressGateway | Role::ApiGateway => BTreeSet::new(),
        };
        self.left_out.iter().cloned().chain(services).collect()
    }

    /// Returns the first kinds of traffic that the proxy denies because it cannot enforce a
    /// setting, each with that setting.
    #[must_use]
    pub fn blocked(&self) -> Vec<(String, String)> {
        let own = match self.role {
            Role::Sidecar => self.blocks_callers().or_else(|| {
                let is_lost = self.config.envoy_public_listener_json.is_some()
                    && listeners::public(self).is_none();
                is_lost.then(|| "the rules for requests in envoy_public_listener_json".to_owned())
            }),
            Role::MeshGateway => mesh_gateway::blocked_by(self),
            Role::IngressGateway | Role::ApiGateway | Role::TerminatingGateway => None,
        };
        let mut callers = Vec::from_iter(own.map(|setting| (self.service.clone(), setting)));
        callers.extend(terminating_gateway::blocked(self));
        let is_custom =
            self.role == Role::Sidecar && self.config.envoy_public_listener_json.is_some();
        if self.role == Role::Sidecar {
            let entrances = crate::callers::entrances(self, &self.service, true, |_| false);
            let is_forwarded = entrances.values().any(|it| it.callers.are_forwarded());
            let setting = if is_custom && !entrances.is_empty() {
                Some("envoy_public_listener_json")
            } else {
                // Only a request can name the caller behind a mesh gateway.
                (is_forwarded && !self.config.is_http())
                    .then_some("the protocol tcp in the proxy of an HTTP service")
            };
            let traffic = format!("{} in peered clusters", self.service);
            callers.extend(setting.map(|setting| (traffic, setting.to_owned())));
        }
        let unidentified =
            self.peers.iter().filter(|it| it.trust_domain.is_empty() && !it.exported.is_empty());
        callers.extend(unidentified.map(|it| {
            let setting = "the trust domain of that peer, which it has not reported";
            (format!("the peer {}", it.name), setting.to_owned())
        }));
        let callers = callers
            .into_iter()
            .map(|(service, setting)| (format!("callers of {service}"), setting));
        let upstreams = self
            .upstreams
            .iter()
            .filter_map(|it| Some((format!("calls of {}", it.id), it.blocked_by.clone()?)));
        let listeners = edge::listeners(self, Detail::WithoutRoutes).into_iter();
        let listeners = listeners
            .filter_map(|it| Some((format!("port {}", it.port), it.blocked_by?.to_owned())));
        let unknown = self.lacks_addresses.then(|| {
            let traffic = "calls of addresses that the servers have not allocated";
            (traffic.to_owned(), "more services than the agent has memory for".to_owned())
        });
        let others = upstreams.chain(listeners).chain(crate::exported::blocked(self));
        callers.chain(unknown).chain(others).take(REPORTS_MAX).collect()
    }
}
