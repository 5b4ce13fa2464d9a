//! Write sets: the protected objects that a write creates, changes, replaces or deletes.
//!
//! A request names only some of them. A service replaces the instance with its ID, a proxy receives
//! the traffic of its destination, and a node with a known ID deletes the previous holder of that
//! ID. This module derives all of them from a validated command and a state. The leader authorizes
//! the result, every server computes it again before it applies the command (see
//! [`crate::Authorization`]), and agents use the same rules for their local registrations.
//!
//! Objects that only exist as parts of another one are covered by it: the services, checks and
//! sessions of a deleted node, the sessions that are bound to a check, and the locks and prepared
//! queries of a session. Keys are not listed, because a request names all keys that it changes.

use std::collections::BTreeSet;

use model::ProxySettings;
use model::entry::EntryBody;
use model::{
    CheckId, ConfigEntry, Deregistration, EntryKind, HealthCheck, Json, NodeName, NodeService,
    PreparedQuery, Registration, SERF_CHECK_ID, ServiceId, ServiceName, TxnOp,
};
use serde::{Deserialize, Serialize};

use crate::acl_command::AclCommand;
use crate::apply::{apply_operation, apply_register, is_deletion, registration_of};
use crate::command::Command;
use crate::key::key;
use crate::maintenance::{NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};
use crate::shared_command::Share;
use crate::tables::{Draft, NodePlan, Tables};

/// ID and name of the service that each server is an instance of.
pub const CONSUL_SERVICE: &str = model::reserved::SERVERS;

/// Protected object that a write affects. The names of the variants are part of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Object {
    /// Node, or a check of the node itself.
    Node(NodeName),
    /// Instance, check or proxy of a service.
    Service(ServiceName),
    /// Deregistered instance or check of a service, which the owner of its node may also remove.
    Deregistered(NodeName, ServiceName),
    /// Deregistered instance that does not exist on a node.
    UnknownInstance(NodeName, ServiceId),
    /// Deregistered check that does not exist on a node.
    UnknownCheck(NodeName, CheckId),
    /// Check whose service does not exist, so that it has no owner.
    OrphanedCheck(CheckId, ServiceId),
    /// Session on a node.
    Session(NodeName),
    /// Prepared query with a name.
    PreparedQuery(String),
    /// Template of prepared queries, which answers for all names with this prefix.
    QueryTemplate(String),
    /// Config entry by kind and name.
    ConfigEntry(EntryKind, String),
    /// Extension, raw Envoy configuration or path of a file, which runs code or overwrites data on
    /// the machine of a proxy.
    ProxyCode,
    /// Registration of a Kubernetes pod in the mesh. Node proxies route and filter the traffic of
    /// all pods by it.
    MeshPod,
    /// Service that is not changed, but whose data the written object reveals.
    RevealedService(ServiceName),
    /// Like [`Self::RevealedService`], for a node.
    RevealedNode(NodeName),
    /// The ID of the written object is in use. Needs no permission, but keeps an update from
    /// undoing a deletion.
    UsedId,
    /// The ID of the written object is free. Needs no permission, but keeps a create from replacing
    /// an object.
    FreeId,
}

/// Services and checks of a node, in the catalog or on its agent. IDs are compared without regard
/// to case.
pub trait NodeContents {
    /// Returns the name of the node.
    fn node(&self) -> &NodeName;

    /// Returns the names of the service instances with an ID.
    fn service_names(&self, id: &str) -> Vec<ServiceName>;

    /// Returns the service IDs of the checks with an ID; an empty one for a check of the node.
    fn check_owners(&self, id: &str) -> Vec<ServiceId>;
}

/// Set of the objects that a write affects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WriteSet(BTreeSet<Object>);

impl WriteSet {
    /// Returns the objects, starting with nodes and services.
    pub fn iter(&self) -> impl Iterator<Item = &Object> {
        self.0.iter()
    }

