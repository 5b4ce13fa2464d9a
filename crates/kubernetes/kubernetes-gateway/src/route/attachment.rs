//! Attachment of routes to listeners.

use std::collections::{BTreeMap, BTreeSet};

use model::{TextMap, canonical_host, common_host};

use crate::api::reference::ObjectRef;
use crate::api::route::Route;
use crate::api::{GROUP, Kind};
use crate::gateway::GatewayReport;
use crate::listener::Listener;
use crate::problem::{Problem, Reason};
use crate::{ObjectName, names};

/// Gateways of this controller, while routes attach to them.
pub(crate) struct Gateways<'a> {
    pub reports: BTreeMap<ObjectName, GatewayReport>,
    /// Labels by namespace.
    pub namespaces: BTreeMap<&'a str, &'a TextMap>,
}

/// Result of a reference to a Gateway.
pub(crate) struct Attachment {
    pub reference: ObjectRef,
    pub gateway: ObjectName,
    /// Positions of the listeners that accept the route.
    pub listeners: Result<Vec<usize>, Problem>,
    /// Reasons why listeners that accept the route send no traffic to it.
    pub warnings: Vec<Problem>,
}

/// Listeners in the entry of a Gateway that serve a route.
pub(super) struct Binding {
    pub gateway: ObjectName,
    pub identity: String,
    pub listeners: Vec<String>,
}

impl Gateways<'_> {
    /// Evaluates the references of a route to these Gateways.
    pub(super) fn select(&self, kind: Kind, route: &Route) -> Vec<Attachment> {
        let gateway_kind = (GROUP, Kind::Gateway.as_str());
        let attach = |reference: &ObjectRef| {
            let gateway = reference.target(route.namespace());
            let report = self.reports.get(&gateway)?;
            let listeners = self.listeners(kind, route, reference, report);
            let selected = listeners.iter().flatten().map(|at| &report.listeners[*at]);
            let warnings = selected.filter_map(|it| warning(route, report, it)).collect();
            Some(Attachment { reference: reference.clone(), gateway, listeners, warnings })
        };
        let parents = route.spec.parent_refs.iter();
        parents.filter(|it| it.kind_or(gateway_kind) == gateway_kind).filter_map(attach).collect()
    }

    fn listeners(
        &self,
        kind: Kind,
        route: &Route,
        reference: &ObjectRef,
        gateway: &GatewayReport,
    ) -> Result<Vec<usize>, Problem> {
        let mut positions = Vec::from_iter(0..gateway.listeners.len());
        let mut require = |reason: Reason, text: &str, holds: &dyn Fn(&Listener) -> bool| {
            positions.retain(|at| holds(&gateway.listeners[*at]));
            if positions.is_empty() { Err(reason.because(text)) } else { Ok(()) }
        };
        require(Reason::NoMatchingParent, "no listener has this sectionName and port", &|it| {
            reference.section_name.iter().all(|name| *name == it.spec.name)
                && reference.port.is_none_or(|port| port == it.spec.port)
        })?;
        let is_own_namespace = route.namespace() == gateway.gateway.0.namespace();
        let labels = self.namespaces.get(route.namespace()).copied();
        require(
            Reason::NotAllowedByListeners,
            "no listener allows this kind of route from this namespace; see its protocol and allowedRoutes",
            &|it| it.allows(kind, is_own_namespace, labels),
        )?;
        require(
            Reason::NoMatchingListenerHostname,
            "no listener serves these host names",
            &|it| !common_hosts(route, it).is_empty(),
        )?;
        Ok(positions)
    }

    /// Records a route in its listeners, which only count it if it `is_accepted`.
    pub(super) fn bind(
        &mut self,
        kind: Kind,
        route: &Route,
        attachments: &[Attachment],
        is_accepted: bool,
    ) -> Vec<Binding> {
        let mut selected = BTreeMap::<_, BTreeSet<usize>>::new();
        for attachment in attachments {
            let positions = attachment.listeners.iter().flatten();
            selected.entry(&attachment.gateway).or_default().extend(positions);
        }
        let bind = |(gateway, positions): (&ObjectName, BTreeSet<usize>)| {
            let report = self.reports.get_mut(gateway)?;
            let mut listeners = Vec::new();
            for at in positions {
                let listener = &mut report.listeners[at];
                listener.attached_routes += usize::from(is_accepted);
                if matches!(kind, Kind::TcpRoute | Kind::TlsRoute) {
                    listener.taken_hosts.extend(common_hosts(route, listener));
                }
                if listener.refusal.is_none() {
                    listeners.push(names::listener(&listener.spec.name));
                }
            }
            let identity = report.identity.clone().ok()?;
            let is_served = !report.entries.is_empty() && !listeners.is_empty();
            is_served.then(|| Binding { gateway: gateway.clone(), identity, listeners })
        };
        selected.into_iter().filter_map(bind).collect()
    }
}

/// Returns the host names that both a route and a listener serve.
fn common_hosts(route: &Route, listener: &Listener) -> Vec<String> {
    if route.spec.hostnames.is_empty() {
        return vec![canonical_host(&listener.spec.hostname)];
    }
    route.spec.hostnames.iter().filter_map(|it| common_host(&listener.spec.hostname, it)).collect()
}

fn warning(route: &Route, gateway: &GatewayReport, listener: &Listener) -> Option<Problem> {
    let name = &listener.spec.name;
    if gateway.identity.is_err() || listener.failure().is_some() {
        let message = format!("the listener {name} gets no traffic; see the status of the Gateway");
        return Some(Reason::ListenerNotProgrammed.because(message));
    }
    let host =
        common_hosts(route, listener).into_iter().find(|it| listener.taken_hosts.contains(it))?;
    let message = format!("an older route gets the connections for {host} on the listener {name}");
    Some(Reason::Shadowed.because(message))
}
