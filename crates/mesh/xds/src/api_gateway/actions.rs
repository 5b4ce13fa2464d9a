//! Treatment of the requests that a rule matches: a redirect, or a call with changes.

use model::entry::{
    ApiListener, BackendKind, CorsFilter, HeaderChanges, HeaderFilter, HttpRule, HttpService,
    MirrorFilter, Protocol, RedirectFilter, RequestFilters, ResponseFilters, RetryFilter,
    RouteDestination, TimeoutFilter, TrafficChanges, UrlRewrite,
};
use model::{Json, is_default};

use super::backends;
use super::conditions::Condition;
use crate::envoy::{NO_TIMEOUT, set_default};
use crate::snapshot::Snapshot;
use crate::{nested_routes, routes};

const HTTP_PORT: i64 = 80;
const HTTPS_PORT: i64 = 443;

/// Treatment of the share of a rule's requests that belongs to one service.
pub(super) struct Action<'e> {
    pub rule: &'e HttpRule,
    /// `None` if the rule has no service.
    pub service: Option<&'e HttpService>,
}

impl Action<'_> {
    /// Returns the filters of the service, which take precedence, and the filters of the rule.
    fn levels(&self) -> impl Iterator<Item = &RequestFilters> {
        self.service.map(|it| &it.filters).into_iter().chain([&self.rule.filters])
    }

    /// Returns the first filter of a kind that has any setting.
    fn filter<T: Default + PartialEq>(&self, of: fn(&RequestFilters) -> &Option<T>) -> Option<&T> {
        self.levels().filter_map(|it| of(it).as_ref()).find(|it| !is_default(*it))
    }

    fn redirect(&self) -> Option<&RedirectFilter> {
        self.levels().find_map(|it| it.redirect.as_ref())
    }

    pub(super) fn cors(&self) -> Option<&CorsFilter> {
        self.levels().find_map(|it| it.cors.as_ref())
    }

    /// Returns the replacement of the matched part of the path; empty for none.
    pub(super) fn prefix_replacement(&self) -> &str {
        match self.redirect() {
            Some(redirect) => &redirect.path,
            None => self.filter(|it| &it.url_rewrite).map_or("", |it| &it.path),
        }
    }

    /// Returns the routes for the requests that meet a condition.
    pub(super) fn routes(
        &self,
        snapshot: &Snapshot<'_>,
        listener: &ApiListener,
        condition: &Condition,
    ) -> Vec<Json> {
        let response = |status, text| vec![routes::response(&condition.http, status, text)];
        let mut all = match (self.redirect(), self.service) {
            (Some(filter), _) => vec![redirect(filter, listener, condition)],
            (None, Some(service)) if service.kind == BackendKind::Invalid => {
                // Clients of gRPC see the status 503 as `UNAVAILABLE`.
                let status = if service.protocol == Some(Protocol::Grpc) { 503 } else { 500 };
                return response(status, "the backend of this route is invalid");
            }
            (None, _) => match self.calls(snapshot, condition) {
                Some(all) => all,
                None => return response(503, "this route has no service"),
            },
        };
        let of_service = self.service.map(|it| header_changes(&it.filters, &it.response_filters));
        let of_rule = header_changes(&self.rule.filters, &self.rule.response_filters);
        for changes in of_service.into_iter().chain([of_rule]) {
            let mut later = json!({});
            routes::add_header_changes(&mut later, &changes);
            for route in &mut all {
                nested_routes::append_header_changes(route, &later);
            }
        }
        all
    }

    /// Returns the routes that a sidecar has for the service, with the condition and the filters of
    /// the rule; `None` if it has none.
    fn calls(&self, snapshot: &Snapshot<'_>, condition: &Condition) -> Option<Vec<Json>> {
        let mut all = backends::routes(snapshot, self.service?.backend())?;
        let RetryFilter { num_retries, retry_on, retry_on_status_codes, retry_on_connect_failure } =
            self.filter(|it| &it.retry_filter).cloned().unwrap_or_default();
        let TimeoutFilter { request_timeout, idle_timeout, backend_timeout, no_request_timeout } =
            self.filter(|it| &it.timeout_filter).cloned().unwrap_or_default();
        let destination = RouteDestination {
            request_timeout,
            idle_timeout,
            prefix_rewrite: condition.replacement.clone(),
            num_retries,
            retry_on_connect_failure,
            retry_on_status_codes: retry_on_status_codes.to_vec(),
            retry_on: retry_on.to_vec(),
            ..RouteDestination::default()
        };
        let mut of_rule = routes::route(&condition.http, &destination, json!({}));
        let mirrors = self.levels().flat_map(|it| &it.mirrors);
        let mirrors = Vec::from_iter(mirrors.filter_map(|it| mirror(snapshot, it)));
        if !mirrors.is_empty() {
            of_rule["route"]["request_mirror_policies"] = mirrors.into();
        }
        for route in &mut all {
            nested_routes::nest(route, &of_rule);
            let Some(call) = route.get_mut("route") else { continue };
            if no_request_timeout {
                set_default(&mut call["timeout"], NO_TIMEOUT);
            }
            if let Some(timeout) = backend_timeout.given() {
                set_default(&mut call["retry_policy"], routes::connect_retries());
                call["retry_policy"]["per_try_timeout"] = timeout.into();
            }
            if let Some(filter) = self.filter(|it| &it.url_rewrite) {
                rewrite(call, filter);
            }
        }
        Some(all)
    }
}

