//! Digests of the secrets of revoked management tokens. The configuration of a server may still
//! contain such a secret, and the leader must not create its token again.

use model::{AclToken, MANAGEMENT_POLICY_ID, Token};

use super::{Draft, Tables};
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
    /// Returns whether a management token with this secret was deleted or changed.
    pub(crate) fn was_revoked(&self, secret: &Token) -> bool {
        self.indexes.get(&name_of(secret)).is_some()
    }
}

impl Draft {
    /// Records a token that is deleted or replaced. A replacement counts too, because it can remove
    /// the policy before the token is deleted.
    pub(super) fn note_revocation(&mut self, index: u64, old: &AclToken) {
        let is_management = old.policies.iter().any(|link| link.id == MANAGEMENT_POLICY_ID);
        if self.tables.level < Level::LIMITS || !is_management || !old.auth_method.is_empty() {
            return;
        }
        let has_room = self.tables.indexes.prefix(&key([REVOKED])).count() < REVOCATIONS_MAX;
        if has_room || old.description == INITIAL_TOKEN_DESCRIPTION {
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
