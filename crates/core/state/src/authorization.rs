//! Authorization of a command in the log.
//!
//! The leader authorizes a write on its current view, but other writes can be applied before it.
//! The command therefore carries the basis of that decision, and is only applied while the basis
//! still holds.

use model::{AclLink, AclToken};
use serde::{Deserialize, Serialize};

use crate::command::{Command, decode, with_field};
use crate::key::key;
use crate::quota::Quota;
use crate::source::Table;
use crate::tables::{Tables, policy_name, role_name};
use crate::watch::Watches;
use crate::write_set::WriteSet;

/// Key in the map of an authorized command, as a MessagePack string. Only the quota precedes it.
/// Like any unknown field, it is ignored by the decoder of the command.
pub(crate) const FIELD: &[u8] = b"\xa5$auth";

/// Version of a token with its roles and policies. It changes whenever one of them is changed or
/// deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PermissionVersion(u64, u32);

/// Basis on which the leader has authorized a command.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authorization {
    /// Accessor ID of the token.
    pub(crate) accessor: String,
    /// Version of its permissions.
    pub(crate) version: PermissionVersion,
    /// Objects that the token may write.
    pub(crate) objects: WriteSet,
}

impl Authorization {
    /// Encodes a command for the log, together with this authorization.
    ///
    /// # Panics
    /// Panics if the command is not encoded as a map, which all commands are.
    #[must_use]
    pub fn encode(&self, command: &Command) -> Vec<u8> {
        let value = rmp_serde::to_vec_named(self).expect("writing into memory does not fail");
        with_field(&command.encode(), FIELD, &value)
    }

    /// Decodes the authorization of an encoded command, if it has one.
    pub(crate) fn decode(command: &[u8]) -> Option<Result<Self, msgpack::Error>> {
        Quota::split(command).1.strip_prefix(FIELD).map(decode)
    }

    /// Returns whether the token is unchanged, and the command affects no further objects in this
    /// state.
    pub(crate) fn holds(&self, tables: &Tables, command: &Command) -> bool {
        tables.permission_version(&self.accessor) == self.version
            && WriteSet::of(tables, command).is_subset(&self.objects)
    }
}

impl Tables {
    /// Returns the links to the policies of a token, including the policies of its roles.
    fn policy_links<'a>(&'a self, token: &'a AclToken) -> impl Iterator<Item = &'a AclLink> {
        let roles = token.roles.iter().filter_map(|link| self.acl.roles.get(&key([&link.id])));
        token.policies.iter().chain(roles.flat_map(|role| &role.policies))
    }

    /// Returns the highest index of a token, its roles and its policies, which a change increases,
    /// and their number, which a deletion decreases.
    pub(crate) fn permission_version(&self, accessor: &str) -> PermissionVersion {
        let Some(token) = self.acl.tokens.get(&key([accessor])) else {
            return PermissionVersion::default();
        };
        let roles = token
            .roles
            .iter()
            .filter_map(|link| Some(self.acl.roles.get(&key([&link.id]))?.modify_index));
        let policies = self
            .policy_links(token)
            .filter_map(|link| Some(self.acl.policies.get(&key([&link.id]))?.modify_index));
        roles.chain(policies).fold(PermissionVersion(token.modify_index, 1), |version, index| {
            PermissionVersion(version.0.max(index), version.1 + 1)
        })
    }

    /// Returns the index at which a role or policy of a token was last written or deleted.
    pub(crate) fn links_index(&self, token: &AclToken) -> u64 {
        // The record of revocations is bounded, and the table's index is at least as high.
        let deleted =
            |name: &[u8], table| self.revocation(name).unwrap_or_else(|| self.table_index(table));
        let roles = token.roles.iter().map(|link| match self.acl.roles.get(&key([&link.id])) {
            Some(role) => role.modify_index,
            None => deleted(&role_name(&link.id), Table::AclRoles),
        });
        let policies =
            self.policy_links(token).map(|link| match self.acl.policies.get(&key([&link.id])) {
                Some(policy) => policy.modify_index,
                None => deleted(&policy_name(&link.id), Table::AclPolicies),
            });
        roles.chain(policies).max().unwrap_or(0)
    }

    /// Returns watches that fire when the version of a token's permissions may have changed.
    pub(crate) fn permission_watches(&self, accessor: &str) -> Watches {
        let mut watches = Watches::default();
        let Some(token) = self.acl.tokens.get(&key([accessor])) else { return watches };
        watches.push(self.acl.tokens.watch_key(&key([accessor])));
        token
            .roles
            .iter()
            .for_each(|link| watches.push(self.acl.roles.watch_key(&key([&link.id]))));
        self.policy_links(token)
            .for_each(|link| watches.push(self.acl.policies.watch_key(&key([&link.id]))));
        watches
    }
}