/// Replaces the host and the whole path of a call. A [`Condition`] replaces a prefix.
fn rewrite(call: &mut Json, UrlRewrite { path: _, full_path, hostname }: &UrlRewrite) {
    if !hostname.is_empty() {
        call["host_rewrite_literal"] = json!(hostname);
    }
    if !full_path.is_empty() {
        call["prefix_rewrite"] = Json::Null;
        call["regex_rewrite"] = nested_routes::regex_rewrite(nested_routes::WHOLE_PATH, full_path);
    }
}

/// Returns the policy of a mirror; `None` if it cannot be called. Envoy sends all copies to one
/// cluster, so a split service gets them at its largest split.
fn mirror(snapshot: &Snapshot<'_>, filter: &MirrorFilter) -> Option<Json> {
    let clusters = backends::clusters(snapshot, filter.backend(), Protocol::Http);
    let (cluster, _) = clusters.into_iter().max_by(|a, b| a.1.total_cmp(&b.1))?;
    Some(json!({
        "cluster": cluster,
        "runtime_fraction": filter.percent.map(|percent| backends::fraction(percent / 100.0)),
        "disable_shadow_host_suffix_append": true,
    }))
}

/// Returns the route that answers with a redirect.
fn redirect(filter: &RedirectFilter, listener: &ApiListener, condition: &Condition) -> Json {
    let RedirectFilter { scheme, hostname, port: _, path: _, full_path, status_code } = filter;
    let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let status = match status_code {
        301 => "MOVED_PERMANENTLY",
        303 => "SEE_OTHER",
        307 => "TEMPORARY_REDIRECT",
        308 => "PERMANENT_REDIRECT",
        _ => "FOUND",
    };
    json!({"match": routes::matcher(&condition.http), "redirect": {
        "scheme_redirect": given(scheme),
        "host_redirect": given(hostname),
        "port_redirect": redirect_port(filter, listener),
        "path_redirect": given(full_path),
        "prefix_rewrite": given(&condition.replacement),
        "response_code": status,
    }})
}

/// Returns the port of a redirect; `None` if it is the default of the scheme and can be left out.
fn redirect_port(filter: &RedirectFilter, listener: &ApiListener) -> Option<i64> {
    let listener_default = if listener.tls.is_empty() { HTTP_PORT } else { HTTPS_PORT };
    let scheme_default = match filter.scheme.as_str() {
        "" => None,
        "https" => Some(HTTPS_PORT),
        _ => Some(HTTP_PORT),
    };
    let given = Some(i64::from(filter.port)).filter(|port| *port != 0);
    let port = given.or(scheme_default).unwrap_or(listener.port);
    // Envoy keeps the port in the host of the request unless it gets another port or host.
    let keeps_port = filter.hostname.is_empty() && listener.port != listener_default;
    (keeps_port || port != scheme_default.unwrap_or(listener_default)).then_some(port)
}

/// Joins the header filters of a rule or service.
fn header_changes(request: &RequestFilters, response: &ResponseFilters) -> TrafficChanges {
    let joined = |filters: &[HeaderFilter]| {
        let mut all = HeaderChanges::default();
        for HeaderFilter { add, remove, set } in filters.iter().cloned() {
            all.add.extend(add.unwrap_or_default());
            all.set.extend(set.unwrap_or_default());
            all.remove.extend_from_slice(&remove);
        }
        Some(all)
    };
    TrafficChanges {
        request_headers: joined(&request.headers),
        response_headers: joined(&response.headers),
    }
}
