//! Settings of a server, which apply while it is the leader.

use std::time::Duration;

use model::agentless::TargetRules;

/// Settings for shared registrations, and for the checks that the cluster runs.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Accept new shared registrations. Existing ones are checked in any case.
    pub shares_services: bool,
    /// Run the checks of external nodes, and validate new ones.
    pub runs_external_checks: bool,
    /// Time after which a failed shared instance without its own limit is removed; zero for never.
    pub deregister_after: Duration,
    /// Allowed targets.
    pub targets: TargetRules,
    /// Half-life of the penalty for flapping checks; zero disables damping.
    pub flap_half_life: Duration,
    /// Shortest time between two writes of an output without a change of the status.
    pub output_interval: Duration,
    /// Maximum size of a stored output, in bytes.
    pub output_bytes_max: usize,
}
