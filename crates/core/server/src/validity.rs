//! Validity of the IDs, names, ports and addresses in writes and in the state.
//!
//! The leader checks each command that it makes from a request, because agents can send anything
//! over RPC. Invalid rows that are already stored keep their health up to date, and can be deleted.
//!
//! # Design: data of other parties
//!
//! - Stored types decode any value, so that logs, snapshots and migrated data always load.
//!   `crates/core/model/src/valid.rs` defines the valid ones.
//! - The leader applies these rules to each command that it makes from a request
//!   (`crates/core/server/src/validity.rs`), and to each message of a peer
//!   (`crates/core/server/src/peering/imports.rs`). A check in the HTTP API is never enough,
//!   because agents can send anything over RPC.
//! - Proxies get the address of an instance only as the types `Host` and `Port`, so an invalid row
//!   costs one endpoint.
//! - Internal requests have a token with a mark that is never encoded. The leader restores the mark
//!   for the secret of the servers, in a call that only servers can make.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;

use acl::{Level, Resource};
use model::agentless::is_shared_node;
use model::valid::{self, Invalid};
use model::{EntryKind, HealthCheck, Node, NodeService, ObjectVerb, Registration, TxnOp};
use state::{AclCommand, Command, View};

use crate::acl::Caller;
use crate::impossible::{IsService, Settings};
use crate::request::{ErrorKind, RequestError};

// Kinds of invalid rows, besides those of the ACL system.
const NODE: &str = "node";
const SERVICE: &str = "service";
const CHECK: &str = "check";
const SESSION: &str = "session";
const QUERY: &str = "prepared query";
const ENTRY: &str = "config entry";
const INTENTION: &str = "intention";

impl From<Invalid> for RequestError {
    fn from(invalid: Invalid) -> Self {
        Self::new(ErrorKind::BadRequest, invalid.to_string())
    }
}

/// Checks the values that a command would add to the state.
pub(crate) fn check(view: &View, caller: &Caller, command: &Command) -> Result<(), Invalid> {
    // The result must not reveal a service that the caller cannot read.
    let is_service =
        |name: &str| caller.allows(Resource::Service, name, Level::Read) && has_service(view, name);
    match command {
        Command::Register(given) => registration(view, given),
        Command::RegisterAll(all) => all.iter().try_for_each(|given| registration(view, given)),
        Command::Txn(operations) => operations.iter().try_for_each(|given| operation(view, given)),
        Command::Share(share) => {
            valid::address(&share.address)?;
            share.service.iter().try_for_each(NodeService::validate)?;
            share.checks.iter().try_for_each(|it| it.check.validate())
        }
        Command::SessionCreate(session) => valid::id("session ID", &session.id),
        Command::PreparedQuery(query) => {
            valid::id("query ID", &query.id)?;
            possible(query, view.prepared_query(&query.id), &is_service)
        }
        Command::PutConfigEntry(put) => {
            let stored = view.config_entry(put.entry.kind(), &put.entry.name);
            unless_stored(valid::name("name", &put.entry.name), || stored.is_some())?;
            possible(&put.entry, stored, &is_service)
        }
        Command::PutIntention(intention) => {
            if !intention.id.is_empty() {
                valid::id("intention ID", &intention.id)?;
            }
            valid::name("destination", &intention.destination_name)?;
            let mut entry = intention.new_entry();
            entry.set_sources(vec![intention.source()]);
            let stored = view.config_entry(EntryKind::ServiceIntentions, &entry.name);
            possible(&entry, stored, &is_service)
        }
        Command::Acl(command) => check_acl(view, command),
        Command::AssignVirtualIps(change) => {
            let wrong = change.addresses.iter().find(|it| it.parse::<IpAddr>().is_err());
            wrong.map_or(Ok(()), |address| Err(Invalid::Address(valid::shown(address))))
        }
        Command::Coordinates(all) => {
            all.iter().try_for_each(|it| valid::name("segment", &it.segment))
        }
        // Keys can contain any bytes.
        Command::KvChange(_) | Command::KvCopy(_) => Ok(()),
        // `peering` has stricter rules.
        Command::PutPeering(_) | Command::ImportServices(_) => Ok(()),
        // Existing data always loads.
        Command::Restore(_) | Command::Migration(_) => Ok(()),
        // These add no such values.
        Command::Deregister(_)
        | Command::SessionDestroy { .. }
        | Command::PreparedQueryDeletion { .. }
        | Command::DeleteConfigEntry(_)
        | Command::DeleteIntention(_)
        | Command::DeletePeering(_)
        | Command::ReapTombstones { .. }
        | Command::ReapLockDelays { .. }
        | Command::KvExpire { .. }
        | Command::KvHistory(_)
        | Command::Autopilot(_)
        | Command::PutMeshCa(_)
        | Command::PutDataId(_)
        | Command::NoteConfiguredEntry(_)
        | Command::ChangeChecks(_)
        | Command::Checkpoint(_) => Ok(()),
    }
}