    /// Returns whether the write affects no listed object.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn is_subset(&self, other: &Self) -> bool {
        self.0.is_subset(&other.0)
    }

    /// Adds an object.
    pub fn insert(&mut self, object: Object) {
        self.0.insert(object);
    }

    /// Adds the effects of creating or replacing a service instance.
    pub fn put_service(&mut self, contents: &impl NodeContents, service: &NodeService) {
        self.insert(Object::Service(service.service.clone()));
        self.0.extend(service.mesh_destination().map(Object::Service));
        self.change_service(contents, &service.id);
        if service.id.to_lowercase() == CONSUL_SERVICE {
            self.insert(Object::Service(CONSUL_SERVICE.into()));
        }
        // A proxy can take over the checks of the instance behind it.
        if !service.proxy.destination_service_id.is_empty() {
            self.change_service(contents, &service.proxy.destination_service_id);
        }
        if service.meta.as_ref().is_some_and(|meta| meta.contains_key(model::mesh_pod::POD_UID)) {
            self.insert(Object::MeshPod);
        }
        if proxy_has_code(&service.proxy) {
            self.insert(Object::ProxyCode);
        }
    }

    /// Adds the effects of changing or deleting the service instance with an ID, if it exists.
    pub fn change_service(&mut self, contents: &impl NodeContents, id: &str) {
        self.0.extend(contents.service_names(id).into_iter().map(Object::Service));
    }

    /// Adds the effects of creating or replacing a check.
    pub fn put_check(&mut self, contents: &impl NodeContents, check: &HealthCheck) {
        self.add_owner(contents, &check.check_id, &check.service_id);
        self.change_check(contents, &check.check_id);
        // The catalog lists a check of a node under any service name that it is given.
        if check.service_id.is_empty() && !check.service_name.is_empty() {
            self.insert(Object::Service(check.service_name.clone()));
        }
        // These IDs have a meaning, and therefore an owner, even while no check has them.
        let id = check.check_id.to_lowercase();
        if id == SERF_CHECK_ID.to_lowercase() || id == NODE_MAINTENANCE {
            self.insert(Object::Node(contents.node().clone()));
        }
        if let Some(service) = id.strip_prefix(SERVICE_MAINTENANCE_PREFIX) {
            self.add_owner(contents, &check.check_id, &service.into());
        }
    }

    /// Adds the effects of changing or deleting the check with an ID, if it exists.
    pub fn change_check(&mut self, contents: &impl NodeContents, id: &CheckId) {
        for owner in contents.check_owners(id) {
            self.add_owner(contents, id, &owner);
        }
    }

    fn add_owner(&mut self, contents: &impl NodeContents, check: &CheckId, service: &ServiceId) {
        if service.is_empty() {
            self.insert(Object::Node(contents.node().clone()));
        } else if contents.service_names(service).is_empty() {
            self.insert(Object::OrphanedCheck(check.clone(), service.clone()));
        } else {
            self.change_service(contents, service);
        }
    }

    /// Returns the write set of a command on a state.
    pub(crate) fn of(tables: &Tables, command: &Command) -> Self {
        let mut set = Self::default();
        match command {
            Command::Register(registration) => set.register(tables, registration),
            Command::RegisterAll(registrations) => set.register_all(tables, registrations),
            Command::Share(share) => set.share(tables, share),
            Command::Deregister(deregistration) => set.deregister(tables, deregistration),
            Command::Txn(operations) => {
                set.0.extend(
                    Self::of_txn(tables, operations, |_| true).into_iter().flat_map(|it| it.0),
                );
            }
            Command::SessionCreate(session) => {
                set.insert(Object::Session(session.node.clone()));
                set.session(tables, &session.id);
            }
            Command::SessionDestroy { id } => set.session(tables, id),
            Command::Coordinates(coordinates) => {
                set.0.extend(coordinates.iter().map(|it| Object::Node(it.node.clone())));
            }
            Command::PreparedQuery(query) => {
                set.prepared_query(tables, query);
                set.stored_query(tables, &query.id);
            }
            Command::PreparedQueryDeletion { id } => set.stored_query(tables, id),
            Command::PutConfigEntry(body) => {
                set.put_config_entry(&body.entry);
                set.remove_config_entry(tables, body.entry.kind(), &body.entry.name);
            }
            Command::DeleteConfigEntry(body) => {
                set.remove_config_entry(tables, body.kind, &body.name);
            }
            Command::PutIntention(given) => {
                set.intention(tables, &given.id, &given.destination_name);
            }
            Command::DeleteIntention(given) => {
                set.intention(tables, &given.id, &given.destination_name);
            }
            Command::Acl(command) => set.acl_object(tables, command),
            // The request names the keys.
            Command::KvChange(_) | Command::KvCopy(_) => {}
            // The permission applies to all objects of the kind.
            Command::Autopilot(_)
            | Command::Restore(_)
            | Command::PutMeshCa(_)
            | Command::AssignVirtualIps(_)
            | Command::PutPeering(_)
            | Command::DeletePeering(_) => {}
            // Only the leader proposes these.
            Command::ReapTombstones { .. }
            | Command::ReapLockDelays { .. }
            | Command::KvExpire { .. }
            | Command::KvHistory(_)
            | Command::Checkpoint(_)
            | Command::PutDataId(_)
            | Command::NoteConfiguredEntry(_)
            | Command::Migration(_)
            | Command::ChangeChecks(_)
            | Command::ImportServices(_) => {}
        }
        set
    }

    /// Returns the write set of each operation of a transaction, on the state that the previous
    /// operations leave. An operation is only tried if `may_try` accepts its write set.
    pub(crate) fn of_txn(
        tables: &Tables,
        operations: &[TxnOp],
        may_try: impl Fn(&Self) -> bool,
    ) -> Vec<Self> {
        let mut draft = Draft::trial(tables);
        let of_operation = |operation: &TxnOp| {
            let mut set = Self::default();
            let tables = &draft.tables;
            match operation {
                TxnOp::Read(_) | TxnOp::Kv(_) => return set,
                TxnOp::Node { verb, node } => {
                    set.insert(Object::Node(node.node.clone()));
                    if !is_deletion(*verb) {
                        set.put_node(tables, &registration_of(node));
                    }
                }
                TxnOp::Service { verb, node, service } if is_deletion(*verb) => {
                    set.insert(Object::Service(service.service.clone()));
                    set.change_service(&CatalogNode::new(tables, node), &service.id);
                }
                TxnOp::Service { node, service, .. } => {
                    set.put_service(&CatalogNode::new(tables, node), service);
                }
                TxnOp::Check { check, .. } => {
                    // The operation fails without its service, with another message than a
                    // registration.
                    let named = NodeService {
                        id: check.service_id.clone(),
                        service: check.service_name.clone(),
                        ..NodeService::default()
                    };
                    let is_unknown =
                        !named.id.is_empty() && tables.instance(&check.node, &named.id).is_none();
                    let added = is_unknown.then_some(&named);
                    set.put_check(
                        &CatalogNode { added, ..CatalogNode::new(tables, &check.node) },
                        check,
                    );
                }
            }
            // A failed operation changes nothing.
            let index = tables.index + 1;
            if may_try(&set) {
                drop(apply_operation(&mut draft, index, operation.clone()));
            }
            set
        };
        operations.iter().map(of_operation).collect()
    }

    fn register_all(&mut self, tables: &Tables, registrations: &[Registration]) {
        let mut draft = Draft::trial(tables);
        for (number, registration) in registrations.iter().enumerate() {
            self.register(&draft.tables, registration);
            if number + 1 < registrations.len() {
                // A failed registration changes nothing.
                drop(apply_register(&mut draft, tables.index + 1, registration.clone()));
            }
        }
    }

    fn register(&mut self, tables: &Tables, registration: &Registration) {
        let added = registration.service.as_ref();
        let contents = CatalogNode { added, ..CatalogNode::new(tables, &registration.node) };
        let checks = || registration.check.iter().chain(&registration.checks);
        self.put_node(tables, registration);
        if added.is_none() && checks().next().is_none() {
            self.insert(Object::Node(registration.node.clone()));
        }
        if let Some(service) = added {
            self.put_service(&contents, service);
        }
        checks().for_each(|check| self.put_check(&contents, check));
    }

    /// Adds a shared registration. As on an agent, an instance needs no permission for its node.
    /// The other checks that the command changes are parts of the instance.
    fn share(&mut self, tables: &Tables, share: &Share) {
        let added = share.service.as_ref();
        let contents = CatalogNode { added, ..CatalogNode::new(tables, &share.node) };
        if let Some(service) = added {
            self.put_service(&contents, service);
        } else if share.checks.is_empty() {
            self.insert(Object::Node(share.node.clone()));
        }
        share.checks.iter().for_each(|it| self.put_check(&contents, &it.check));
    }

    fn put_node(&mut self, tables: &Tables, registration: &Registration) {
        if !matches!(tables.plan_node(registration), Ok(NodePlan::Keep)) {
            self.insert(Object::Node(registration.node.clone()));
            self.0.extend(
                tables.node_by_id(&registration.id).map(|holder| Object::Node(holder.node.clone())),
            );
        }
    }

    fn deregister(&mut self, tables: &Tables, given: &Deregistration) {
        let contents = CatalogNode::new(tables, &given.node);
        let node = contents.node.clone();
        let mut removed = Self::default();
        let unknown = if !given.service_id.is_empty() {
            removed.change_service(&contents, &given.service_id);
            Object::UnknownInstance(node.clone(), given.service_id.clone())
        } else if !given.check_id.is_empty() {
            removed.change_check(&contents, &given.check_id);
            Object::UnknownCheck(node.clone(), given.check_id.clone())
        } else {
            return self.insert(Object::Node(node));
        };
        if removed.is_empty() {
            self.insert(unknown);
        }
        self.0.extend(removed.0.into_iter().map(|object| match object {
            Object::Service(service) => Object::Deregistered(node.clone(), service),
            _ => Object::Node(node.clone()),
        }));
    }

    fn session(&mut self, tables: &Tables, id: &str) {
        self.0.extend(tables.session(id).map(|session| Object::Session(session.node.clone())));
    }

    /// Adds a prepared query. One without a name belongs to its session.
    fn prepared_query(&mut self, tables: &Tables, query: &PreparedQuery) {
        if query.is_template() {
            self.insert(Object::QueryTemplate(query.name.clone()));
        } else if query.name.is_empty() {
            self.session(tables, &query.session);
        } else {
            self.insert(Object::PreparedQuery(query.name.clone()));
        }
    }

    fn stored_query(&mut self, tables: &Tables, id: &str) {
        let stored = tables.prepared_queries.get(&key([id]));
        self.id(stored.is_some());
        if let Some(stored) = stored {
            self.prepared_query(tables, stored);
        }
    }

    /// Adds the effects of writing a config entry, which do not depend on the state.
    pub fn put_config_entry(&mut self, entry: &ConfigEntry) {
        self.insert(Object::ConfigEntry(entry.kind(), entry.name.clone()));
        if entry_has_code(entry) {
            self.insert(Object::ProxyCode);
        }
        // The discovery chain of the service contains the settings of its targets.
        if matches!(
            entry.kind(),
            EntryKind::ServiceRouter | EntryKind::ServiceSplitter | EntryKind::ServiceResolver
        ) {
            self.0
                .extend(chain_targets(entry).map(|target| Object::RevealedService(target.into())));
        }
    }

    /// Adds the effects of replacing or deleting a config entry. Its extensions may be what
    /// protects the service.
    fn remove_config_entry(&mut self, tables: &Tables, kind: EntryKind, name: &str) {
        self.insert(Object::ConfigEntry(kind, name.to_owned()));
        if tables.config_entry(kind, name).is_some_and(|stored| entry_has_code(stored)) {
            self.insert(Object::ProxyCode);
        }
    }

    fn intention(&mut self, tables: &Tables, id: &str, destination: &str) {
        let stored = tables.intention(id);
        self.id(stored.is_some());
        let given = Some(destination).filter(|name| !name.is_empty() || id.is_empty());
        for name in
            given.into_iter().chain(stored.as_ref().map(|stored| stored.destination_name.as_str()))
        {
            self.insert(Object::ConfigEntry(EntryKind::ServiceIntentions, name.to_owned()));
        }
    }

    fn acl_object(&mut self, tables: &Tables, command: &AclCommand) {
        let acl = &tables.acl;
        match command {
            AclCommand::PutToken(token) => {
                self.id(acl.tokens.get(&key([&token.accessor_id])).is_some());
            }
            AclCommand::PutPolicy(policy) => {
                self.id(acl.policies.get(&key([&policy.id])).is_some());
            }
            AclCommand::PutRole(role) => self.id(acl.roles.get(&key([&role.id])).is_some()),
            AclCommand::PutBindingRule(rule) => {
                self.id(acl.binding_rules.get(&key([&rule.id])).is_some());
            }
            AclCommand::PutAuthMethod(method) => {
                self.id(acl.auth_methods.get(&key([&method.name])).is_some());
            }
            AclCommand::DeleteTokens(_)
            | AclCommand::DeletePolicy(_)
            | AclCommand::DeleteRole(_)
            | AclCommand::DeleteBindingRule(_)
            | AclCommand::DeleteAuthMethod(_)
            | AclCommand::Bootstrap { .. }
            | AclCommand::ServerSecret(_) => {}
        }
    }

    fn id(&mut self, is_used: bool) {
        self.insert(if is_used { Object::UsedId } else { Object::FreeId });
    }
}

