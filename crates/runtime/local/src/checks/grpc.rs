//! gRPC checks: call `grpc.health.v1.Health/Check`; only SERVING passes.

use client::dial::{CheckTls, split};
use futures::TryFutureExt as _;
use http::header::{HeaderValue, USER_AGENT};
use http::uri::PathAndQuery;
use http::{Request, Response, Uri};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::TokioIo;
use model::Status;
use prost::Message;
use tokio_util::sync::CancellationToken;
use tonic::Streaming;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic_prost::ProstCodec;

use super::outcome::Outcome;
use crate::GrpcProbe;

/// Maximum size of a response in bytes. Valid responses have four.
const RESPONSE_BYTES_MAX: usize = 4096;
/// Maximum size of the response headers in bytes.
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// Maximum number of bytes that a server can send before they are read.
const WINDOW_BYTES: u32 = 65_535;
/// Serving states by number.
const STATES: [&str; 4] = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];

/// `grpc.health.v1.HealthCheckRequest`.
#[derive(Message)]
struct HealthCheckRequest {
    /// Name of the service; empty for the whole server.
    #[prost(string, tag = "1")]
    service: String,
}

/// `grpc.health.v1.HealthCheckResponse`.
#[derive(Message)]
struct HealthCheckResponse {
    /// Index in [`STATES`].
    #[prost(uint64, tag = "1")]
    status: u64,
}

/// Runs the check once.
pub async fn run(probe: &GrpcProbe, tls: &CheckTls) -> Outcome {
    let target = &probe.target;
    match send_request(probe, tls).await {
        Ok(1) => Outcome::new(Status::Passing, format!("gRPC check {target}: success")),
        Ok(state) => {
            let state = STATES.get(state as usize).copied().unwrap_or("UNKNOWN");
            Outcome::new(Status::Critical, format!("gRPC {target} serving status: {state}"))
        }
        Err(error) => Outcome::new(
            Status::Critical,
            format!("gRPC check {target}: {:?}: {}", error.code(), error.message()),
        ),
    }
}

fn unavailable(reason: impl std::fmt::Display) -> tonic::Status {
    tonic::Status::unavailable(reason.to_string())
}

/// Runs the tasks of a connection until the token is canceled, so that none outlives its check.
#[derive(Clone)]
struct Tasks(CancellationToken);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Tasks {
    fn execute(&self, task: F) {
        tokio::spawn(self.0.clone().run_until_cancelled_owned(task));
    }
}

/// Connects and returns the serving state.
async fn send_request(probe: &GrpcProbe, tls: &CheckTls) -> Result<u64, tonic::Status> {
    let (address, service) = probe.target.split_once('/').unwrap_or((&probe.target, ""));
    let (host, port) = split(address).map_err(unavailable)?;
    let stream = tls.connect(host, port, probe.tls.as_ref(), true).await.map_err(unavailable)?;
    let stop = CancellationToken::new();
    let _stop_tasks = stop.clone().drop_guard();
    let mut builder = http2::Builder::new(Tasks(stop.clone()));
    builder.max_header_list_size(HEADER_BYTES_MAX).initial_stream_window_size(WINDOW_BYTES);
    let (mut sender, connection) =
        builder.handshake(TokioIo::new(stream)).await.map_err(unavailable)?;
    // The request reports the error of the connection.
    tokio::spawn(stop.run_until_cancelled_owned(connection));
    let send = tower::service_fn(move |mut request: Request<Body>| {
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static("Consul Health Check"));
        sender.send_request(request).map_ok(without_details)
    });
    let scheme = if probe.tls.is_some() { "https" } else { "http" };
    let origin: Uri = format!("{scheme}://{address}").parse().map_err(unavailable)?;
    let mut client = Grpc::with_origin(send, origin).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let request = tonic::Request::new(HealthCheckRequest { service: service.to_owned() });
    let path = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
    // `unary` would accept any number of messages.
    let response = client.server_streaming(request, path, ProstCodec::default()).await?;
    serving_state(response.into_inner()).await
}

