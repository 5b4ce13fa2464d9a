//! Properties of a Consul agent and of its snapshots that decide whether its state can be copied.

use config::Config;
use model::AgentMember;
use serde::Deserialize;
use server::differences::Differences;
use state::Inventory;

/// Types of records that Consul derives or only needs itself.
const DISPENSABLE: &[&str] = &[
    "ACLBootstrap",
    "ConfigEntry (bound-api-gateway)",
    "FeatureGates",
    "FederationState",
    "Namespace",
    "Partition",
    "SystemMetadata",
];

/// Returns the kinds of data in a snapshot of Consul that would be lost, with their numbers.
#[must_use]
pub fn left_out(inventory: &Inventory) -> Vec<String> {
    let lost =
        inventory.rows.iter().filter(|(name, row)| row.is_left_out && !DISPENSABLE.contains(name));
    lost.map(|(name, row)| format!("{name} ({})", row.count)).collect()
}

/// Returns one line for each thing in a snapshot of Consul that Concord would have refused or reads
/// differently; none for a snapshot of Concord. It reads the whole state except the keys.
#[must_use]
pub fn differences(opened: &archive::Opened) -> Vec<String> {
    if !opened.inventory.is_from_consul {
        return Vec::new();
    }
    let Differences { failures, warnings } = server::differences::report(&opened.state.view());
    [failures, warnings].concat()
}

/// Settings that decide who may use the data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protection {
    /// Datacenter, to which policies and certificates refer.
    pub datacenter: String,
    /// True if ACLs are enabled.
    pub has_acls: bool,
    /// True if `acl.default_policy` is `deny`. That also matters while ACLs are off: it is the
    /// default for intentions, and `auto_config` passes it on to client agents.
    pub denies_by_default: bool,
    /// True if listing keys needs its own permission.
    pub has_key_list_policy: bool,
    /// True if connections without a matching intention are denied.
    pub denies_connections: bool,
}

impl Protection {
    /// Returns the settings of a configuration.
    #[must_use]
    pub fn of(config: &Config) -> Self {
        Self {
            datacenter: config.datacenter.clone(),
            has_acls: config.acl.enabled,
            denies_by_default: !config.acl.default_allow,
            has_key_list_policy: config.acl.enabled && config.acl.key_list_policy,
            denies_connections: !config.default_intention_allow.unwrap_or(config.acl.default_allow),
        }
    }

    /// Returns the first setting that must change before these servers can hold the data of
    /// `source`.
    #[must_use]
    pub fn lacks(&self, source: &Self) -> Option<String> {
        let settings = [
            (self.datacenter != source.datacenter, format!("datacenter = {:?}", source.datacenter)),
            (self.has_acls != source.has_acls, format!("acl.enabled = {}", source.has_acls)),
            (
                source.denies_by_default && !self.denies_by_default,
                "acl.default_policy = \"deny\"".to_owned(),
            ),
            (
                source.has_key_list_policy && !self.has_key_list_policy,
                "acl.enable_key_list_policy = true".to_owned(),
            ),
            (
                source.denies_connections && !self.denies_connections,
                "default_intention_policy = \"deny\"".to_owned(),
            ),
        ];
        settings.into_iter().find(|(differs, _)| *differs).map(|(_, setting)| setting)
    }
}

/// Parts of the response of `/v1/agent/self`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AgentSelf {
    pub(crate) config: Identity,
    debug_config: DebugConfig,
    member: AgentMember,
    #[serde(default)]
    stats: Stats,
}

#[derive(Debug, Default, Deserialize)]
struct Stats {
    serf_lan: Option<PoolStats>,
    raft: Option<RaftStats>,
}

#[derive(Debug, Deserialize)]
struct RaftStats {
    state: String,
    last_log_index: String,
    #[serde(default)]
    term: String,
    /// Number of other voters.
    #[serde(default)]
    num_peers: String,
}

