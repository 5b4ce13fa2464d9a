//! Requests about the ACL system.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{
    AclAuthMethod, AclBindingRule, AclPolicy, AclRole, AclToken, Json, NodeName, ServiceName,
    TemplatedPolicy, Timestamp, Token,
};
use serde::{Deserialize, Serialize};

/// ACL query.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the documentation of each variant describes its fields")]
pub enum AclQuery {
    /// Token by accessor ID. The secret is hidden from callers without write access to ACLs.
    Token { accessor: String },
    /// Like [`Self::Token`], with its policies and roles, including policies linked through roles.
    TokenExpanded { accessor: String },
    /// Caller's own token.
    TokenSelf,
    /// All tokens, or those with a given policy, role (both by ID), auth method or service
    /// identity.
    Tokens {
        policy: String,
        role: String,
        auth_method: String,
        #[serde(default)]
        service_name: String,
    },
    /// Policy by ID.
    Policy { id: String },
    /// Policy by name.
    PolicyByName { name: String },
    /// All policies.
    Policies,
    /// Role by ID.
    Role { id: String },
    /// Role by name.
    RoleByName { name: String },
    /// All roles, or those with a given policy (by ID).
    Roles { policy: String },
    /// Binding rule by ID.
    BindingRule { id: String },
    /// All binding rules, or the rules of an auth method.
    BindingRules { auth_method: String },
    /// Auth method by name.
    AuthMethod { name: String },
    /// All auth methods.
    AuthMethods,
    /// Permissions of the caller, for agents that authorize requests themselves.
    #[serde(rename = "Rights")]
    CallerPermissions,
    /// Caller's token as stored, for a datacenter without token replication.
    #[serde(rename = "Visitor")]
    StoredToken,
    /// Rules of a legacy token in the current syntax.
    Translated { accessor: String },
    /// Explanation of a decision, with the rule behind it.
    Explain { resource: String, name: String, level: String },
    /// All templated policies.
    Templates,
    /// Templated policy by name.
    Template { name: String },
    /// Policy that a template generates.
    TemplatePreview { policy: TemplatedPolicy },
    /// Token in the legacy format, by secret.
    LegacyInfo { secret: String },
    /// All tokens in the legacy format.
    LegacyList,
    /// Coverage of a name by the rule `registration`, for agents that authorize changes themselves.
    IsOrdinary(CatalogName),
    /// Caller's token with its roles and policies, for the client agents of Consul.
    CallerLinks,
}

/// Name in the catalog.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum CatalogName {
    /// Name of a service.
    Service(ServiceName),
    /// Name of a node.
    Node(NodeName),
}

/// Permissions of a token, for agents that authorize requests themselves.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CallerPermissions {
    /// True if everything is allowed because ACLs are disabled on the servers.
    pub everything: bool,
    /// Policies as text.
    pub rules: Vec<String>,
    /// Expiration time of the token.
    pub expires: Option<Timestamp>,
    /// Accessor ID of the token.
    pub accessor: String,
    /// Name of the token. It shows whether the token belongs to a team or a pod.
    pub name: String,
}

/// Default policies of a server. They are settings, so they change without a new index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Defaults {
    /// True if requests that no rule matches are allowed, as they are without ACLs.
    pub acls_allow: bool,
    /// Its `default_intention_policy`; `None` if the default of the ACLs decides.
    pub intentions_allow: Option<bool>,
}

impl Defaults {
    /// Returns whether the proxies of an agent allow calls that no intention matches. `agent` is
    /// `Some(false)` if its own settings deny them, and `Some(true)` if its
    /// `default_intention_policy` allows them.
    ///
    /// A denial on either side applies, so that none waits for the restart of the other side. As on
    /// one agent, `default_intention_policy` takes precedence over the default of the ACLs.
    #[must_use]
    pub fn allows_calls(self, agent: Option<bool>) -> bool {
        agent != Some(false) && self.intentions_allow.or(agent).unwrap_or(self.acls_allow)
    }

    /// Returns a number that differs for all values, and is 0 without any settings.
    pub(crate) fn code(self) -> u64 {
        let Self { acls_allow, intentions_allow } = self;
        u64::from(!acls_allow) | intentions_allow.map_or(0, |allows| 2 << u8::from(allows))
    }
}

