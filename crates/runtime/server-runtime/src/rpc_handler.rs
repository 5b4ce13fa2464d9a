//! Decoding of the calls on port 8300, and their dispatch to the server.

use std::sync::Arc;

use backend::pipeline::{
    Admission, Decoding, Entrance, Lifetime, Observation, Outcome, Work, busy,
};
use budget::limits::REQUEST_OVERHEAD_BYTES;
use budget::meter::Endpoint;
use budget::{Account, Class, RequestContext, Source};
use bytes::Bytes;
use model::ErrorReason;
use rpc::calls::Reply;
use rpc::frame::ConnectionKind;
use rpc::message::{self, Method};
use serde::Serialize;
use serde::de::DeserializeOwned;
use server::request::{Action, ErrorKind, Priority, RequestError};

use crate::server::Server;

/// RPC handler of a server. Clones share it.
#[derive(Clone)]
pub struct RpcHandler(pub Arc<Server>);

impl rpc::calls::Handler for RpcHandler {
    fn account(&self, head: &[u8], source: Source) -> Account {
        self.0.account_of_call(head, source)
    }

    fn note_misdirected_raft(&self) {
        *self.0.misdirected_raft.lock() = Some(tokio::time::Instant::now());
    }

    fn note_shed_connection(&self) {
        self.0.sessions.note_overload();
    }

    fn has_server_at(&self, address: std::net::IpAddr) -> bool {
        self.0.directory().has_server_at(address)
    }

    fn is_authenticated(&self, head: &[u8]) -> bool {
        self.0.is_call_authenticated(head)
    }

    fn confirm(&self, head: &[u8]) -> impl Future<Output = rpc::calls::Verdict> + Send {
        self.0.confirm_call(head)
    }

    fn is_for_servers(&self, method: u8) -> bool {
        Method::from_byte(method).is_some_and(Method::is_for_servers)
    }

    fn handle(
        &self,
        connection_kind: ConnectionKind,
        method: u8,
        payload: Bytes,
    ) -> rpc::calls::ResponseFuture {
        let server = self.0.clone();
        let method = Method::from_byte(method);
        Box::pin(async move {
            match (connection_kind, method) {
                (
                    ConnectionKind::Requests,
                    Some(
                        method @ (Method::Request
                        | Method::Forwarded
                        | Method::Relayed
                        | Method::Across
                        | Method::ToPrimary),
                    ),
                ) => respond(&server, method, &payload).await.unwrap_or_else(failure),
                (ConnectionKind::Probes | ConnectionKind::Requests, Some(Method::Ping)) => {
                    message::pong(server.availability(), &payload).into()
                }
                (ConnectionKind::Requests, Some(Method::Offer)) => {
                    // A flood of requests must not keep a cluster from forming.
                    let offer =
                        message::decode_bounded(&payload).map_err(|error| unreadable(&error));
                    message::encode(&offer.map(|offer| server.handle_offer(&offer))).into()
                }
                (ConnectionKind::Requests, Some(Method::Pull)) => {
                    Box::pin(answer(&server, &payload, |pull| server.pull(pull)))
                        .await
                        .unwrap_or_else(failure)
                }
                (ConnectionKind::Requests, Some(Method::Push)) => {
                    Box::pin(answer(&server, &payload, |push| server.push(push)))
                        .await
                        .unwrap_or_else(failure)
                }
                (ConnectionKind::AutoConfig, Some(Method::AutoConfig)) => {
                    Box::pin(answer(&server, &payload, |it| server.configure_client(it)))
                        .await
                        .unwrap_or_else(failure)
                }
                (
                    ConnectionKind::Entries
                    | ConnectionKind::Heartbeats
                    | ConnectionKind::Snapshots,
                    Some(method),
                ) => server.raft().inbound().handle(method, payload).await.into(),
                (_, _) => {
                    let error = RequestError::new(
                        ErrorKind::BadRequest,
                        "invalid request: unknown RPC method",
                    );
                    failure(error.with_reason(ErrorReason::Unsupported))
                }
            }
        })
    }
}

