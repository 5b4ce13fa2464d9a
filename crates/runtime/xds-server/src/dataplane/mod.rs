//! The methods that Consul Dataplane and consul-k8s call beside the discovery stream.
//!
//! Each one only translates into requests for the [`Backend`](backend::Backend), with the token of
//! its caller. This file checks that token, and takes the call through the
//! [`pipeline`](backend::pipeline).
//! The agent's default token never applies, because these callers are not on its machine.

mod balance;
mod bootstrap;
mod call;
mod cut_off;
mod dns;
mod limits;
mod login;
mod server_list;
mod watch;

use std::sync::Arc;
use std::time::Instant;

use backend::headers;
use backend::pipeline::{
    Admission, AuditEntry, AuditRecord, Decoding, Entrance, Lifetime, Observation, Outcome, Work,
};
use budget::RequestContext;
use budget::limits::REQUEST_OVERHEAD_BYTES;
use budget::meter::Endpoint;
use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{HeaderMap, Request};
use telemetry::Timer;
use tonic::{Code, Status};
use xds::dataplane::Method;

use crate::connection::Connection;
use call::Call;
pub(crate) use limits::MOVE_TIME;
pub use server_list::{RunningServer, ServerList};

/// Lifts the limits of a connection if this agent knows the token of a call.
pub(crate) fn authenticate_if_known(connection: &Connection, headers: &HeaderMap) {
    let account = connection.account(&backend::token_header::read(headers).unwrap_or_default());
    if account.flow().is_verified() {
        // The call itself reports a lack of memory.
        drop(connection.authenticate(&account));
    }
}

/// Serves one call.
pub(crate) fn serve(
    method: Method,
    request: Request<RecvStream>,
    respond: SendResponse<Bytes>,
    connection: Arc<Connection>,
) -> impl Future<Output = ()> {
    let (head, body) = request.into_parts();
    let mut call = Call::new(connection, &head.headers, body, respond);
    async move {
        let started = Instant::now();
        let shared = Arc::clone(&call.shared);
        let lifetime =
            if method == Method::WatchServers { Lifetime::Stream } else { Lifetime::Brief };
        let work = Work::new(Endpoint("gRPC", method.path()), lifetime);
        let describe = || {
            let (path, client) = (method.path().to_owned(), Some(call.connection.address()));
            let user_agent = headers::user_agent(&head.headers);
            let entry =
                AuditEntry { method: "POST", path, verified_path: None, client, user_agent };
            (call.token.clone(), entry)
        };
        let audit = AuditRecord::begin(shared.audit.as_ref(), &shared.acl_resolver, describe).await;
        let admitted = Box::pin(admit(method, &work, &mut call, &head.headers)).await;
        let entrance = Entrance::Grpc(headers::traceparent(&head.headers));
        // A stream must not keep the head.
        drop(head);
        let (controller, caller) = (shared.backend.admission(), call.account.flow().clone());
        let mut observation = Observation::begin(controller, entrance, caller, &work, audit);
        let context =
            RequestContext { source: call.connection.source(), ..RequestContext::default() };
        let ended = match admitted {
            Ok(()) => observation.run(context, std::pin::pin!(handle(method, &mut call))).await,
            Err(status) if method == Method::Features => {
                Box::pin(watch::features_if_deleted(&mut call, status)).await
            }
            Err(status) => Err(status),
        };
        let status = ended.err().unwrap_or_else(|| Status::ok(""));
        timer(method).inspect(|timer| timer.since(started));
        if method == Method::Logout {
            observation.set_accessor(&call.accessor);
        }
        let outcome = match status.code() {
            Code::Ok => Outcome::Served(200),
            // The end of a watch only moves its client, as after the restart of another server.
            Code::ResourceExhausted if lifetime == Lifetime::Stream => Outcome::Served(429),
            code => Outcome::Failed(http_status(code)),
        };
        observation.end(outcome, &[]);
        call.end(status);
    }
}

/// Checks the token and the metadata of a call, and reserves its memory.
async fn admit(
    method: Method,
    work: &Work,
    call: &mut Call,
    headers: &HeaderMap,
) -> Result<(), Status> {
    // The requests of these two methods contain their credentials.
    if !matches!(method, Method::Login | Method::Logout) {
        call.identify().await?;
        call.connection.authenticate(&call.account)?;
    }
    for name in ["x-consul-namespace", "x-consul-partition"] {
        let values = headers.get_all(name).into_iter();
        call::check_tenancy(values.map(|value| value.to_str().unwrap_or(name)))?;
    }
    let is_watch = method == Method::WatchServers;
    let bytes =
        if is_watch { limits::WATCH_BYTES.saturating_sub(REQUEST_OVERHEAD_BYTES) } else { 0 };
    let admission = Admission::new(&call.account, work, Decoding::unneeded(bytes)).await;
    call.memory = admission.map_err(call::status)?.memory;
    Ok(())
}

/// Runs a method. The futures are boxed, so that a stream does not keep the size of the largest.
async fn handle(method: Method, call: &mut Call) -> Result<(), Status> {
    match method {
        Method::Features => Box::pin(watch::features(call)).await,
        Method::WatchServers => Box::pin(watch::servers(call)).await,
        Method::Bootstrap => Box::pin(bootstrap::parameters(call)).await,
        Method::Login => Box::pin(login::login(call)).await,
        Method::Logout => Box::pin(login::logout(call)).await,
        Method::Dns => Box::pin(dns::query(call)).await,
    }
}

/// Returns the timer of a method; `None` for a stream.
fn timer(method: Method) -> Option<&'static Timer> {
    macro_rules! of {
        ($name:literal) => {{
            static TIMER: Timer = Timer::with_labels("api.grpc", &[("method", $name)]);
            Some(&TIMER)
        }};
    }
    match method {
        Method::Features => of!("GetSupportedDataplaneFeatures"),
        Method::Bootstrap => of!("GetEnvoyBootstrapParams"),
        Method::Login => of!("Login"),
        Method::Logout => of!("Logout"),
        Method::Dns => of!("Query"),
        Method::WatchServers => None,
    }
}

/// Returns the HTTP status that corresponds to a result.
fn http_status(code: Code) -> u16 {
    match code {
        Code::Ok => 200,
        Code::InvalidArgument | Code::FailedPrecondition => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::DeadlineExceeded => 408,
        Code::ResourceExhausted => 429,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        _ => 500,
    }
}
