//! Docker checks: run a program in a container through the Docker API and evaluate its exit status
//! like a script check.
//!
//! A check sends three requests to the daemon's socket: create an exec instance, start it (the
//! response is its output), and inspect its exit status.

use bytes::Bytes;
use client::dial::{DialError, TargetError, Wire, dial, dial_unix, split};
use client::fetch::{self, FetchError};
use client::http1::{Driver, send_once};
use http::header::{CONTENT_TYPE, HOST};
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use model::Json;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::outcome::Outcome;
use super::output::Tail;
use super::script::status_of;

/// Default address of the Docker daemon; `DOCKER_HOST` overrides it.
pub const HOST_DEFAULT: &str = "unix:///var/run/docker.sock";
/// Maximum size of a response in bytes, except for output.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// Header size of a chunk of output: stream, three zeros, length.
const PIECE_HEAD_BYTES: usize = 8;

/// Failure of one of the three requests of a check.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error(transparent)]
    Invalid(#[from] http::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error(transparent)]
    Body(#[from] FetchError),
    #[error("status code {0}: {1}")]
    Status(u16, String),
    #[error("unexpected response: {0}")]
    Json(#[from] serde_json::Error),
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Created {
    id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Ended {
    exit_code: i64,
}

/// Runs the program once.
pub async fn run(host: &str, container: &str, args: &[String], limit: usize) -> Outcome {
    match execute(host, container, args, limit).await {
        Ok(outcome) => outcome,
        Err((step, error)) => {
            let output = format!("{step} exec failed for container {container}: {error}");
            Outcome::of_error(output)
        }
    }
}

/// Sends the three requests. An error comes with the name of its step.
async fn execute(
    host: &str,
    container: &str,
    args: &[String],
    limit: usize,
) -> Result<Outcome, (&'static str, RequestError)> {
    let daemon = Daemon { host };
    let create = json!({ "AttachStdin": false, "AttachStdout": true, "AttachStderr": true, "Tty": false, "Cmd": args });
    let path = format!("/containers/{}/exec", escaped(container));
    let created = daemon.send_request(Method::POST, &path, create).await;
    let Created { id } = created.map_err(|error| ("create", error))?;

    let start = json!({ "Detach": false, "Tty": false });
    let output = daemon.output(&format!("/exec/{}/start", escaped(&id)), start, limit).await;
    let output = output.map_err(|error| ("start", error))?;

    let path = format!("/exec/{}/json", escaped(&id));
    let ended = daemon.send_request(Method::GET, &path, Json::Null).await;
    let Ended { exit_code } = ended.map_err(|error| ("inspect", error))?;
    let code = i32::try_from(exit_code).ok();
    Ok(Outcome::new(status_of(code), output.into_noted_text()).with_exit_code(code))
}

/// Percent-encodes a container name for use in a URL path. Valid container IDs and names do not
/// change.
fn escaped(name: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(name, ESCAPED).to_string()
}

struct Daemon<'a> {
    host: &'a str,
}

impl Daemon<'_> {
    async fn connect(&self) -> Result<Box<dyn Wire>, RequestError> {
        if let Some(path) = self.host.strip_prefix("unix://") {
            return Ok(Box::new(dial_unix(path.as_ref()).await?));
        }
        let address = self.host.split_once("://").map_or(self.host, |(_, address)| address);
        let (host, port) = split(address.trim_end_matches('/'))?;
        Ok(Box::new(dial(host, port).await?))
    }

    /// Sends one request. The connection is closed when the handle is dropped.
    async fn send(
        &self,
        method: Method,
        path: &str,
        body: &Json,
    ) -> Result<(Response<Incoming>, Driver), RequestError> {
        let stream = self.connect().await?;
        let bytes = if body.is_null() { Bytes::new() } else { Bytes::from(body.to_string()) };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, "docker")
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(bytes))?;
        let (response, driver) = send_once(stream, request, None).await?;
        if response.status().is_success() {
            return Ok((response, driver));
        }
        let status = response.status().as_u16();
        let body = fetch::read(response.into_body(), RESPONSE_BYTES_MAX).await.unwrap_or_default();
        Err(RequestError::Status(status, String::from_utf8_lossy(&body).trim().to_owned()))
    }

    async fn send_request<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Json,
    ) -> Result<T, RequestError> {
        let (response, _driver) = self.send(method, path, &body).await?;
        Ok(serde_json::from_slice(&fetch::read(response.into_body(), RESPONSE_BYTES_MAX).await?)?)
    }

    async fn output(&self, path: &str, body: Json, limit: usize) -> Result<Tail, RequestError> {
        let (response, _driver) = self.send(Method::POST, path, &body).await?;
        let mut body = response.into_body();
        let mut pieces = ChunkDecoder::default();
        let mut tail = Tail::new(limit);
        while let Some(frame) = body.frame().await {
            if let Ok(data) = frame?.into_data() {
                pieces.take(&data, &mut tail);
            }
        }
        Ok(tail)
    }
}

/// Decoder that removes the chunk headers from a stream received in arbitrary pieces.
#[derive(Debug, Default)]
struct ChunkDecoder {
    head: Vec<u8>,
    left: usize,
}

impl ChunkDecoder {
    fn take(&mut self, mut data: &[u8], tail: &mut Tail) {
        while !data.is_empty() {
            if self.left > 0 {
                let (now, later) = data.split_at(self.left.min(data.len()));
                tail.push(now);
                self.left -= now.len();
                data = later;
                continue;
            }
            let (now, later) = data.split_at((PIECE_HEAD_BYTES - self.head.len()).min(data.len()));
            self.head.extend_from_slice(now);
            data = later;
            if let [_, _, _, _, length @ ..] = self.head.as_slice()
                && let Ok(length) = <[u8; 4]>::try_from(length)
            {
                self.left = u32::from_be_bytes(length) as usize;
                self.head.clear();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_are_decoded_however_they_arrive() {
        let stream = b"\x01\0\0\0\0\0\0\x03one\x02\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\x03two";
        for step in 1..stream.len() {
            let mut pieces = ChunkDecoder::default();
            let mut tail = Tail::new(100);
            for chunk in stream.chunks(step) {
                pieces.take(chunk, &mut tail);
            }
            assert_eq!(tail.into_text(), "onetwo", "in steps of {step}");
        }
    }

    #[test]
    fn names_do_not_change_the_path() {
        assert_eq!(escaped("web_1.a-b"), "web_1.a-b");
        assert_eq!(escaped("../x?y"), "..%2Fx%3Fy");
    }
}
