//! Texts of errors. A response has no code, so agents search its text for certain phrases.

use model::ErrorReason;
use server::request::{ErrorKind, RequestError};

/// Phrase that makes an agent answer with 429.
const THROTTLED: &str = "RPC rate limit exceeded";

/// Returns whether a phrase states the cause of an error.
type Applies = fn(&RequestError) -> bool;

/// Phrases to which an agent reacts. Errors quote their input, so a phrase can also appear in an
/// error that it does not describe.
const PHRASES: [(&str, Applies); 10] = [
    // The agent turns its own checks off.
    ("ACL support disabled", |it| *it == server::acl::disabled()),
    // The agent repeats the call, even a write.
    ("No cluster leader", |it| it.kind == ErrorKind::NoLeader),
    ("please resubmit call", |_| false),
    ("against a different server", |_| false),
    // The agent forgets a token, or stops repeating a registration.
    ("ACL not found", |it| {
        it.reason.is_token_unknown() || it.reason == ErrorReason::UnknownAclObject
    }),
    ("Permission denied", |it| it.kind == ErrorKind::Denied),
    // The agent takes a deregistration as done.
    ("Unknown service", |it| it.is_not_registered),
    ("Unknown check", |it| it.is_not_registered),
    // The agent answers that a name does not exist.
    ("Query not found", |it| it.kind == ErrorKind::NotFound),
    ("No path to datacenter", |it| it.kind == ErrorKind::NoPath),
];

/// Returns the text for an agent. A phrase that does not apply gets hyphens for its spaces.
pub fn text(error: &RequestError) -> String {
    let mut text = error.message.clone();
    for (phrase, applies) in PHRASES {
        if !applies(error) && text.contains(phrase) {
            text = text.replace(phrase, &phrase.replace(' ', "-"));
        }
    }
    match error.kind {
        ErrorKind::Busy => format!("{THROTTLED}: {text}"),
        // An empty text means success.
        _ if text.is_empty() => "the request has failed".to_owned(),
        _ => text,
    }
}

/// Converts an error that an agent would misread after this method.
pub fn of_method(method: &str, error: RequestError) -> RequestError {
    let is_understood = matches!(error.kind, ErrorKind::Denied | ErrorKind::NoLeader)
        || error == server::acl::disabled();
    match method {
        // The agent would cache the objects as deleted for good, and so drop their denials.
        "ACL.PolicyResolve" | "ACL.RoleResolve" if !is_understood => {
            RequestError::new(ErrorKind::Denied, format!("Permission denied: {error}"))
        }
        // The agent only answers with 404 after this text.
        _ if method.starts_with("ACL.")
            && method.ends_with("Delete")
            && error.kind == ErrorKind::NotFound =>
        {
            server::acl::not_found()
        }
        _ => error,
    }
}

/// Returns the error for a call that a server does not execute because it stops. The agent repeats
/// the call at another server.
pub fn stopping() -> RequestError {
    RequestError::new(ErrorKind::NoLeader, "No cluster leader: this server stops")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_input_never_makes_an_agent_react() {
        for (phrase, _) in PHRASES {
            for kind in
                [ErrorKind::BadRequest, ErrorKind::Failed, ErrorKind::Unknown, ErrorKind::Busy]
            {
                let shown = text(&RequestError::new(kind, format!("invalid name \"{phrase}\"")));
                assert!(!shown.contains(phrase) && shown.contains("invalid name"), "{shown}");
            }
        }
        let denied =
            RequestError::new(ErrorKind::Denied, "Permission denied: ACL support disabled");
        assert_eq!(text(&denied), "Permission denied: ACL-support-disabled");
    }

    #[test]
    fn an_agent_never_caches_a_policy_as_deleted_after_an_overload() {
        let without_caching = |error| of_method("ACL.PolicyResolve", error);
        let overload = RequestError::new(ErrorKind::Busy, "too many requests");
        assert_eq!(text(&without_caching(overload)), "Permission denied: too many requests");
        for kept in [server::acl::disabled(), server::acl::not_found(), stopping()] {
            assert_eq!(without_caching(kept.clone()), kept);
        }
    }

    #[test]
    fn real_causes_keep_their_text() {
        for error in [
            server::acl::disabled(),
            server::acl::not_found(),
            server::acl::not_bootstrapped(),
            RequestError::no_leader(),
            RequestError::no_path(),
            RequestError::not_registered("check", "a"),
            stopping(),
        ] {
            assert_eq!(text(&error), error.message);
        }
    }
}
