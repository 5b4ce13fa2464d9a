//! Validation of node and service metadata. Error messages use Consul's wording, which mentions
//! nodes in both cases.

use crate::TextMap;

/// Maximum number of metadata pairs of a node or service.
pub const META_PAIRS_MAX: usize = 64;
/// Maximum length of a key in bytes.
pub const META_KEY_MAX: usize = 128;
/// Maximum length of a value in bytes.
pub const META_VALUE_MAX: usize = 512;
/// Prefix of reserved keys.
const RESERVED: &str = "consul-";

/// Error in metadata. `Display` is the message for clients.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMeta {
    /// There are too many pairs.
    #[error("Node metadata cannot contain more than {META_PAIRS_MAX} key/value pairs")]
    TooMany,
    /// A pair is invalid.
    #[error("Couldn't load metadata pair ('{key}', '{value}'): {reason}")]
    Pair {
        /// Key of the pair.
        key: String,
        /// Value of the pair.
        value: String,
        /// Violated rule.
        reason: String,
    },
}

/// Validates metadata.
///
/// # Errors
/// If there are too many pairs, or for the first invalid one.
pub fn validate_meta(meta: &TextMap) -> Result<(), InvalidMeta> {
    if meta.len() > META_PAIRS_MAX {
        return Err(InvalidMeta::TooMany);
    }
    for (key, value) in meta {
        if let Some(reason) = invalid_pair(key, value) {
            return Err(InvalidMeta::Pair { key: key.clone(), value: value.clone(), reason });
        }
    }
    Ok(())
}

fn invalid_pair(key: &str, value: &str) -> Option<String> {
    Some(if key.is_empty() {
        "Key cannot be blank".to_owned()
    } else if !key.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-')
    {
        "Key contains invalid characters".to_owned()
    } else if key.len() > META_KEY_MAX {
        format!("Key is too long (limit: {META_KEY_MAX} characters)")
    } else if key.starts_with(RESERVED) {
        format!("Key prefix '{RESERVED}' is reserved for internal use")
    } else if value.len() > META_VALUE_MAX {
        format!("Value is too long (limit: {META_VALUE_MAX} characters)")
    } else {
        return None;
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(key: &str, value: &str) -> Option<String> {
        let meta = [(key.to_owned(), value.to_owned())].into();
        validate_meta(&meta).err().map(|error| error.to_string())
    }

    #[test]
    fn each_rule_has_its_words() {
        let pair = |key: &str, value: &str, reason: &str| {
            Some(format!("Couldn't load metadata pair ('{key}', '{value}'): {reason}"))
        };
        assert_eq!(refusal("key_1-A", "any value"), None);
        assert_eq!(refusal("", "v"), pair("", "v", "Key cannot be blank"));
        assert_eq!(refusal("a b", "v"), pair("a b", "v", "Key contains invalid characters"));
        let long = "k".repeat(129);
        assert_eq!(
            refusal(&long, "v"),
            pair(&long, "v", "Key is too long (limit: 128 characters)")
        );
        assert_eq!(
            refusal("consul-x", "v"),
            pair("consul-x", "v", "Key prefix 'consul-' is reserved for internal use")
        );
        let long = "v".repeat(513);
        assert_eq!(
            refusal("k", &long),
            pair("k", &long, "Value is too long (limit: 512 characters)")
        );
    }

    #[test]
    fn there_is_space_for_64_pairs() {
        let pairs = |count: usize| -> TextMap {
            (0..count).map(|at| (at.to_string(), String::new())).collect()
        };
        assert_eq!(validate_meta(&pairs(64)), Ok(()));
        assert_eq!(validate_meta(&pairs(65)), Err(InvalidMeta::TooMany));
    }
}
