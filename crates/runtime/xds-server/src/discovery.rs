//! Admission of a discovery stream. No request is read before its token is checked. A token that
//! was deleted or has lost its permissions gets a short stream within the limits for callers
//! without a token.

use std::sync::Arc;

use acl::{Level, Resource};
use budget::Class;
use bytes::Bytes;
use h2::server::SendResponse;
use http::Request;
use model::{ErrorReason, Token};
use server::request::acl::ProxyPermission;
use tonic::{Code, Status};
use xds::discovery::DeltaDiscoveryRequest;
use xds::limits::{
    NODE_BYTES_MAX, REQUEST_BYTES_MAX, REQUEST_FIELDS_MAX, STREAM_BYTES, STREAMS_MAX,
};

use crate::connection::Connection;
use crate::deleted::Cause;
use crate::grpc::{self, Limited};
use crate::{XdsContext, deleted, refusal, stream};

/// The method for discovery.
const DELTA: &str =
    "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";
/// Its older variant.
const STATE_OF_THE_WORLD: &str =
    "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";

/// The requests of a proxy.
pub(crate) type Requests = grpc::Requests<DeltaDiscoveryRequest>;

impl Limited for DeltaDiscoveryRequest {
    const BYTES_MAX: usize = REQUEST_BYTES_MAX;
    const FIELDS_MAX: usize = REQUEST_FIELDS_MAX;
    /// The first field describes the proxy.
    const NESTED_BYTES_MAX: Option<(u32, usize)> = Some((1, NODE_BYTES_MAX));
}

/// Token of a call that is served.
enum Credential {
    Valid(Token),
    /// A token that was deleted, or that may write no service, with the usual refusal.
    Refused {
        token: Token,
        cause: Cause,
        status: Status,
    },
}

/// Checks a call by its path and token.
async fn authenticate(shared: &XdsContext, path: &str, token: Token) -> Result<Credential, Status> {
    match path {
        DELTA => {}
        STATE_OF_THE_WORLD => {
            let text = "only incremental discovery is supported: set api_type to DELTA_GRPC";
            return Err(Status::new(Code::Unimplemented, text));
        }
        _ => return Err(Status::new(Code::Unimplemented, "unknown method")),
    }
    let caller = match shared.acl_resolver.caller(&token).await {
        Ok(caller) => caller,
        Err(error) => {
            let is_deleted = error.reason == ErrorReason::UnknownToken
                && deleted::is_confirmed(shared, &token).await;
            let status = refusal(error);
            return if is_deleted {
                Ok(Credential::Refused { token, cause: Cause::Deleted, status })
            } else {
                Err(status)
            };
        }
    };
    if !caller.allows_some(Resource::Service, Level::Write) {
        let status = refusal(caller.lacks(Resource::Service, "", Level::Write));
        // A proxy without a token gets here when the default policy becomes `deny`.
        let cause = Cause::Lacks(ProxyPermission::AnyService);
        return Ok(Credential::Refused { token, cause, status });
    }
    Ok(Credential::Valid(token))
}

/// Serves one call.
pub(crate) fn serve(
    request: Request<h2::RecvStream>,
    respond: SendResponse<Bytes>,
    admits_new: bool,
    connection: Arc<Connection>,
) -> impl Future<Output = ()> {
    let (head, body) = request.into_parts();
    let shared = Arc::clone(&connection.port.shared);
    let sent = backend::token_header::read(&head.headers);
    let is_default = sent.is_none() && shared.acl_resolver.is_enabled();
    let token = sent.unwrap_or_else(|| shared.acl_resolver.tokens().default_token());
    let inbox = connection.receive(body, &token);
    // Boxed, so that the stream does not keep the headers.
    let authenticated =
        Box::pin(async move { authenticate(&shared, head.uri.path(), token).await });
    async move {
        let shared = &connection.port.shared;
        let token = match authenticated.await {
            Ok(Credential::Valid(token)) => Ok(token),
            Ok(Credential::Refused { token, cause, status }) => {
                tracing::info!(target: "agent::xds", cause = status.message(), "refused the stream of a proxy");
                let account = connection.account(&token);
                let requests = Requests::new(inbox, &account);
                let Some(mut responses) = grpc::accept(respond) else { return };
                let served =
                    deleted::serve(shared, &token, cause, &account, requests, &mut responses);
                let status = Box::pin(served).await.err().unwrap_or(status);
                return responses.end(&status);
            }
            Err(status) => Err(status),
        };
        let included = connection.included_stream.try_acquire();
        let admitted = token.and_then(|token| {
            let account = connection.account(&token);
            let reserve = || account.try_reserve(Class::Stream, STREAM_BYTES);
            let memory = included.is_err().then(reserve).transpose().map_err(grpc::exhausted)?;
            connection.authenticate(&account)?;
            let permit = connection.port.streams.try_acquire().map_err(|_| {
                Status::resource_exhausted(format!(
                    "this agent already serves {STREAMS_MAX} proxies"
                ))
            })?;
            if shared.leaf_certificates.is_full_for(&token) {
                return Err(Status::resource_exhausted(
                    "this agent can keep no further certificate",
                ));
            }
            Ok((token, account, (memory, permit)))
        });
        let (token, account, _held) = match admitted {
            Ok(admitted) => admitted,
            Err(status) => {
                tracing::info!(target: "agent::xds", cause = status.message(), "refused the stream of a proxy");
                if status.code() == Code::ResourceExhausted && included.is_ok() {
                    connection.abandon();
                }
                return grpc::refuse(respond, status);
            }
        };
        if let Some(responses) = grpc::accept(respond) {
            let requests = Requests::new(inbox, &account);
            stream::serve(shared, token, is_default, account, admits_new, (requests, responses))
                .await;
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use xds::discovery::Node;

    use super::*;

    #[test]
    fn a_request_cannot_expand_when_it_is_decoded() {
        let code = |names: usize, id: usize| {
            let request = DeltaDiscoveryRequest {
                resource_names_subscribe: vec![String::new(); names],
                node: Some(Node { id: "a".repeat(id), ..Node::default() }),
                ..DeltaDiscoveryRequest::default()
            };
            grpc::decode::<DeltaDiscoveryRequest>(request.encode_to_vec().into())
                .map_or_else(|status| status.code(), |_| Code::Ok)
        };
        assert_eq!(code(REQUEST_FIELDS_MAX - 1, 100), Code::Ok);
        assert_eq!(code(REQUEST_FIELDS_MAX, 100), Code::InvalidArgument);
        assert_eq!(code(0, NODE_BYTES_MAX), Code::InvalidArgument);
    }
}
