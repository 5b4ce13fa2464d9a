//! Digests of the secrets of revoked management tokens. The configuration of a server may still
//! contain such a secret, and the leader must not create its token again.

use model::{AclToken, MANAGEMENT_POLICY_ID, Token};

use super::{BOOTSTRAP, Draft, Tables};
use crate::key::{Bytes, key};
use crate::level::Level;
use crate::limits::REVOCATIONS_MAX;

/// First part of the names of the indexes at which tokens were revoked.
const REVOKED: &str = "acl-revoked";

/// Description of the token that the leader creates from its configuration.
pub const INITIAL_TOKEN_DESCRIPTION: &str = "Initial Management Token";

fn name_of(secret: &Token) -> Bytes {
    key([REVOKED, &model::hex(model::digest::sha256(secret.secret()))])
}

impl Tables {
    /// Returns whether a management token with this secret was deleted or lost its policy.
    pub(crate) fn was_revoked(&self, secret: &Token) -> bool {
        self.indexes.get(&name_of(secret)).is_some()
    }
}

impl Draft {
    /// Records a management token that is deleted, or whose replacement lacks the policy.
    pub(super) fn note_revocation(&mut self, index: u64, old: &AclToken, new: Option<&AclToken>) {
        let manages =
            |it: &AclToken| it.policies.iter().any(|link| link.id == MANAGEMENT_POLICY_ID);
        // It may have lost its policy before revocations were recorded.
        let is_initial = old.description == INITIAL_TOKEN_DESCRIPTION
            || self.tables.indexes.get(&key([BOOTSTRAP])) == Some(&old.create_index);
        let is_kept = new.is_some_and(|it| manages(it) && it.secret_id == old.secret_id);
        let is_revoked = (is_initial || manages(old)) && !is_kept;
        if self.tables.level < Level::BASELINE || !is_revoked || !old.auth_method.is_empty() {
            return;
        }
        let has_capacity = self.tables.indexes.prefix(&key([REVOKED])).count() < REVOCATIONS_MAX;
        if has_capacity || is_initial {
            self.tables.indexes.insert(&name_of(&old.secret_id), index, &mut self.changes);
        }
    }

    /// Keeps the revocations of the state that this one replaces.
    pub(crate) fn keep_revocations(&mut self, replaced: &Tables) {
        for (name, index) in replaced.indexes.newer(&key([REVOKED]), 0) {
            self.tables.indexes.insert(&name, *index, &mut self.changes);
        }
    }
}
