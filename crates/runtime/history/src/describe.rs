//! Entries for the effects of a command. This file decides what the history stores: names, but no
//! values of keys, no secrets of tokens, and no contents of config entries or auth methods.

use std::collections::{BTreeMap, BTreeSet};

use model::history::{
    CHECK_RESULT, CRITICAL_TOO_LONG, ChangeKind, EntryId, HistoryEntry, ObjectKind,
};
use model::{
    AclAuthMethod, AclBindingRule, AclPolicy, AclRole, AclToken, ConfigEntry, EntryKind,
    HealthCheck, HeldLock, KvEntry, Node, NodeService,
};
use state::{Effect, Instance, Origin, Versions};

use crate::blame::{TTL_EXPIRED, attribute, excuse_invalidation};
use crate::limits::{DETAIL_BYTES_MAX, NAME_BYTES_MAX, RELATED_BYTES_MAX};
use crate::redact::redact;

/// Cause of the deletion of an instance that a registration has overwritten.
const ID_REUSED: &str = "ID reused by another service";

/// Lists the fields that differ between two values, such as `changed tags, port`. A field of the
/// type that is neither compared nor ignored is a compile error.
macro_rules! changed_fields {
    ($type:ident, $old:expr, $new:expr; $($field:ident),+; ignores $($ignored:ident),+) => {{
        let $type { $($field,)+ $($ignored: _,)+ create_index: _, modify_index: _ } = $old;
        changed([$((*$field != $new.$field).then_some(stringify!($field))),+].into_iter().flatten())
    }};
}

/// Returns the entry of an ACL object with the changed fields among the listed ones.
macro_rules! acl_entry {
    ($kind:ident, $type:ident, $versions:expr, $name:ident; $($fields:tt)+) => {{
        let (row, change) = latest($versions)?;
        let detail = match both($versions) {
            Some((old, new)) if old.$name != new.$name => format!("renamed from {}", old.$name),
            Some((old, new)) => changed_fields!($type, old, new; $($fields)+, $name),
            None => redact(&row.description),
        };
        HistoryEntry { detail, ..entry(ObjectKind::$kind, &row.$name, change) }
    }};
}

/// Returns the entries of the command with this Raft index.
pub fn entries(
    index: u64,
    origin: &Origin<'_>,
    effects: &[Effect],
) -> impl Iterator<Item = HistoryEntry> {
    let mut cascade = Cascade::default();
    let described = effects.iter().flat_map(move |effect| {
        let entries = match effect {
            // An instance that moves to another service leaves the history of its previous one.
            Effect::Instance(it)
                if both(it)
                    .is_some_and(|(old, new)| old.service.service != new.service.service) =>
            {
                [
                    instance(&Versions { old: it.old.clone(), new: None })
                        .map(|entry| HistoryEntry { cause: ID_REUSED.to_owned(), ..entry }),
                    instance(&Versions { old: None, new: it.new.clone() }),
                ]
            }
            _ => [cascade.describe(effect), None],
        };
        let is_invalidated = cascade.has_invalidated(effect);
        entries.into_iter().flatten().map(move |entry| (entry, is_invalidated))
    });
    described.zip(0..).map(move |((mut entry, is_invalidated), sequence)| {
        entry.id = EntryId { index, sequence };
        entry.time = origin.time;
        if entry.detail.len() > DETAIL_BYTES_MAX {
            let end = entry.detail.floor_char_boundary(DETAIL_BYTES_MAX);
            entry.detail = format!("{}...", &entry.detail[..end]);
        }
        let is_removal = entry.change == ChangeKind::Deleted && !entry.node.is_empty();
        if is_removal && origin.cause == CHECK_RESULT {
            CRITICAL_TOO_LONG.clone_into(&mut entry.cause);
        }
        attribute(&mut entry, origin);
        if is_invalidated {
            excuse_invalidation(&mut entry);
        }
        entry
    })
}

