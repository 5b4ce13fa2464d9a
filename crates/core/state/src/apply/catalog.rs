//! Registrations and deregistrations. A registration is validated completely before anything is
//! written.

use crate::outcome::Rejection;
use model::{Deregistration, HealthCheck, NodeService, Registration, VIRTUAL_ADDRESS_TAG};

use crate::tables::{Draft, NodePlan, Tables};
use crate::{Instance, View};

impl View {
    /// Returns whether a registration is valid and would change nothing.
    #[must_use]
    pub fn has_registration(&self, registration: &Registration) -> bool {
        let tables = &self.tables;
        let mut checks = registration.check.iter().chain(&registration.checks);
        matches!(tables.plan_node(registration), Ok(NodePlan::Keep))
            && registration.service.iter().all(|it| tables.has_service(&registration.node, it))
            && checks.all(|check| {
                check_check(tables, registration, check, false).is_ok()
                    && tables.has_check(check.clone())
            })
    }
}

impl Tables {
    /// Returns whether [`Draft::put_service`] would change nothing.
    pub(crate) fn has_service(&self, node: &str, service: &NodeService) -> bool {
        let Some(Instance { service: stored, .. }) =
            self.instance(node, &service.id).map(AsRef::as_ref)
        else {
            return false;
        };
        if service.mesh_destination().is_none() {
            return stored.is_same_definition(service);
        }
        // The state adds the virtual address, which stays the same while it has instances.
        stored.tagged_addresses.get(VIRTUAL_ADDRESS_TAG).is_some_and(|address| {
            let mut service = service.clone();
            service.tagged_addresses.insert(VIRTUAL_ADDRESS_TAG.to_owned(), address.clone());
            stored.is_same_definition(&service)
        })
    }

    /// Returns whether [`Draft::put_check`] would change nothing.
    pub(crate) fn has_check(&self, mut check: HealthCheck) -> bool {
        self.complete_check(&mut check);
        self.check(&check.node, &check.check_id).is_some_and(|it| it.is_same_definition(&check))
    }
}

/// Applies a registration completely or not at all. Returns the error message for the client if it
/// fails.
pub(crate) fn apply_register(
    draft: &mut Draft,
    index: u64,
    mut registration: Registration,
) -> Result<bool, Rejection> {
    let plan = draft.tables.plan_node(&registration)?;
    let renamed_from = match &plan {
        NodePlan::Put { renamed_from } => renamed_from.as_ref(),
        NodePlan::Keep => None,
    };
    check_service(&registration)?;
    let checks: Vec<HealthCheck> = registration
        .check
        .take()
        .into_iter()
        .chain(std::mem::take(&mut registration.checks))
        .collect();
    for check in &checks {
        check_check(&draft.tables, &registration, check, renamed_from.is_some())?;
    }
    if let NodePlan::Put { renamed_from } = &plan {
        draft.put_node(index, &registration, renamed_from.as_ref());
    }
    if let Some(service) = registration.service.take() {
        draft.put_service(index, &registration.node, service);
    }
    draft.joining_once(index, |draft| {
        for check in checks {
            draft.put_check(index, check);
        }
    });
    Ok(true)
}

fn check_service(registration: &Registration) -> Result<(), Rejection> {
    match &registration.service {
        Some(service) if service.id.is_empty() || service.service.is_empty() => {
            Err(Rejection::Invalid(
                "failed inserting service: failed inserting service: object missing primary index"
                    .to_owned(),
            ))
        }
        _ => Ok(()),
    }
}

fn check_check(
    tables: &Tables,
    registration: &Registration,
    check: &HealthCheck,
    is_renamed: bool,
) -> Result<(), Rejection> {
    let node = &registration.node;
    if check.node != *node {
        return Err(Rejection::Invalid(format!(
            "check node \"{}\" does not match node \"{node}\"",
            check.node
        )));
    }
    if check.check_id.is_empty() {
        return Err(Rejection::Invalid(format!(
            "failed inserting check: failed inserting check: object missing primary index on node \"{node}\""
        )));
    }
    let service_id = &check.service_id;
    let comes_along = registration
        .service
        .as_ref()
        .is_some_and(|service| service.id.eq_ignore_ascii_case(service_id));
    // A renamed node loses the services and checks of its old name, but keeps the services and
    // checks of its new name.
    let exists = tables
        .instance(node, service_id)
        .is_some_and(|instance| !is_renamed || instance.node.id != registration.id);
    if service_id.is_empty() || comes_along || exists {
        Ok(())
    } else {
        Err(Rejection::Conflict(format!(
            "failed inserting check: Missing service registration on node \"{node}\""
        )))
    }
}

/// Applies a deregistration. Unknown objects are ignored.
pub(crate) fn apply_deregister(draft: &mut Draft, index: u64, deregistration: &Deregistration) {
    let node = &deregistration.node;
    if !deregistration.service_id.is_empty() {
        draft.delete_service(index, node, &deregistration.service_id);
    } else if !deregistration.check_id.is_empty() {
        draft.delete_check(index, node, &deregistration.check_id);
    } else {
        draft.delete_node(index, node);
    }
    draft.prune_shared_node(index, node);
}
