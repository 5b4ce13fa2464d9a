//! Creation of sessions. Their destruction is implemented in the tables.

use crate::outcome::Rejection;
use model::{HealthCheck, Session};

use crate::level::Level;
use crate::tables::{Draft, follows_session};

/// Applies the creation of a session. Returns the error message for the client if it fails.
pub(crate) fn apply_create(
    draft: &mut Draft,
    index: u64,
    session: Session,
) -> Result<bool, Rejection> {
    if session.id.is_empty() {
        return Err(Rejection::Invalid("Missing Session ID".to_owned()));
    }
    let tables = &draft.tables;
    if tables.session(&session.id).is_some() {
        // Session IDs are random, so this is a repetition of the same request.
        return Ok(true);
    }
    if tables.node(&session.node).is_none() {
        return Err(Rejection::Unregistered("node"));
    }
    // Such a check is critical until this session exists, and then passes.
    let awaits_session = |check: &HealthCheck| {
        tables.level >= Level::OWN_SESSION_CHECKS
            && follows_session(check)
            && check.definition.session_name == session.name
    };
    for id in session.bound_checks() {
        match tables.check(&session.node, id) {
            None => return Err(Rejection::Conflict(format!("Missing check '{id}' registration"))),
            Some(check) if check.is_critical() && !awaits_session(check) => {
                return Err(Rejection::Conflict(format!(
                    "Check '{id}' is in {} state",
                    check.status
                )));
            }
            Some(_) => {}
        }
    }
    draft.put_session(index, session);
    Ok(true)
}
