//! Calls that enter the mesh through an ingress gateway or an API gateway.

use diagnostics::Severity;
use diagnostics::call::CallStep::{Route, Source};
use model::protection::Direction;
use model::{Json, canonical_host};

use super::investigation::Investigation;
use super::member::Dataplane;
use super::request::Request;
use super::route::{clusters, has_cluster};
use crate::edge;
use crate::envoy::{list, text};
use crate::gateway::{Detail, Traffic};
use crate::resource::Kind;
use crate::snapshot::Snapshot;

const CHECK_ROUTES: &str = "Add a route, or check the status of the existing one.";

impl Investigation {
    /// Follows the call through each listener that has a route to the destination.
    pub(super) fn follow_gateway(&self, snapshot: &Snapshot<'_>) {
        let Self { source, destination, .. } = self;
        let upstreams =
            Vec::from_iter(snapshot.upstreams.iter().filter(|it| self.is_destination(it)));
        if upstreams.is_empty() {
            return self.report_missing_route(snapshot);
        }
        let mut has_tcp_listener = false;
        for listener in edge::listeners(snapshot, Detail::WithoutRoutes) {
            has_tcp_listener |= !matches!(listener.traffic, Traffic::Requests { .. });
            if let Some(setting) = listener.blocked_by {
                let cause =
                    format!("port {} of {source} is closed because of {setting}", listener.port);
                self.report(Source, Severity::Warning, cause, "Correct that listener.");
            }
        }
        self.report_authorizers(snapshot, Direction::Inbound);
        self.report_authorizers(snapshot, Direction::Outbound);
        let leads_there = |route: &&Json| {
            clusters(route)
                .iter()
                .any(|(name, ..)| upstreams.iter().any(|it| has_cluster(it, name)))
        };
        let serves = |host: &Json| list(host, "routes").iter().any(|it| leads_there(&it));
        let tables = snapshot.documents(Kind::Routes);
        let mut tables = Vec::from_iter(tables.iter().map(|(_, it)| list(it, "virtual_hosts")));
        tables.retain(|hosts| hosts.iter().any(serves));
        let all = || tables.iter().copied().flatten();
        let Some(request) = self.request.as_ref().filter(|_| !tables.is_empty()) else {
            all()
                .flat_map(|host| list(host, "routes"))
                .filter(leads_there)
                .for_each(|it| self.report_token(it));
            for upstream in &upstreams {
                let is_routed = !tables.is_empty() || !upstream.is_http() || has_tcp_listener;
                if !is_routed && upstream.chain.is_some() {
                    self.report(
                        Route,
                        Severity::Critical,
                        format!("no route of {source} passes requests to {destination}"),
                        CHECK_ROUTES,
                    );
                }
                self.follow_upstream(snapshot, upstream, Dataplane::EdgeGateway);
            }
            return;
        };
        let mut hosts: Vec<&Json> = match request.header("host") {
            Some(name) => tables.iter().filter_map(|hosts| virtual_host(hosts, name)).collect(),
            None => all().filter(|it| serves(it)).collect(),
        };
        // A client connects to the listener that serves its host.
        if hosts.iter().any(|it| serves(it)) {
            hosts.retain(|it| serves(it));
        }
        if hosts.is_empty() {
            let cause = format!(
                "{source} does not serve {destination} for this host, so the status is 404"
            );
            let names = diagnostics::text::list(all().filter(|it| serves(it)).flat_map(domains));
            self.report(
                Route,
                Severity::Critical,
                cause,
                &format!("Use one of these hosts: {names}"),
            );
        }
        for host in hosts {
            self.follow_request(snapshot, host, &with_host(request, host));
        }
    }

    fn report_missing_route(&self, snapshot: &Snapshot<'_>) {
        let Self { source, destination, .. } = self;
        // The servers omit the routes to a service that the token cannot read.
        let is_known = self.applications(destination, &self.place.datacenter).is_complete;
        let status = if is_known { Severity::Critical } else { Severity::Unknown };
        let others = diagnostics::text::list(
            snapshot.upstreams.iter().filter_map(|it| it.input.destination()),
        );
        let cause =
            format!("{source} has no route to {destination}; its destinations are [{others}]");
        self.report(Route, status, cause, CHECK_ROUTES);
    }
}

fn domains(host: &Json) -> impl Iterator<Item = &str> {
    list(host, "domains").iter().filter_map(Json::as_str)
}

/// Returns the virtual host that Envoy chooses: an exact name, then the longest suffix, then the
/// longest prefix.
fn virtual_host<'h>(hosts: &'h [Json], name: &str) -> Option<&'h Json> {
    let name = canonical_host(name);
    let rank = |domain: &str| match domain.to_lowercase().split_once('*') {
        None => domain.eq_ignore_ascii_case(&name).then_some((usize::MAX, 0)),
        Some((start, end)) => {
            (name.starts_with(start) && name.ends_with(end)).then_some((end.len(), start.len()))
        }
    };
    let ranked =
        hosts.iter().filter_map(|host| Some((domains(host).filter_map(rank).max()?, host)));
    ranked.max_by_key(|(rank, _)| *rank).map(|(_, host)| host)
}

/// Gives a request without the header `Host` a name of a virtual host.
fn with_host(request: &Request, host: &Json) -> Request {
    let mut request = request.clone();
    if request.header("host").is_none() {
        request
            .set("host", &domains(host).next().unwrap_or(text(host, "name")).replace('*', "any"));
    }
    request
}
