//! Backends that an API gateway calls without a discovery chain, such as Kubernetes Services.

use std::collections::BTreeSet;

use diagnostics::Severity;
use diagnostics::call::CallStep::{Instances, Intention, Route};
use diagnostics::routing::Availability;
use model::reserved::ENDPOINTS_SUFFIX;
use model::same_name;

use super::access::Arrival;
use super::investigation::Investigation;
use super::request::Request;
use crate::direct::is_callable;
use crate::document::Instance;
use crate::inputs::InputKey;
use crate::snapshot::{Snapshot, Upstream};

/// Returns whether an upstream is such a backend. Its cluster has the ID of the upstream.
pub(super) fn is_direct(upstream: &Upstream) -> bool {
    matches!(upstream.input, InputKey::InstancesOutside { .. })
}

impl Investigation {
    /// Returns whether the destination names the Kubernetes Service of a backend, as `NAME` or
    /// `NAME.NAMESPACE`, or the mesh service of one of its pods.
    pub(super) fn has_endpoints_of_destination(&self, upstream: &Upstream) -> bool {
        let service = upstream.input.destination().filter(|it| it.ends_with(ENDPOINTS_SUFFIX));
        let without_port = service.and_then(|it| it.split_once('.')).unwrap_or_default().1;
        without_port.starts_with(&format!("{}.", self.destination))
            || self.identities(upstream).iter().flatten().any(|it| same_name(it, &self.destination))
    }

    /// Returns the mesh services of the endpoints; `None` stands for endpoints outside of the mesh.
    fn identities(&self, upstream: &Upstream) -> BTreeSet<Option<String>> {
        let inputs = self.inputs("", [upstream.input.clone()]);
        let all = inputs.instances(&upstream.input).iter();
        all.map(|it| it.mesh_port.as_ref().map(|port| port.identity.clone())).collect()
    }

    /// Reports the endpoints of a backend, and whether they admit the call.
    pub(super) fn follow_direct(
        &self,
        snapshot: &Snapshot<'_>,
        upstream: &Upstream,
        request: Option<&Request>,
    ) {
        let name = upstream.input.destination().unwrap_or_default();
        let mut endpoints = self.members(name, &upstream.input);
        let count = endpoints.rows.len();
        endpoints.rows.retain(|row| is_callable(snapshot, &Instance::new(row)));
        if endpoints.rows.len() < count {
            let cause = format!(
                "the gateway skips instances of {name} that are in the mesh, or have a host name or a local address"
            );
            self.report(Instances, Severity::Warning, cause, "");
        }
        let (status, outcome) = match self.examine_hop(name, &endpoints, false) {
            Availability::Available => (Severity::Passing, ""),
            Availability::Unavailable => (Severity::Critical, ", which has no healthy endpoint"),
            Availability::Unknown => (Severity::Unknown, ", whose health is unknown"),
        };
        self.report(Route, status, format!("calls go directly to {name}{outcome}"), "");
        for identity in self.identities(upstream) {
            if let Some(service) = &identity {
                let proxies = self
                    .members(service, &InputKey::instances(service, &self.place.datacenter, ""));
                self.examine_access(
                    Arrival { service, request, on_refusal: Severity::Critical },
                    &proxies.rows,
                );
            } else {
                let cause =
                    format!("no intention applies to endpoints of {name} outside of the mesh");
                self.report(Intention, Severity::Passing, cause, "");
            }
        }
    }
}
