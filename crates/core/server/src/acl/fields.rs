//! Fields that all ACL objects have: the syntax of IDs and names, and the hash.

use aws_lc_rs::digest::{SHA256, digest};
use model::Blob;
use model::valid::is_uuid;
use serde::Serialize;

use crate::request::RequestError;

/// Returns an error if an ID is not a UUID, with the text of Consul's state store.
pub(super) fn check_id(kind: &str, id: &str) -> Result<(), RequestError> {
    if is_uuid(id) {
        Ok(())
    } else {
        Err(RequestError::failed(format!(
            "failed acl {kind} lookup: index error: UUID must be 36 characters"
        )))
    }
}

pub(super) fn is_name(text: &str, longest: usize) -> bool {
    let fits = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    !text.is_empty() && text.len() <= longest && text.chars().all(fits)
}

/// Returns whether a text can name a policy. It can have one slash, as in `team/read`.
pub(super) fn is_policy_name(text: &str) -> bool {
    !text.starts_with('/') && is_name(&text.replacen('/', "-", 1), 128)
}

/// Validates the name of a policy that is not built in.
pub(super) fn check_policy_name(name: &str) -> Result<(), RequestError> {
    let cause = if name.starts_with("builtin/") {
        "The prefix 'builtin/' is reserved"
    } else if !is_policy_name(name) {
        "Use at most 128 letters, digits, '-' and '_', and at most one '/' after the first of them"
    } else {
        return Ok(());
    };
    Err(RequestError::failed(format!("Invalid Policy: invalid Name. {cause}")))
}

/// Returns whether a text is a valid name of a service or node identity: lower case, starting and
/// ending with a letter or digit.
pub(super) fn is_identity(text: &str) -> bool {
    is_name(text, 256)
        && !text.chars().any(|c| c.is_ascii_uppercase())
        && !text.starts_with(['-', '_'])
        && !text.ends_with(['-', '_'])
}

/// Returns a hash of the user-defined fields, which allows clients to detect changes.
pub(super) fn fingerprint(value: &impl Serialize) -> Blob {
    let bytes =
        serde_json::to_vec(value).expect("the model serializes into memory without failing");
    Blob::new(digest(&SHA256, &bytes).as_ref().to_vec())
}
