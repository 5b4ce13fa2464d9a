//! Data of a Secret, with a checksum that detects manual changes.

use std::collections::BTreeMap;

use kube_support::hash::hash;
use operator_api::cluster_ref::TOKEN_KEY;
use serde_json::json;

/// Key of the checksum in a Secret, which detects manual changes.
const SEAL: &str = "hash";

pub(super) type Data = BTreeMap<String, String>;

/// Adds a checksum, which detects manual changes.
pub(super) fn sealed(mut data: Data) -> Data {
    data.remove(SEAL);
    let seal = hash(&json!(data));
    data.insert(SEAL.to_owned(), seal);
    data
}

/// Reports whether the operator has written the data.
pub(super) fn is_sealed(data: &Data) -> bool {
    data.contains_key(SEAL)
}

/// Reports whether the data matches its checksum. Data without a checksum was created by others and
/// is valid, unless it has a token that is no UUID.
pub(super) fn is_intact(data: &Data) -> bool {
    data.get(SEAL).is_none_or(|seal| sealed(data.clone()).get(SEAL) == Some(seal))
        && data.get(TOKEN_KEY).is_none_or(|token| is_uuid(token.trim()))
}

/// Reports whether the servers accept a text as the secret of a new token.
pub(super) fn is_uuid(text: &str) -> bool {
    text.parse::<uuid::fmt::Hyphenated>().is_ok()
}