/// Node in the catalog, with the service that the same registration adds.
struct CatalogNode<'a> {
    tables: &'a Tables,
    node: &'a NodeName,
    added: Option<&'a NodeService>,
}

impl<'a> CatalogNode<'a> {
    fn new(tables: &'a Tables, node: &'a NodeName) -> Self {
        Self { tables, node, added: None }
    }
}

impl NodeContents for CatalogNode<'_> {
    fn node(&self) -> &NodeName {
        self.node
    }

    fn service_names(&self, id: &str) -> Vec<ServiceName> {
        let stored = self.tables.instance(self.node, id).map(|instance| &*instance.service);
        let added = self.added.filter(|added| key([&added.id]) == key([id]));
        stored.into_iter().chain(added).map(|service| service.service.clone()).collect()
    }

    fn check_owners(&self, id: &str) -> Vec<ServiceId> {
        self.tables.check(self.node, id).map(|check| check.service_id.clone()).into_iter().collect()
    }
}

/// Returns the services to which a router, splitter or resolver sends traffic.
pub fn chain_targets(entry: &ConfigEntry) -> impl Iterator<Item = &str> {
    let all: Vec<&String> = match &entry.body {
        EntryBody::ServiceRouter(router) => router
            .routes
            .iter()
            .filter_map(|route| Some(&route.destination.as_ref()?.service))
            .collect(),
        EntryBody::ServiceSplitter(splitter) => {
            splitter.splits.iter().map(|split| &split.service).collect()
        }
        EntryBody::ServiceResolver(resolver) => {
            let listed =
                resolver.failover.values().flat_map(|it| &it.targets).map(|target| &target.service);
            let failovers = resolver.failover.values().map(|failover| &failover.service);
            resolver
                .redirect
                .iter()
                .map(|redirect| &redirect.service)
                .chain(failovers)
                .chain(listed)
                .collect()
        }
        _ => Vec::new(),
    };
    all.into_iter().map(String::as_str).filter(|name| !name.is_empty())
}

