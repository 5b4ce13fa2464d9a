//! Shared registrations, and the results of the checks that the cluster runs.

use model::HealthCheck;

use super::catalog::apply_register;
use crate::outcome::Outcome;
use crate::shared_command::{CheckChange, CheckEffect, Share};
use crate::tables::Draft;

pub(super) fn apply_share(draft: &mut Draft, index: u64, share: &Share) -> Outcome {
    let (registration, dropped) = draft.tables.expand(share);
    Outcome::from_result(draft.joining_once(index, |draft| {
        let result = apply_register(draft, index, registration);
        for check in dropped.iter().filter(|_| result.is_ok()) {
            draft.delete_check(index, &share.node, check);
        }
        result
    }))
}

pub(super) fn apply_changes(draft: &mut Draft, index: u64, changes: Vec<CheckChange>) -> Outcome {
    draft.joining_once(index, |draft| {
        for CheckChange { node, check_id, modify_index, effect } in changes {
            let stored = draft.tables.check(&node, &check_id);
            let Some(stored) = stored.filter(|it| it.modify_index == modify_index) else {
                continue;
            };
            let stored = HealthCheck::clone(stored);
            match effect {
                CheckEffect::Health(status, output) => {
                    draft
                        .put_result(index, HealthCheck { status: status.into(), output, ..stored });
                }
                CheckEffect::Output(output) => {
                    draft.put_result(index, HealthCheck { output, ..stored });
                }
                CheckEffect::Deregister => {
                    if stored.service_id.is_empty() {
                        draft.delete_check(index, &node, &stored.check_id);
                    } else {
                        draft.delete_service(index, &node, &stored.service_id);
                    }
                    draft.prune_shared_node(index, &node);
                }
            }
        }
    });
    Outcome::Bool(true)
}