#[derive(Debug, Deserialize)]
struct PoolStats {
    encrypted: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Identity {
    pub(crate) datacenter: String,
    #[serde(default)]
    pub(crate) node_name: String,
    #[serde(default, rename = "NodeID")]
    pub(crate) node_id: String,
    pub(crate) version: String,
    pub(crate) server: bool,
}

#[derive(Debug, Deserialize)]
struct DebugConfig {
    #[serde(rename = "ACLsEnabled")]
    has_acls: bool,
    /// Before version 1.11.
    #[serde(rename = "ACLDefaultPolicy")]
    default_policy: Option<String>,
    #[serde(rename = "ACLResolverSettings")]
    resolver: Option<ResolverSettings>,
    #[serde(rename = "ACLEnableKeyListPolicy", default)]
    has_key_list_policy: bool,
    #[serde(rename = "DefaultIntentionPolicy", default)]
    intention_policy: String,
}

#[derive(Debug, Deserialize)]
struct ResolverSettings {
    #[serde(rename = "ACLDefaultPolicy")]
    default_policy: String,
}

impl AgentSelf {
    /// Returns whether the agent reports that gossip is not encrypted.
    pub(crate) fn has_plain_gossip(&self) -> bool {
        self.stats.serf_lan.as_ref().and_then(|it| it.encrypted.as_deref()) == Some("false")
    }

    /// Returns whether a server is the leader, and the last index of its log.
    pub(crate) fn raft_state(&self) -> Option<(bool, u64)> {
        let raft = self.stats.raft.as_ref()?;
        Some((raft.state == "Leader", raft.last_log_index.parse().ok()?))
    }

    /// Returns the term of a server that is the leader.
    pub(crate) fn leading_term(&self) -> Option<u64> {
        self.stats.raft.as_ref().filter(|it| it.state == "Leader")?.term.parse().ok()
    }

    /// Returns whether a server is the leader, and no other one can become it.
    pub(crate) fn is_only_voter(&self) -> bool {
        self.stats.raft.as_ref().is_some_and(|it| it.state == "Leader" && it.num_peers == "0")
    }

    pub(crate) fn is_concord(&self) -> bool {
        self.member.tags.get("build").is_some_and(|build| gossip::is_concord(build))
    }

    pub(crate) fn protection(&self) -> Protection {
        let DebugConfig {
            has_acls,
            default_policy,
            resolver,
            has_key_list_policy,
            intention_policy,
        } = &self.debug_config;
        let policy =
            resolver.as_ref().map(|it| it.default_policy.as_str()).or(default_policy.as_deref());
        let denies_by_default = policy != Some("allow");
        Protection {
            datacenter: self.config.datacenter.clone(),
            has_acls: *has_acls,
            denies_by_default,
            has_key_list_policy: *has_acls && *has_key_list_policy,
            denies_connections: if intention_policy.is_empty() {
                denies_by_default
            } else {
                intention_policy != "allow"
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn protection(debug_config: &str) -> Protection {
        let config = r#"{"Datacenter":"dc1","Version":"1.16.1","Server":true}"#;
        let text = format!(r#"{{"Config":{config},"Member":{{}},"DebugConfig":{debug_config}}}"#);
        serde_json::from_str::<AgentSelf>(&text).expect("a response").protection()
    }

    #[test]
    fn servers_with_weaker_settings_do_not_get_the_data() {
        let open = protection(r#"{"ACLsEnabled":false,"ACLDefaultPolicy":"allow"}"#);
        let closed_mesh = protection(r#"{"ACLsEnabled":false,"ACLDefaultPolicy":"deny"}"#);
        assert_eq!(open.lacks(&closed_mesh).as_deref(), Some("acl.default_policy = \"deny\""));
        let allowing = protection(r#"{"ACLsEnabled":true,"ACLDefaultPolicy":"allow"}"#);
        let denying =
            protection(r#"{"ACLsEnabled":true,"ACLResolverSettings":{"ACLDefaultPolicy":"deny"}}"#);
        assert_eq!(open.lacks(&allowing).as_deref(), Some("acl.enabled = true"));
        assert_eq!(allowing.lacks(&denying).as_deref(), Some("acl.default_policy = \"deny\""));
        assert!(
            allowing.lacks(&protection(r#"{"ACLsEnabled":true}"#)).is_some(),
            "an unknown policy denies"
        );
        assert!(
            open.lacks(&protection(r#"{"ACLsEnabled":false,"ACLDefaultPolicy":"allow","DefaultIntentionPolicy":"deny"}"#))
                .is_some()
        );
        assert_eq!((denying.lacks(&allowing), open.lacks(&open)), (None, None));
    }
}