/// Earlier effects of a command that explain later ones.
#[derive(Default)]
struct Cascade {
    /// Session that has ended last. Its locks are released next.
    ended_session: Option<model::SessionId>,
    /// Last change of the catalog that ends sessions. It names no check or node, because the
    /// readers of a key may have no access to them.
    invalidation: Option<&'static str>,
}

impl Cascade {
    fn describe(&mut self, effect: &Effect) -> Option<HistoryEntry> {
        self.invalidation = invalidation(effect).or(self.invalidation);
        Some(match effect {
            Effect::Node(it) => node(it)?,
            Effect::Instance(it) => instance(it)?,
            Effect::Check(it) => check(it)?,
            Effect::Key(it) => {
                let end = it.old.as_ref().and_then(|old| self.end_of(&old.session));
                HistoryEntry { detail: end.unwrap_or_default(), ..key(it)? }
            }
            Effect::KeyTree(it) => entry(ObjectKind::Key, &it.to_text(), ChangeKind::DeletedTree),
            Effect::Session(it) => {
                self.ended_session = it.old.as_ref().map(|session| session.id.clone());
                return None;
            }
            Effect::Lock(it) => self.lock(it)?,
            Effect::Token(it) => acl_entry!(Token, AclToken, it, accessor_id; name, description,
                policies, roles, service_identities, node_identities, templated_policies, rules;
                ignores secret_id, local, auth_method, expiration_time, create_time, hash),
            Effect::Policy(it) => acl_entry!(Policy, AclPolicy, it, name; description, rules,
                datacenters; ignores id, hash),
            Effect::Role(it) => acl_entry!(Role, AclRole, it, name; description, policies,
                service_identities, node_identities, templated_policies; ignores id, hash),
            Effect::AuthMethod(it) => acl_entry!(AuthMethod, AclAuthMethod, it, name; display_name,
                description, max_token_ttl, token_locality, token_name_format, config; ignores kind),
            Effect::BindingRule(it) => acl_entry!(BindingRule, AclBindingRule, it, id; description,
                selector, bind_type, bind_name, bind_vars; ignores auth_method),
            Effect::Config(it) => config(it)?,
            Effect::Leader(name) => entry(ObjectKind::Leader, name, ChangeKind::Elected),
            Effect::Restore => entry(ObjectKind::Restore, "snapshot", ChangeKind::Restored),
        })
    }

    fn lock(&self, versions: &Versions<HeldLock>) -> Option<HistoryEntry> {
        let (lock, change) = match latest(versions)? {
            (lock, ChangeKind::Created) => (lock, ChangeKind::Acquired),
            (lock, ChangeKind::Deleted) => (lock, ChangeKind::Released),
            _ => return None,
        };
        let detail =
            self.end_of(&lock.session).unwrap_or_else(|| format!("session {}", lock.session));
        Some(HistoryEntry { detail, ..entry(ObjectKind::Lock, &lock.key.to_text(), change) })
    }

    /// Returns whether an effect follows from a session that a change of the catalog has ended.
    fn has_invalidated(&self, effect: &Effect) -> bool {
        let session = match effect {
            Effect::Key(Versions { old: Some(key), .. }) => &key.session,
            Effect::Lock(Versions { old: Some(lock), .. }) => &lock.session,
            _ => return false,
        };
        self.invalidation.is_some() && self.ended_session.as_ref() == Some(session)
    }

    /// Describes the end of a session, if it has just ended.
    fn end_of(&self, session: &model::SessionId) -> Option<String> {
        (self.ended_session.as_ref() == Some(session)).then(|| match self.invalidation {
            Some(reason) => format!("session {session} ended: {reason}"),
            None => format!("session {session} ended"),
        })
    }
}

/// Returns why an effect ends the sessions that depend on its row, if it does.
fn invalidation(effect: &Effect) -> Option<&'static str> {
    match effect {
        Effect::Node(Versions { new: None, .. }) => Some("its node was deregistered"),
        Effect::Check(Versions { new: None, .. }) => Some("one of its checks was deregistered"),
        Effect::Check(Versions { new: Some(check), .. }) if check.is_critical() => {
            Some("one of its checks became critical")
        }
        _ => None,
    }
}

