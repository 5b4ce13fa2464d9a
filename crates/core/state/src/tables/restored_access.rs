//! Access in a restored state: what was revoked after the snapshot stays revoked, and the tokens
//! that the leader names keep working.

use std::collections::{BTreeMap, BTreeSet};

use model::restore::{ReportedObject, rules_deny, rules_grant};
use model::{
    ANONYMOUS_ACCESSOR, AclLink, AclPolicy, AclRole, AclToken, ConfigEntry, EntryKind,
    IntentionAction, IntentionSource, NodeIdentity, ServiceIdentity, TemplatedPolicy,
};

use super::grants::{Grant, narrows, source_key};
use super::{Draft, Tables};
use crate::key::{Bytes, key};
use crate::level::Level;
use crate::restore::RestorePlan;

/// Grant of a snapshot that was revoked afterwards, or a later restriction.
pub(super) struct Revoked<'a> {
    pub(super) grant: Grant<'a>,
    /// Current version, if the grant was only narrowed or turned into a denial.
    pub(super) current: Option<Grant<'a>>,
}

/// Roles and policies of a kept object that are copied from the replaced state.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Linked {
    /// All, so that its permissions stay exactly as they are.
    All,
    /// Those that the snapshot lacks. The others are restored.
    Missing,
}

/// Source of permissions of a token or a role.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Link<'a> {
    Policy(&'a str),
    Role(&'a str),
    Service(&'a ServiceIdentity),
    Node(&'a NodeIdentity),
    Template(&'a TemplatedPolicy),
}

fn links(grant: Grant<'_>) -> BTreeSet<Link<'_>> {
    let (policies, roles, services, nodes, templates) = match grant {
        Grant::Token(it) => (
            &it.policies,
            &it.roles[..],
            &it.service_identities,
            &it.node_identities,
            &it.templated_policies,
        ),
        Grant::Role(it) => (
            &it.policies,
            &[][..],
            &it.service_identities,
            &it.node_identities,
            &it.templated_policies,
        ),
        _ => return BTreeSet::new(),
    };
    (policies.iter().map(|it| Link::Policy(&it.id)))
        .chain(roles.iter().map(|it| Link::Role(&it.id)))
        .chain(services.iter().map(Link::Service))
        .chain(nodes.iter().map(Link::Node))
        .chain(templates.iter().map(Link::Template))
        .collect()
}

/// Returns whether a policy may have a `deny` rule. The state cannot parse rules.
fn may_deny(policy: &AclPolicy) -> bool {
    rules_deny(&policy.rules)
}

/// Returns whether `new` may deny calls that `old` left to a wildcard or to the default.
fn adds_denial(old: Option<&IntentionSource>, new: &IntentionSource) -> bool {
    let was_open = |old: &IntentionSource| {
        let has_other_rules = !old.permissions.is_empty() && old.permissions != new.permissions;
        !narrows(old, new) && (old.dry_run || has_other_rules)
    };
    new.action != IntentionAction::Allow && !new.dry_run && old.is_none_or(was_open)
}

impl Tables {
    /// Returns whether `snapshot` is an earlier version of this data. The anonymous token identifies
    /// data without an ID, such as that of Consul before a migration.
    fn has_origin_of(&self, snapshot: &Self) -> bool {
        let created = |it: &Self| {
            let anonymous = it.acl.tokens.get(&key([ANONYMOUS_ACCESSOR]));
            anonymous.map(|it| it.create_time).filter(|it| it.0 > 0)
        };
        self.descends_from_any(snapshot)
            || created(self).is_some_and(|it| Some(it) == created(snapshot))
    }

    /// Returns whether the edits of this state also apply to `snapshot`. After the restore of
    /// another cluster's snapshot, they are edits of that cluster.
    pub(super) fn is_same_cluster(&self, snapshot: &Self) -> bool {
        let datacenter = snapshot.nodes.iter().map(|it| &it.datacenter).find(|it| !it.is_empty());
        let ids = datacenter.and_then(|it| self.data_ids.get(it).zip(snapshot.data_ids.get(it)));
        self.has_origin_of(snapshot) && ids.is_none_or(|(own, saved)| own == saved)
    }

    /// Returns whether the record may lack revocations that followed `snapshot`.
    pub(super) fn has_forgotten_since(&self, snapshot: &Self) -> bool {
        self.is_after(self.revocations_forgotten(), snapshot) && self.has_origin_of(snapshot)
    }

    /// Returns whether this state has written `index` after `snapshot` was saved.
    fn is_after(&self, index: u64, snapshot: &Self) -> bool {
        self.is_later_version(index, snapshot, snapshot.index)
    }

    /// Returns whether `new` is a later version of the token or role `old` in `snapshot`.
    fn is_later_grant(&self, new: Grant<'_>, snapshot: &Self, old: Grant<'_>) -> bool {
        match (old, new) {
            (Grant::Token(old), Grant::Token(new)) => {
                // Each cluster has its own anonymous token.
                (&old.accessor_id, old.create_time) == (&new.accessor_id, new.create_time)
                    && self.is_later_version(new.modify_index, snapshot, old.modify_index)
            }
            (Grant::Role(old), Grant::Role(new)) => {
                self.is_later_version(new.modify_index, snapshot, old.modify_index)
            }
            _ => false,
        }
    }

    /// Returns the grants of `snapshot` that this state has revoked.
    fn revoked_in<'a>(&'a self, snapshot: &'a Self) -> Vec<Revoked<'a>> {
        // Without a complete record, each grant that is gone counts as revoked.
        let is_incomplete = self.has_forgotten_since(snapshot);
        let sources = self.sources_by_pair();
        let revoked = snapshot.grants().filter_map(|grant| {
            let current = match grant {
                Grant::Intention(entry, it) => {
                    let found = sources.get(&(key([&entry.name]), source_key(it)));
                    found.map(|(entry, it)| Grant::Intention(entry, it))
                }
                _ => self.current_version(grant),
            };
            let is_recorded = || is_incomplete || self.has_revoked_since(snapshot, grant);
            let is_revoked = match (grant, current) {
                // A peering stays in the table until its peer has been notified.
                (_, Some(Grant::Peering(new))) => new.state == model::PeeringState::Deleting,
                (_, None) => is_recorded(),
                (Grant::Intention(_, old), Some(Grant::Intention(_, new))) => {
                    narrows(old, new) && is_recorded()
                }
                (_, Some(new)) => {
                    self.is_later_grant(new, snapshot, grant)
                        && (snapshot.has_lost_link(grant, new)
                            || self.has_gained_denial(grant, new))
                }
            };
            is_revoked.then_some(Revoked { grant, current })
        });
        revoked.collect()
    }

    /// Returns the policies and intentions with which this state has restricted access after
    /// `snapshot`, without revoking one of its grants.
    fn restrictions_since<'a>(&'a self, snapshot: &Self, plan: &RestorePlan) -> Vec<Revoked<'a>> {
        if !self.is_same_cluster(snapshot) {
            return Vec::new();
        }
        let policies = plan.narrowed_policies.iter();
        let policies = policies.filter_map(|id| self.acl.policies.get(&key([id])));
        let saved = snapshot.sources_by_pair();
        let intentions = self.sources_by_pair().into_iter().filter(|(pair, (entry, new))| {
            // An entry that an earlier restore has brought back has its old index.
            self.is_after(entry.modify_index, snapshot)
                && adds_denial(saved.get(pair).map(|(_, old)| *old), new)
        });
        (policies.map(|it| Grant::Policy(it)))
            .chain(intentions.map(|(_, (entry, it))| Grant::Intention(entry, it)))
            .map(|grant| Revoked { grant, current: Some(grant) })
            .collect()
    }

    /// Returns all intentions by their destination and source.
    fn sources_by_pair(&self) -> BTreeMap<(Bytes, Bytes), (&ConfigEntry, &IntentionSource)> {
        let sources = self.intention_entries().flat_map(|entry| {
            entry.sources().iter().map(|it| ((key([&entry.name]), source_key(it)), (&**entry, it)))
        });
        sources.collect()
    }

    /// Returns the object of this state with the identity of `grant`; `None` for an intention.
    pub(super) fn current_version(&self, grant: Grant<'_>) -> Option<Grant<'_>> {
        let acl = &self.acl;
        Some(match grant {
            Grant::Token(it) => Grant::Token(acl.secrets.get(it.secret_id.secret().as_bytes())?),
            Grant::Policy(it) => Grant::Policy(acl.policies.get(&key([&it.id]))?),
            Grant::Role(it) => Grant::Role(acl.roles.get(&key([&it.id]))?),
            Grant::AuthMethod(it) => Grant::AuthMethod(acl.auth_methods.get(&key([&it.name]))?),
            Grant::BindingRule(it) => Grant::BindingRule(acl.binding_rules.get(&key([&it.id]))?),
            Grant::Peering(it) => {
                Grant::Peering(self.peering(&it.name).filter(|new| new.id == it.id)?)
            }
            Grant::Intention(..) => return None,
            Grant::Entry(it) => Grant::Entry(self.config_entry(it.kind(), &it.name)?),
            Grant::Jwt(it) => Grant::Jwt(self.config_entry(it.kind(), &it.name)?),
            Grant::Query(it) => Grant::Query(self.prepared_queries.get(&key([&it.id]))?),
            Grant::Ca(_) => Grant::Ca(self.mesh_ca()?),
        })
    }

    /// Returns whether a token or role of this state has later lost a link. Losing a policy that only
    /// denies is no revocation.
    fn has_lost_link(&self, old: Grant<'_>, new: Grant<'_>) -> bool {
        let denies = |link: &Link<'_>| {
            let Link::Policy(id) = link else { return false };
            self.acl.policies.get(&key([id])).is_some_and(|it| !rules_grant(&it.rules))
        };
        !links(old).difference(&links(new)).all(denies)
    }

    /// Returns whether a token or role of this state has a link to a `deny` rule that `old` lacks.
    fn has_gained_denial(&self, old: Grant<'_>, new: Grant<'_>) -> bool {
        let denies = |id: &str| self.acl.policies.get(&key([id])).is_some_and(|it| may_deny(it));
        links(new).difference(&links(old)).any(|link| match *link {
            Link::Policy(id) => denies(id),
            Link::Role(id) => {
                let role = self.acl.roles.get(&key([id]));
                role.is_some_and(|role| role.policies.iter().any(|it| denies(&it.id)))
            }
            Link::Service(_) | Link::Node(_) | Link::Template(_) => false,
        })
    }

    /// Returns the IDs of the policies that apply to a token, also through its roles.
    fn policies_of<'a>(&'a self, token: &'a AclToken) -> BTreeSet<&'a str> {
        let roles = token.roles.iter().filter_map(|it| self.acl.roles.get(&key([&it.id])));
        let links = token.policies.iter().chain(roles.flat_map(|it| &it.policies));
        links.map(|it| &*it.id).filter(|id| self.acl.policies.get(&key([id])).is_some()).collect()
    }
}

impl Draft {
    /// Adjusts the access in a restored snapshot that replaces the state `live`. Returns the grants
    /// that were revoked after the snapshot, without the single ones that it has revived.
    pub(crate) fn restore_access(
        &mut self,
        index: u64,
        live: &Tables,
        plan: &RestorePlan,
    ) -> Vec<ReportedObject> {
        let snapshot = self.tables.clone();
        let mut revoked = live.revoked_in(&snapshot);
        self.keep_revocations(live);
        let is_revived = |it: &Revoked<'_>| {
            plan.revives || !plan.revived.is_empty() && it.grant.reported().is_among(&plan.revived)
        };
        revoked.iter().filter(|it| is_revived(it)).for_each(|it| self.revive(it.grant));
        revoked.extend(live.restrictions_since(&snapshot, plan));
        let retained = live.retained(&snapshot, &plan.retained, &revoked);
        let undeleted = retained.iter().filter(|it| it.current.is_none() && is_revived(it));
        undeleted.for_each(|it| self.revive(it.grant));
        revoked.extend(retained);
        if !plan.revives {
            let staying = Vec::from_iter(revoked.iter().filter(|it| !is_revived(it)));
            self.revoke_again(index, live, &staying);
            self.keep_denials(index, live, &snapshot);
        }
        // New servers may have been configured with a management token that the snapshot has revoked.
        let is_foreign = !live.has_origin_of(&snapshot);
        for (ids, linked) in
            [(&plan.kept_tokens, Linked::All), (&plan.added_tokens, Linked::Missing)]
        {
            let kept = ids.iter().filter_map(|it| live.acl.tokens.get(&key([it])));
            for token in kept.filter(|it| !(is_foreign && snapshot.was_revoked(&it.secret_id))) {
                self.keep_token(index, live, token, linked);
            }
        }
        // An object that stays can take a revived one with it, as an auth method does its tokens.
        revoked.retain(|it| {
            plan.revives || !is_revived(it) || !self.tables.agrees_with(&snapshot, it.grant)
        });
        revoked.iter().map(|it| it.grant.reported()).collect()
    }

    fn revoke_again(&mut self, index: u64, live: &Tables, revoked: &[&Revoked<'_>]) {
        // Each entry is written once, however many of its sources change.
        let mut entries = BTreeMap::<&str, BTreeMap<Bytes, Option<&IntentionSource>>>::new();
        // Deletions come first, because they free the names of the objects that replaced them.
        let (deleted, changed): (Vec<&Revoked<'_>>, Vec<_>) =
            revoked.iter().copied().partition(|it| it.current.is_none());
        for Revoked { grant, current } in deleted.into_iter().chain(changed) {
            match (*grant, *current) {
                (_, Some(Grant::Token(new))) => self.keep_token(index, live, new, Linked::Missing),
                (_, Some(Grant::Role(new))) => self.keep_role(index, live, new, Linked::Missing),
                (_, Some(Grant::Policy(new))) => self.keep_policy(index, new),
                (_, Some(Grant::AuthMethod(new))) => self.put_auth_method(index, new.clone()),
                (_, Some(Grant::BindingRule(new))) => self.put_binding_rule(index, new.clone()),
                (_, Some(Grant::Peering(new))) if new.state != model::PeeringState::Deleting => {
                    let restored = self.tables.peering(&new.name).map_or(0, |it| it.modify_index);
                    self.put_peering(index, new.clone(), restored);
                }
                (Grant::Entry(_) | Grant::Jwt(_) | Grant::Query(_) | Grant::Ca(_), _) => {}
                (Grant::Token(it), _) => self.withhold_token(index, live, it),
                (Grant::Role(it), _) => self.delete_role(index, &it.id),
                (Grant::Policy(it), _) => self.delete_policy(index, &it.id),
                (Grant::AuthMethod(it), _) => self.delete_auth_method(index, &it.name),
                (Grant::BindingRule(it), _) => self.delete_binding_rule(index, &it.id),
                (Grant::Peering(it), _) => {
                    self.revoke(index, *grant);
                    self.delete_peering(index, &it.name, &it.id);
                }
                (Grant::Intention(entry, old), current) => {
                    let new =
                        if let Some(Grant::Intention(_, new)) = current { Some(new) } else { None };
                    entries.entry(&entry.name).or_default().insert(source_key(old), new);
                }
            }
        }
        let kind = EntryKind::ServiceIntentions;
        for (name, mut changes) in entries {
            let old = self.tables.config_entry(kind, name).cloned();
            let Some(base) = old.as_ref().or_else(|| live.config_entry(kind, name)) else {
                continue;
            };
            let sources = old.iter().flat_map(|it| it.sources());
            let sources =
                sources.filter_map(|it| changes.remove(&source_key(it)).unwrap_or(Some(it)));
            let mut sources = Vec::from_iter(sources.cloned());
            sources.extend(changes.into_values().flatten().cloned());
            let mut entry = ConfigEntry::clone(base);
            entry.set_sources(sources);
            if old.is_none() && live.level >= Level::RETAINED_EDITS {
                // The plan decides about the current `JWT`.
                super::retained::set_jwt(&mut entry, None);
            }
            if entry.sources().is_empty() {
                self.delete_config_entry(index, kind, name, None);
            } else {
                self.put_config_entry(index, entry, None);
            }
        }
        self.keep_settings(index, revoked);
    }

    /// Deletes a token that the state `live` lacks. An earlier restore may only have dropped it, so
    /// this records no new deletion, which would make its proxies deny their callers.
    fn withhold_token(&mut self, index: u64, live: &Tables, token: &AclToken) {
        self.delete_token(index, &token.accessor_id);
        if !live.was_deleted(&token.secret_id, token.local) {
            self.regrant(Grant::Token(token));
        }
    }

    /// Gives each token that has lost a `deny` rule of the snapshot its permissions in `live`. The
    /// rest of its restored policies could otherwise allow what neither state did.
    fn keep_denials(&mut self, index: u64, live: &Tables, snapshot: &Tables) {
        let denying = snapshot.acl.policies.iter().filter(|it| may_deny(it));
        let denying = BTreeSet::from_iter(denying.map(|it| &*it.id));
        let restored = self.tables.clone();
        for old in snapshot.acl.tokens.iter() {
            let secret = old.secret_id.secret().as_bytes();
            let Some(new) = restored.acl.secrets.get(secret) else { continue };
            let (before, after) = (snapshot.policies_of(old), restored.policies_of(new));
            if before.difference(&after).any(|id| denying.contains(id)) {
                match live.acl.secrets.get(secret) {
                    Some(current) => self.keep_token(index, live, current, Linked::All),
                    None => self.withhold_token(index, live, new),
                }
            }
        }
    }

    fn keep_policies(&mut self, index: u64, live: &Tables, links: &[AclLink], linked: Linked) {
        for policy in links.iter().filter_map(|it| live.acl.policies.get(&key([&it.id]))) {
            if linked == Linked::All || self.tables.acl.policies.get(&key([&policy.id])).is_none() {
                self.keep_policy(index, policy);
            }
        }
    }

    fn keep_policy(&mut self, index: u64, policy: &AclPolicy) {
        let owner = self.tables.acl.policy_names.get(&key([&policy.name])).map(|it| &*it.id);
        let name = free_name(&policy.name, &policy.id, owner);
        self.put_policy(index, AclPolicy { name, ..policy.clone() });
    }

    /// Copies a role of the state `live` with its policies.
    fn keep_role(&mut self, index: u64, live: &Tables, role: &AclRole, linked: Linked) {
        self.keep_policies(index, live, &role.policies, linked);
        let owner = self.tables.acl.role_names.get(&key([&role.name])).map(|it| &*it.id);
        let name = free_name(&role.name, &role.id, owner);
        self.put_role(index, AclRole { name, ..role.clone() });
    }

    /// Copies a token of the state `live` with its roles and policies.
    fn keep_token(&mut self, index: u64, live: &Tables, token: &AclToken, linked: Linked) {
        for role in token.roles.iter().filter_map(|it| live.acl.roles.get(&key([&it.id]))) {
            if linked == Linked::All || self.tables.acl.roles.get(&key([&role.id])).is_none() {
                self.keep_role(index, live, role, linked);
            }
        }
        self.keep_policies(index, live, &token.policies, linked);
        // The deletion of an auth method must still revoke its tokens. Without its binding rules,
        // the method admits no new logins.
        let method = key([&token.auth_method]);
        if live.level >= Level::RETAINED_EDITS
            && self.tables.acl.auth_methods.get(&method).is_none()
            && let Some(method) = live.acl.auth_methods.get(&method)
        {
            self.put_auth_method(index, model::AclAuthMethod::clone(method));
        }
        let same_secret = self.tables.acl.secrets.get(token.secret_id.secret().as_bytes());
        let accessor_id = same_secret.map_or(&token.accessor_id, |it| &it.accessor_id).clone();
        self.put_token(index, AclToken { accessor_id, ..token.clone() });
    }
}

/// Returns the name for a kept object, with its ID if another object is the `owner` of the name.
pub(super) fn free_name(name: &str, id: &str, owner: Option<&str>) -> String {
    if owner.is_none_or(|owner| owner == id) { name.to_owned() } else { format!("kept-{id}") }
}
