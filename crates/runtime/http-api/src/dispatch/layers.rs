//! Checks and changes that apply to all requests, as functions for `tower` layers.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::response::Response;
use bytes::Bytes;
use http::header::HOST;
use http::{HeaderValue, Method, StatusCode, Uri, Version};

use crate::HttpState;
use crate::escape::encode_path;
use crate::path::{Path, is_clean, is_literal, resolve_path, shortest};
use crate::redirect::redirect;
use crate::reply::{Failure, Reply, render_plain};
use crate::routes::Route;

/// Length of the start of a path that selects the route, in bytes. It exceeds the length of each
/// pattern.
pub(super) const ROUTED_BYTES: usize = 128;

/// Request for the next layer, or the response that ends it.
type Checked = Result<Request, Response>;

/// Path of a request without percent-encoding. It need not be UTF-8.
#[derive(Clone)]
pub(super) struct DecodedPath(pub(super) Bytes);

impl DecodedPath {
    /// Returns the part after the pattern of the path's route.
    pub(super) fn suffix(&self, route: &Route) -> &[u8] {
        self.0.get(route.pattern.len()..).unwrap_or_default()
    }

    /// Returns the redirect for a path with duplicate slashes.
    pub(super) fn merge_slashes(&self, method: &Method, uri: &Uri) -> Option<Response> {
        (self.0.windows(2).any(|pair| pair == b"//") && is_clean(&self.0))
            .then(|| redirect(method, shortest(&self.0), uri.query().unwrap_or_default()))
    }
}

/// Target as the client has sent it.
#[derive(Clone)]
struct SentTarget(Uri);

/// Rejects requests without the header that HTTP/1.1 requires.
pub(super) async fn require_host(request: Request) -> Checked {
    if request.version() == Version::HTTP_11 && !request.headers().contains_key(HOST) {
        let failure = Failure::bad_request("400 Bad Request: missing required Host header");
        return Err(render_plain(Err(failure.closing())).await);
    }
    Ok(request)
}

/// Adds the [`DecodedPath`]. Routes apply to decoded paths, as in Consul, but the router compares
/// encoded ones. So the target has one canonical spelling until [`restore_target`].
pub(super) async fn decode_path(mut request: Request) -> Checked {
    let bad_request = || Err(Failure::bad_request("400 Bad Request"));
    let reply = match resolve_path(request.uri().path()) {
        _ if request.uri().path() == "*" => Ok(Reply::empty(StatusCode::OK)),
        Path::Clean(path) => match encode_path(&path[..path.len().min(ROUTED_BYTES)]).try_into() {
            Ok(canonical) => {
                let path = DecodedPath(path.into_owned().into());
                let sent = SentTarget(std::mem::replace(request.uri_mut(), canonical));
                request.extensions_mut().insert(path);
                request.extensions_mut().insert(sent);
                return Ok(request);
            }
            Err(_) => bad_request(),
        },
        Path::Redirect(path) => {
            return Err(redirect(
                request.method(),
                path,
                request.uri().query().unwrap_or_default(),
            ));
        }
        Path::Unprintable => Ok(Reply::empty(StatusCode::BAD_REQUEST)),
        Path::Bad => bad_request(),
    };
    Err(render_plain(reply).await)
}

/// Puts the client's target back after the route is selected.
pub(super) fn restore_target(mut request: Request) -> Request {
    if let Some(SentTarget(uri)) = request.extensions_mut().remove() {
        *request.uri_mut() = uri;
    }
    request
}

/// Redirects a path whose duplicate slashes are not part of a name.
pub(super) async fn merge_slashes(
    State(route): State<&'static Route>,
    Extension(path): Extension<DecodedPath>,
    request: Request,
) -> Checked {
    if is_literal(route.pattern, path.suffix(route), request.uri().path()) {
        return Ok(request);
    }
    path.merge_slashes(request.method(), request.uri()).map_or(Ok(request), Err)
}

/// Rejects the endpoints that the configuration blocks.
pub(super) async fn block_endpoints(
    State(state): State<Arc<HttpState>>,
    Extension(DecodedPath(path)): Extension<DecodedPath>,
    request: Request,
) -> Checked {
    match state.policy.check_blocked(&path) {
        Ok(()) => Ok(request),
        Err(failure) => Err(render_plain(Err(failure)).await),
    }
}

/// Adds the configured headers to a response.
pub(super) fn add_headers(state: &HttpState, mut response: Response) -> Response {
    let headers = response.headers_mut();
    if state.translate_wan_addresses {
        headers.insert("x-consul-translate-addresses", HeaderValue::from_static("true"));
    }
    state.policy.add_headers(headers);
    response
}
