//! `/v1/catalog`.

use std::sync::Arc;

use filter::Filter;
use model::{
    CheckId, Deregistration, HealthCheck, NodeName, NodeService, NodeServices, Registration,
    ServiceId, ServiceInstance, TextMap,
};
use state::{Instance, View};

use super::matching::{TagSelection, has_meta};
use crate::filter_rows::{NodeServiceRow, ServiceInstanceRow};
use crate::request::{RequestError, Rows};

pub(super) fn flat(instance: &Arc<Instance>) -> ServiceInstance {
    ServiceInstance { node: Arc::clone(&instance.node), service: Arc::clone(&instance.service) }
}

pub(super) fn service_nodes<'a>(
    instances: impl Iterator<Item = &'a Arc<Instance>>,
    tags: &[String],
    meta: &TextMap,
    filter: Option<&Filter>,
    limit: usize,
) -> Rows {
    let tags = TagSelection::all(tags);
    let wanted = |instance: &&Arc<Instance>| {
        tags.matches(&instance.service.tags)
            && has_meta(instance.node.meta.as_ref(), meta)
            && filter.is_none_or(|filter| filter.matches(&ServiceInstanceRow(&flat(instance))))
    };
    Rows::ServiceNodes(instances.filter(wanted).take(limit).map(flat).collect())
}

fn node_with_services<'a>(
    view: &View,
    name: &NodeName,
    instances: impl Iterator<Item = &'a Arc<Instance>>,
    filter: Option<&Filter>,
) -> Option<NodeServices> {
    let node = Arc::clone(view.node(name)?);
    let wanted = |instance: &&Arc<Instance>| {
        filter.is_none_or(|filter| filter.matches(&NodeServiceRow(&instance.service)))
    };
    let by_id =
        |instance: &Arc<Instance>| (instance.service.id.to_string(), Arc::clone(&instance.service));
    Some(NodeServices { node, services: instances.filter(wanted).map(by_id).collect() })
}

pub(super) fn node_services<'a>(
    view: &View,
    name: &NodeName,
    instances: impl Iterator<Item = &'a Arc<Instance>>,
    filter: Option<&Filter>,
) -> Rows {
    Rows::NodeServices(node_with_services(view, name, instances, filter))
}

pub(super) fn node_dump(view: &View, name: &NodeName) -> Rows {
    let services = node_with_services(view, name, view.instances_on(name), None);
    Rows::NodeDump(
        services.map(|services| (services, view.checks_on(name).map(Arc::clone).collect())),
    )
}

pub(super) fn nodes_by_address(view: &View, address: &str) -> Rows {
    Rows::Nodes(view.nodes_at(address).map(Arc::clone).collect())
}

pub(super) fn services_by_address(view: &View, address: &str) -> Rows {
    let mut found = Vec::from_iter(view.instances_at(address).map(flat));
    found.sort_by_cached_key(|it| it.service.service.to_lowercase());
    Rows::ServiceNodes(found)
}

/// Validates a registration and sets derived fields.
pub(super) fn prepare_register(
    given: &Registration,
    datacenter: &str,
) -> Result<Registration, RequestError> {
    if given.node.is_empty() {
        return Err(RequestError::failed("Must provide node"));
    }
    if given.address.is_empty() && !given.skip_node_update {
        return Err(RequestError::failed("Must provide address if SkipNodeUpdate is not set"));
    }
    check_uuid(&given.id)?;
    let mut registration = given.clone();
    if registration.datacenter.is_empty() {
        datacenter.clone_into(&mut registration.datacenter);
    }
    if let Some(service) = &mut registration.service {
        prepare_service(service)?;
    }
    let checks =
        registration.check.take().into_iter().chain(std::mem::take(&mut registration.checks));
    registration.checks = checks.map(|check| prepare_check(check, &given.node)).collect();
    Ok(registration)
}

pub(super) fn check_uuid(id: &str) -> Result<(), RequestError> {
    let is_group_end = |at: usize| matches!(at, 8 | 13 | 18 | 23);
    if id.is_empty() {
        return Ok(());
    }
    if id.len() != 36 {
        return Err(RequestError::failed("Bad node ID: uuid string is wrong length"));
    }
    if id.bytes().enumerate().any(|(at, byte)| is_group_end(at) && byte != b'-') {
        return Err(RequestError::failed("Bad node ID: uuid is improperly formatted"));
    }
    match id.bytes().enumerate().find(|(at, byte)| !is_group_end(*at) && !byte.is_ascii_hexdigit())
    {
        Some((_, byte)) => {
            let rendered = char::from(byte);
            Err(RequestError::failed(format!(
                "Bad node ID: encoding/hex: invalid byte: U+{byte:04X} {rendered:?}"
            )))
        }
        None => Ok(()),
    }
}

fn prepare_service(service: &mut NodeService) -> Result<(), RequestError> {
    prepare_instance(service)?;
    check_mesh(service)
}

/// Validates the fields that all service instances have in common.
pub(super) fn prepare_instance(service: &mut NodeService) -> Result<(), RequestError> {
    service.clear_peer();
    if service.id.is_empty() && !service.service.is_empty() {
        service.id = ServiceId::new(service.service.as_str());
    }
    if !service.id.is_empty() && service.service.is_empty() {
        return Err(RequestError::failed("Must provide service name with ID"));
    }
    if model::valid::is_unspecified(&service.address) {
        return Err(RequestError::failed("Invalid service address"));
    }
    Ok(())
}

fn check_mesh(service: &NodeService) -> Result<(), RequestError> {
    let errors = service.mesh_problems(false);
    if errors.is_empty() { Ok(()) } else { Err(RequestError::failed(model::multi_error(&errors))) }
}

fn prepare_check(mut check: HealthCheck, node: &NodeName) -> HealthCheck {
    name_check(&mut check);
    if check.node.is_empty() || check.node.eq_ignore_ascii_case(node) {
        check.node = node.clone();
    }
    check
}

/// Sets the ID of a check to its name if it has none, and removes what only peerings may set.
pub(super) fn name_check(check: &mut HealthCheck) {
    check.peer_name.clear();
    if check.check_id.is_empty() {
        check.check_id = CheckId::new(&check.name);
    }
}

/// Validates a deregistration.
pub(super) fn prepare_deregister(given: &Deregistration) -> Result<Deregistration, RequestError> {
    if given.node.is_empty() {
        Err(RequestError::failed("Must provide node"))
    } else {
        Ok(given.clone())
    }
}
