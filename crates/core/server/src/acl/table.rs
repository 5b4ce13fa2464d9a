//! Permissions for each request. The matches are exhaustive, so a new request needs a line here.
//!
//! Queries for multiple objects require no permissions. Their results are filtered instead (see
//! `rows`).

use acl::Level::{List, Read, Write as Change};
use acl::Resource::{Acl, Event, Key, Keyring, Node, Operator, Peering, Service, Session};
use model::agentless::Request as Agentless;
use state::View;

use super::guard::Caller;
use super::query::AclQuery;
use super::{check, mesh};
use crate::peering::PeeringRequest;
use crate::request::acl::AclWrite;
use crate::request::migration::MigrationRequest;
use crate::request::{
    Cluster, KeyOperation, Query, QueryChange, RequestError, RestoreRequest, UiQuery, Write,
};

/// Authorizes a query.
///
/// # Errors
/// Returns `Permission denied`.
pub fn check_query(caller: &Caller, query: &Query) -> Result<(), RequestError> {
    match query {
        Query::KvGet { key, .. }
        | Query::KvHistory { key }
        | Query::KvAt { key, is_recurse: false, .. } => caller.require(Key, key, Read),
        Query::KvList { prefix, .. }
        | Query::KvKeys { prefix, .. }
        | Query::KvLocked { prefix }
        | Query::KvSince { prefix, .. }
        | Query::KvAt { key: prefix, .. }
            if caller.needs_key_list() =>
        {
            caller.require(Key, prefix, List)
        }
        Query::NodeCoordinates { node, .. } => caller.require(Node, &**node, Read),
        Query::Acl(query) => check_acl_query(caller, query),
        Query::Mesh(query) => mesh::check_query(caller, query),
        Query::Peering(_) => caller.require(Peering, "", Read),
        Query::Ui(
            UiQuery::GatewayServices { gateway: service, .. }
            | UiQuery::Topology { service, .. }
            | UiQuery::Access { destination: service, .. },
        ) => caller.require(Service, &**service, Read),
        Query::Targets(wanted) => check_targets(caller, &wanted.services),
        // The results are filtered instead.
        Query::KvList { .. }
        | Query::KvKeys { .. }
        | Query::KvLocked { .. }
        | Query::KvSince { .. }
        | Query::KvAt { .. }
        | Query::Nodes { .. }
        | Query::Services { .. }
        | Query::ServiceNodes { .. }
        | Query::NodeServices { .. }
        | Query::ServiceHealth { .. }
        | Query::NodeChecks { .. }
        | Query::ServiceChecks { .. }
        | Query::ChecksInState { .. }
        | Query::NodeDump { .. }
        | Query::Shared { .. }
        | Query::MeshNodes { .. }
        | Query::MeshHealth { .. }
        | Query::IngressHealth { .. }
        | Query::Session { .. }
        | Query::Sessions
        | Query::AllHealth { .. }
        | Query::Txn { .. }
        | Query::NodeSessions { .. }
        | Query::Coordinates { .. }
        | Query::PreparedQueries
        | Query::PreparedQuery { .. }
        | Query::ExplainQuery { .. }
        | Query::ExecuteQuery(_)
        | Query::ServeQuery(_)
        | Query::Changes(_)
        | Query::History(_)
        | Query::Imported { .. }
        | Query::Ui(_)
        | Query::NodesByAddress { .. }
        | Query::ServicesByAddress { .. } => Ok(()),
    }
}

/// Refuses a caller whose rules hide all instances, or a named service. Prometheus would drop its
/// targets after an empty list, but keeps them after an error.
fn check_targets(caller: &Caller, services: &[model::ServiceName]) -> Result<(), RequestError> {
    services.iter().try_for_each(|service| caller.require(Service, &**service, Read))?;
    let hidden = [Service, Node].into_iter().find(|resource| !caller.allows_some(*resource, Read));
    hidden.map_or(Ok(()), |resource| Err(caller.lacks(resource, "", Read)))
}

fn check_acl_query(caller: &Caller, query: &AclQuery) -> Result<(), RequestError> {
    match query {
        // Information about the caller's own token is available to anyone who has its secret.
        AclQuery::TokenSelf
        | AclQuery::CallerLinks
        | AclQuery::StoredToken
        | AclQuery::CallerPermissions
        | AclQuery::Explain { .. }
        | AclQuery::LegacyInfo { .. } => Ok(()),
        AclQuery::IsOrdinary(name) => super::registration::check_query(caller, name),
        AclQuery::LegacyList => caller.require(Acl, "", Change),
        AclQuery::Token { .. }
        | AclQuery::TokenExpanded { .. }
        | AclQuery::Tokens { .. }
        | AclQuery::Policy { .. }
        | AclQuery::PolicyByName { .. }
        | AclQuery::Policies
        | AclQuery::Role { .. }
        | AclQuery::RoleByName { .. }
        | AclQuery::Roles { .. }
        | AclQuery::BindingRule { .. }
        | AclQuery::BindingRules { .. }
        | AclQuery::AuthMethod { .. }
        | AclQuery::AuthMethods
        | AclQuery::Templates
        | AclQuery::Template { .. }
        | AclQuery::TemplatePreview { .. }
        | AclQuery::Translated { .. } => caller.require(Acl, "", Read),
    }
}

