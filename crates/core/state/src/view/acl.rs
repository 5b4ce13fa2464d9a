//! Queries of the ACL system.

use std::sync::Arc;

use model::restore::ReportedObject;
use model::{AclAuthMethod, AclBindingRule, AclPolicy, AclRole, AclToken, Token, TxnOp};

use super::View;
use crate::key::key;
use crate::tables::{BOOTSTRAP, Grant};
use crate::{Authorization, Command, PermissionVersion, Watches, WriteSet};

impl View {
    /// Returns the objects that a command would affect in this state.
    #[must_use]
    pub fn write_set(&self, command: &Command) -> WriteSet {
        WriteSet::of(&self.tables, command)
    }

    /// Like [`Self::write_set`], for each operation of a transaction. Later operations only see
    /// the effects of those whose write set `may_try` accepts.
    #[must_use]
    pub fn txn_write_sets(
        &self,
        operations: &[TxnOp],
        may_try: impl Fn(&WriteSet) -> bool,
    ) -> Vec<WriteSet> {
        WriteSet::of_txn(&self.tables, operations, may_try)
    }

    /// Returns the record that a token, as it is in this view, may write these objects.
    #[must_use]
    pub fn authorization(&self, accessor: &str, objects: WriteSet) -> Authorization {
        Authorization {
            accessor: accessor.to_owned(),
            version: self.permission_version(accessor),
            objects,
        }
    }

    /// Returns the version of a token with its roles and policies. It is constant for tokens that
    /// are not stored here.
    #[must_use]
    pub fn permission_version(&self, accessor: &str) -> PermissionVersion {
        self.tables.permission_version(accessor)
    }

    /// Returns the index at which a role or policy of a token was last written or deleted; 0 if it
    /// has no links. The token need not be stored here.
    #[must_use]
    pub fn links_index(&self, token: &AclToken) -> u64 {
        self.tables.links_index(token)
    }

    /// Returns watches that fire when [`Self::permission_version`] may have changed.
    #[must_use]
    pub fn permission_watches(&self, accessor: &str) -> Watches {
        self.tables.permission_watches(accessor)
    }

    /// Returns the token with this accessor ID.
    #[must_use]
    pub fn acl_token(&self, accessor: &str) -> Option<&Arc<AclToken>> {
        self.tables.acl.tokens.get(&key([accessor]))
    }

    /// Returns the token with this secret ID.
    #[must_use]
    pub fn acl_token_by_secret(&self, secret: &Token) -> Option<&Arc<AclToken>> {
        self.tables.acl.secrets.get(secret.secret().as_bytes())
    }

    /// Returns all tokens, sorted by accessor ID.
    pub fn acl_tokens(&self) -> impl Iterator<Item = &Arc<AclToken>> {
        self.tables.acl.tokens.iter()
    }

    /// Returns the tokens that have expired at a time, the earliest first.
    pub fn expired_tokens(&self, now: model::Timestamp) -> impl Iterator<Item = &Arc<AclToken>> {
        self.tables.acl.expiries.iter().take_while(move |token| token.is_expired(now))
    }

    /// Returns the policy with this ID.
    #[must_use]
    pub fn acl_policy(&self, id: &str) -> Option<&Arc<AclPolicy>> {
        self.tables.acl.policies.get(&key([id]))
    }

    /// Returns the policy with this name.
    #[must_use]
    pub fn acl_policy_by_name(&self, name: &str) -> Option<&Arc<AclPolicy>> {
        self.tables.acl.policy_names.get(&key([name]))
    }

    /// Returns all policies, sorted by ID.
    pub fn acl_policies(&self) -> impl Iterator<Item = &Arc<AclPolicy>> {
        self.tables.acl.policies.iter()
    }

    /// Returns the role with this ID.
    #[must_use]
    pub fn acl_role(&self, id: &str) -> Option<&Arc<AclRole>> {
        self.tables.acl.roles.get(&key([id]))
    }

    /// Returns the role with this name.
    #[must_use]
    pub fn acl_role_by_name(&self, name: &str) -> Option<&Arc<AclRole>> {
        self.tables.acl.role_names.get(&key([name]))
    }

    /// Returns all roles, sorted by ID.
    pub fn acl_roles(&self) -> impl Iterator<Item = &Arc<AclRole>> {
        self.tables.acl.roles.iter()
    }

    /// Returns the binding rule with this ID.
    #[must_use]
    pub fn acl_binding_rule(&self, id: &str) -> Option<&Arc<AclBindingRule>> {
        self.tables.acl.binding_rules.get(&key([id]))
    }

    /// Returns all binding rules, sorted by ID.
    pub fn acl_binding_rules(&self) -> impl Iterator<Item = &Arc<AclBindingRule>> {
        self.tables.acl.binding_rules.iter()
    }

    /// Returns the auth method with this name.
    #[must_use]
    pub fn acl_auth_method(&self, name: &str) -> Option<&Arc<AclAuthMethod>> {
        self.tables.acl.auth_methods.get(&key([name]))
    }

    /// Returns all auth methods, sorted by name.
    pub fn acl_auth_methods(&self) -> impl Iterator<Item = &Arc<AclAuthMethod>> {
        self.tables.acl.auth_methods.iter()
    }

    /// Returns the index at which the ACL system was bootstrapped; 0 if it was not.
    #[must_use]
    pub fn acl_bootstrap_index(&self) -> u64 {
        self.tables.indexes.get(&key([BOOTSTRAP])).copied().unwrap_or(0)
    }

    /// Returns whether a token has this secret, or a management token had it before.
    #[must_use]
    pub fn is_acl_secret_used(&self, secret: &Token) -> bool {
        self.acl_token_by_secret(secret).is_some() || self.tables.was_revoked(secret)
    }

    /// Returns whether no token has this secret, and the deletion of a local or global one is
    /// recorded. A token that a restore has dropped does not count as deleted.
    #[must_use]
    pub fn was_token_deleted(&self, secret: &Token, is_local: bool) -> bool {
        self.tables.was_deleted(secret, is_local)
    }

    /// Returns the description of a token for the report of a restore.
    #[must_use]
    pub fn reported_token(&self, accessor: &str) -> Option<ReportedObject> {
        self.acl_token(accessor).map(|it| Grant::Token(it).reported())
    }

    /// Returns the secret that the servers share; `None` until a leader has created it.
    #[must_use]
    pub fn server_secret(&self) -> Option<&Token> {
        self.tables.acl.server_secret.as_ref()
    }
}
