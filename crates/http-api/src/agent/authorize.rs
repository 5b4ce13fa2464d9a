//! Authors of changes to local registrations. The local agent authorizes each change with them.

use local::{Author, ServiceSpec};
use model::{CheckId, ServiceId, Token};

use crate::extract::Call;
use crate::reply::Failure;

/// Returns the author of a request.
pub async fn author(call: &Call<'_>) -> Result<Author, Failure> {
    Ok(Author::remote(call.caller().await?))
}

/// Returns the author of a service registration, whose sidecar may have its own token.
pub async fn of_registration(call: &Call<'_>, spec: &ServiceSpec) -> Result<Author, Failure> {
    let author = author(call).await?;
    match spec.sidecar().filter(|sidecar| sidecar.token != Token::default()) {
        Some(sidecar) => Ok(author.with_sidecar(call.state.acl_resolver.caller(&sidecar.token).await?)),
        None => Ok(author),
    }
}

/// Returns the author of a change to a service. With ACLs, an unknown service is an error, as in Consul.
pub async fn of_service(call: &Call<'_>, id: &ServiceId) -> Result<Author, Failure> {
    let author = author(call).await?;
    let is_known = call.state.agent.local.with_registry(|registry| registry.services().contains_key(id));
    if is_known || id.is_empty() || !call.state.acl_resolver.is_enabled() {
        return Ok(author);
    }
    Err(Failure::internal(format!("Unknown service {{{:?} {{}}}}", &**id)))
}

/// Returns the author of a change to a check. With ACLs, an unknown check is an error, as in Consul.
pub async fn of_check(call: &Call<'_>, id: &CheckId) -> Result<Author, Failure> {
    let author = author(call).await?;
    let is_known = call.state.agent.local.with_registry(|registry| registry.checks().contains_key(id));
    if is_known || id.is_empty() || !call.state.acl_resolver.is_enabled() {
        return Ok(author);
    }
    Err(Failure::internal(format!("Unknown check {:?}", &**id)))
}
