//! Objects that grant access, with their names in the record of revocations.

use model::restore::{GrantKind, ReportedObject, allows, rules_grant};
use model::{
    AclAuthMethod, AclBindingRule, AclPolicy, AclRole, AclToken, ConfigEntry, IntentionAction,
    IntentionSource, MeshCa, Peering, PreparedQuery, Token,
};

use super::Tables;
use super::revocations::GRANTS;
use crate::key::{Bytes, key};

/// Object that grants access.
#[derive(Clone, Copy)]
pub(crate) enum Grant<'a> {
    Token(&'a AclToken),
    Policy(&'a AclPolicy),
    Role(&'a AclRole),
    AuthMethod(&'a AclAuthMethod),
    BindingRule(&'a AclBindingRule),
    /// Source in the entry of its destination.
    Intention(&'a ConfigEntry, &'a IntentionSource),
    Peering(&'a Peering),
    Entry(&'a ConfigEntry),
    /// `JWT` of a `service-intentions` entry.
    Jwt(&'a ConfigEntry),
    Query(&'a PreparedQuery),
    Ca(&'a MeshCa),
}

/// Returns a name of fixed length that reveals no secret.
fn name_of(kind: &str, identity: &[u8]) -> Bytes {
    key([GRANTS, kind, &model::hex(model::digest::sha256(identity))])
}

/// Returns the name of a token, which follows from the secret because that is what leaks.
pub(super) fn token_name(secret: &Token, is_local: bool) -> Bytes {
    name_of(if is_local { "local-token" } else { "token" }, secret.secret().as_bytes())
}

/// Returns the name of the policy with an ID.
pub(crate) fn policy_name(id: &str) -> Bytes {
    name_of("policy", &key([id]))
}

/// Returns the name of the role with an ID.
pub(crate) fn role_name(id: &str) -> Bytes {
    name_of("role", &key([id]))
}

/// Returns the identity of an intention within its entry.
pub(super) fn source_key(source: &IntentionSource) -> Bytes {
    key([&source.name, &source.peer, &source.sameness_group])
}

/// Returns whether `new` may allow less than `old`. Rules for requests have no order, so each change
/// of them counts.
pub(super) fn narrows(old: &IntentionSource, new: &IntentionSource) -> bool {
    let is_same = old.action == new.action && old.permissions == new.permissions;
    allows(old) && new.action != IntentionAction::Allow && !is_same
}

impl Grant<'_> {
    /// Returns the name in the record of revocations.
    pub(super) fn name(self) -> Bytes {
        match self {
            Self::Token(it) => token_name(&it.secret_id, it.local),
            Self::Policy(it) => policy_name(&it.id),
            Self::Role(it) => role_name(&it.id),
            Self::AuthMethod(it) => name_of("auth-method", &key([&it.name])),
            Self::BindingRule(it) => name_of("binding-rule", &key([&it.id])),
            Self::Intention(entry, source) => {
                name_of("intention", &[key([&entry.name]), source_key(source)].concat())
            }
            Self::Peering(it) => name_of("peering", &key([&it.id])),
            Self::Entry(it) => name_of("config-entry", &key([it.kind().as_str(), &it.name])),
            Self::Jwt(it) => name_of("jwt", &key([&it.name])),
            Self::Query(it) => name_of("prepared-query", &key([&it.id])),
            Self::Ca(_) => name_of("ca", &[]),
        }
    }

    /// Returns the `ModifyIndex`.
    pub(super) fn index(self) -> u64 {
        match self {
            Self::Token(it) => it.modify_index,
            Self::Policy(it) => it.modify_index,
            Self::Role(it) => it.modify_index,
            Self::AuthMethod(it) => it.modify_index,
            Self::BindingRule(it) => it.modify_index,
            Self::Intention(it, _) | Self::Entry(it) | Self::Jwt(it) => it.modify_index,
            Self::Peering(it) => it.modify_index,
            Self::Query(it) => it.modify_index,
            Self::Ca(it) => it.modify_index,
        }
    }

    /// Returns the description for the caller of a restore.
    pub(crate) fn reported(self) -> ReportedObject {
        let entry_id = |it: &ConfigEntry| format!("{}/{}", it.kind(), it.name);
        let (kind, id, name): (_, _, &str) = match self {
            Self::Token(it) => (GrantKind::Token, it.accessor_id.clone(), &it.description),
            Self::Policy(it) => (GrantKind::Policy, it.id.clone(), &it.name),
            Self::Role(it) => (GrantKind::Role, it.id.clone(), &it.name),
            Self::AuthMethod(it) => (GrantKind::AuthMethod, it.name.clone(), &it.description),
            Self::BindingRule(it) => (GrantKind::BindingRule, it.id.clone(), &it.description),
            Self::Intention(entry, it) => {
                let peer =
                    if it.peer.is_empty() { String::new() } else { format!("peer:{}/", it.peer) };
                let id = format!("{peer}{} => {}", it.name, entry.name);
                (GrantKind::Intention, id, &it.description)
            }
            Self::Peering(it) => (GrantKind::Peering, it.id.clone(), &it.name),
            Self::Entry(it) => (GrantKind::ConfigEntry, entry_id(it), ""),
            Self::Jwt(it) => (GrantKind::ConfigEntry, entry_id(it), "JWT"),
            Self::Query(it) => (GrantKind::PreparedQuery, it.id.clone(), &it.name),
            Self::Ca(it) => (GrantKind::Ca, it.trust_domain(), ""),
        };
        let name = &name[..name.floor_char_boundary(crate::limits::REPORTED_NAME_BYTES_MAX)];
        ReportedObject { kind, id, name: name.to_owned() }
    }
}

impl Tables {
    /// Returns the ACL objects, intentions and peerings that grant access. Policies and intentions
    /// that only deny are not among them.
    pub(super) fn grants(&self) -> impl Iterator<Item = Grant<'_>> {
        let acl = &self.acl;
        let policies = acl.policies.iter().filter(|it| rules_grant(&it.rules));
        let intentions = self.intention_entries().flat_map(|entry| {
            entry.sources().iter().filter(|it| allows(it)).map(|it| Grant::Intention(entry, it))
        });
        let peerings = self.peerings.iter().filter(|it| !it.state.is_over());
        (acl.tokens.iter().map(|it| Grant::Token(it)))
            .chain(policies.map(|it| Grant::Policy(it)))
            .chain(acl.roles.iter().map(|it| Grant::Role(it)))
            .chain(acl.auth_methods.iter().map(|it| Grant::AuthMethod(it)))
            .chain(acl.binding_rules.iter().map(|it| Grant::BindingRule(it)))
            .chain(intentions)
            .chain(peerings.map(|it| Grant::Peering(it)))
    }
}
