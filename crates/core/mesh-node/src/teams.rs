//! The form `team-LABEL--NAME` of the services of a team. The operator assigns these names, and
//! proxies recognize them.

/// Start of the names of all teams.
pub const START: &str = "team-";
/// End of the label of a team.
pub const SEPARATOR: &str = "--";

/// Returns the label of the team in a service name, in lower case; `None` for other services.
#[must_use]
pub fn team_of(service: &str) -> Option<String> {
    Some(service.to_lowercase().strip_prefix(START)?.split_once(SEPARATOR)?.0.to_owned())
}
