//! Operations in the gossip pools that a server executes for client agents and other datacenters.

use bytes::Bytes;
use serf::keyring::{self, KeyReport};
use serf::{Pool, user_event};
use server::acl::denied;
use server::request::{Cluster, KeyOperation, RequestError, Response};

use crate::server::Server;

impl Server {
    /// Sets the LAN pool. Called once, after the pool has started.
    pub fn join_pool(&self, lan: Pool) {
        // Only set once, because an agent has one LAN pool.
        let _ = self.lan.set(lan);
    }

    fn pool_of_members(&self) -> Result<&Pool, RequestError> {
        self.lan.get().ok_or_else(|| {
            RequestError::failed("gossip has not started on this server yet; try again")
        })
    }

    /// Fires an event that was created on another server. `name` is the event name that was
    /// authorized.
    pub(super) async fn fire_event(
        &self,
        name: &str,
        event: &Bytes,
    ) -> Result<Response, RequestError> {
        let event =
            user_event::decode(event).filter(|event| event.name == name).ok_or_else(denied)?;
        let fired = user_event::fire(self.pool_of_members()?, self.pool.admission(), &event).await;
        fired.map_err(|error| RequestError::failed(error.to_string()))?;
        Ok(Response::Done)
    }

    /// Changes or lists the gossip keys of the members.
    pub(super) async fn change_keys(
        &self,
        operation: KeyOperation,
        key: &str,
        relay_factor: u8,
        is_wan: bool,
    ) -> Result<Response, RequestError> {
        let lan = self.pool_of_members()?;
        let pool = if is_wan { self.datacenters.wan.get() } else { Some(lan) };
        let Some(pool) = pool else { return Ok(Response::Done) };
        let report = keyring::run(pool, operation, key, relay_factor).await;
        let report = KeyReport { wan: is_wan, datacenter: self.datacenter.clone(), ..report };
        let json = serde_json::to_vec(&keyring::WireReport::from(report));
        json.map(|json| Response::Json(json.into()))
            .map_err(|error| RequestError::failed(error.to_string()))
    }

    /// Handles requests that require membership in the pool. Returns `None` for all others.
    pub(super) async fn answer_in_pool(
        &self,
        cluster: &Cluster,
    ) -> Option<Result<Response, RequestError>> {
        match cluster {
            Cluster::FireEvent { name, event } => Some(self.fire_event(name, event).await),
            Cluster::Keys { operation, key, relay_factor, is_wan } => {
                Some(self.change_keys(*operation, key, *relay_factor, *is_wan).await)
            }
            _ => None,
        }
    }
}
