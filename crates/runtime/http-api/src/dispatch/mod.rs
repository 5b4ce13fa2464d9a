//! Dispatching of requests: builds the router and its layers from the route table, checks the
//! conditions of an endpoint and calls its handler. The responses 404, 405 with `Allow`, `OPTIONS`
//! and redirects are derived from that table.

mod layers;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Instant;

use axum::extract::{Request, State};
use axum::handler::Handler as _;
use axum::middleware::{map_request, map_request_with_state};
use axum::response::Response;
use axum::{Extension, Router};
use budget::meter::{self, Rejection};
use budget::{Account, Flow, RequestContext};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{HeaderName, HeaderValue};
use http::{HeaderMap, Method, StatusCode};
use parking_lot::Mutex;
use telemetry::Timer;
use telemetry::traces::{Parent, Span};
use tower::util::BoxCloneSyncService;
use tower::{ServiceBuilder, ServiceExt as _};

use self::layers::DecodedPath;
use super::audit_log::Record;
use super::authorize::Access;
use super::escape::encode_path;
use super::extract::{Call, Client};
use super::forwarding::Forwarding;
use super::migration::forward;
use super::path::is_clean;
use super::query::Query;
use super::redirect::redirect;
use super::reply::{
    Failure, HttpResult, RenderOptions, Reply, render, render_failure, render_plain,
};
use super::routes::{Endpoint, ROUTES, Route};
use super::ui::Ui;
use super::{HttpState, admission, authorize, budgets, gzip, request_log};

/// Router of the HTTP API with its layers.
pub struct Api(BoxCloneSyncService<Request, Response, Infallible>);

impl Api {
    /// Builds the router from the route table.
    #[must_use]
    pub fn new(state: &Arc<HttpState>) -> Self {
        let mut router = Router::new();
        for route in ROUTES {
            let shared = Arc::clone(state);
            let service = ServiceBuilder::new()
                .map_request(layers::restore_target)
                .layer(map_request_with_state(route, layers::merge_slashes))
                .map_response(move |response| layers::add_headers(&shared, response))
                .layer(map_request_with_state(Arc::clone(state), layers::block_endpoints))
                .service(serve_route.with_state((Arc::clone(state), route)));
            for path in route.router_paths() {
                router = router.route_service(&path, service.clone());
            }
        }
        let others = ServiceBuilder::new()
            .map_request(layers::restore_target)
            .service(serve_other.with_state(Arc::clone(state)));
        let service = ServiceBuilder::new()
            .layer(map_request(layers::require_host))
            .layer(map_request(layers::decode_path))
            .service(router.fallback_service(others));
        Self(BoxCloneSyncService::new(service))
    }

    /// Handles one request.
    pub fn handle(&self, request: Request) -> BoxFuture<'static, Response> {
        Box::pin(self.0.clone().oneshot(request).map(|Ok(response)| response))
    }
}

impl Route {
    /// Returns the paths in the syntax of the router, whose wildcard needs at least one character.
    fn router_paths(&self) -> impl Iterator<Item = String> {
        let below = self.pattern.ends_with('/').then(|| format!("{}{{*suffix}}", self.pattern));
        std::iter::once(self.pattern.to_owned()).chain(below)
    }

    /// Returns the value of the `Allow` header.
    fn allowed(&self) -> HeaderValue {
        let mut text = String::from("OPTIONS");
        for endpoint in self.endpoints {
            text.push(',');
            text.push_str(endpoint.method.as_str());
        }
        HeaderValue::try_from(text).unwrap_or(HeaderValue::from_static("OPTIONS"))
    }
}

/// Handles a request whose path has no route.
async fn serve_other(
    State(state): State<Arc<HttpState>>,
    Extension(path): Extension<DecodedPath>,
    head: http::request::Parts,
) -> Response {
    if let Some(response) = path.merge_slashes(&head.method, &head.uri) {
        return response;
    }
    let path = &path.0[..];
    if ROUTES.iter().any(|route| route.pattern.as_bytes().strip_suffix(b"/") == Some(path)) {
        let target = format!("{}/", encode_path(path));
        return redirect(&head.method, target, head.uri.query().unwrap_or_default());
    }
    match &state.ui {
        Some(ui) if is_clean(path) => page(ui, &head, path, &unverified(&state, &head)).await,
        _ if path == b"/" => render_plain(Ok(Reply::text(StatusCode::OK, "Consul Agent"))).await,
        _ => render_plain(Ok(Reply::empty(StatusCode::NOT_FOUND))).await,
    }
}

