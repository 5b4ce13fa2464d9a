//! Sameness groups: clusters in which services with the same name are considered the same service.

use model::entry::SamenessGroup;
use state::View;

/// Returns the peers of a group in order. An empty name stands for the local cluster. An unknown
/// group has no members.
pub(crate) fn members(view: &View, group: &str) -> Vec<String> {
    let Some(group) = view.entry::<SamenessGroup>(group) else { return Vec::new() };
    let members = group.members.iter().map(|member| member.peer.clone());
    let includes_local = group.include_local;
    let local = includes_local.then(String::new);
    local.into_iter().chain(members.filter(|peer| !includes_local || !peer.is_empty())).collect()
}
