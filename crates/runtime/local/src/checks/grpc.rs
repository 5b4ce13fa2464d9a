//! gRPC checks: call `grpc.health.v1.Health/Check`; only SERVING passes.

use bytes::{Bytes, BytesMut};
use client::dial::{CheckTls, split};
use h2::client::SendRequest;
use http::{HeaderMap, Request};
use model::Status;
use prost::Message;
use tokio_util::task::AbortOnDropHandle;

use super::outcome::Outcome;
use crate::GrpcProbe;

/// Maximum size of a response in bytes. Valid responses have four.
const RESPONSE_BYTES_MAX: usize = 4096;
/// Maximum size of the response headers in bytes.
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// Serving states by number.
const STATES: [&str; 4] = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];
/// gRPC status codes by number.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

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
        Ok(1) => {
            Outcome { status: Status::Passing, output: format!("gRPC check {target}: success") }
        }
        Ok(state) => {
            let state = STATES.get(state as usize).copied().unwrap_or("UNKNOWN");
            Outcome {
                status: Status::Critical,
                output: format!("gRPC {target} serving status: {state}"),
            }
        }
        Err(output) => Outcome { status: Status::Critical, output },
    }
}

fn unavailable(reason: &str) -> String {
    format!("rpc error: code = Unavailable desc = {reason}")
}

fn closed(error: impl std::fmt::Display) -> String {
    unavailable(&format!("connection closed: {error}"))
}

/// Connects and returns the serving state. Errors use the wording of Go's gRPC client.
async fn send_request(probe: &GrpcProbe, tls: &CheckTls) -> Result<u64, String> {
    let (address, service) = probe.target.split_once('/').unwrap_or((&probe.target, ""));
    let dial_error = |reason: String| {
        let reason =
            if reason.starts_with("address ") { format!("dial tcp: {reason}") } else { reason };
        unavailable(&format!(
            "connection error: desc = \"transport: Error while dialing {reason}\""
        ))
    };
    let (host, port) = split(address).map_err(dial_error)?;
    let stream = tls.connect(host, port, probe.tls.as_ref(), true).await.map_err(dial_error)?;
    let mut builder = h2::client::Builder::new();
    builder.max_header_list_size(HEADER_BYTES_MAX).enable_push(false);
    let (sender, connection) = builder.handshake(stream).await.map_err(closed)?;
    let _driver = AbortOnDropHandle::new(tokio::spawn(async move {
        // The request reports the error.
        let _ = connection.await;
    }));
    let scheme = if probe.tls.is_some() { "https" } else { "http" };
    let request = grpc::request(&format!("{scheme}://{address}/grpc.health.v1.Health/Check"))
        .header("user-agent", "Consul Health Check")
        .body(())
        .map_err(|error| unavailable(&error.to_string()))?;
    exchange(sender, request, &HealthCheckRequest { service: service.to_owned() }).await
}

async fn exchange(
    sender: SendRequest<Bytes>,
    request: Request<()>,
    message: &HealthCheckRequest,
) -> Result<u64, String> {
    let mut sender = sender.ready().await.map_err(closed)?;
    let (response, mut body) = sender.send_request(request, false).map_err(closed)?;
    body.send_data(grpc::encode(message), true).map_err(closed)?;
    let response = response.await.map_err(closed)?;
    if response.status() != 200 {
        let code = response.status().as_u16();
        return Err(format!(
            "rpc error: code = Unknown desc = the server answered with HTTP status {code}"
        ));
    }
    check_status(response.headers())?;
    let mut body = response.into_body();
    let mut reply = BytesMut::new();
    while let Some(data) = body.data().await {
        let data = data.map_err(closed)?;
        if reply.len() + data.len() > RESPONSE_BYTES_MAX {
            return Err(
                "rpc error: code = ResourceExhausted desc = the response is too long".to_owned()
            );
        }
        body.flow_control().release_capacity(data.len()).map_err(closed)?;
        reply.extend_from_slice(&data);
    }
    if let Some(trailers) = body.trailers().await.map_err(closed)? {
        check_status(&trailers)?;
    }
    let malformed = "rpc error: code = Internal desc = the answer is not a HealthCheckResponse";
    serving_state(reply).ok_or_else(|| malformed.to_owned())
}

/// Returns the error in headers or trailers.
fn check_status(headers: &HeaderMap) -> Result<(), String> {
    grpc::check_status(headers).map_err(|grpc::CallError { code, message }| {
        format!("rpc error: code = {} desc = {message}", CODES.get(code).unwrap_or(&"Unknown"))
    })
}

/// Decodes the state in a response body. Returns `None` unless the body is exactly one valid message.
fn serving_state(mut body: BytesMut) -> Option<u64> {
    let message = grpc::take_message(&mut body, RESPONSE_BYTES_MAX).ok()??;
    let response = HealthCheckResponse::decode(message).ok()?;
    body.is_empty().then_some(response.status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_valid_message_has_a_state() {
        let state = |bytes: &[u8]| serving_state(bytes.into());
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
        ] {
            assert_eq!(state(wrong), None, "{wrong:?}");
        }
    }

    proptest::proptest! {
        #[test]
        fn no_response_causes_a_panic(bytes in proptest::collection::vec(0u8.., 0..40)) {
            let _ = serving_state(bytes[..].into());
        }
    }
}
