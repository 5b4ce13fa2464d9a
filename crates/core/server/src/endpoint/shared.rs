//! Shared registrations for the agent API of a server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::agentless::List;
use state::View;

use crate::request::Rows;

/// Returns the shared instances or checks that belong to an address or have one of the IDs.
pub(super) fn rows(view: &View, list: List, address: &str, ids: &BTreeSet<String>) -> Rows {
    match list {
        List::Services => {
            let named = ids.iter().flat_map(|id| view.shared_instances_with(id));
            let found = view.shared_instances_of_address(address).chain(named);
            let sorted = BTreeMap::from_iter(found.map(|it| {
                ([&*it.service.service, &*it.node.node, &*it.service.id].map(str::to_lowercase), it)
            }));
            Rows::Health(Arc::new(sorted.into_values().map(|it| it.row()).collect()))
        }
        List::Checks => {
            let named = ids.iter().flat_map(|id| view.shared_checks_with(id));
            let found = view.shared_checks_of_address(address).chain(named);
            let sorted = BTreeMap::from_iter(found.map(|it| ((&it.node, &it.check_id), it)));
            Rows::Checks(sorted.into_values().cloned().collect())
        }
    }
}
