//! Tokens, policies, roles, binding rules and auth methods.

use std::sync::Arc;

use model::{AclAuthMethod, AclBindingRule, AclPolicy, AclRole, AclToken, Token};

use super::{Draft, Grant};
use crate::key::{Bytes, key};
use crate::radix::{Stamp, Tree};
use crate::size::SizedTree;
use crate::source::Table;
use crate::watch::Changes;

/// Tables of the ACL system.
#[derive(Clone, Default)]
pub(crate) struct AclTables {
    /// Tokens by accessor ID.
    pub(crate) tokens: SizedTree<AclToken>,
    /// Tokens by secret ID, which is case-sensitive.
    pub(crate) secrets: Tree<Arc<AclToken>>,
    /// Tokens that expire, by [`expiry_key`].
    pub(crate) expiries: Tree<Arc<AclToken>>,
    /// Policies by ID.
    pub(crate) policies: SizedTree<AclPolicy>,
    /// Policies by name.
    pub(crate) policy_names: Tree<Arc<AclPolicy>>,
    /// Roles by ID.
    pub(crate) roles: SizedTree<AclRole>,
    /// Roles by name.
    pub(crate) role_names: Tree<Arc<AclRole>>,
    /// Binding rules by ID.
    pub(crate) binding_rules: SizedTree<AclBindingRule>,
    /// Auth methods by name.
    pub(crate) auth_methods: SizedTree<AclAuthMethod>,
    /// Secret that the servers share; `None` until a leader has created it.
    pub(crate) server_secret: Option<Token>,
}

macro_rules! stamps {
    ($($noun:ty),*) => {
        $(impl Stamp for Arc<$noun> {
            fn stamp(&self) -> u64 {
                self.modify_index
            }
        })*
    };
}

stamps!(AclToken, AclPolicy, AclRole, AclBindingRule, AclAuthMethod);

/// Name of the index at which the ACL system was bootstrapped.
pub(crate) const BOOTSTRAP: &str = "acl-token-bootstrap";

/// Returns the expiration time and the accessor ID of a token; `None` if it does not expire.
fn expiry_key(token: &AclToken) -> Option<Bytes> {
    let mut bytes = Bytes::from(&token.expiration_time?.0.to_be_bytes()[..]);
    bytes.extend_from_slice_copy(&key([&token.accessor_id]));
    Some(bytes)
}

impl AclTables {
    /// Removes a token from the trees that are derived from [`Self::tokens`].
    fn unlist(&mut self, token: &AclToken, changes: &mut Changes) {
        self.secrets.remove(token.secret_id.secret().as_bytes(), changes);
        if let Some(key) = expiry_key(token) {
            self.expiries.remove(&key, changes);
        }
    }

    pub(crate) fn size(&self) -> u64 {
        self.tokens.size()
            + self.policies.size()
            + self.roles.size()
            + self.binding_rules.size()
            + self.auth_methods.size()
    }

    pub(crate) fn touch_all(&self, changes: &mut Changes) {
        self.tokens.touch_all(changes);
        self.secrets.touch_all(changes);
        self.expiries.touch_all(changes);
        self.policies.touch_all(changes);
        self.policy_names.touch_all(changes);
        self.roles.touch_all(changes);
        self.role_names.touch_all(changes);
        self.binding_rules.touch_all(changes);
        self.auth_methods.touch_all(changes);
    }
}

impl Draft {
    pub(crate) fn insert_token(&mut self, token: AclToken) {
        let token = Arc::new(token);
        let acl = &mut self.tables.acl;
        let accessor = key([&token.accessor_id]);
        if let Some(old) = acl.tokens.insert(&accessor, Arc::clone(&token), &mut self.changes) {
            acl.unlist(&old, &mut self.changes);
        }
        if let Some(key) = expiry_key(&token) {
            acl.expiries.insert(&key, Arc::clone(&token), &mut self.changes);
        }
        let secret = token.secret_id.secret().to_owned();
        acl.secrets.insert(secret.as_bytes(), token, &mut self.changes);
    }

    pub(crate) fn put_token(&mut self, index: u64, mut token: AclToken) {
        let old = self.tables.acl.tokens.get(&key([&token.accessor_id]));
        token.create_index = old.map_or(index, |old| old.create_index);
        token.modify_index = index;
        if let Some(old) = old.cloned() {
            self.note_revocation(index, &old, Some(&token));
        }
        self.regrant(Grant::Token(&token));
        self.insert_token(token);
        self.bump(Table::AclTokens, index);
    }

    pub(crate) fn delete_token(&mut self, index: u64, accessor: &str) {
        let acl = &mut self.tables.acl;
        if let Some(old) = acl.tokens.remove(&key([accessor]), &mut self.changes) {
            acl.unlist(&old, &mut self.changes);
            self.note_revocation(index, &old, None);
            self.revoke(index, Grant::Token(&old));
            self.bump(Table::AclTokens, index);
        }
    }

    pub(crate) fn insert_policy(&mut self, policy: AclPolicy) {
        let policy = Arc::new(policy);
        let acl = &mut self.tables.acl;
        if let Some(old) =
            acl.policies.insert(&key([&policy.id]), Arc::clone(&policy), &mut self.changes)
        {
            self.free_policy_name(&old);
        }
        let acl = &mut self.tables.acl;
        acl.policy_names.insert(&key([&policy.name]), Arc::clone(&policy), &mut self.changes);
    }

