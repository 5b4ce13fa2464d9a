//! Options and result of the restore of a snapshot.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::entry::Permission;
use crate::{IntentionAction, IntentionSource};

/// Choices of the caller of a restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreOptions {
    /// True to bring back the access that was revoked after the snapshot.
    pub revives: bool,
    /// Treatment of the tokens of running agents.
    pub agent_tokens: AgentTokens,
}

/// Treatment of the tokens of running agents, if they would not work after a restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AgentTokens {
    /// Refuse the restore.
    #[default]
    Require,
    /// Keep the tokens, with their roles and policies.
    Keep,
    /// Restore anyway.
    Drop,
}

/// Differences between a snapshot and the state after its restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RestoreReport {
    /// Objects of the snapshot whose access was revoked after it; at most 10,000.
    pub revoked: Vec<ReportedObject>,
    /// Number of these objects, including those that the list omits.
    pub revoked_count: usize,
    /// True if the restore has brought these objects back, on request.
    pub revived: bool,
    /// Tokens of the caller and of agents that were kept from the replaced state; at most 10,000.
    pub kept: Vec<ReportedObject>,
    /// True if the snapshot comes from other servers, and these servers wait for a takeover before
    /// they use its peerings, its Vault mounts and its checks.
    pub standby: bool,
}

/// Object in a [`RestoreReport`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ReportedObject {
    /// Type of the object.
    pub kind: GrantKind,
    /// Accessor ID of a token, name of an auth method, `SOURCE => DESTINATION` for an intention, or
    /// the ID of another object.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name or description; may be empty.
    pub name: String,
}

/// Type of an object that grants access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum GrantKind {
    /// ACL token.
    Token,
    /// ACL policy.
    Policy,
    /// ACL role.
    Role,
    /// Auth method.
    AuthMethod,
    /// Binding rule.
    BindingRule,
    /// Intention that allows calls or requests.
    Intention,
    /// Cluster peering.
    Peering,
}

impl fmt::Display for GrantKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// Returns whether the rules of a policy can grant anything, instead of only denying.
#[must_use]
pub fn rules_grant(rules: &str) -> bool {
    let rules = rules.to_lowercase();
    ["\"read\"", "\"list\"", "\"write\""].iter().any(|word| rules.contains(word))
}

/// Returns whether an intention allows connections, or some requests.
#[must_use]
pub fn allows(source: &IntentionSource) -> bool {
    let allows = |it: &Permission| it.action == IntentionAction::Allow;
    source.action == IntentionAction::Allow || source.permissions.iter().any(allows)
}
