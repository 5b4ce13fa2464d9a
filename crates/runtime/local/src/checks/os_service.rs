//! OS service checks: the state of a unit according to the service manager. Supports Linux with
//! systemd (`systemctl is-active`).

use std::time::Duration;

use model::Status;

use super::outcome::Outcome;
use super::script::execute;

/// Maximum size of the output in bytes. Normally it is one word.
const RESPONSE_BYTES_MAX: usize = 256;

/// Runs the check once.
pub async fn run(program: &str, service: &str, timeout: Duration) -> Outcome {
    let args: Vec<String> = [program, "is-active", "--", service].map(str::to_owned).to_vec();
    match execute(&args, timeout, RESPONSE_BYTES_MAX).await {
        Ok(ended) => {
            let text = ended.output.into_text();
            let state = text.trim();
            Outcome::new(status_of(state), format!("OS service {service}: {state}"))
        }
        Err(reason) => Outcome::new(Status::Critical, format!("OS service {service}: {reason}")),
    }
}

/// Returns the status for a unit state. Transitional states are warnings.
fn status_of(state: &str) -> Status {
    match state {
        "active" => Status::Passing,
        "activating" | "deactivating" | "reloading" | "refreshing" | "maintenance" => {
            Status::Warning
        }
        _ => Status::Critical,
    }
}
