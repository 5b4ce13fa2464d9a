//! Selection of nodes and services by metadata and tags.

use model::TextMap;

/// Returns whether metadata has all given pairs.
pub(super) fn has_meta(meta: Option<&TextMap>, wanted: &TextMap) -> bool {
    wanted.iter().all(|(key, value)| meta.and_then(|meta| meta.get(key)) == Some(value))
}

/// Returns whether the tags include all given ones, ignoring case.
pub(super) fn has_tags(tags: &[String], wanted: &[String]) -> bool {
    wanted.iter().all(|wanted| tags.iter().any(|tag| tag.to_lowercase() == wanted.to_lowercase()))
}