/// Removes the details of the status from headers and trailers. `tonic` panics if they are invalid.
/// It also takes a status in the headers for the last word, whatever else the response says.
fn without_details(mut response: Response<Incoming>) -> Response<Body> {
    response.headers_mut().remove(tonic::Status::GRPC_STATUS_DETAILS);
    if response.status() != http::StatusCode::OK {
        let failure =
            format!("the server answered with HTTP status {}", response.status().as_u16());
        return tonic::Status::unknown(failure).into_http();
    }
    if response.headers().get(tonic::Status::GRPC_STATUS).is_some_and(|code| code == "0") {
        response.headers_mut().remove(tonic::Status::GRPC_STATUS);
    }
    response.map(|body| {
        Body::new(body.map_frame(|mut frame| {
            if let Some(trailers) = frame.trailers_mut() {
                trailers.remove(tonic::Status::GRPC_STATUS_DETAILS);
            }
            frame
        }))
    })
}

/// Returns the state in a response, which must have exactly one valid message.
async fn serving_state(mut messages: Streaming<HealthCheckResponse>) -> Result<u64, tonic::Status> {
    let malformed = || tonic::Status::internal("the response is not one HealthCheckResponse");
    // The errors of the decoder quote bytes of the body.
    let hide_body = |error: tonic::Status| match error.code() {
        tonic::Code::Internal | tonic::Code::OutOfRange => malformed(),
        _ => error,
    };
    let first = messages.message().await.map_err(hide_body)?;
    match (first, messages.message().await.map_err(hide_body)?) {
        (Some(response), None) => Ok(response.status),
        _ => Err(malformed()),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::FutureExt as _;
    use http_body_util::Full;
    use tonic_prost::ProstDecoder;

    use super::*;

    fn state(bytes: &[u8]) -> Option<u64> {
        let body = Full::new(Bytes::copy_from_slice(bytes));
        let messages = Streaming::new_empty(ProstDecoder::new(Default::default()), body);
        serving_state(messages).now_or_never().expect("the body is complete").ok()
    }

    #[tokio::test]
    async fn a_failure_anywhere_in_the_response_counts() {
        for (http, header, trailer, passes) in
            [(200, None, 0, true), (503, None, 0, false), (200, Some(0), 14, false)]
        {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let probe = GrpcProbe { target: listener.local_addr().unwrap().to_string(), tls: None };
            tokio::spawn(async move {
                let (stream, _) = listener.accept().await.unwrap();
                let mut connection = h2::server::handshake(stream).await.unwrap();
                while let Some(Ok((_, mut respond))) = connection.accept().await {
                    let status = |code: u16| {
                        http::HeaderMap::from_iter([(tonic::Status::GRPC_STATUS, code.into())])
                    };
                    let mut head = Response::builder().status(http).body(()).unwrap();
                    *head.headers_mut() = header.map(status).unwrap_or_default();
                    let mut body = respond.send_response(head, false).unwrap();
                    body.send_data(Bytes::from_static(&[0, 0, 0, 0, 2, 8, 1]), false).unwrap();
                    body.send_trailers(status(trailer)).unwrap();
                }
            });
            let outcome = run(&probe, &crate::checks::tests::tls()).await;
            assert_eq!(outcome.status == Status::Passing, passes, "{}", outcome.output);
        }
    }

    #[test]
    fn only_a_single_valid_message_has_a_state() {
        assert_eq!(state(&[0, 0, 0, 0, 2, 8, 1]), Some(1));
        assert_eq!(state(&[0, 0, 0, 0, 0]), Some(0));
        let unknown_fields = [0, 0, 0, 0, 7, 0x12, 1, b'x', 8, 2, 0x18, 0];
        assert_eq!(state(&unknown_fields), Some(2));
        for wrong in [
            &[][..],
            &[0, 0],
            &[1, 0, 0, 0, 2, 8, 1],
            &[0, 0, 0, 0, 9, 8, 1],
            &[0, 0, 0, 0, 1, 8],
            &[0, 0, 0, 0, 2, 8, 1, 0],
            &[0, 0, 0, 0, 2, 8, 1, 0, 0, 0, 0, 0],
        ] {
            assert_eq!(state(wrong), None, "{wrong:?}");
        }
    }

    proptest::proptest! {
        #[test]
        fn no_response_causes_a_panic(bytes in proptest::collection::vec(0u8.., 0..40)) {
            let _ = state(&bytes);
        }
    }
}
