//! Sameness groups: clusters in which services with the same name are considered the same service.

use model::{EntryKind, Json};
use state::View;

use super::graph::text;

/// Returns the peers of a group in order. An empty name stands for the local cluster. An unknown group has no members.
pub(crate) fn members(view: &View, group: &str) -> Vec<String> {
    let Some(entry) = view.config_entry(EntryKind::SamenessGroup, group) else { return Vec::new() };
    let members = entry.fields.get("Members").and_then(Json::as_array).into_iter().flatten();
    let members = members.map(|member| text(member, "Peer").to_owned());
    let includes_local = entry.fields.get("IncludeLocal").and_then(Json::as_bool).unwrap_or_default();
    let local = includes_local.then(String::new);
    local.into_iter().chain(members.filter(|peer| !includes_local || !peer.is_empty())).collect()
}
