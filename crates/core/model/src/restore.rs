//! Options and result of the restore of a snapshot.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::entry::Permission;
use crate::{IntentionAction, IntentionSource, NodeName, Token};

/// Choices of the caller of a restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreOptions {
    /// True to bring back the access that was revoked after the snapshot.
    pub revives: bool,
    /// Treatment of the tokens of running agents.
    pub agent_tokens: AgentTokens,
}

/// Choices of the caller that leaders below feature level 18 lack. They have a request of their
/// own, which such a leader refuses instead of ignoring them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreSelection {
    /// Objects that get their version in the snapshot, each as its [`ReportedObject::selector`].
    pub revived: Vec<String>,
    /// True to return the report without restoring.
    pub is_dry_run: bool,
}

/// Short digest of the secret of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TokenDigest(u64);

impl TokenDigest {
    /// Returns the digest of a secret.
    #[must_use]
    pub fn of(secret: &Token) -> Self {
        let digest = crate::digest::sha256(secret.secret());
        Self(digest.as_ref().iter().take(8).fold(0, |all, byte| all << 8 | u64::from(*byte)))
    }
}

/// Tokens that an agent holds, which the leader needs to know for a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HeldTokens {
    /// Name of the agent.
    pub node: NodeName,
    /// Tokens for the agent's own work: those below `acl.tokens`, and those of its watches.
    pub own: Vec<TokenDigest>,
    /// Tokens of its services and checks.
    pub of_registrations: Vec<TokenDigest>,
}

/// Tokens that the running agents of a datacenter hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UsedTokens {
    /// The known tokens.
    pub digests: Vec<TokenDigest>,
    /// True if each running agent has reported its tokens.
    pub is_complete: bool,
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
    /// ACL objects, intentions and peerings whose access was revoked or restricted after the
    /// snapshot; at most 10,000.
    pub revoked: Vec<ReportedObject>,
    // Agents below feature level 18 could not decode a report with these kinds in `revoked`.
    /// Like `Revoked`, for config entries, prepared queries and the CA; at most 10,000.
    pub revoked_settings: Vec<ReportedObject>,
    /// Number of the objects in both lists, including those that the lists omit.
    pub revoked_count: usize,
    /// True if the restore has brought these objects back, on request.
    pub revived: bool,
    /// Objects that `revive-only` has brought back. The other lists omit them.
    pub revived_objects: Vec<ReportedObject>,
    /// Tokens of the caller and of agents that were kept from the replaced state; at most 10,000.
    pub kept: Vec<ReportedObject>,
    /// Agents and datacenters that have not reported their tokens, so that `keep-agent-tokens` has
    /// kept each newer token that they might use; at most 100.
    pub unreported: Vec<String>,
    /// True if the snapshot comes from other servers, and these servers wait for a takeover before
    /// they use its peerings, its Vault mounts and its checks.
    pub standby: bool,
    /// True if nothing was restored, because of `dry-run`.
    pub dry_run: bool,
}

impl RestoreReport {
    /// Returns the objects of both lists of revoked access.
    pub fn all_revoked(&self) -> impl Iterator<Item = &ReportedObject> {
        self.revoked.iter().chain(&self.revoked_settings)
    }
}

/// Object in a [`RestoreReport`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ReportedObject {
    /// Type of the object.
    pub kind: GrantKind,
    /// Accessor ID of a token, name of an auth method, `SOURCE => DESTINATION` for an intention,
    /// `KIND/NAME` for a config entry, the trust domain for the CA, or the ID of another object.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name or description; may be empty.
    pub name: String,
}

impl ReportedObject {
    /// Returns the text by which a caller selects the object: `KIND/ID`.
    #[must_use]
    pub fn selector(&self) -> String {
        format!("{}/{}", self.kind, self.id)
    }

    /// Returns whether one of the selectors names the object. Like all names, they ignore case.
    #[must_use]
    pub fn is_among(&self, selectors: &[String]) -> bool {
        let own = self.selector();
        selectors.iter().any(|it| crate::same_name(it, &own))
    }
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
    /// Config entry.
    ConfigEntry,
    /// Prepared query with a token.
    PreparedQuery,
    /// Certificate authority of the mesh.
    Ca,
}

impl GrantKind {
    /// Returns whether a report lists the kind in [`RestoreReport::revoked_settings`].
    #[must_use]
    pub fn is_setting(self) -> bool {
        matches!(self, Self::ConfigEntry | Self::PreparedQuery | Self::Ca)
    }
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

/// Returns whether the rules of a policy may have a `deny` rule.
#[must_use]
pub fn rules_deny(rules: &str) -> bool {
    rules.to_lowercase().contains("\"deny\"")
}

/// Returns whether an intention allows connections, or some requests.
#[must_use]
pub fn allows(source: &IntentionSource) -> bool {
    let allows = |it: &Permission| it.action == IntentionAction::Allow;
    source.action == IntentionAction::Allow || source.permissions.iter().any(allows)
}
