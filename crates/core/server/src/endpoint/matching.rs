//! Selection of nodes and services by metadata and tags.

use model::TextMap;

/// Returns whether metadata has all given pairs.
pub(super) fn has_meta(meta: Option<&TextMap>, wanted: &TextMap) -> bool {
    wanted.iter().all(|(key, value)| meta.and_then(|meta| meta.get(key)) == Some(value))
}

/// Returns whether the tags include all given ones, ignoring case.
pub(super) fn has_tags(tags: &[String], wanted: &[String]) -> bool {
    wanted.iter().all(|wanted| tags.iter().any(|tag| is_same_tag(tag, wanted)))
}

/// Compares tags without regard to case, in a time that only depends on the shorter one.
pub(super) fn is_same_tag(a: &str, b: &str) -> bool {
    a.len().max(b.len()) <= size_of::<char>() * a.len().min(b.len())
        && if a.is_ascii() && b.is_ascii() {
            a.eq_ignore_ascii_case(b)
        } else {
            a.to_lowercase() == b.to_lowercase()
        }
}
