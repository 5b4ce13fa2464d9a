//! The leader's decision which objects keep their current version in a restore, because an edit
//! after the snapshot has taken access away.
//!
//! An edit that cannot be compared counts as taking access away: the object is listed, and the
//! caller can revive it. Deleted ACL objects, the links of tokens and roles, and denying intentions
//! are found by the state itself when it applies the plan.
//!
//! No match over tables or kinds has a default, and the comparisons name each field, so a new
//! table, kind or field does not compile until it is decided here.

mod access;
mod consistency;
mod entries;
mod gateways;

use model::{MeshCa, MeshPeer, Peering, PeeringState, PreparedQuery};
use state::{RestorePlan, Retained, Snapshot, Table, View};

use crate::acl::AclSettings;
use crate::request::RequestError;

/// The current state, and the snapshot that replaces it.
#[derive(Clone, Copy)]
struct States<'a> {
    live: &'a View,
    saved: &'a View,
}

impl States<'_> {
    /// Returns whether the version `new` was written after the version `old` of the snapshot, or
    /// after the snapshot if that lacks the object.
    fn is_later(self, new: u64, old: Option<u64>) -> bool {
        self.live.is_later_version(new, self.saved, old.unwrap_or(self.saved.index()))
    }
}

/// Adds the objects to a plan that keep their version in `live`, with those that they need.
///
/// # Errors
/// Returns an error if the objects that the plan revives do not fit those that stay.
pub fn retain_edits(
    plan: &mut RestorePlan,
    live: &View,
    snapshot: &Snapshot,
    settings: &AclSettings,
) -> Result<(), RequestError> {
    let saved = snapshot.view();
    if !live.is_same_cluster(&saved) {
        return Ok(());
    }
    let states = States { live, saved: &saved };
    for table in [
        Table::AclTokens,
        Table::AclPolicies,
        Table::AclRoles,
        Table::AclBindingRules,
        Table::AclAuthMethods,
        Table::ConfigEntries,
        Table::Intentions,
        Table::MeshCa,
        Table::PreparedQueries,
        Table::Peerings,
    ] {
        let retained = match table {
            Table::AclTokens => access::tokens(states),
            Table::AclPolicies => {
                plan.narrowed_policies = access::policies(states, settings);
                continue;
            }
            Table::AclRoles => access::roles(states),
            Table::AclBindingRules => access::binding_rules(states),
            Table::AclAuthMethods => access::auth_methods(states),
            Table::ConfigEntries => entries::retained(states),
            Table::Intentions => entries::suspended_intentions(states),
            Table::MeshCa => Vec::from_iter(has_replaced_ca(states).then_some(Retained::Ca)),
            Table::PreparedQueries => queries(states),
            Table::Peerings => peerings(states),
            // Data that is accessed, and decides nothing about access. A peer sends its exports
            // again after a restore.
            Table::Nodes
            | Table::Services
            | Table::ServiceNames
            | Table::Checks
            | Table::Kv
            | Table::Sessions
            | Table::LockDelays
            | Table::VirtualIps
            | Table::Coordinates
            | Table::ImportedServices => continue,
        };
        plan.retained.extend(retained);
    }
    if plan.revives { Ok(()) } else { consistency::complete(plan, states, snapshot) }
}

/// Returns whether `new` lacks an element of `old`.
fn loses<T: PartialEq>(old: &[T], new: &[T]) -> bool {
    old != new && old.iter().any(|it| !new.contains(it))
}

/// Like [`loses`], for a list that allows everything if it is empty.
fn restricts<T: PartialEq>(old: &[T], new: &[T]) -> bool {
    !new.is_empty() && (old.is_empty() || loses(old, new))
}

/// Returns whether a key, a root or the configuration of the CA was replaced. The CA stays as a
/// whole, so that the certificates that it has issued since still verify.
fn has_replaced_ca(states: States<'_>) -> bool {
    let (Some(old), Some(new)) = (states.saved.mesh_ca(), states.live.mesh_ca()) else {
        return false;
    };
    let MeshCa {
        cluster_id,
        config,
        roots,
        private_key,
        intermediate_cert,
        vault_cert,
        modify_index,
        state: _,
        force_without_cross_signing: _,
        last_serial: _,
        rotated_out: _,
        create_index: _,
        roots_index: _,
    } = &**new;
    if *cluster_id != old.cluster_id || !states.is_later(*modify_index, Some(old.modify_index)) {
        return false;
    }
    match (old.active_root(), new.active_root()) {
        // In a recovery from several snapshots, the snapshot can have the later root.
        (Some(old), Some(new)) if old.id != new.id => {
            states.is_later(new.modify_index, Some(old.modify_index))
        }
        _ => {
            old.roots.iter().any(|old| roots.iter().all(|it| it.id != old.id))
                || (config, private_key) != (&old.config, &old.private_key)
                || (intermediate_cert, vault_cert) != (&old.intermediate_cert, &old.vault_cert)
        }
    }
}

/// Returns the deleted and changed queries that lend their token to their callers.
fn queries(states: States<'_>) -> Vec<Retained> {
    let lending = states.saved.prepared_queries().filter(|it| !it.token.secret().is_empty());
    let retained = lending.filter_map(|old| {
        let object = Retained::Query(old.id.clone());
        let Some(new) = states.live.prepared_query(&old.id) else {
            return states.live.has_deleted_since(states.saved, &object).then_some(object);
        };
        let PreparedQuery {
            name,
            session,
            token,
            template,
            service,
            modify_index,
            id: _,
            dns: _,
            create_index: _,
        } = &**new;
        let is_same = (name, session, token) == (&old.name, &old.session, &old.token)
            && (template, service) == (&old.template, &old.service);
        (!is_same && states.is_later(*modify_index, Some(old.modify_index))).then_some(object)
    });
    retained.collect()
}

/// Returns the peerings that have ended, or no longer accept a secret, a root or a host name.
fn peerings(states: States<'_>) -> Vec<Retained> {
    let is_narrowed = |old: &Peering| {
        let Some(new) = states.live.peering(&old.name) else { return false };
        let Peering {
            id,
            meta,
            state,
            peer_id,
            peer_ca_pems,
            peer_server_name,
            peer_trust_domain,
            establishment_secret,
            secret,
            modify_index,
            name: _,
            deleted_at: _,
            peer_server_addresses: _,
            follows_servers: _,
            peer_datacenter: _,
            create_index: _,
        } = &**new;
        let hosts = |meta: &model::TextMap| {
            let listed = meta.get(MeshPeer::HOST_NAMES_KEY).into_iter();
            Vec::from_iter(listed.flat_map(|it| it.split(',')).map(|it| it.trim().to_owned()))
        };
        let replaces = |old: &str, new: &str| !old.is_empty() && old != new;
        states.is_later(*modify_index, Some(old.modify_index))
            && (*id != old.id
                || *state == PeeringState::Terminated
                || replaces(old.secret.secret(), secret.secret())
                || replaces(old.establishment_secret.secret(), establishment_secret.secret())
                || (peer_id, peer_server_name) != (&old.peer_id, &old.peer_server_name)
                || replaces(&old.peer_trust_domain, peer_trust_domain)
                || loses(&old.peer_ca_pems, peer_ca_pems)
                || loses(&hosts(&old.meta), &hosts(meta)))
    };
    let narrowed = states.saved.peerings().filter(|it| !it.state.is_over() && is_narrowed(it));
    narrowed.map(|it| Retained::Peering(it.name.clone())).collect()
}
