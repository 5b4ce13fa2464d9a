//! Limits of the decoder. `serde_json` limits the nesting to 128 levels.

/// Maximum number of characters of one name in a path.
pub const NAME_CHARACTERS_MAX: usize = 64;

/// Number of lists and objects that any text may contain. An empty object has two bytes, but can
/// become a struct with a thousand.
pub const CONTAINERS_MAX: usize = 32_768;

/// Length for which a text may contain one further list or object, in bytes.
pub const BYTES_PER_CONTAINER: usize = 64;

/// Number of elements and fields that count as one list or object.
pub const ITEMS_PER_CONTAINER: usize = 4;
