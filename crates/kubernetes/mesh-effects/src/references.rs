//! Checks of gateways, and of entries that only work where another one names them.

use model::entry::{ApiGateway, EntryStatus, Reference};
use model::{EntryKind, WILDCARD, same_name};

use crate::catalog::Role;
use crate::check::Check;
use crate::finding::Reason;
use crate::observation::Observation;

impl Check<'_> {
    pub(crate) fn gateway(&mut self, name: &str) {
        if !self.mesh.catalog.of(name).any(|it| it.role == Role::Gateway) {
            let text = format!(
                "no gateway named {name} runs in this datacenter; start one with `consul connect envoy -gateway`"
            );
            self.report(Reason::NotInMesh, text);
        }
    }

    pub(crate) fn backend(&mut self, gateway: &str, service: &str) {
        if service != WILDCARD && self.in_mesh(service) && self.mesh.denies_chain(gateway, service)
        {
            let text = format!(
                "calls from {gateway} to {service} are denied; add an intention for the final destination"
            );
            self.report(Reason::TargetDenied, text);
        }
    }

    pub(crate) fn gateway_route(
        &mut self,
        parents: &[Reference],
        services: &[&str],
        status: &EntryStatus,
    ) {
        if parents.is_empty() {
            self.report(Reason::Unused, "the route belongs to no gateway; set Parents".to_owned());
        }
        for parent in parents {
            self.gateway(&parent.name);
            services.iter().for_each(|service| self.backend(&parent.name, service));
        }
        self.accepted(status);
    }

    /// Reports the problems that the servers have found.
    pub(crate) fn accepted(&mut self, status: &EntryStatus) {
        for condition in
            status.conditions.iter().filter(|it| (it.status == "True") == (it.kind == "Conflicted"))
        {
            self.report(
                Reason::Unused,
                format!("the servers report {}: {}", condition.reason, condition.message),
            );
        }
    }

    pub(crate) fn jwt_provider(&mut self) {
        let mesh = self.mesh;
        let entries = Observation::KINDS.into_iter().flat_map(|kind| mesh.entries(kind));
        let mut required =
            entries.flat_map(|it| it.body.jwt_requirements()).flat_map(|it| &it.providers);
        if !required.any(|it| same_name(&it.name, self.name)) {
            let text = "no call needs a token of this provider; name it in JWT of an intention, a gateway or a route";
            self.report(Reason::Unused, text.to_owned());
        }
    }

    pub(crate) fn certificate(&mut self) {
        let gateways =
            self.mesh.entries(EntryKind::ApiGateway).filter_map(|it| it.get::<ApiGateway>());
        let mut used = gateways.flat_map(|it| &it.listeners).flat_map(|it| &it.tls.certificates);
        if !used.any(|it| same_name(&it.name, self.name)) {
            let text =
                "no gateway presents this certificate; name it in a listener of an api-gateway";
            self.report(Reason::Unused, text.to_owned());
        }
    }
}