/// Like [`check`], for a change of the ACL system. `acl::write` has stricter rules for its names.
pub(crate) fn check_acl(view: &View, command: &AclCommand) -> Result<(), Invalid> {
    let none = &|_: &str| false;
    match command {
        AclCommand::PutToken(it) => possible(&**it, view.acl_token(&it.accessor_id), none),
        AclCommand::PutRole(it) => possible(&**it, view.acl_role(&it.id), none),
        AclCommand::PutPolicy(it) => possible(&**it, view.acl_policy(&it.id), none),
        _ => Ok(()),
    }
}

fn has_service(view: &View, name: &str) -> bool {
    view.instances_of(name).next().is_some() || view.mesh_instances_of(name).next().is_some()
}

/// Refuses the first impossible value that the stored version of an object does not have.
fn possible<T: Settings>(
    given: &T,
    stored: Option<&Arc<T>>,
    is_service: IsService<'_>,
) -> Result<(), Invalid> {
    let problems = given.problems(is_service);
    let stored = stored.filter(|_| !problems.is_empty());
    let known: HashSet<Invalid> = stored.iter().flat_map(|it| it.problems(is_service)).collect();
    problems.into_iter().find(|it| !known.contains(it)).map_or(Ok(()), Err)
}

fn unless_stored(
    checked: Result<(), Invalid>,
    is_stored: impl Fn() -> bool,
) -> Result<(), Invalid> {
    checked.or_else(|invalid| if is_stored() { Ok(()) } else { Err(invalid) })
}

fn registration(view: &View, given: &Registration) -> Result<(), Invalid> {
    let tagged = given.tagged_addresses.iter().flat_map(|tagged| tagged.values());
    node(view, &given.node, tagged.chain([&given.address]))?;
    given.service.iter().try_for_each(|it| service(view, &given.node, it))?;
    given.check.iter().chain(&given.checks).try_for_each(|it| health_check(view, it))
}

fn operation(view: &View, given: &TxnOp) -> Result<(), Invalid> {
    use ObjectVerb::{Cas, Delete, DeleteCas, Set};
    match given {
        TxnOp::Node { verb: Set | Cas, node: given } => node(view, &given.node, addresses(given)),
        TxnOp::Service { verb: Set | Cas, node, service: given } => service(view, node, given),
        TxnOp::Check { verb: Set | Cas, check } => health_check(view, check),
        TxnOp::Node { verb: Delete | DeleteCas, .. }
        | TxnOp::Service { verb: Delete | DeleteCas, .. }
        | TxnOp::Check { verb: Delete | DeleteCas, .. }
        | TxnOp::Read(_)
        | TxnOp::Kv(_) => Ok(()),
    }
}

fn addresses(node: &Node) -> impl Iterator<Item = &String> {
    node.tagged_addresses.iter().flat_map(|tagged| tagged.values()).chain([&node.address])
}

/// Refuses a write of the catalog to a shared node. It would replace a check by one without a
/// probe.
fn not_shared(node: &str) -> Result<(), Invalid> {
    if is_shared_node(node) { Err(Invalid::SharedNode(valid::shown(node))) } else { Ok(()) }
}

