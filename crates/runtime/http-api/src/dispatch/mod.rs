//! Dispatching of requests: selects the route, checks the conditions of an endpoint and calls its
//! handler. The responses 404, 405 with `Allow`, `OPTIONS` and redirects are derived from the route
//! table.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::body::{Body, HttpBody as _};
use axum::extract::Request;
use axum::response::Response;
use backend::headers;
use backend::pipeline::{AuditRecord, Entrance, Observation, Outcome, Work};
use budget::{Account, Flow, RequestContext};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{CONNECTION, HOST, HeaderName, HeaderValue};
use http::request::Parts;
use http::{Method, StatusCode, Version};
use parking_lot::Mutex;
use telemetry::Timer;
use tower::{Service as _, service_fn};

use super::authorize::Access;
use super::escape::encode_path;
use super::extract::{Call, Client};
use super::forwarding::Forwarding;
use super::listener::long_query::{LongQuery, query_of};
use super::migration::forward;
use super::path::{Path, is_clean, is_literal, resolve_path, shortest};
use super::properties::{Priority, Suffix};
use super::query::Query;
use super::redirect::redirect;
use super::reply::{
    Failure, HttpResult, RenderOptions, Reply, render, render_failure, render_plain,
};
use super::routes::{Endpoint, ROUTES, Route};
use super::ui::Ui;
use super::{HttpState, admission, audit_log, authorize, budgets, gzip, parameters, request_log};

/// Handler of all requests of the HTTP API.
pub struct Api(Router);

impl Api {
    /// Builds the router of an agent from the route table.
    #[must_use]
    pub fn new(state: &Arc<HttpState>) -> Self {
        let service = |route: Option<&'static Route>| {
            let state = Arc::clone(state);
            service_fn(move |request: Request| {
                let state = Arc::clone(&state);
                let (mut head, body) = request.into_parts();
                // A blocking query must not keep the router's copy of its path.
                let mut extensions = std::mem::take(&mut head.extensions);
                let client: Client = extensions.remove().unwrap_or_default();
                if let Some(query) = extensions.remove::<LongQuery>() {
                    head.extensions.insert(query);
                }
                // Boxed, because the router would move the large future several times.
                async move { Ok::<_, Infallible>(serve(&state, &client, &head, body, route).await) }
                    .boxed()
            })
        };
        let mut router = Router::new().fallback_service(service(None));
        for route in ROUTES {
            let path = route.pattern.path;
            router = router.route_service(path, service(Some(route)));
            // A wildcard needs at least one character.
            if route.pattern.suffix().is_some() {
                router = router.route_service(&format!("{path}{{*suffix}}"), service(Some(route)));
            }
        }
        Self(router)
    }

    /// Handles a request of a client without an address, as on a Unix socket.
    pub fn handle(&self, request: Request) -> BoxFuture<'static, Response> {
        self.handle_from(request, Client::default())
    }

    /// Handles a request of a client.
    pub(crate) fn handle_from(
        &self,
        mut request: Request,
        client: Client,
    ) -> BoxFuture<'static, Response> {
        request.extensions_mut().insert(client);
        self.0.clone().call(request).map(|Ok(response)| response).boxed()
    }
}

/// Applies the checks that all requests share, and passes the request to its route.
async fn serve(
    state: &HttpState,
    client: &Client,
    head: &Parts,
    body: Body,
    matched: Option<&'static Route>,
) -> Response {
    if head.version == Version::HTTP_11 && !head.headers.contains_key(HOST) {
        let failure = Failure::bad_request("400 Bad Request: missing required Host header");
        return render_plain(Err(failure.closing())).await;
    }
    if let Err(failure) = state.policy.check_host(head)
        && is_open_to_pages(state, client)
    {
        return render_plain(Err(failure)).await;
    }
    let sent = head.uri.path();
    let path = match resolve_path(sent) {
        _ if sent == "*" => return render_plain(Ok(Reply::empty(StatusCode::OK))).await,
        Path::Clean(path) => path,
        Path::Redirect(path) => return redirect_to(path, head),
        Path::Unprintable => return render_plain(Ok(Reply::empty(StatusCode::BAD_REQUEST))).await,
        Path::Bad => return render_plain(Err(Failure::bad_request("400 Bad Request"))).await,
    };
    // The router does not decode a path, but Consul does.
    let found = if *path == *sent.as_bytes() {
        matched.and_then(|route| route.split(&path))
    } else {
        Route::find(&path)
    };
    // Duplicate slashes are merged unless they are part of a name.
    let is_name = found
        .is_some_and(|(route, suffix)| is_literal(route.pattern.properties.suffix, suffix, sent));
    if !is_name && path.windows(2).any(|pair| pair == b"//") && is_clean(&path) {
        return redirect_to(shortest(&path), head);
    }
    let Some((route, suffix)) = found else {
        return serve_other(state, client, head, &path).await;
    };
    if route.pattern.suffix() == Some(Suffix::Path) && !is_clean(&path) {
        return redirect_to(shortest(&path), head);
    }
    let mut response = match state.policy.check_blocked(&path) {
        Ok(()) => serve_route(state, client, head, body, route, suffix).await,
        Err(failure) => render_plain(Err(failure)).await,
    };
    let headers = response.headers_mut();
    if state.translate_wan_addresses {
        headers.insert("x-consul-translate-addresses", HeaderValue::from_static("true"));
    }
    state.policy.add_headers(headers);
    response
}