/// Returns the account for a request whose token is not read.
fn unverified(state: &HttpState, head: &http::request::Parts) -> Account {
    let client = head.extensions.get::<Client>().map(|client| client.0);
    state.backend.admission().account(Flow::unverified(client))
}

/// Handles a request for a route. The router does not select the method, because it would pass
/// `HEAD` to the handler of `GET`.
async fn serve_route(
    State((state, route)): State<(Arc<HttpState>, &'static Route)>,
    Extension(path): Extension<DecodedPath>,
    request: Request,
) -> Response {
    let (head, body) = request.into_parts();
    let query = match Query::parse(head.uri.query().unwrap_or_default()) {
        Ok(query) => query,
        Err(error) => {
            let failure = Failure::bad_request(format!("Bad request: {error}"));
            return render_failure(failure, &|| Some(unverified(&state, &head)));
        }
    };
    let render_options = render_options(&state, &head, &query);
    let Some(endpoint) = route.endpoints.iter().find(|endpoint| endpoint.method == head.method)
    else {
        let reply = match head.method {
            Method::OPTIONS => {
                Ok(Reply::empty(StatusCode::OK).with_header(http::header::ALLOW, route.allowed()))
            }
            _ => Err(Failure::method_not_allowed(&head.method, route.allowed())),
        };
        return render(reply, render_options, &|| Some(unverified(&state, &head))).await;
    };
    let client = head.extensions.get::<Client>().map(|client| client.0);
    let is_discovery =
        ["/v1/catalog/", "/v1/health/"].iter().any(|family| route.pattern.starts_with(family));
    let headers = &head.headers;
    let body = Mutex::new(body);
    let memory = Default::default();
    let forwarding = Forwarding::new(route.pattern);
    let mut call = Call {
        state: &state,
        path_suffix: path.suffix(route),
        is_discovery,
        query,
        headers,
        client,
        client_port: head.extensions.get::<crate::extract::ClientPort>().map(|port| port.0),
        body,
        forwarding,
        head_bytes: budgets::head_bytes(&head),
        memory,
        audited: Vec::new(),
    };
    let record = match &state.audit {
        Some(audit) => Some(Box::pin(Record::begin(audit, &call, &head, route.pattern)).await),
        None => None,
    };
    let started = Instant::now();
    // The span contains neither the path nor the query string, because both may contain secrets.
    let span = Span::of_request(traceparent(&head.headers), || {
        format!("{} {}", head.method, route.pattern)
    });
    let metered = state.backend.admission().meter().count(
        &admission::metered_flow(&call, &head),
        meter::Endpoint(endpoint.method.as_str(), route.pattern),
        admission::is_blocking(&call, &head),
    );
    let reply = span.run(answer(endpoint, &mut call, &head)).await;
    series_of(endpoint, route.pattern).since(started);
    count_catalog(route.pattern, reply.is_ok());
    if let Err(failure) = &reply {
        match failure.status() {
            StatusCode::FORBIDDEN => metered.reject(Rejection::Denied),
            StatusCode::TOO_MANY_REQUESTS => metered.reject(Rejection::Throttled),
            _ => {}
        }
        request_log::failed(&call, &head, route.pattern, failure);
    }
    let response = render(reply, render_options, &|| Some(call.account())).await;
    trace(span, &head.method, route.pattern, response.status());
    request_log::finished(&call, &head, route.pattern, response.status(), started);
    if let Some(record) = record {
        record.end(response.status(), &call.audited);
    }
    response
}

fn render_options(
    state: &HttpState,
    head: &http::request::Parts,
    query: &Query<'_>,
) -> RenderOptions {
    RenderOptions {
        pretty: state.pretty_always || query.has("pretty"),
        gzip: gzip::is_accepted(&head.headers),
        is_read: head.method == Method::GET,
    }
}

/// Returns the response of the handler, or Consul's response during a migration.
async fn answer(
    endpoint: &Endpoint,
    call: &mut Call<'_>,
    head: &http::request::Parts,
) -> HttpResult {
    let watch = admission::admit(call, head).await?;
    let cause = head.headers.get(const { HeaderName::from_static(model::history::CAUSE_HEADER) });
    let cause = cause.and_then(|cause| RequestContext::text(cause.as_bytes()));
    let context = RequestContext { source: call.source(), cause, ..RequestContext::default() };
    let work = std::pin::pin!(handle_or_forward(endpoint, call, head));
    tokio::select! {
        biased;
        reply = context.scope(work) => reply,
        failure = admission::shed(watch.as_ref()) => Err(failure),
    }
}

async fn handle_or_forward(
    endpoint: &Endpoint,
    call: &mut Call<'_>,
    head: &http::request::Parts,
) -> HttpResult {
    loop {
        let reply = permitted(call.state, endpoint, call).await;
        if !call.must_forward() {
            return reply;
        }
        // Both reasons not to forward are final, so the handler runs at most twice.
        if let Some(reply) = Box::pin(forward(call, head)).await? {
            return Ok(reply);
        }
    }
}

/// Handles the request if it meets the conditions of its endpoint.
async fn permitted(state: &HttpState, endpoint: &Endpoint, call: &mut Call<'_>) -> HttpResult {
    state.policy.check_writer(&endpoint.method, call.client)?;
    authorize::check(call, endpoint.access).await?;
    // The servers limit the filters that they evaluate.
    if endpoint.access == Access::Objects && filter::is_expensive(call.query.text("filter")) {
        Box::pin(state.acl_resolver.identify(&call.token())).await;
        return Box::pin(call.account().run_expensive((endpoint.handler)(call))).await;
    }
    (endpoint.handler)(call).await
}

/// Returns the trace context of the caller.
fn traceparent(headers: &HeaderMap) -> Option<Parent> {
    headers
        .get(const { HeaderName::from_static("traceparent") })
        .and_then(|value| value.to_str().ok())
        .and_then(Parent::parse)
}

/// Ends the span of a request.
fn trace(mut span: Span, method: &Method, route: &'static str, status: StatusCode) {
    span.note("http.request.method", || method.to_string());
    span.note("http.route", || route);
    span.note("http.response.status_code", || i64::from(status.as_u16()));
    // According to the OpenTelemetry conventions, client errors are not failures of the server.
    let result = if status.is_server_error() { Err(status) } else { Ok(()) };
    // The response already contains the status.
    let _ = span.end_with(result);
}

/// Counts catalog requests with the metric names of Consul.
fn count_catalog(pattern: &str, ok: bool) {
    let name = match pattern {
        "/v1/catalog/register" => "catalog_register",
        "/v1/catalog/deregister" => "catalog_deregister",
        "/v1/catalog/datacenters" => "catalog_datacenters",
        "/v1/catalog/nodes" => "catalog_nodes",
        "/v1/catalog/services" => "catalog_services",
        "/v1/catalog/service/" => "catalog_service_nodes",
        "/v1/catalog/node-services/" => "catalog_node_services",
        _ => return,
    };
    telemetry::count(&format!("client.api.{name}"), &[]);
    if ok {
        telemetry::count(&format!("client.api.success.{name}"), &[]);
    }
}

/// Returns the timer of an endpoint, `api.http` with its method and the path as `v1_kv_`. It is
/// created once.
fn series_of(endpoint: &'static Endpoint, pattern: &'static str) -> &'static Timer {
    endpoint.timer.get_or_init(|| {
        let path = pattern.trim_start_matches('/').replace('/', "_").leak();
        let labels = Box::leak(Box::new([("method", endpoint.method.as_str()), ("path", &*path)]));
        Timer::with_labels("api.http", labels)
    })
}

/// Serves the web UI, and redirects `/` to it.
async fn page(ui: &Ui, head: &http::request::Parts, path: &[u8], account: &Account) -> Response {
    let is_ui_root =
        path == b"/" || ui.base().strip_suffix('/').is_some_and(|base| base.as_bytes() == path);
    if is_ui_root && ui.base() != "/" {
        return redirect(&head.method, ui.base().to_owned(), "");
    }
    match ui.handle(&head.method, path, &head.headers, account).await {
        Some(response) => response,
        None => render_plain(Ok(Reply::empty(StatusCode::NOT_FOUND))).await,
    }
}

#[cfg(test)]
mod tests;
