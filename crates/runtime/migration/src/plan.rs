//! Checks before a migration. They only read.

use client::{Client, QueryOptions};
use config::Config;
use model::{AgentMember, MemberStatus, NodeServices};

use crate::facts::{Protection, differences, left_out};
use crate::source::{SourceError, describe, download};

/// Result of the checks.
#[derive(Debug, Default)]
pub struct Plan {
    /// Description of the source.
    pub summary: Vec<String>,
    /// Problems that would stop the migration or lose data.
    pub blockers: Vec<String>,
    /// Things that need attention.
    pub warnings: Vec<String>,
}

/// Checks the Consul cluster of an agent, and the configuration that agents of Concord will have,
/// if it is given.
///
/// # Errors
/// Returns an error if the agent is unreachable or refuses the token.
pub async fn plan(agent: &Client, config: Option<&Config>) -> Result<Plan, SourceError> {
    let source = describe(agent).await?;
    let mut plan = Plan::default();
    let version = &source.config.version;
    let datacenter = &source.config.datacenter;
    plan.summary.push(format!("Consul {version}, datacenter {datacenter}"));
    let members = agent.members(false).await?;
    plan.check_members(&members);
    for server in members.iter().filter(|member| is_server(member)) {
        if let Some(node) = agent.node(&server.name, &QueryOptions::default()).await?.rows {
            plan.check_server(&node);
        }
    }
    let others: Vec<String> =
        agent.datacenters().await?.into_iter().filter(|name| name != datacenter).collect();
    if !others.is_empty() {
        plan.blockers.push(format!(
            "the datacenter is federated with {}, and datacenters of Consul and Concord cannot reach each other",
            others.join(", ")
        ));
    }
    match download(agent, u64::MAX).await {
        Ok(opened) => plan.check_state(&opened),
        Err(error) if error.is_about_data() => plan.blockers.push(error.to_string()),
        Err(error) => return Err(error),
    }
    let Some(config) = config else { return Ok(plan) };
    if let Some(setting) = Protection::of(config).lacks(&source.protection()) {
        plan.blockers.push(format!("the configuration must have {setting}, like Consul"));
    }
    if !source.config.server {
        plan.warnings.push(
            "the gossip key was not checked: only a server of Consul lists its keys".to_owned(),
        );
        return Ok(plan);
    }
    let pools = match agent.keyring(0, true).await {
        Ok(pools) => pools,
        // Consul returns an error if gossip is not encrypted.
        Err(_) if source.has_plain_gossip() => Vec::new(),
        Err(error) => {
            plan.blockers.push(format!("the gossip key cannot be checked: {error}"));
            return Ok(plan);
        }
    };
    let keys: Vec<&String> =
        pools.iter().filter(|pool| !pool.wan).flat_map(|pool| pool.keys.keys()).collect();
    plan.check_keys(&keys, config.gossip_encryption.key.as_deref().map(model::encode_base64));
    Ok(plan)
}

fn is_server(member: &AgentMember) -> bool {
    member.tags.get("role").is_some_and(|role| role == "consul")
}

impl Plan {
    /// Checks that no service depends on the agent of a server, which is not moved.
    fn check_server(&mut self, server: &NodeServices) {
        let ids = server.services.keys().map(String::as_str);
        let ids: Vec<&str> = ids.filter(|id| *id != state::CONSUL_SERVICE).collect();
        if !ids.is_empty() {
            self.blockers.push(format!(
                "these services disappear with the server {}: {}; register them with a client agent, \
                 or accept that with `consul migrate switch -partial`",
                server.node.node, ids.join(", ")
            ));
        }
    }

    fn check_members(&mut self, members: &[AgentMember]) {
        let with = |status: MemberStatus| {
            members.iter().filter(move |member| member.status == status.number())
        };
        let (servers, clients): (Vec<_>, Vec<_>) =
            with(MemberStatus::Alive).partition(|member| is_server(member));
        self.summary.push(format!(
            "{} servers and {} client agents are running",
            servers.len(),
            clients.len()
        ));
        let failed: Vec<&str> =
            with(MemberStatus::Failed).map(|member| member.name.as_str()).collect();
        if !failed.is_empty() {
            self.warnings.push(format!(
                "these agents are down, and must be moved or removed before the switch: {}",
                failed.join(", ")
            ));
        }
    }

    fn check_state(&mut self, opened: &archive::Opened) {
        let copied = opened.inventory.rows.values().filter(|row| !row.is_left_out);
        let (count, bytes) =
            copied.fold((0, 0), |(count, bytes), row| (count + row.count, bytes + row.bytes));
        self.summary
            .push(format!("{count} records with {bytes} bytes at index {}", opened.state.index()));
        self.warnings.extend(differences(opened));
        let lost = left_out(&opened.inventory).into_iter();
        self.blockers.extend(lost.map(|kind| format!("this data cannot be copied: {kind}")));
    }

    /// Compares the keys of the gossip pool with the configured one, which is all that a new server
    /// has.
    fn check_keys(&mut self, installed: &[&String], configured: Option<String>) {
        let problem = match configured {
            None if installed.is_empty() => return,
            Some(key) if installed == [&key] => return,
            None => "gossip is encrypted: set encrypt to the key that `consul keyring -list` shows",
            Some(_) if installed.is_empty() => "encrypt is set, but Consul does not encrypt gossip",
            Some(key) if installed.contains(&&key) => {
                "a rotation of the gossip key is incomplete: remove the unused keys"
            }
            Some(_) => {
                "the gossip key was rotated: set encrypt to the key that `consul keyring -list` shows"
            }
        };
        self.blockers.push(problem.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rotated_gossip_key_is_a_blocker() {
        let blockers = |installed: &[&str], configured: Option<&str>| {
            let installed: Vec<String> = installed.iter().map(|key| (*key).to_owned()).collect();
            let mut plan = Plan::default();
            plan.check_keys(&installed.iter().collect::<Vec<_>>(), configured.map(str::to_owned));
            plan.blockers.concat()
        };
        assert_eq!(blockers(&[], None) + &blockers(&["a"], Some("a")), "");
        assert!(blockers(&["b"], Some("a")).contains("was rotated"));
        assert!(blockers(&["a", "b"], Some("a")).contains("incomplete"));
        assert!(blockers(&["a"], None).contains("is encrypted"));
    }
}
