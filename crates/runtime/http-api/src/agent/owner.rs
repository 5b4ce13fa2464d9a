//! Owners of instances; see [`model::owner`].

use std::net::IpAddr;

use acl::{Level, Resource};
use local::ServiceSpec;
use model::agentless::{SharedChange, is_shared_node};
use model::owner::{OwnerChange, Stamp};

use super::shared;
use crate::extract::Call;
use crate::reply::{Failure, HttpResult, Reply};

/// Stamps a registration with an IP address, if this agent tracks owners.
pub(super) fn stamp(call: &Call<'_>, spec: &mut ServiceSpec) {
    if call.state.agent.local.settings().tracks_owners
        && let Ok(address) = shared::sender(call).address_of(spec).parse::<IpAddr>()
    {
        let is_own = call.client.is_some_and(|ip| ip.to_canonical() == address.to_canonical());
        let own_port = call.client_port.filter(|_| is_own);
        Stamp { time: backend::tokens::now(), own_port }.write(&mut spec.tagged_addresses);
    }
}

/// `PUT /v1/agent/service-owner`; not in Consul. Returns false if the instance has changed.
pub async fn change_owner(call: &mut Call<'_>) -> HttpResult {
    let change: OwnerChange = call.json().await?;
    let local = &call.state.agent.local;
    if !local.settings().tracks_owners {
        return Err(Failure::bad_request("this agent tracks no owners: set track_service_owners"));
    }
    let caller = call.caller().await?;
    caller.require(Resource::Node, &*change.node, Level::Write)?;
    let is_changed = if is_shared_node(&change.node) {
        Box::pin(shared::send(call, SharedChange::Owner(Box::new(change)))).await?
    } else if model::same_name(&change.node, &call.state.node_name) {
        local::Author::remote(caller).context().scope(Box::pin(local.change_owner(&change))).await?
    } else {
        return Err(Failure::bad_request("Node: use the node of this agent, or a shared node"));
    };
    Reply::json_of(&is_changed)
}