/// Authorizes the names in a write, before it is validated. The objects that it affects are
/// authorized afterwards (see `objects`).
pub fn check_write(caller: &Caller, write: &Write) -> Result<(), RequestError> {
    match write {
        Write::Kv(change) => check::kv(caller, change),
        Write::KvCopy(copy) => check::kv_copy(caller, copy),
        Write::SessionCreate(session) => caller.require(Session, &*session.node, Change),
        Write::Coordinate(coordinate) => caller.require(Node, &*coordinate.node, Change),
        Write::PreparedQuery(change) => match &**change {
            QueryChange::Create(query) | QueryChange::Update(query)
                if !query.name.is_empty() || query.is_template() =>
            {
                caller.require(acl::Resource::Query, &query.name, Change)
            }
            QueryChange::Create(_) | QueryChange::Update(_) | QueryChange::Delete { .. } => Ok(()),
        },
        Write::Acl(write) => check_acl_write(caller, write),
        Write::Autopilot(_) => caller.require(Operator, "", Change),
        Write::Mesh(write) => mesh::check_write(caller, write),
        // Authorized for each operation, with errors in the response.
        Write::Txn(_) => Ok(()),
        Write::Register(registration) => check::registration(caller, registration),
        Write::RegisterAll(all) => {
            all.iter().try_for_each(|registration| check::registration(caller, registration))
        }
        // The affected objects depend on the state.
        Write::Deregister(_) | Write::SessionDestroy(_) => Ok(()),
    }
}

/// Authorizes a change of the ACL system.
///
/// # Errors
/// Returns `Permission denied`.
pub fn check_acl_write(caller: &Caller, write: &AclWrite) -> Result<(), RequestError> {
    match write {
        // Authorized by the bootstrap state, the token itself or the auth method.
        AclWrite::Bootstrap { .. } | AclWrite::Logout | AclWrite::Login(_) => Ok(()),
        // A dry run requires the same permissions as the change.
        AclWrite::DryRun(write) => check_acl_write(caller, write),
        AclWrite::CreateToken { .. }
        | AclWrite::UpdateToken { .. }
        | AclWrite::CloneToken { .. }
        | AclWrite::DeleteToken { .. }
        | AclWrite::Policy(_)
        | AclWrite::DeletePolicy { .. }
        | AclWrite::Role(_)
        | AclWrite::DeleteRole { .. }
        | AclWrite::BindingRule(_)
        | AclWrite::DeleteBindingRule { .. }
        | AclWrite::AuthMethod(_)
        | AclWrite::DeleteAuthMethod { .. }
        | AclWrite::LegacySet { .. }
        | AclWrite::LegacyClone { .. }
        | AclWrite::LegacyDestroy { .. } => caller.require(Acl, "", Change),
    }
}

/// Authorizes a request about the cluster.
///
/// # Errors
/// Returns `Permission denied`.
pub fn check_cluster(view: &View, caller: &Caller, request: &Cluster) -> Result<(), RequestError> {
    let level = match request {
        Cluster::Leader
        | Cluster::Availability
        | Cluster::Peers
        | Cluster::Datacenters
        | Cluster::DatacenterCoordinates => return Ok(()),
        // Each view is authorized with its own token.
        Cluster::Subscribe(_) => return Ok(()),
        // It only reveals the fate of the secret that the caller holds.
        Cluster::IsTokenDeleted | Cluster::HasLostPermission(_) => return Ok(()),
        Cluster::Replication { is_of_acls: true } => return Ok(()),
        Cluster::SignCertificate { request } => return mesh::check_signing(caller, request),
        Cluster::RenewSession { id } => return check::session(view, caller, id),
        Cluster::FireEvent { name, .. } => return caller.require(Event, name, Change),
        Cluster::Keys { operation: KeyOperation::List, .. } => {
            return caller.require(Keyring, "", Read);
        }
        Cluster::Keys { .. } => return caller.require(Keyring, "", Change),
        Cluster::Peering(request) => match **request {
            // Authenticated by the secret of the peering.
            PeeringRequest::Peer(_) => return Ok(()),
            PeeringRequest::Link { .. } => return caller.require(Peering, "", Read),
            PeeringRequest::GenerateToken { .. }
            | PeeringRequest::Establish { .. }
            | PeeringRequest::Delete { .. } => {
                return caller.require(Peering, "", Change);
            }
        },
        Cluster::Migration(request) => match **request {
            // Consul authorizes it.
            MigrationRequest::Forward(_) => return Ok(()),
            MigrationRequest::Status => Read,
            MigrationRequest::Follow
            | MigrationRequest::Switch { .. }
            | MigrationRequest::Abort => Change,
        },
        Cluster::Agentless(request) => match **request {
            // The affected objects are authorized, and the results are filtered.
            Agentless::Change(..) | Agentless::Runs { .. } | Agentless::UnusableIds(..) => {
                return Ok(());
            }
            // Probes contain secrets.
            Agentless::Exchange(_) => return caller.require(Acl, "", Change),
        },
        Cluster::Restore(RestoreRequest::HoldTokens(held)) => {
            return caller.require(Node, held.node.as_str(), Change);
        }
        // A snapshot contains all secrets.
        Cluster::SaveSnapshot { .. } | Cluster::RestoreSnapshot | Cluster::Restore(_) => {
            return caller.require(Acl, "", Change);
        }
        Cluster::RaftConfiguration { .. }
        | Cluster::AutopilotConfig { .. }
        | Cluster::AutopilotHealth
        | Cluster::AutopilotState
        | Cluster::Report
        | Cluster::Callers
        | Cluster::Replication { .. }
        | Cluster::Usage { .. } => Read,
        Cluster::RemovePeer { .. }
        | Cluster::TransferLeader { .. }
        | Cluster::AcceptSource { .. }
        | Cluster::RotateServerSecret
        | Cluster::SignIntermediate { .. } => Change,
    };
    caller.require(Operator, "", level)
}