fn node<'a>(
    view: &View,
    name: &str,
    mut given: impl Iterator<Item = &'a String>,
) -> Result<(), Invalid> {
    not_shared(name)?;
    let checked =
        valid::name("node name", name).and_then(|()| given.try_for_each(|it| valid::address(it)));
    unless_stored(checked, || view.node(name).is_some_and(|stored| stored.validate().is_err()))
}

fn service(view: &View, node: &str, given: &NodeService) -> Result<(), Invalid> {
    not_shared(node)?;
    let stored = || view.instance(node, &given.id).map(|stored| stored.service.validate());
    unless_stored(given.validate(), || stored() == Some(given.validate()))
}

fn health_check(view: &View, given: &HealthCheck) -> Result<(), Invalid> {
    not_shared(&given.node)?;
    unless_stored(given.validate(), || view.check(&given.node, &given.check_id).is_some())
}

/// Stored row that a write could not create.
#[derive(Debug)]
pub struct InvalidRow {
    /// Kind of the row.
    pub kind: &'static str,
    /// Names that identify it.
    pub names: Vec<String>,
    /// Its first invalid value.
    pub cause: Invalid,
}

impl InvalidRow {
    /// Returns whether a caller can read all rows of this kind, and thus the names of this one.
    #[must_use]
    pub fn is_visible_to(&self, caller: &Caller) -> bool {
        let reads = |resource| caller.allows_prefix(resource, b"", Level::Read);
        match self.kind {
            NODE => reads(Resource::Node),
            SERVICE | CHECK => reads(Resource::Node) && reads(Resource::Service),
            SESSION => reads(Resource::Session),
            QUERY => reads(Resource::Query),
            ENTRY | INTENTION => {
                reads(Resource::Service)
                    && reads(Resource::Intention)
                    && caller.allows(Resource::Mesh, "", Level::Read)
            }
            _ => caller.allows(Resource::Acl, "", Level::Read),
        }
    }
}

/// Returns the first impossible value of a stored object.
fn first_problem(view: &View, stored: &impl Settings) -> Result<(), Invalid> {
    stored.problems(&|name| has_service(view, name)).into_iter().next().map_or(Ok(()), Err)
}

/// Returns the invalid rows of a state. Visits all rows except the keys.
pub fn invalid_rows(view: &View) -> impl Iterator<Item = InvalidRow> {
    fn row(kind: &'static str, names: &[&str], checked: Result<(), Invalid>) -> Option<InvalidRow> {
        let cause = checked.err()?;
        Some(InvalidRow {
            kind,
            names: names.iter().map(|name| valid::shown(name)).collect(),
            cause,
        })
    }
    let nodes = view.nodes().map(|it| row(NODE, &[&it.node], it.validate()));
    let services = view
        .instances()
        .map(|it| row(SERVICE, &[&it.node.node, &it.service.id], it.service.validate()));
    let checks = view.checks().map(|it| row(CHECK, &[&it.node, &it.check_id], it.validate()));
    let sessions = view.sessions().map(|it| row(SESSION, &[&it.node], valid::id("ID", &it.id)));
    let queries = view.prepared_queries().map(|it| {
        row(QUERY, &[&it.name], valid::id("ID", &it.id).and_then(|()| first_problem(view, &**it)))
    });
    let entries = view.config_entries().map(|it| {
        let checked = valid::name("name", &it.name).and_then(|()| first_problem(view, &**it));
        row(ENTRY, &[it.kind().as_str(), &it.name], checked)
    });
    let tokens =
        view.acl_tokens().map(|it| row("token", &[&it.accessor_id], first_problem(view, &**it)));
    let roles = view.acl_roles().map(|it| row("role", &[&it.name], first_problem(view, &**it)));
    let policies =
        view.acl_policies().map(|it| row("policy", &[&it.name], first_problem(view, &**it)));
    let intentions = view.intentions().filter(|it| !it.id.is_empty()).map(|it| {
        row(INTENTION, &[&it.source_name, &it.destination_name], valid::id("ID", &it.id))
    });
    nodes
        .chain(services)
        .chain(checks)
        .chain(sessions)
        .chain(queries)
        .chain(entries)
        .chain(intentions)
        .chain(tokens)
        .chain(roles)
        .chain(policies)
        .flatten()
}