/// Returns the last existing version of a row, and the kind of its change.
fn latest<T>(versions: &Versions<T>) -> Option<(&T, ChangeKind)> {
    match (versions.old.as_deref(), versions.new.as_deref()) {
        (None, Some(new)) => Some((new, ChangeKind::Created)),
        (Some(_), Some(new)) => Some((new, ChangeKind::Updated)),
        (old, None) => Some((old?, ChangeKind::Deleted)),
    }
}

/// Returns the old and the new version of an updated row.
fn both<T>(versions: &Versions<T>) -> Option<(&T, &T)> {
    versions.old.as_deref().zip(versions.new.as_deref())
}

fn entry(kind: ObjectKind, name: &str, change: ChangeKind) -> HistoryEntry {
    HistoryEntry { kind, name: stored_name(name), change, ..HistoryEntry::default() }
}

/// Returns a name as it is stored. A replacement character marks the end of a truncated name.
pub fn stored_name(name: &str) -> String {
    if name.len() <= NAME_BYTES_MAX {
        return name.to_owned();
    }
    format!("{}{}", &name[..name.floor_char_boundary(NAME_BYTES_MAX)], char::REPLACEMENT_CHARACTER)
}

/// Returns the name of a config entry in the history.
pub fn config_name(kind: EntryKind, name: &str) -> String {
    format!("{}/{name}", kind.as_str())
}

/// Returns the names of related services as they are stored.
fn related<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut bytes = 0;
    let stored = names.filter(|name| !name.is_empty()).map(stored_name);
    let mut all = Vec::from_iter(stored.take_while(|name| {
        bytes += name.len();
        bytes <= RELATED_BYTES_MAX
    }));
    all.dedup();
    all
}

fn changed<'a>(fields: impl Iterator<Item = &'a str>) -> String {
    let list = fields.collect::<Vec<_>>().join(", ").replace('_', " ");
    if list.is_empty() { list } else { format!("changed {list}") }
}

fn node(versions: &Versions<Node>) -> Option<HistoryEntry> {
    let (node, change) = latest(versions)?;
    let detail = match both(versions) {
        Some((old, new)) if old.address != new.address => {
            format!("{} -> {}", old.address, new.address)
        }
        Some((old, new)) => changed_fields!(Node, old, new; id, tagged_addresses, meta, locality;
            ignores node, address, datacenter, peer_name),
        None => node.address.clone(),
    };
    let entry = entry(ObjectKind::Node, &node.node, change);
    Some(HistoryEntry { node: entry.name.clone(), detail, ..entry })
}

fn instance(versions: &Versions<Instance>) -> Option<HistoryEntry> {
    let endpoint = |Instance { node, service, .. }: &Instance| {
        let address = if service.address.is_empty() { &node.address } else { &service.address };
        format!("{address} port {}", service.port)
    };
    let (instance, change) = latest(versions)?;
    let detail = match both(versions) {
        Some((old, new)) if endpoint(old) != endpoint(new) => {
            format!("{} -> {}", endpoint(old), endpoint(new))
        }
        Some((old, new)) => changed_fields!(NodeService, &*old.service, new.service; kind, tags,
            meta, ports, tagged_addresses, socket_path, weights, enable_tag_override, proxy, connect,
            locality; ignores id, service, address, port, peer_name),
        None => endpoint(instance),
    };
    let definitions = versions.old.iter().chain(&versions.new).map(|it| &it.service);
    Some(HistoryEntry {
        related_services: related(definitions.map(|it| it.proxy.destination_service_name.as_str())),
        node: stored_name(&instance.node.node),
        service: stored_name(&instance.service.service),
        service_id: stored_name(&instance.service.id),
        detail,
        ..entry(ObjectKind::Instance, &instance.service.id, change)
    })
}

