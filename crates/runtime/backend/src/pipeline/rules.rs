//! Rules of the API that need more than one request to the servers. The others are in `server`.

use acl::{Level, Resource};
use model::{Deregistration, Token};
use server::request::{Query, RequestError, Write};
use server::{input, operation};

use crate::Backend;
use crate::acl_resolver::AclResolver;

/// Refuses a query for the proxies or gateways of a service that the caller cannot read, because an
/// empty response would look like a service without instances. `elsewhere` is the destination if it
/// is another datacenter.
///
/// # Errors
/// Also fails if the token cannot be resolved.
pub async fn check_query(
    resolver: &AclResolver,
    token: &Token,
    elsewhere: Option<&str>,
    query: &Query,
) -> Result<(), RequestError> {
    let query = if let Query::Imported { query, .. } = query { query } else { query };
    let (Query::MeshHealth { service, .. } | Query::IngressHealth { service, .. }) = query else {
        return Ok(());
    };
    let require =
        |caller: server::acl::Caller| caller.require(Resource::Service, &**service, Level::Read);
    match (resolver.caller(token).await.and_then(require), elsewhere) {
        // The token, or one of its policies, may only exist there.
        (Err(_), Some(datacenter)) => require(resolver.caller_in(datacenter, token).await?),
        (checked, _) => checked,
    }
}

/// Deregisters a node, an instance, a check, or an instance and a check.
///
/// # Errors
/// Returns the error of the first write that fails.
pub async fn deregister(
    backend: &Backend,
    datacenter: &str,
    token: &Token,
    given: Deregistration,
) -> Result<bool, RequestError> {
    let remove =
        |it| backend.send(datacenter, token.clone(), operation::write(Write::Deregister(it)));
    let check = input::remaining_check(&given);
    let is_done = remove(given).await?;
    if let Some(check) = check
        && let Err(error) = remove(check).await
        && !error.is_not_registered
    {
        return Err(error);
    }
    Ok(is_done)
}
