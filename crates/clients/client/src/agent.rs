//! `/v1/agent`: the agent that the client is connected to.

use std::collections::BTreeMap;

use bytes::Bytes;
use model::{AgentMember, HealthCheck, Json, Reloaded, TextMap};

use crate::error::Error;
use crate::query::{QueryOptions, Target};
use crate::transport::{Client, Method, decode_response};

/// User event to send. Empty filters match all agents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventToFire {
    /// Event name.
    pub name: String,
    /// Opaque payload of at most about 400 bytes.
    pub payload: Vec<u8>,
    /// Regular expression for node names.
    pub node: String,
    /// Regular expression for service names.
    pub service: String,
    /// Regular expression for the tags of those services.
    pub tag: String,
}

/// Parts of `/v1/agent/self` that all versions have.
#[derive(Clone, Debug, Default, serde::Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentInfo {
    /// Identity of the agent.
    pub config: AgentConfig,
    /// Statistics by section and name.
    pub stats: Option<BTreeMap<String, Option<TextMap>>>,
}

impl AgentInfo {
    /// Returns whether the agent is the leader.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        let leader = || self.stats.as_ref()?.get("consul")?.as_ref()?.get("leader");
        leader().is_some_and(|text| text == "true")
    }
}

/// Identity of an agent.
#[derive(Clone, Debug, Default, serde::Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentConfig {
    /// Name of its datacenter.
    pub datacenter: String,
    /// Name of its node.
    pub node_name: String,
    /// UUID of its node.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Version of the API.
    pub version: String,
}

impl Client {
    /// Returns the identity and the statistics of the agent.
    pub async fn agent_info(&self) -> Result<AgentInfo, Error> {
        self.agent_json("self").await
    }

    /// Returns all information about the agent, such as `Config`, `Member` and `Stats`.
    pub async fn agent_self(&self) -> Result<Json, Error> {
        self.agent_json("self").await
    }

    /// Returns the members of the LAN or WAN pool.
    pub async fn members(&self, wan: bool) -> Result<Vec<AgentMember>, Error> {
        self.members_in(wan, "_all", "").await
    }

    /// Returns the members of one network segment; `_all` for all.
    pub async fn members_in(
        &self,
        wan: bool,
        segment: &str,
        filter: &str,
    ) -> Result<Vec<AgentMember>, Error> {
        let to =
            Target::new("/v1/agent/members").pair("segment", segment).optional("filter", filter);
        let to = if wan { to.pair("wan", "1") } else { to };
        let found: Option<Vec<AgentMember>> =
            self.get_json(to, &QueryOptions::default()).await?.rows;
        Ok(found.unwrap_or_default())
    }

    /// Makes the agent join a member of a pool.
    pub async fn join(&self, address: &str, wan: bool) -> Result<(), Error> {
        let to = agent("join").below(address.as_bytes());
        self.command(if wan { to.pair("wan", "1") } else { to }).await
    }

    /// Makes the agent leave the cluster and stop.
    pub async fn leave(&self) -> Result<(), Error> {
        self.command(agent("leave")).await
    }

    /// Marks a failed member as left; `prune` also removes it from the member list.
    pub async fn force_leave(&self, node: &str, prune: bool) -> Result<(), Error> {
        self.force_leave_in(false, node, prune).await
    }

    /// Does the same in the LAN or the WAN pool.
    pub async fn force_leave_in(&self, wan: bool, node: &str, prune: bool) -> Result<(), Error> {
        let to = agent("force-leave").below(node.as_bytes());
        let to = if wan { to.pair("wan", "1") } else { to };
        self.command(if prune { to.pair("prune", "1") } else { to }).await
    }

    /// Sends a user event to all agents of a datacenter. Returns its ID.
    pub async fn fire_event(&self, event: &EventToFire, datacenter: &str) -> Result<String, Error> {
        let to =
            Target::new("/v1/event/fire").below(event.name.as_bytes()).optional("dc", datacenter);
        let to = to
            .optional("node", &event.node)
            .optional("service", &event.service)
            .optional("tag", &event.tag);
        let path = to.text();
        let reply = self.send(Method::Put, &path, event.payload.clone()).await?.ok()?;
        let fired: Json = decode_response(&path, &reply)?.rows;
        Ok(fired["ID"].as_str().unwrap_or_default().to_owned())
    }