fn check(versions: &Versions<HealthCheck>) -> Option<HistoryEntry> {
    let (check, mut change) = latest(versions)?;
    match both(versions) {
        Some((old, new)) if old.status != new.status => change = ChangeKind::Status,
        // A new check is critical without an output, so its first failure changes no status.
        Some((old, new))
            if !new.is_passing() && old.output.is_empty() && !new.output.is_empty() => {}
        Some(_) => return None,
        None => {}
    }
    let status = |it: Option<&HealthCheck>| stored_name(it.map_or("", |it| it.status.as_str()));
    let text = match check.kind.as_str() {
        _ if change == ChangeKind::Deleted => "",
        "maintenance" => check.notes.as_str(),
        _ => check.output.as_str(),
    };
    let has_expired = check.is_critical() && text.starts_with(TTL_EXPIRED);
    Some(HistoryEntry {
        node: stored_name(&check.node),
        service: stored_name(&check.service_name),
        service_id: stored_name(&check.service_id),
        status: status(versions.new.as_deref()),
        previous_status: status(versions.old.as_deref()),
        detail: redact(text),
        cause: if has_expired { TTL_EXPIRED.to_owned() } else { String::new() },
        ..entry(ObjectKind::Check, &check.check_id, change)
    })
}

fn key(versions: &Versions<KvEntry>) -> Option<HistoryEntry> {
    let is_only_lock = both(versions).is_some_and(|(old, new)| {
        old.session != new.session && old.value == new.value && old.flags == new.flags
    });
    let (row, change) = latest(versions).filter(|_| !is_only_lock)?;
    Some(entry(ObjectKind::Key, &row.key.to_text(), change))
}

fn config(versions: &Versions<ConfigEntry>) -> Option<HistoryEntry> {
    let (row, change) = latest(versions)?;
    let intentions = changed_intentions(versions);
    let detail = match both(versions) {
        // Tools write the same entries again and again.
        Some((old, new)) if old.body == new.body => return None,
        Some((old, new)) if row.sources().is_empty() => {
            let [old, new] = [old, new].map(ConfigEntry::fields);
            let names: BTreeSet<&str> = old.keys().chain(new.keys()).map(String::as_str).collect();
            changed(names.into_iter().filter(|name| old.get(*name) != new.get(*name)))
        }
        _ => {
            let listed = intentions.iter().take(DETAIL_BYTES_MAX);
            Vec::from_iter(listed.map(|it| format!("{}: {}", it.source, it.outcome))).join(", ")
        }
    };
    let related_services = related(intentions.iter().filter(|it| it.is_local).map(|it| it.source));
    let name = config_name(row.kind(), &row.name);
    Some(HistoryEntry { detail, related_services, ..entry(ObjectKind::Config, &name, change) })
}

/// Intention that a write of a config entry has changed.
struct ChangedIntention<'a> {
    source: &'a str,
    /// False if the source is a service of a peer.
    is_local: bool,
    /// New action, `permissions` or `removed`.
    outcome: &'a str,
}

fn changed_intentions(versions: &Versions<ConfigEntry>) -> Vec<ChangedIntention<'_>> {
    let [old, new] = [&versions.old, &versions.new].map(|entry| {
        let sources = entry.iter().flat_map(|entry| entry.sources());
        sources.map(|it| ((&it.name, &it.peer), it)).collect::<BTreeMap<_, _>>()
    });
    let written = new.iter().filter(|(key, source)| old.get(*key) != Some(*source));
    let written = written.map(|(&key, &source)| match source.action.as_str() {
        "" => (key, "permissions"),
        action => (key, action),
    });
    let removed = old.keys().filter(|key| !new.contains_key(*key)).map(|key| (*key, "removed"));
    let all = written.chain(removed);
    all.map(|((source, peer), outcome)| ChangedIntention {
        source,
        is_local: peer.is_empty(),
        outcome,
    })
    .collect()
}
