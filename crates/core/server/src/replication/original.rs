//! Operations on a single replicated object.

use std::sync::Arc;

use acl::{Level, Resource};
use model::{
    ANONYMOUS_ACCESSOR, AclPolicy, AclRole, AclToken, ConfigEntry, Key, MANAGEMENT_POLICY_ID,
    READ_ONLY_POLICY_ID,
};
use state::{AclCommand, Command, DeleteConfigEntry, PutConfigEntry, View};

use super::{MARKS, ReplicatedKind};
use crate::acl::{Caller, mesh};
use crate::request::replication::ReplicatedObject;

/// Approximate size of a row without its large fields, in bytes.
const ROW_BYTES: usize = 256;

/// Returns all objects whose keys start with a prefix.
pub(super) fn under(view: &View, of: &ReplicatedKind, prefix: &Key) -> Vec<ReplicatedObject> {
    let rows: Vec<ReplicatedObject> = match of {
        ReplicatedKind::Policies => {
            view.acl_policies().cloned().map(ReplicatedObject::Policy).collect()
        }
        ReplicatedKind::Roles => view.acl_roles().cloned().map(ReplicatedObject::Role).collect(),
        ReplicatedKind::Tokens => view
            .acl_tokens()
            .filter(|token| !token.local)
            .cloned()
            .map(ReplicatedObject::Token)
            .collect(),
        ReplicatedKind::ConfigEntries => {
            view.config_entries().cloned().map(ReplicatedObject::ConfigEntry).collect()
        }
        ReplicatedKind::Keys(_) => {
            let entries = view.kv_under(prefix).filter(|entry| !entry.key.starts_with(MARKS));
            return entries.cloned().map(ReplicatedObject::Entry).collect();
        }
    };
    if prefix.is_empty() {
        rows
    } else {
        rows.into_iter().filter(|row| row.key().starts_with(prefix)).collect()
    }
}

impl ReplicatedObject {
    /// Returns the key that identifies the object among others of its kind.
    #[must_use]
    pub fn key(&self) -> Key {
        match self {
            Self::Policy(policy) => Key::from(policy.id.as_str()),
            Self::Role(role) => Key::from(role.id.as_str()),
            Self::Token(token) => Key::from(token.accessor_id.as_str()),
            Self::ConfigEntry(entry) => Key::from(
                format!("{}/{}", entry.kind().as_str(), entry.name.to_lowercase()).as_str(),
            ),
            Self::Entry(entry) => entry.key.clone(),
        }
    }

    pub(super) fn modify_index(&self) -> u64 {
        match self {
            Self::Policy(row) => row.modify_index,
            Self::Role(row) => row.modify_index,
            Self::Token(row) => row.modify_index,
            Self::ConfigEntry(row) => row.modify_index,
            Self::Entry(row) => row.modify_index,
        }
    }

    /// Returns the approximate encoded size in bytes.
    pub(super) fn weight(&self) -> usize {
        ROW_BYTES
            + match self {
                Self::Policy(policy) => policy.rules.len(),
                Self::Entry(entry) => entry.value.0.len() + entry.key.len(),
                Self::Role(_) | Self::Token(_) | Self::ConfigEntry(_) => 0,
            }
    }

    /// Returns whether a caller can replicate the object. Tokens are replicated with their secrets.
    pub(super) fn is_seen_by(&self, caller: &Caller) -> bool {
        match self {
            Self::Policy(_) | Self::Role(_) => caller.allows(Resource::Acl, "", Level::Read),
            Self::Token(_) => caller.allows(Resource::Acl, "", Level::Write),
            Self::ConfigEntry(entry) => mesh::can_read_entry(caller, entry.kind(), &entry.name),
            Self::Entry(entry) => caller.allows(Resource::Key, &entry.key, Level::Read),
        }
    }

    /// Returns the corresponding object in a view.
    pub(super) fn counterpart(&self, view: &View) -> Option<Self> {
        match self {
            Self::Policy(policy) => view.acl_policy(&policy.id).cloned().map(Self::Policy),
            Self::Role(role) => view.acl_role(&role.id).cloned().map(Self::Role),
            Self::Token(token) => view.acl_token(&token.accessor_id).cloned().map(Self::Token),
            Self::ConfigEntry(entry) => {
                view.config_entry(entry.kind(), &entry.name).cloned().map(Self::ConfigEntry)
            }
            Self::Entry(entry) => view.kv(&entry.key).cloned().map(Self::Entry),
        }
    }