/// Returns whether the settings of a proxy contain [`Object::ProxyCode`].
#[must_use]
pub fn proxy_has_code(proxy: &ProxySettings) -> bool {
    // Most services are not proxies.
    !model::is_default(proxy) && serde_json::to_value(proxy).as_ref().map_or(true, contains_code)
}

/// Returns whether a config entry contains [`Object::ProxyCode`].
#[must_use]
pub fn entry_has_code(entry: &ConfigEntry) -> bool {
    entry.fields().iter().any(|(name, value)| is_code(name, value))
}

/// Returns whether the settings of a proxy contain [`Object::ProxyCode`] at any depth.
fn contains_code(value: &Json) -> bool {
    match value {
        Json::Object(fields) => fields.iter().any(|(name, value)| is_code(name, value)),
        Json::Array(items) => items.iter().any(contains_code),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => false,
    }
}

/// Returns whether a field is or contains [`Object::ProxyCode`]. Names count in any case, with or
/// without underscores.
fn is_code(name: &str, value: &Json) -> bool {
    // Proxies read the long s as an s, which only its upper case shows.
    let name = name.to_uppercase().to_lowercase().replace('_', "");
    let is_set = |value: &Json| {
        !value.is_null() && value != "" && value.as_array().is_none_or(|it| !it.is_empty())
    };
    match name.as_str() {
        // Free-form labels, which no proxy reads.
        "meta" => false,
        "envoyextensions" => is_set(value),
        // A proxy replaces the file at this path.
        "localbindsocketpath" => value.as_str().is_some_and(|path| {
            !path.is_empty()
                && !path.starts_with('@')
                && !path.ends_with(".sock")
                && !path.ends_with(".socket")
        }),
        "accesslogs" => value.as_object().is_some_and(|logs| {
            logs.iter().any(|(field, value)| field.eq_ignore_ascii_case("path") && is_set(value))
        }),
        name if name.starts_with("envoy") && name.contains("json") => is_set(value),
        _ => contains_code(value),
    }
}
