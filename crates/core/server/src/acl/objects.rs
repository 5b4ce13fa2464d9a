//! Permissions for the objects of a write set. The match is exhaustive, so a new kind of object
//! needs a line here.

use acl::Level::{Read, Write};
use acl::Resource::{Mesh, Node, Query, Service, Session};
use state::{Command, View};
pub use state::{NODE_MAINTENANCE, NodeContents, Object, SERVICE_MAINTENANCE_PREFIX, WriteSet};

use super::guard::Caller;
use super::{mesh, registration};
use crate::request::RequestError;

/// End of the names under which the operator registers the exports of a cluster set.
const CLUSTER_SET_SUFFIX: &str = ".clusterset";

/// Authorizes a change of a service. A rule for the prefix `web` also matches the export of `web`
/// in every Kubernetes namespace, so it is not enough for those.
fn write_service(caller: &Caller, name: &str) -> Result<(), RequestError> {
    caller.require(Service, name, Write)?;
    if !name.to_lowercase().ends_with(CLUSTER_SET_SUFFIX) {
        return Ok(());
    }
    caller.require(Mesh, "", Write).map_err(|mut error| {
        error.message.push_str(" (needed for the exports of a Kubernetes cluster set)");
        error
    })
}

/// Authorizes all objects of a write.
///
/// # Errors
/// Returns `Permission denied` with the first missing permission, or Consul's error for an unknown
/// object.
pub fn authorize(caller: &Caller, objects: &WriteSet) -> Result<(), RequestError> {
    if caller.is_unrestricted() {
        return Ok(());
    }
    objects.iter().try_for_each(|object| match object {
        Object::Node(node) => caller.require(Node, &**node, Write),
        Object::Deregistered(node, _) | Object::UnknownInstance(node, _) | Object::UnknownCheck(node, _)
            if caller.allows(Node, &**node, Write) =>
        {
            Ok(())
        }
        Object::Service(service) | Object::Deregistered(_, service) => write_service(caller, service),
        Object::UnknownInstance(_, id) => Err(RequestError::not_registered("service", id)),
        Object::UnknownCheck(_, id) => Err(RequestError::not_registered("check", id)),
        Object::OrphanedCheck(check, id) => Err(RequestError::failed(format!("Unknown service '{id}' for check '{check}'"))),
        Object::Session(node) => caller.require(Session, &**node, Write),
        Object::PreparedQuery(name) => caller.require(Query, name, Write),
        Object::QueryTemplate(prefix) if caller.allows_prefix(Query, prefix.as_bytes(), Write) => Ok(()),
        Object::QueryTemplate(prefix) => {
            let mut error = caller.lacks(Query, prefix, Write);
            error.message.push_str(" (a template needs it for all names with this prefix)");
            Err(error)
        }
        Object::ConfigEntry(kind, name) => mesh::entry(caller, *kind, name, Write),
        Object::ProxyCode => caller.require(Mesh, "", Write).map_err(|mut error| {
            error.message.push_str(
                " (needed for EnvoyExtensions, envoy_*_json, AccessLogs.Path, and a LocalBindSocketPath without .sock)",
            );
            error
        }),
        Object::MeshPod => caller.require(Mesh, "", Write).map_err(|mut error| {
            error.message.push_str(" (needed for the metadata of a Kubernetes pod in the mesh)");
            error
        }),
        Object::RevealedService(service) => caller.require(Service, &**service, Read),
        Object::RevealedNode(node) => caller.require(Node, &**node, Read),
        Object::UsedId | Object::FreeId => Ok(()),
    })
}

/// Authorizes a command on a view and encodes it for the log. It is only applied while this
/// decision still holds.
///
/// # Errors
/// See [`authorize`].
pub fn encode_authorized(
    view: &View,
    caller: &Caller,
    command: &Command,
) -> Result<Vec<u8>, RequestError> {
    if caller.is_unrestricted() {
        return Ok(command.encode());
    }
    let objects = authorized_objects(view, caller, command)?;
    Ok(view.authorization(caller.accessor(), objects).encode(command))
}

/// Returns the write set of a command, if the caller may change it.
pub(crate) fn authorized_objects(
    view: &View,
    caller: &Caller,
    command: &Command,
) -> Result<WriteSet, RequestError> {
    let objects = view.write_set(command);
    if registration::applies_to(command) {
        registration::authorize(caller, &objects, view)?;
    } else {
        authorize(caller, &objects)?;
    }
    Ok(objects)
}
