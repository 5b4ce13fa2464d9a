//! Methods of `Catalog` and `Health` that need more than a row.

use backend::audited;
use model::{Deregistration, ErrorReason, Registration, ServiceName};
use server::input;
use server::request::{Form, Query, RequestError, Write};
use telemetry::audit::AuditedObject;

use super::{Task, read, rows, write};
use crate::args::{Args, Read, invalid};
use crate::reply::Shape;

pub(super) fn register(args: &mut Args<'_>) -> Read<Task> {
    let mut registration: Registration = args.parse(&[])?;
    args.audit(|| audited::of_registration(&registration));
    input::refuse_peer("PeerName", args.text("PeerName")?)?;
    input::accept_registration(&mut registration)?;
    write(registration.into(), Shape::Done)
}

pub(super) fn deregister(args: &mut Args<'_>) -> Read<Task> {
    let deregistration: Deregistration = args.parse(&[])?;
    args.audit(|| [audited::of_deregistration(&deregistration)]);
    input::refuse_peer("PeerName", args.text("PeerName")?)?;
    Ok(Task::Deregister(deregistration))
}

/// Returns the name of a service, and the tags that its instances must have.
fn selection(args: &mut Args<'_>) -> Read<(ServiceName, Vec<String>)> {
    let service: ServiceName = args.required("ServiceName")?;
    args.audit(|| [AuditedObject::new("service", "get", &service, "")]);
    let tags = if args.flag("TagFilter")? { args.parsed("ServiceTags")? } else { Vec::new() };
    Ok((service, tags))
}

pub(super) fn instances(args: &mut Args<'_>) -> Read<Task> {
    let query = match args.text("ServiceAddress")? {
        "" => {
            let ((service, tags), near, meta) = (selection(args)?, args.near()?, args.meta()?);
            if args.flag("Connect")? {
                Query::MeshNodes { service, tags, near, meta }
            } else {
                Query::ServiceNodes { service, tags, near, meta }
            }
        }
        address => Query::ServicesByAddress { address: address.to_owned() },
    };
    rows(args, query, "ServiceNodes")
}

/// Since Consul 1.19, agents leave it to the servers to remove the unhealthy instances.
pub(super) fn health(args: &mut Args<'_>) -> Read<Task> {
    let ((service, tags), near, meta) = (selection(args)?, args.near()?, args.meta()?);
    // Without these fields, the caller would get other instances than it asks for.
    if !args.text("SamenessGroup")?.is_empty() {
        return Err(invalid("sameness groups are a Consul Enterprise feature"));
    }
    if args.flag("APIGateway")? {
        let text = "the servers run Concord, which does not find the API gateways of a service \
                    (APIGateway): query the service of the gateway itself";
        return Err(RequestError::failed(text).with_reason(ErrorReason::Unsupported));
    }
    let (passing, shape) = match args.number::<i64>("HealthFilterType")? {
        0 => (false, Shape::Rows("Nodes")),
        1 => (false, Shape::WithoutCritical),
        2 => (true, Shape::Rows("Nodes")),
        other => return Err(invalid(format_args!("unknown HealthFilterType {other}"))),
    };
    let query = match (args.flag("Connect")?, args.flag("Ingress")?) {
        (true, _) => Query::MeshHealth { service, tags, passing, near, meta },
        (false, true) => Query::IngressHealth { service, tags, passing, near, meta },
        (false, false) => Query::ServiceHealth { service, tags, passing, near, meta },
    };
    read(args, query, Form::Rows, shape)
}

pub(super) fn update_coordinate(args: &mut Args<'_>) -> Read<Task> {
    // A missing vector would become the origin.
    if args.nested("Coord")?.list("Vec")?.is_empty() {
        return Err(invalid("the coordinate has no Vec"));
    }
    write(Write::Coordinate(args.parse(&[])?), Shape::Done)
}