    pub(super) fn is_built_in(&self) -> bool {
        match self {
            Self::Policy(it) => {
                [MANAGEMENT_POLICY_ID, READ_ONLY_POLICY_ID].contains(&it.id.as_str())
            }
            Self::Token(it) => it.accessor_id == ANONYMOUS_ACCESSOR,
            Self::Role(_) | Self::ConfigEntry(_) | Self::Entry(_) => false,
        }
    }

    /// Returns whether a view has an object with the random ID of this one, which it can only have
    /// got by replication.
    #[must_use]
    pub fn has_copy_in(&self, view: &View) -> bool {
        matches!(self, Self::Policy(_) | Self::Role(_) | Self::Token(_))
            && !self.is_built_in()
            && self.counterpart(view).is_some()
    }

    /// Returns another object in a view with the same unique value: the name of a policy or role,
    /// or the secret of a token. At the source, that object has been changed or deleted, which is
    /// replicated later. Local tokens are ignored.
    pub(super) fn conflicting(&self, view: &View) -> Option<Self> {
        let other = match self {
            Self::Policy(new) => view.acl_policy_by_name(&new.name).cloned().map(Self::Policy),
            Self::Role(new) => view.acl_role_by_name(&new.name).cloned().map(Self::Role),
            Self::Token(new) => {
                let other = view.acl_token_by_secret(&new.secret_id).filter(|other| !other.local);
                other.cloned().map(Self::Token)
            }
            Self::ConfigEntry(_) | Self::Entry(_) => None,
        };
        other.filter(|other| other.key() != self.key())
    }

    /// Returns the command that releases the unique value of this object. Policies and roles stay
    /// in effect, with their ID as a temporary name.
    pub(super) fn free_name(&self) -> Option<Command> {
        match self {
            Self::Policy(row) => {
                Self::Policy(Arc::new(AclPolicy { name: row.id.clone(), ..AclPolicy::clone(row) }))
                    .put()
            }
            Self::Role(row) => {
                Self::Role(Arc::new(AclRole { name: row.id.clone(), ..AclRole::clone(row) })).put()
            }
            Self::Token(_) | Self::ConfigEntry(_) | Self::Entry(_) => self.delete(),
        }
    }

    /// Returns whether both are equal, except for values that differ between datacenters: indexes,
    /// locks and timestamps.
    #[must_use]
    pub fn has_same_content(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Entry(one), Self::Entry(other)) => {
                one.value == other.value && one.flags == other.flags
            }
            _ => self.without_indexes() == other.without_indexes(),
        }
    }

    fn without_indexes(&self) -> Self {
        let create_index = 0;
        let modify_index = 0;
        match self {
            Self::Policy(row) => Self::Policy(Arc::new(AclPolicy {
                create_index,
                modify_index,
                ..AclPolicy::clone(row)
            })),
            Self::Role(row) => {
                Self::Role(Arc::new(AclRole { create_index, modify_index, ..AclRole::clone(row) }))
            }
            Self::Token(row) => Self::Token(Arc::new(AclToken {
                create_index,
                modify_index,
                ..AclToken::clone(row)
            })),
            Self::ConfigEntry(row) => Self::ConfigEntry(Arc::new(ConfigEntry {
                create_index,
                modify_index,
                ..ConfigEntry::clone(row)
            })),
            Self::Entry(row) => Self::Entry(row.clone()),
        }
    }

    /// Returns the command that writes the object; `None` for keys, which are written in batches.
    pub(super) fn put(&self) -> Option<Command> {
        Some(match self {
            Self::Policy(policy) => {
                Command::Acl(AclCommand::PutPolicy(Box::new(AclPolicy::clone(policy))))
            }
            Self::Role(role) => Command::Acl(AclCommand::PutRole(Box::new(AclRole::clone(role)))),
            Self::Token(token) => {
                Command::Acl(AclCommand::PutToken(Box::new(AclToken::clone(token))))
            }
            Self::ConfigEntry(entry) => Command::PutConfigEntry(PutConfigEntry {
                entry: ConfigEntry::clone(entry),
                cas: None,
            }),
            Self::Entry(_) => return None,
        })
    }

    /// Returns the command that deletes the object; `None` for keys.
    pub(super) fn delete(&self) -> Option<Command> {
        Some(match self {
            Self::Policy(policy) => Command::Acl(AclCommand::DeletePolicy(policy.id.clone())),
            Self::Role(role) => Command::Acl(AclCommand::DeleteRole(role.id.clone())),
            Self::Token(token) => {
                Command::Acl(AclCommand::DeleteTokens(vec![token.accessor_id.clone()]))
            }
            Self::ConfigEntry(entry) => Command::DeleteConfigEntry(DeleteConfigEntry {
                kind: entry.kind(),
                name: entry.name.clone(),
                cas: None,
            }),
            Self::Entry(_) => return None,
        })
    }
}
