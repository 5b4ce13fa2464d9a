//! `/debug/pprof/`: profiles of this agent for `go tool pprof`.

use std::time::Duration;

use http::{HeaderValue, StatusCode};
use telemetry::profile::{self, DURATION_MAX};

use super::extract::{Call, parse_u64};
use super::reply::{Failure, HttpResult, Reply};

/// Default duration of a CPU profile in seconds.
const CPU_SECONDS: u64 = 30;

const INDEX: &str = "profile    CPU time by thread (?seconds=30)
heap       resident memory by mapping
cmdline    flags of the agent, without their values

The profiles have no call stacks. For those, use perf or heaptrack.
";

/// Returns the command line without the values of flags, which can be tokens, keys and passwords.
fn command_line(words: impl Iterator<Item = String>) -> String {
    let is_flag = |word: &str| {
        word.starts_with('-') && word.chars().all(|c| c == '-' || c.is_ascii_lowercase())
    };
    let shown = |(at, word): (usize, String)| match word.split_once('=') {
        Some((flag, _)) if is_flag(flag) => format!("{flag}=hidden"),
        None if at < 2 || is_flag(&word) => word,
        _ => "hidden".to_owned(),
    };
    words.enumerate().map(shown).collect::<Vec<_>>().join("\0")
}

fn seconds(call: &Call<'_>) -> Result<Duration, Failure> {
    let seconds = match call.query.text("seconds") {
        "" => CPU_SECONDS,
        text => parse_u64(text)
            .map_err(|error| Failure::bad_request(format!("Invalid seconds: {error}")))?,
    };
    let duration = Duration::from_secs(seconds.max(1));
    if duration > DURATION_MAX {
        let max = DURATION_MAX.as_secs();
        return Err(Failure::bad_request(format!("Invalid seconds: the maximum is {max}")));
    }
    Ok(duration)
}

/// `GET /debug/pprof/:name`
pub async fn handle(call: &Call<'_>) -> HttpResult {
    let is_debug = call.state.agent.debug_config.lock()["EnableDebug"] == true;
    if !is_debug && !call.state.acl_resolver.is_enabled() {
        let text = "Profiles need enable_debug = true, or ACLs and a token with operator:read";
        return Err(Failure::new(StatusCode::UNAUTHORIZED, text));
    }
    let bytes = match call.path_suffix {
        b"" => return Ok(Reply::text(StatusCode::OK, INDEX)),
        b"cmdline" => {
            let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
            return Ok(Reply::text(StatusCode::OK, command_line(words)));
        }
        b"profile" => profile::cpu(seconds(call)?).await,
        b"heap" => profile::memory(),
        _ => {
            return Err(Failure::new(
                StatusCode::NOT_FOUND,
                format!("Unknown profile. Available profiles:\n{INDEX}"),
            ));
        }
    };
    let bytes = bytes.map_err(|error| {
        Failure::internal(format!("cannot read /proc for the profile: {error}"))
    })?;
    let reply = Reply::text(StatusCode::OK, bytes);
    Ok(reply.with_header(
        http::header::CONTENT_TYPE,
        HeaderValue::from_static("application/octet-stream"),
    ))
}