    pub(crate) fn put_policy(&mut self, index: u64, mut policy: AclPolicy) {
        let old = self.tables.acl.policies.get(&key([&policy.id]));
        policy.create_index = old.map_or(index, |old| old.create_index);
        policy.modify_index = index;
        self.regrant(Grant::Policy(&policy));
        self.insert_policy(policy);
        self.bump(Table::AclPolicies, index);
    }

    pub(crate) fn delete_policy(&mut self, index: u64, id: &str) {
        let acl = &mut self.tables.acl;
        if let Some(old) = acl.policies.remove(&key([id]), &mut self.changes) {
            self.free_policy_name(&old);
            self.revoke(index, Grant::Policy(&old));
            self.bump(Table::AclPolicies, index);
        }
    }

    /// Removes the name of a policy, unless another policy has taken it.
    fn free_policy_name(&mut self, old: &AclPolicy) {
        let name = key([&old.name]);
        let acl = &mut self.tables.acl;
        if acl.policy_names.get(&name).is_some_and(|owner| owner.id == old.id) {
            acl.policy_names.remove(&name, &mut self.changes);
        }
    }

    /// See [`Draft::free_policy_name`].
    fn free_role_name(&mut self, old: &AclRole) {
        let name = key([&old.name]);
        let acl = &mut self.tables.acl;
        if acl.role_names.get(&name).is_some_and(|owner| owner.id == old.id) {
            acl.role_names.remove(&name, &mut self.changes);
        }
    }

    pub(crate) fn insert_role(&mut self, role: AclRole) {
        let role = Arc::new(role);
        let acl = &mut self.tables.acl;
        if let Some(old) = acl.roles.insert(&key([&role.id]), Arc::clone(&role), &mut self.changes)
        {
            self.free_role_name(&old);
        }
        let acl = &mut self.tables.acl;
        acl.role_names.insert(&key([&role.name]), Arc::clone(&role), &mut self.changes);
    }

    pub(crate) fn put_role(&mut self, index: u64, mut role: AclRole) {
        let old = self.tables.acl.roles.get(&key([&role.id]));
        role.create_index = old.map_or(index, |old| old.create_index);
        role.modify_index = index;
        self.regrant(Grant::Role(&role));
        self.insert_role(role);
        self.bump(Table::AclRoles, index);
    }

    pub(crate) fn delete_role(&mut self, index: u64, id: &str) {
        let acl = &mut self.tables.acl;
        if let Some(old) = acl.roles.remove(&key([id]), &mut self.changes) {
            self.free_role_name(&old);
            self.revoke(index, Grant::Role(&old));
            self.bump(Table::AclRoles, index);
        }
    }

    pub(crate) fn insert_binding_rule(&mut self, rule: AclBindingRule) {
        let id = key([&rule.id]);
        self.tables.acl.binding_rules.insert(&id, Arc::new(rule), &mut self.changes);
    }

    pub(crate) fn put_binding_rule(&mut self, index: u64, mut rule: AclBindingRule) {
        let old = self.tables.acl.binding_rules.get(&key([&rule.id]));
        rule.create_index = old.map_or(index, |old| old.create_index);
        rule.modify_index = index;
        self.regrant(Grant::BindingRule(&rule));
        self.insert_binding_rule(rule);
        self.bump(Table::AclBindingRules, index);
    }

    pub(crate) fn delete_binding_rule(&mut self, index: u64, id: &str) {
        if let Some(old) = self.tables.acl.binding_rules.remove(&key([id]), &mut self.changes) {
            self.revoke(index, Grant::BindingRule(&old));
            self.bump(Table::AclBindingRules, index);
        }
    }

    pub(crate) fn insert_auth_method(&mut self, method: AclAuthMethod) {
        let name = key([&method.name]);
        self.tables.acl.auth_methods.insert(&name, Arc::new(method), &mut self.changes);
    }

    pub(crate) fn put_auth_method(&mut self, index: u64, mut method: AclAuthMethod) {
        let old = self.tables.acl.auth_methods.get(&key([&method.name]));
        method.create_index = old.map_or(index, |old| old.create_index);
        method.modify_index = index;
        self.regrant(Grant::AuthMethod(&method));
        self.insert_auth_method(method);
        self.bump(Table::AclAuthMethods, index);
    }

    /// Deletes an auth method with its binding rules and the tokens that it created.
    pub(crate) fn delete_auth_method(&mut self, index: u64, name: &str) {
        let Some(old) = self.tables.acl.auth_methods.remove(&key([name]), &mut self.changes) else {
            return;
        };
        self.revoke(index, Grant::AuthMethod(&old));
        self.bump(Table::AclAuthMethods, index);
        let of_method = |method: &str| method.eq_ignore_ascii_case(name);
        let acl = &self.tables.acl;
        let rules = acl.binding_rules.iter().filter(|rule| of_method(&rule.auth_method));
        let rules: Vec<String> = rules.map(|rule| rule.id.clone()).collect();
        let tokens = acl.tokens.iter().filter(|token| of_method(&token.auth_method));
        let tokens: Vec<String> = tokens.map(|token| token.accessor_id.clone()).collect();
        for id in rules {
            self.delete_binding_rule(index, &id);
        }
        for accessor in tokens {
            self.delete_token(index, &accessor);
        }
    }

    /// Records the index at which the ACL system was bootstrapped.
    pub(crate) fn note_bootstrap(&mut self, index: u64) {
        self.tables.indexes.insert(&key([BOOTSTRAP]), index, &mut self.changes);
    }
}