/// Permission that a proxy needs to get intentions.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ProxyPermission {
    /// `service:write` and `intention:read` for this service.
    Service(String),
    /// `service:write` for at least one service.
    AnyService,
    /// A permission that a secondary datacenter has found missing. Policies can be limited to
    /// datacenters, so the primary one only decides whether a restore explains that.
    MissingElsewhere,
    /// The same for a local token, of which the primary datacenter only knows the links.
    MissingInLinks {
        /// Policies of the token.
        policies: Vec<model::AclLink>,
        /// Roles of the token.
        roles: Vec<model::AclLink>,
    },
}

/// A token with everything that grants or denies its access.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CallerLinks {
    /// The token, with the names of its links.
    pub token: AclToken,
    /// Its roles, with the names of their links.
    pub roles: Vec<AclRole>,
    /// Policies of the token and of its roles.
    pub policies: Vec<Arc<AclPolicy>>,
    /// See [`CallerPermissions::rules`].
    pub rules: Vec<String>,
}

/// Result of an ACL query.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum AclResponse {
    /// Object or list in the format of the HTTP API; `None` if it does not exist.
    #[serde(rename = "Shown")]
    Document(Option<Json>),
    /// Result of [`AclQuery::CallerPermissions`].
    #[serde(rename = "Rights")]
    CallerPermissions(CallerPermissions),
    /// Result of [`AclQuery::StoredToken`]; `None` if the token is only valid in this datacenter.
    #[serde(rename = "Visitor")]
    StoredToken(Option<Arc<AclToken>>),
    /// Result of [`AclQuery::IsOrdinary`].
    IsOrdinary(bool),
    /// Result of [`AclQuery::CallerLinks`].
    CallerLinks(Box<CallerLinks>),
}

/// ACL change.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the documentation of each variant describes its fields")]
pub enum AclWrite {
    /// Create a token with a TTL in nanoseconds. With 0, it only expires if it has an expiration
    /// time.
    CreateToken { token: AclToken, ttl: i64 },
    /// Update a token.
    UpdateToken { token: AclToken, ttl: i64 },
    /// Create a token with the same permissions as another one.
    CloneToken { accessor: String, description: String },
    /// Delete a token.
    DeleteToken { accessor: String },
    /// Create (without an ID) or update a policy.
    Policy(AclPolicy),
    /// Delete a policy.
    DeletePolicy { id: String },
    /// Create (without an ID) or update a role.
    Role(AclRole),
    /// Delete a role.
    DeleteRole { id: String },
    /// Create (without an ID) or update a binding rule.
    BindingRule(AclBindingRule),
    /// Delete a binding rule.
    DeleteBindingRule { id: String },
    /// Create or update an auth method.
    AuthMethod(AclAuthMethod),
    /// Delete an auth method.
    DeleteAuthMethod { name: String },
    /// Create the initial management token with this secret, or with a random one if it is empty.
    Bootstrap { secret: Token },
    /// Delete the caller's token, which must have been created by a login.
    Logout,
    /// Create or update a legacy token. An empty secret creates a new token.
    LegacySet { secret: Token, name: String, is_management: bool, rules: String },
    /// Create a legacy token with the same permissions as another one, by secret.
    LegacyClone { secret: Token },
    /// Delete a legacy token by secret.
    LegacyDestroy { secret: Token },
    /// Create a token for a verified identity.
    Login(Login),
    /// Return the effect of a change on the permissions of tokens, without applying it.
    DryRun(Box<AclWrite>),
}

/// Login request of a client without a token.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the documentation of each variant describes its fields")]
pub enum Login {
    /// Login with a bearer token. `meta` is added to the description of the new token.
    Bearer { auth_method: String, bearer: Token, meta: BTreeMap<String, String> },
    /// Request for the login URL of an OpenID Connect provider.
    OidcUrl {
        auth_method: String,
        redirect_uri: String,
        client_nonce: String,
        meta: BTreeMap<String, String>,
    },
    /// Callback from an OpenID Connect provider.
    OidcCallback { auth_method: String, state: String, code: Token, client_nonce: String },
}