    /// Reloads the configuration of the agent, and returns the settings that are not in force.
    pub async fn reload(&self) -> Result<Reloaded, Error> {
        let to = agent("reload");
        let reply = self.put(&to, Bytes::new()).await?;
        if reply.body.is_empty() {
            return Ok(Reloaded::default());
        }
        Ok(decode_response(&to.text(), &reply)?.rows)
    }

    /// Returns the log level of the agent.
    pub async fn log_level(&self) -> Result<String, Error> {
        let found: Json = self.agent_json("log-level").await?;
        Ok(found["Level"].as_str().unwrap_or_default().to_owned())
    }

    /// Changes the log level of the agent. Returns the new level.
    pub async fn set_log_level(&self, level: &str) -> Result<String, Error> {
        self.command(agent("log-level").pair("level", level)).await?;
        self.log_level().await
    }

    /// Enables or disables maintenance mode for the node.
    pub async fn node_maintenance(&self, enable: bool, reason: &str) -> Result<(), Error> {
        self.command(maintenance(agent("maintenance"), enable, reason)).await
    }

    /// Enables or disables maintenance mode for a service of this agent.
    pub async fn service_maintenance(
        &self,
        id: &str,
        enable: bool,
        reason: &str,
    ) -> Result<(), Error> {
        let to = agent("service/maintenance").below(id.as_bytes());
        self.command(maintenance(to, enable, reason)).await
    }

    /// Returns the services of this agent by ID.
    pub async fn agent_services(&self) -> Result<BTreeMap<String, Json>, Error> {
        self.agent_json("services").await
    }

    /// Returns the checks of this agent by ID.
    pub async fn agent_checks(&self) -> Result<BTreeMap<String, HealthCheck>, Error> {
        self.agent_json("checks").await
    }

    /// Registers a service with a definition in the API's JSON format.
    pub async fn register_service(&self, definition: &Json) -> Result<(), Error> {
        self.put(&agent("service/register"), definition.to_string()).await.map(drop)
    }

    /// Deregisters a service.
    pub async fn deregister_service(&self, id: &str) -> Result<(), Error> {
        self.command(agent("service/deregister").below(id.as_bytes())).await
    }

    /// Binds an instance to its owner, or removes it. Returns false if the instance has changed.
    pub async fn change_owner(&self, change: &model::owner::OwnerChange) -> Result<bool, Error> {
        let body = Bytes::from(serde_json::json!(change).to_string());
        let reply = self.send(Method::Put, "/v1/agent/service-owner", body).await?.ok()?;
        Ok(reply.text().trim() == "true")
    }

    /// Registers a check with a definition in the API's JSON format.
    pub async fn register_check(&self, definition: &Json) -> Result<(), Error> {
        self.put(&agent("check/register"), definition.to_string()).await.map(drop)
    }

    /// Deregisters a check.
    pub async fn deregister_check(&self, id: &str) -> Result<(), Error> {
        self.command(agent("check/deregister").below(id.as_bytes())).await
    }

    /// Sets the status of a TTL check: `pass`, `warn` or `fail`. The note becomes its output.
    pub async fn update_ttl(&self, id: &str, verb: TtlVerb, note: &str) -> Result<(), Error> {
        let to = agent("check").below(verb.as_str().as_bytes()).below(id.as_bytes());
        self.command(to.optional("note", note)).await
    }

    async fn agent_json<T: serde::de::DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        Ok(self.get_json(agent(path), &QueryOptions::default()).await?.rows)
    }

    async fn command(&self, to: Target) -> Result<(), Error> {
        self.put(&to, Bytes::new()).await.map(drop)
    }
}

/// Result of a TTL check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TtlVerb {
    /// The check is passing.
    Pass,
    /// The check is warning.
    Warn,
    /// The check is critical.
    Fail,
}

impl TtlVerb {
    fn as_str(self) -> &'static str {
        match self {
            Self::Pass => "pass",
            Self::Warn => "warn",
            Self::Fail => "fail",
        }
    }
}

fn agent(path: &str) -> Target {
    Target::new("/v1/agent").below(path.as_bytes())
}

fn maintenance(to: Target, enable: bool, reason: &str) -> Target {
    to.pair("enable", if enable { "true" } else { "false" }).pair("reason", reason)
}
