//! Changes of all instances, from the server-sent events of `/v1/health/services?stream`.

use std::time::Duration;

use bytes::Bytes;
use model::{CheckServiceNode, format_duration};
use serde::Deserialize;
use tokio::time::timeout;

use crate::error::Error;
use crate::query::Target;
use crate::transport::{Client, Method};

/// Time without data after which a stream is broken. Agents send a comment every 15 seconds.
const SILENCE_MAX: Duration = Duration::from_secs(40);
/// Maximum size of one event, in bytes.
const EVENT_BYTES_MAX: usize = 16 << 20;

/// Identity of an instance in a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct InstanceName {
    /// Name of the service.
    pub service: String,
    /// Name of the node.
    pub node: String,
    /// ID of the instance.
    #[serde(rename = "ServiceID")]
    pub id: String,
}

/// Event of a stream of instances.
#[derive(Clone, Debug, PartialEq)]
pub enum InstanceEvent {
    /// All instances follow, and replace the known ones.
    Reset,
    /// An instance is new or has changed.
    Put(CheckServiceNode),
    /// An instance is gone, or the token can no longer read it.
    Delete(InstanceName),
    /// The events so far add up to a complete result.
    Current,
}

impl Client {
    /// Passes all instances and then their changes to `handle`, beginning with
    /// [`InstanceEvent::Reset`]. `pairs` are parameters such as `peer` and `filter`.
    ///
    /// # Errors
    /// Returns the reason for the end of the stream.
    pub async fn follow_instances(
        &self,
        pairs: &[(&str, &str)],
        mut handle: impl FnMut(InstanceEvent),
    ) -> Result<std::convert::Infallible, Error> {
        let target = Target::new("/v1/health/services").key("stream");
        let url = pairs.iter().fold(target, |target, (key, value)| target.pair(key, value)).text();
        let silent = |_| Error::TimedOut {
            verb: "Get",
            url: url.clone(),
            limit: format_duration(SILENCE_MAX),
        };
        let start = async { self.start(Method::Get, &url, Bytes::new()).await?.ok().await };
        let mut body = timeout(SILENCE_MAX, start).await.map_err(silent)??;
        handle(InstanceEvent::Reset);
        let mut frame = Vec::new();
        while let Some(chunk) = timeout(SILENCE_MAX, body.chunk()).await.map_err(silent)?? {
            for line in chunk.split_inclusive(|byte| *byte == b'\n') {
                frame.extend_from_slice(line);
                if frame.len() > EVENT_BYTES_MAX {
                    return Err(body.broken("an event is too large"));
                }
                if frame.ends_with(b"\n\n") {
                    let event = parse(&String::from_utf8_lossy(&std::mem::take(&mut frame)));
                    event.map_err(|cause| body.broken(&cause))?.into_iter().for_each(&mut handle);
                }
            }
        }
        Err(body.broken("the agent closed the stream"))
    }
}

/// Parses an event; `None` for a comment.
fn parse(frame: &str) -> Result<Option<InstanceEvent>, String> {
    let field = |name: &str| frame.lines().find_map(|line| line.strip_prefix(name));
    let (Some(event), Some(data)) = (field("event: "), field("data: ")) else { return Ok(None) };
    let parsed = match event {
        "put" => serde_json::from_str(data).map(InstanceEvent::Put),
        "delete" => serde_json::from_str(data).map(InstanceEvent::Delete),
        "reset" => Ok(InstanceEvent::Reset),
        "current" => Ok(InstanceEvent::Current),
        _ => return Err(format!("{event}: {data}")),
    };
    parsed.map(Some).map_err(|error| format!("invalid event {event}: {error}"))
}