/// Returns whether a page could use the agent through DNS rebinding. Such a page has no token, and
/// its host name is not in the agent's certificate.
fn is_open_to_pages(state: &HttpState, client: &Client) -> bool {
    let acls = &state.acl_resolver;
    let needs_token = acls.is_enabled()
        && acls.settings().default == acl::Default::Deny
        && acls.tokens().default_token() == model::Token::default();
    !needs_token && !client.connection.as_ref().is_some_and(|it| it.has_tls)
}

/// Returns whether a request is admitted first, for a listener that must decide before it
/// dispatches.
pub(crate) fn is_system(head: &Parts) -> bool {
    let route = Route::find(head.uri.path().as_bytes());
    route.and_then(|(route, _)| route.endpoint(&head.method)).is_some_and(|endpoint| {
        endpoint.priority != Priority::Normal
            && Query::parse(query_of(&head.uri, &head.extensions))
                .is_ok_and(|query| endpoint.priority.is_system(&query))
    })
}

/// Redirects a request to an encoded path, with its query string.
fn redirect_to(path: String, head: &Parts) -> Response {
    redirect(&head.method, path, query_of(&head.uri, &head.extensions))
}

impl Route {
    /// Returns the route of a decoded path, and the part of the path after its pattern. As in
    /// Consul, routes apply to decoded paths, which need not be UTF-8.
    fn find(path: &[u8]) -> Option<(&'static Self, &[u8])> {
        ROUTES.iter().filter_map(|route| route.split(path)).min_by_key(|(_, suffix)| suffix.len())
    }

    /// Returns this route and the part of the path after its pattern, if the path matches.
    fn split<'a>(&'static self, path: &'a [u8]) -> Option<(&'static Self, &'a [u8])> {
        let pattern = self.pattern.path.as_bytes();
        let (start, suffix) = path.split_at_checked(pattern.len())?;
        // The last byte excludes most routes, and is cheaper to compare.
        let matches = start.last() == pattern.last() && start == pattern;
        (matches && (suffix.is_empty() || self.pattern.suffix().is_some()))
            .then_some((self, suffix))
    }

    /// Returns the endpoint for a method. As in Consul, `GET` does not include `HEAD`.
    fn endpoint(&self, method: &Method) -> Option<&'static Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.method == method)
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
async fn serve_other(state: &HttpState, client: &Client, head: &Parts, path: &[u8]) -> Response {
    if ROUTES.iter().any(|route| route.pattern.path.as_bytes().strip_suffix(b"/") == Some(path)) {
        return redirect_to(format!("{}/", encode_path(path)), head);
    }
    match &state.ui {
        Some(ui) if is_clean(path) => {
            page(ui, head, path, &state.compressor, &unverified(state, client)).await
        }
        _ if path == b"/" => render_plain(Ok(Reply::text(StatusCode::OK, "Consul Agent"))).await,
        None if path == b"/ui" || path.starts_with(b"/ui/") => {
            let hint = "The web UI is off. Set ui_config.enabled = true, and restart the agent.";
            render_plain(Ok(Reply::text(StatusCode::NOT_FOUND, hint))).await
        }
        _ => render_plain(Ok(Reply::empty(StatusCode::NOT_FOUND))).await,
    }
}

/// Returns the account for a request whose token is not read.
fn unverified(state: &HttpState, client: &Client) -> Account {
    state.backend.admission().account(Flow::unverified(client.address.map(|it| it.ip())))
}

