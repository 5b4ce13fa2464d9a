//! `/v1/agent`: the contacted agent, its members, services and checks.

mod authorize;

mod central;
mod checks;
mod context;
mod keys;
mod membership;
mod metrics;
mod owner;
mod services;
pub(crate) mod shared;
#[cfg(test)]
mod tests;
mod views;

pub use checks::{checks, deregister_check, register_check, set_check, update_check};
pub use context::{AgentContext, Identity, StatGroups};
pub use membership::{force_leave, join, leave, members, reload, self_view, version};
pub use metrics::{host, log_level, metrics, metrics_stream, monitor, set_log_level};
pub use owner::change_owner;
pub use services::{
    deregister_service, maintenance, register_service, service, service_health_by_id,
    service_health_by_name, service_maintenance, services,
};

pub(crate) use checks::CheckUpdate;
use http::StatusCode;
use local::{LocalError, ServiceSpec};

use super::decode::{definition, read};
use super::extract::{Call, parse_bool};
use super::reply::{Failure, HttpResult, Reply};

impl From<LocalError> for Failure {
    fn from(error: LocalError) -> Self {
        let status =
            StatusCode::from_u16(error.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let failure = Self::new(status, error.to_string());
        match error {
            LocalError::Unauthorized(cause) | LocalError::Unconfirmed(cause) => {
                failure.caused_by(cause)
            }
            _ => failure,
        }
    }
}

/// Decodes a body as a service definition and as a check definition, for fuzzing.
pub fn read_definitions(body: &[u8]) {
    if let Ok(body) = lenient::Node::parse(body) {
        let _ = definition::<ServiceSpec>(&body);
        let _ = definition::<local::CheckSpec>(&body);
    }
    let _ = read::<CheckUpdate>(body);
}

/// Returns the empty response to a successful change.
fn done() -> HttpResult {
    Ok(Reply::empty(StatusCode::OK))
}

/// Returns the response to a changed registration, after it was written to the catalog if the
/// servers are reachable, so that subsequent reads of the catalog include it.
async fn registered(call: &Call<'_>) -> HttpResult {
    call.state.agent.local.wait_for_sync().await;
    done()
}

/// Returns the path after the pattern as text; may be empty.
fn tail_text(call: &Call<'_>) -> String {
    String::from_utf8_lossy(call.path_suffix).into_owned()
}

/// Parses `?enable` of the maintenance endpoints.
fn enable_of(call: &Call<'_>) -> Result<bool, Failure> {
    let text =
        call.query.get("enable").ok_or_else(|| Failure::bad_request("Missing value for enable"))?;
    parse_bool(text)
        .ok_or_else(|| Failure::bad_request(format!("Invalid value for enable: {text:?}")))
}