/// Waits until a call may be decoded. Returns an error if this server is too small for it.
async fn admit(account: &Account, payload: &[u8]) -> Result<Decoding, RequestError> {
    message::call_limit().check("the request", payload.len())?;
    Decoding::admit(account, message::decoded_bytes(payload)).await
}

/// Decodes and executes a call that does not block, when there is memory for it.
async fn answer<T: DeserializeOwned, R: Serialize, F: Future<Output = Result<R, RequestError>>>(
    server: &Server,
    payload: &[u8],
    execute: impl FnOnce(T) -> F,
) -> Result<Reply, RequestError> {
    let account = server.account_of_call(payload, RequestContext::current().source);
    // Chunks of snapshots and first calls of agents are only admitted, and have no records.
    let work = Work::new(Endpoint("RPC", "transfer"), Lifetime::Brief);
    let admission = Admission::new(&account, &work, admit(&account, payload).await?).await?;
    let response = match message::decode_bounded(payload) {
        Ok(call) => execute(call).await,
        Err(error) => Err(unreadable(&error)),
    };
    Ok(Reply {
        payload: message::encode(&response),
        memory: admission.into_response(account.flow()),
    })
}

/// Executes an encoded request when there is memory for it.
async fn respond(server: &Server, method: Method, payload: &Bytes) -> Result<Reply, RequestError> {
    let context = RequestContext::current();
    let account = server.account_of_call(payload, context.source);
    let decoding = admit(&account, payload).await?;
    let (request, trace) = match message::decode_request(payload) {
        Ok(decoded) => decoded,
        Err(error) => {
            let memory =
                account.try_reserve(Class::Response, REQUEST_OVERHEAD_BYTES).map_err(busy)?;
            return Ok(Reply { memory, ..failure(unreadable(&error)) });
        }
    };
    let (mut work, can_repeat) = (Work::of(&request.action), request.action.describe().can_repeat);
    if context.is_background && matches!(request.action, Action::Read(..)) {
        work.priority = Priority::Background;
    }
    let entrance = match method {
        Method::Forwarded | Method::Relayed => Entrance::Forwarded(trace),
        _ => Entrance::Rpc(trace),
    };
    let observation =
        Observation::begin(account.controller(), entrance, account.flow().clone(), &work, None);
    let admission = match Admission::new(&account, &work, decoding).await {
        Ok(admission) => admission,
        Err(error) => {
            observation.end(Outcome::of(Some(&error)), &[]);
            return Err(error);
        }
    };
    // A traced payload ends with the caller's span, which must not reach the leader.
    let encoded = trace.is_none().then_some(payload);
    let response = {
        let call = std::pin::pin!(async {
            match method {
                Method::Relayed => Box::pin(server.call_relayed(request)).await,
                Method::Forwarded => server.call_forwarded(request).await,
                Method::Across | Method::ToPrimary => {
                    server.call_across(request, method == Method::ToPrimary).await
                }
                _ => server.call_encoded(request, encoded).await,
            }
        });
        observation.run(context, std::pin::pin!(admission.unless_shed(call))).await
    };
    observation.end(Outcome::of(response.as_ref().err()), &[]);
    let payload = message::encode_brief(&response).unwrap_or_else(|| {
        account.run_expensive_now(|| message::encode_response(can_repeat, &response))
    });
    Ok(Reply { payload, memory: admission.into_response(account.flow()) })
}

fn unreadable(cause: &message::DecodeError) -> RequestError {
    let reason =
        if cause.is_unknown_variant() { ErrorReason::Unsupported } else { ErrorReason::Other };
    RequestError::new(ErrorKind::BadRequest, format!("invalid request: {cause}"))
        .with_reason(reason)
}

fn failure(error: RequestError) -> Reply {
    message::encode(&Err::<(), _>(error)).into()
}
