//! Limits of the decoder. `serde_json` limits the nesting to 128 levels.

/// Maximum number of characters of one name in a path.
pub const NAME_CHARACTERS_MAX: usize = 64;
