//! `/debug/pprof/`: profiles of this agent for `go tool pprof`.

use std::time::Duration;

use http::{HeaderValue, StatusCode};
use telemetry::profile::{self, DURATION_MAX, SamplerError};

use super::extract::{Call, parse_u64};
use super::reply::{Answer, Failure, Reply};

/// Default duration of a CPU profile in seconds.
const CPU_SECONDS: u64 = 30;
/// Default duration of a timeline in seconds.
const TIMELINE_SECONDS: u64 = 1;

const INDEX: &str = "profile    CPU time (?seconds=30)
heap       memory in use
goroutine  stacks of all threads (?debug=1 for text)
trace      what each thread computes when (?seconds=1), for https://ui.perfetto.dev
cmdline    command line of the agent
";

impl From<SamplerError> for Failure {
    fn from(error: SamplerError) -> Self {
        Self::internal(error.to_string())
    }
}

fn seconds(call: &Call<'_>, default: u64) -> Result<Duration, Failure> {
    let seconds = match call.query.text("seconds") {
        "" => default,
        text => parse_u64(text).map_err(|error| Failure::bad_request(format!("Invalid seconds: {error}")))?,
    };
    let duration = Duration::from_secs(seconds.max(1));
    if duration > DURATION_MAX {
        let max = DURATION_MAX.as_secs();
        return Err(Failure::bad_request(format!("Invalid seconds: the maximum is {max}")));
    }
    Ok(duration)
}

/// `GET /debug/pprof/:name`
pub async fn handle(call: &Call<'_>) -> Answer {
    let is_debug = call.state.agent.debug_config["EnableDebug"] == true;
    if !is_debug && !call.state.acl_resolver.is_enabled() {
        let text = "Profiles need enable_debug = true, or ACLs and a token with operator:read";
        return Err(Failure::new(StatusCode::UNAUTHORIZED, text));
    }
    let (bytes, kind) = match call.path_suffix {
        b"" => return Ok(Reply::text(StatusCode::OK, INDEX)),
        b"cmdline" => {
            let words: Vec<String> = std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
            return Ok(Reply::text(StatusCode::OK, words.join("\0")));
        }
        b"goroutine" if !matches!(call.query.text("debug"), "" | "0") => {
            return Ok(Reply::text(StatusCode::OK, profile::threads_as_text().await?));
        }
        b"profile" => (profile::cpu(seconds(call, CPU_SECONDS)?).await?, "application/octet-stream"),
        b"heap" => (profile::memory().await?, "application/octet-stream"),
        b"goroutine" => (profile::threads().await?, "application/octet-stream"),
        b"trace" => (profile::timeline(seconds(call, TIMELINE_SECONDS)?).await?, "application/json"),
        _ => return Err(Failure::new(StatusCode::NOT_FOUND, format!("Unknown profile. Available profiles:\n{INDEX}"))),
    };
    let reply = Reply::text(StatusCode::OK, bytes);
    Ok(reply.with_header(http::header::CONTENT_TYPE, HeaderValue::from_static(kind)))
}