/// Handles a request for a route.
async fn serve_route(
    state: &HttpState,
    client: &Client,
    head: &Parts,
    body: Body,
    route: &'static Route,
    path_suffix: &[u8],
) -> Response {
    let query = match Query::parse(query_of(&head.uri, &head.extensions)) {
        Ok(query) => query,
        Err(error) => {
            let failure = Failure::bad_request(format!("Bad request: {error}"));
            return render_failure(failure, &|| Some(unverified(state, client)));
        }
    };
    let render_options = render_options(state, head, &query);
    let Some(endpoint) = route.endpoint(&head.method) else {
        let reply = match head.method {
            Method::OPTIONS => {
                Ok(Reply::empty(StatusCode::OK).with_header(http::header::ALLOW, route.allowed()))
            }
            _ => Err(Failure::method_not_allowed(&head.method, route.allowed())),
        };
        return render(reply, render_options, &|| Some(unverified(state, client))).await;
    };
    let pattern = &route.pattern;
    let mut call = Call {
        state,
        path_suffix,
        pattern,
        is_system: endpoint.priority.is_system(&query),
        query,
        headers: &head.headers,
        client: client.address.map(|it| it.ip()),
        client_port: client.address.map(|it| it.port()),
        connection: client.connection.as_deref(),
        body: Mutex::new(body),
        forwarding: Forwarding::default(),
        head_bytes: budgets::head_bytes(head),
        memory: admission::RequestMemory::default(),
        audited: Vec::new(),
    };
    let describe = || (call.token(), audit_log::entry(&call, endpoint, head));
    let audit = AuditRecord::begin(state.audit.as_ref(), &state.acl_resolver, describe).await;
    let started = Instant::now();
    let work = admission::work(&call, endpoint, head);
    let entrance = Entrance::Http(headers::traceparent(&head.headers));
    let caller = admission::metered_flow(&call);
    let observation = Observation::begin(state.backend.admission(), entrance, caller, &work, audit);
    let cause = head.headers.get(const { HeaderName::from_static(model::history::CAUSE_HEADER) });
    let cause = cause.and_then(|cause| RequestContext::text(cause.as_bytes()));
    let context = RequestContext { source: call.source(), cause, ..RequestContext::default() };
    let reply = observation.run(context, pin!(answer(endpoint, &work, &mut call, head))).await;
    series_of(endpoint, pattern.path).since(started);
    if let Some(name) = pattern.properties.counter {
        count(name, reply.is_ok());
    }
    let outcome = match &reply {
        Ok(_) => Outcome::Served,
        Err(failure) => {
            request_log::failed(&call, head, failure);
            Outcome::Failed
        }
    };
    let must_close = head.version < Version::HTTP_2
        && !call.body.get_mut().is_end_stream()
        && (reply.as_ref().is_err_and(Failure::is_closing) || !Box::pin(call.skip_body()).await);
    let mut response = render(reply, render_options, &|| Some(call.account())).await;
    if must_close {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    request_log::finished(&call, head, response.status(), started);
    observation.end(outcome(response.status().as_u16()), &call.audited);
    response
}

fn render_options<'a>(state: &'a HttpState, head: &Parts, query: &Query<'_>) -> RenderOptions<'a> {
    RenderOptions {
        pretty: state.pretty_always || query.has("pretty"),
        gzip: gzip::is_accepted(&head.headers).then_some(&state.compressor),
        is_read: head.method == Method::GET,
    }
}

/// Returns the response of the handler, or Consul's response during a migration.
async fn answer(endpoint: &Endpoint, work: &Work, call: &mut Call<'_>, head: &Parts) -> HttpResult {
    let watch = admission::admit(call, work, head).await?;
    let handled = pin!(handle_or_forward(endpoint, call, head));
    tokio::select! {
        biased;
        reply = handled => reply,
        failure = admission::shed(watch.as_ref(), work) => Err(failure),
    }
}

async fn handle_or_forward(endpoint: &Endpoint, call: &mut Call<'_>, head: &Parts) -> HttpResult {
    call.state.policy.check_origin(head)?;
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
    call.check_token_encoding()?;
    authorize::check(call, endpoint.access).await?;
    endpoint.scope.check(call)?;
    parameters::check(endpoint, &call.query)?;
    // The servers limit the filters that they evaluate.
    if endpoint.access == Access::Objects && filter::is_expensive(call.query.text("filter")) {
        Box::pin(state.acl_resolver.identify(&call.token())).await;
        return Box::pin(call.account().run_expensive((endpoint.handler)(call))).await;
    }
    (endpoint.handler)(call).await
}

/// Counts a request with the metric names of Consul.
fn count(name: &str, ok: bool) {
    telemetry::count(&format!("client.api.{name}"), &[]);
    let outcome = if ok { "api.success" } else { "rpc.error" };
    telemetry::count(&format!("client.{outcome}.{name}"), &[]);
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
async fn page(
    ui: &Ui,
    head: &Parts,
    path: &[u8],
    compressor: &gzip::Compressor,
    account: &Account,
) -> Response {
    let is_ui_root =
        path == b"/" || ui.base().strip_suffix('/').is_some_and(|base| base.as_bytes() == path);
    if is_ui_root && ui.base() != "/" {
        return redirect(&head.method, ui.base().to_owned(), "");
    }
    match ui.handle(&head.method, path, &head.headers, compressor, account).await {
        Some(response) => response,
        None => render_plain(Ok(Reply::empty(StatusCode::NOT_FOUND))).await,
    }
}

#[cfg(test)]
mod tests;
