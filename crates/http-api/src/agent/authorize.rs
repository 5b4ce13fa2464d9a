//! Authorization of changes to local registrations. It allows everything if ACLs are disabled.

use acl::{Level, Resource};
use local::{ServiceSpec, StandaloneCheckSpec};
use model::{CheckId, HealthCheck, ServiceId};
use server::acl::Caller;

use crate::extract::Call;
use crate::reply::Failure;

/// Authorizes registering a service, which requires permission for it and for a service that it replaces.
pub async fn service_register(call: &Call<'_>, spec: &ServiceSpec) -> Result<(), Failure> {
    if !call.state.acl_resolver.is_enabled() {
        return Ok(());
    }
    let caller = call.caller().await?;
    caller.require(Resource::Service, &*spec.name, Level::Write)?;
    let id = if spec.id.is_empty() { spec.name.as_str() } else { spec.id.as_str() };
    match name_of(call, id) {
        Some(old) => Ok(caller.require(Resource::Service, &old, Level::Write)?),
        None => Ok(()),
    }
}

/// Authorizes changing or removing a registered service.
pub async fn service(call: &Call<'_>, id: &ServiceId) -> Result<(), Failure> {
    if !call.state.acl_resolver.is_enabled() {
        return Ok(());
    }
    let caller = call.caller().await?;
    let name = name_of(call, id).ok_or_else(|| Failure::internal(format!("Unknown service {{{:?} {{}}}}", &**id)))?;
    Ok(caller.require(Resource::Service, &name, Level::Write)?)
}

fn name_of(call: &Call<'_>, id: &str) -> Option<String> {
    let local = &call.state.agent.local;
    local.with_registry(|registry| registry.services().get(id).map(|entry| entry.service.service.to_string()))
}

/// Authorizes registering a check, which requires permission for its service or the node, and for a check that it
/// replaces.
pub async fn check_register(call: &Call<'_>, spec: &StandaloneCheckSpec) -> Result<(), Failure> {
    if !call.state.acl_resolver.is_enabled() {
        return Ok(());
    }
    let caller = call.caller().await?;
    let service = if spec.service_id.is_empty() { None } else { name_of(call, &spec.service_id) };
    require_check(call, &caller, service.as_deref())?;
    let id = if spec.check.check_id.is_empty() { spec.check.name.as_str() } else { spec.check.check_id.as_str() };
    match check_of(call, id) {
        Some(old) => {
            require_check(call, &caller, Some(&old.service_name).filter(|name| !name.is_empty()).map(|name| &**name))
        }
        None => Ok(()),
    }
}

/// Authorizes changing or removing a registered check.
pub async fn check(call: &Call<'_>, id: &CheckId) -> Result<(), Failure> {
    if !call.state.acl_resolver.is_enabled() {
        return Ok(());
    }
    let caller = call.caller().await?;
    let found = check_of(call, id).ok_or_else(|| Failure::internal(format!("Unknown check {:?}", &**id)))?;
    require_check(call, &caller, Some(&*found.service_name).filter(|name| !name.is_empty()))
}

fn check_of(call: &Call<'_>, id: &str) -> Option<HealthCheck> {
    call.state.agent.local.with_registry(|registry| registry.checks().get(id).map(|entry| (*entry.check).clone()))
}

fn require_check(call: &Call<'_>, caller: &Caller, service: Option<&str>) -> Result<(), Failure> {
    let (resource, name) = match service {
        Some(service) => (Resource::Service, service),
        None => (Resource::Node, call.state.acl_resolver.node().as_str()),
    };
    Ok(caller.require(resource, name, Level::Write)?)
}
