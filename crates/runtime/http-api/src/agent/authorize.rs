//! Authors of changes to local registrations. The local agent authorizes each change with them.

use local::{Author, ServiceSpec};
use model::{CheckId, ServiceId, Token};

use crate::extract::Call;
use crate::reply::Failure;

/// Returns the author of a request.
pub async fn author(call: &Call<'_>) -> Result<Author, Failure> {
    let caller = call.caller().await?;
    let is_confined = caller.is_confined();
    // Without ACLs, every pod has all permissions.
    let is_administrator =
        !caller.is_unrestricted() && caller.allows(acl::Resource::Acl, "", acl::Level::Write);
    let author = Author::remote(caller).with_token(call.token());
    // A registration that stays on the server must not escape the rules for shared checks.
    let is_foreign = !super::shared::sender(call).is_own;
    let restricts_remote = call.state.agent.local.settings().restricts_remote_checks;
    let is_of_pod = restricts_remote && !is_loopback(call) && !is_administrator;
    Ok(if is_confined || is_foreign || is_of_pod { author.restricted() } else { author })
}

/// Returns whether the caller shares the network of the agent, so that a check shows it nothing
/// new. The advertised address does not prove that, because a node can masquerade its pods.
fn is_loopback(call: &Call<'_>) -> bool {
    call.client.is_none_or(|ip| ip.to_canonical().is_loopback())
        && super::shared::forwarded_for(call.headers).is_none()
}

/// Returns the author of a service registration, whose sidecar may have its own token.
pub async fn of_registration(call: &Call<'_>, spec: &ServiceSpec) -> Result<Author, Failure> {
    let author = author(call).await?;
    require_sync_token(call, &spec.token, Some(&spec.name)).await?;
    match spec.sidecar().filter(|sidecar| sidecar.token != Token::default()) {
        Some(sidecar) => {
            Ok(author.with_sidecar(call.state.acl_resolver.caller(&sidecar.token).await?))
        }
        None => Ok(author),
    }
}

/// Refuses the token of a definition if the agent could not write the definition to the catalog with
/// it. The request has only shown that its own token may.
pub async fn require_sync_token(
    call: &Call<'_>,
    token: &Token,
    service: Option<&str>,
) -> Result<(), Failure> {
    if token.secret().is_empty() || *token == call.token() {
        return Ok(());
    }
    let caller = call.state.acl_resolver.caller(token).await?;
    match service.filter(|_| !caller.is_confined()) {
        Some(name) => Ok(caller.require(acl::Resource::Service, name, acl::Level::Write)?),
        None => Ok(()),
    }
}

/// Returns the author of a change to a service, which must exist.
pub async fn of_service(call: &Call<'_>, id: &ServiceId) -> Result<Author, Failure> {
    let author = author(call).await?;
    require(
        "service",
        id,
        call.state.agent.local.with_registry(|registry| registry.services().contains_key(id)),
    )?;
    Ok(author)
}

/// Returns the author of a change to a check, which must exist.
pub async fn of_check(call: &Call<'_>, id: &CheckId) -> Result<Author, Failure> {
    let author = author(call).await?;
    require(
        "check",
        id,
        call.state.agent.local.with_registry(|registry| registry.checks().contains_key(id)),
    )?;
    Ok(author)
}

/// Refuses an unknown ID. Clients match the status and the text to decide whether they must
/// register again.
fn require(kind: &str, id: &str, is_known: bool) -> Result<(), Failure> {
    if is_known || id.is_empty() {
        return Ok(());
    }
    let text = format!(
        "Unknown {kind} ID {id:?}. Ensure that the {kind} ID is passed, not the {kind} name."
    );
    Err(Failure::new(http::StatusCode::NOT_FOUND, text))
}
