//! Conditions that requests must meet before they are handled. Requests forwarded to the servers
//! are authorized there, in `server::acl::table`.

use acl::{Level, Resource};
use http::StatusCode;

use super::extract::Call;
use super::reply::Failure;

/// Condition of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// None: the response contains no secrets, and nothing changes.
    Nothing,
    /// The servers authorize the request.
    Servers,
    /// Same as `Servers`, but only if ACLs are enabled.
    AclsEnabled,
    /// Same as `Servers`, but only if cluster peering is enabled.
    PeeringEnabled,
    /// The handler authorizes access to each object, with [`Call::caller`].
    Objects,
    /// Permission for this agent.
    Agent(Level),
    /// Permission for the node of this agent.
    Node(Level),
    /// Permission for the gossip keyring.
    Keyring(Level),
    /// Operator permission.
    Operator(Level),
}

/// Checks the condition of an endpoint.
pub async fn check(call: &Call<'_>, access: Access) -> Result<(), Failure> {
    let (resource, level) = match access {
        Access::Nothing | Access::Servers | Access::Objects => return Ok(()),
        Access::AclsEnabled if call.state.acl_resolver.is_enabled() => return Ok(()),
        Access::AclsEnabled => return Err(acls_disabled()),
        Access::PeeringEnabled if call.state.has_peering => return Ok(()),
        Access::PeeringEnabled => {
            return Err(Failure::internal(
                "Peering is disabled: set peering.enabled on this agent",
            ));
        }
        Access::Agent(level) => (Resource::Agent, level),
        Access::Node(level) => (Resource::Node, level),
        Access::Operator(level) => (Resource::Operator, level),
        Access::Keyring(level) => (Resource::Keyring, level),
    };
    let acl_resolver = &call.state.acl_resolver;
    if !acl_resolver.is_enabled() {
        return Ok(());
    }
    // Boxed, to keep the requests small that the servers authorize.
    let caller = Box::pin(call.caller()).await?;
    Ok(caller.require(resource, acl_resolver.node().as_str(), level)?)
}

/// Error for requests that need ACLs.
pub fn acls_disabled() -> Failure {
    Failure::new(StatusCode::UNAUTHORIZED, "ACL support disabled")
}
