//! `/v1/status` and `/v1/operator/raft`.

use std::collections::BTreeMap;

use bytes::Bytes;
use model::{
    AutopilotConfig, AutopilotState, MigrationStatus, RaftConfiguration, Replication, ServiceUsage,
};

use crate::document::Document;
use crate::error::Error;
use crate::query::{QueryOptions, Target};
use crate::transport::{Client, Method, decode_response};

/// Server to remove from the Raft configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerToRemove {
    /// Server with this UUID.
    Id(String),
    /// Server with this RPC address.
    Address(String),
}

/// Request about a migration from Consul.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationAction<'a> {
    /// Change nothing.
    Status,
    /// Follow again after an abort.
    Follow,
    /// Take the data over.
    Switch {
        /// Also switch if data would be lost.
        is_partial: bool,
        /// Longest time to hold requests, as a duration; empty for the default.
        max_pause: &'a str,
    },
    /// Stop following.
    Abort,
}

impl Client {
    /// Sends a request about the migration, and returns the status after it.
    pub async fn migration(&self, action: MigrationAction<'_>) -> Result<MigrationStatus, Error> {
        let (method, target) = match action {
            MigrationAction::Status => (Method::Get, Target::new("/v1/operator/migration")),
            MigrationAction::Follow => (Method::Post, Target::new("/v1/operator/migration/follow")),
            MigrationAction::Abort => (Method::Post, Target::new("/v1/operator/migration/abort")),
            MigrationAction::Switch { is_partial, max_pause } => {
                let target =
                    Target::new("/v1/operator/migration/switch").optional("max-pause", max_pause);
                (Method::Post, if is_partial { target.key("partial") } else { target })
            }
        };
        let path = target.text();
        Ok(decode_response(&path, &self.send(method, &path, Bytes::new()).await?.ok()?)?.rows)
    }

    /// Returns the RPC address of the leader, or an empty string if there is none.
    pub async fn leader(&self) -> Result<String, Error> {
        Ok(self.get_json(Target::new("/v1/status/leader"), &QueryOptions::default()).await?.rows)
    }

    /// Returns the RPC addresses of the voters.
    pub async fn peers(&self) -> Result<Vec<String>, Error> {
        Ok(self.get_json(Target::new("/v1/status/peers"), &QueryOptions::default()).await?.rows)
    }

    /// Returns the Raft configuration.
    pub async fn raft_configuration(
        &self,
        options: &QueryOptions,
    ) -> Result<RaftConfiguration, Error> {
        Ok(self.get_json(Target::new("/v1/operator/raft/configuration"), options).await?.rows)
    }

    /// Removes a server from the Raft configuration.
    pub async fn raft_remove_peer(
        &self,
        peer: &PeerToRemove,
        datacenter: &str,
    ) -> Result<(), Error> {
        let to = Target::new("/v1/operator/raft/peer").optional("dc", datacenter);
        let to = match peer {
            PeerToRemove::Id(id) => to.pair("id", id),
            PeerToRemove::Address(address) => to.pair("address", address),
        };
        self.send(Method::Delete, &to.text(), Bytes::new()).await?.ok().map(drop)
    }

    /// Transfers leadership to a server, or to the best candidate.
    pub async fn raft_transfer_leader(&self, id: Option<&str>) -> Result<(), Error> {
        let to =
            Target::new("/v1/operator/raft/transfer-leader").optional("id", id.unwrap_or_default());
        self.send(Method::Post, &to.text(), Bytes::new()).await?.ok().map(drop)
    }

    /// Returns the autopilot configuration.
    pub async fn autopilot_config(&self, options: &QueryOptions) -> Result<AutopilotConfig, Error> {
        Ok(self.get_json(Target::new("/v1/operator/autopilot/configuration"), options).await?.rows)
    }

    /// Replaces the autopilot configuration if its `ModifyIndex` has not changed.
    pub async fn set_autopilot_config(
        &self,
        config: &AutopilotConfig,
        datacenter: &str,
    ) -> Result<bool, Error> {
        let to = Target::new("/v1/operator/autopilot/configuration").optional("dc", datacenter);
        let to = to.pair("cas", &config.modify_index.to_string());
        let body = serde_json::to_vec(config).unwrap_or_default();
        self.change(Method::Put, &to, body).await
    }

    /// Returns the health of the servers.
    pub async fn autopilot_state(
        &self,
        options: &QueryOptions,
    ) -> Result<Document<AutopilotState>, Error> {
        Ok(self.get_json(Target::new("/v1/operator/autopilot/state"), options).await?.rows)
    }

    /// Returns the replication status.
    pub async fn replication(&self, options: &QueryOptions) -> Result<Replication, Error> {
        Ok(self.get_json(Target::new("/v1/operator/replication"), options).await?.rows)
    }

    /// Continues the replication from a datacenter that was rebuilt. An empty `datacenter` means
    /// the agent's datacenter.
    pub async fn accept_replication_source(
        &self,
        source: &str,
        datacenter: &str,
    ) -> Result<(), Error> {
        let to = Target::new("/v1/operator/replication/accept")
            .pair("source", source)
            .optional("dc", datacenter);
        self.send(Method::Post, &to.text(), Bytes::new()).await?.ok().map(drop)
    }

    /// Returns the number of registered objects in one or all datacenters.
    pub async fn usage(
        &self,
        is_global: bool,
        options: &QueryOptions,
    ) -> Result<BTreeMap<String, ServiceUsage>, Error> {
        #[derive(serde::Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Response {
            usage: BTreeMap<String, ServiceUsage>,
        }
        let target = Target::new("/v1/operator/usage");
        let target = if is_global { target.key("global") } else { target };
        Ok(self.get_json::<Response>(target, options).await?.rows.usage)
    }
}
