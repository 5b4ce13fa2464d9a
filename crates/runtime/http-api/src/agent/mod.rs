//! `/v1/agent`: the contacted agent, its members, services and checks.

mod authorize;
mod body_schemas;
mod checks;
mod content_hash;
mod context;
mod membership;
mod metrics;
mod services;
#[cfg(test)]
mod tests;
mod views;

pub use checks::{checks, deregister_check, register_check, set_check, update_check};
pub use context::{AgentContext, Identity, StatGroups};
pub use membership::{force_leave, join, leave, members, reload, self_view, version};
pub use metrics::{host, log_level, metrics, metrics_stream, monitor, set_log_level};
pub use services::{
    deregister_service, maintenance, register_service, service, service_health_by_id, service_health_by_name,
    service_maintenance, services,
};

use http::StatusCode;
use local::{LocalError, ServiceSpec};

use super::decode::decode;
use super::extract::{Call, parse_bool};
use super::reply::{Answer, Failure, Reply};

impl From<LocalError> for Failure {
    fn from(error: LocalError) -> Self {
        let status = StatusCode::from_u16(error.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        Self::new(status, error.to_string())
    }
}

/// Decodes a body as a service definition and as a check definition, for fuzzing.
pub fn read_definitions(body: &[u8]) {
    let _ = decode::<ServiceSpec>(body, &body_schemas::SERVICE);
    let _ = decode::<body_schemas::CheckBody>(body, &body_schemas::STANDALONE_CHECK);
    let _ = super::decode::read::<body_schemas::Update>(body);
}

/// Returns the empty response to a successful change.
fn done() -> Answer {
    Ok(Reply::empty(StatusCode::OK))
}

/// Returns the response to a changed registration, after it was written to the catalog if the servers are reachable, so
/// that subsequent reads of the catalog include it.
async fn registered(call: &Call<'_>) -> Answer {
    call.state.agent.local.wait_for_sync().await;
    done()
}

/// Returns the path after the pattern as text; may be empty.
fn tail_text(call: &Call<'_>) -> String {
    String::from_utf8_lossy(call.path_suffix).into_owned()
}

/// Parses `?enable` of the maintenance endpoints.
fn enable_of(call: &Call<'_>) -> Result<bool, Failure> {
    let text = call.query.get("enable").ok_or_else(|| Failure::bad_request("Missing value for enable"))?;
    parse_bool(text).ok_or_else(|| Failure::bad_request(format!("Invalid value for enable: {text:?}")))
}
