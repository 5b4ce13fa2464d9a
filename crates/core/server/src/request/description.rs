//! Properties of each request: its label, priority and expense, and whether it can block or be
//! repeated.
//!
//! No match here has a default, so a new request does not compile until it is described.

#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

use model::agentless::{self, SharedChange};
use model::entry::Permission;
use model::{EntryKind, KvVerb};

use self::Expense::{Cheap, Expensive, Throttled, Variable};
use self::Priority::{Background, Normal, System};
use super::acl::{AclQuery, AclWrite};
use super::migration::MigrationRequest;
use super::peering::{PeeringQuery, PeeringRequest};
use super::{
    Action, Cluster, Consistency, MeshQuery, MeshWrite, Query, ReadOptions, RestoreRequest,
    UiQuery, Write,
};

/// Properties of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Description {
    /// Name in logs and request rates: the HTTP method and route that cause the request, so that
    /// direct and forwarded requests have one name.
    pub label: (&'static str, &'static str),
    /// Priority on an overloaded server.
    pub priority: Priority,
    /// CPU time that a server needs for the request.
    pub expense: Expense,
    /// True if the request can wait for a change. A read only waits if it has an index.
    pub can_block: bool,
    /// True if the request can be sent again after its response was lost.
    pub can_repeat: bool,
}

/// Priority of a request on an overloaded server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// No caller waits for the request, so it is shed first.
    Background,
    /// Ordinary request.
    Normal,
    /// The request keeps a lock or a check alive, or helps an administrator to end a flood.
    System,
}

/// CPU time of a request, which decides where a server runs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expense {
    /// Runs on the thread that has received it.
    Cheap,
    /// Depends on the stored data, so the handler decides. All [`Cluster`] requests have this
    /// value.
    Variable,
    /// Runs with a limited share of CPU time for each token.
    Throttled,
    /// Must not run on the threads that serve other requests.
    Expensive,
}

const BLOCKS: bool = true;
const NEVER_BLOCKS: bool = false;
const REPEATS: bool = true;
const ONCE: bool = false;

/// Label of the [`Cluster`] requests that are too rare for separate labels.
const RARE: (&str, &str) = ("RPC", "cluster operations");

impl Action {
    /// Returns the properties of the request.
    #[must_use]
    pub fn describe(&self) -> Description {
        match self {
            Self::Read(options, query) => query.describe(options),
            Self::Write(write) => write.describe(),
            Self::Cluster(request) => of_cluster(request),
        }
    }

    /// Returns whether the request waits for a change.
    #[must_use]
    pub fn blocks(&self) -> bool {
        match self {
            Self::Read(options, _) => options.min_index > 0,
            Self::Write(_) | Self::Cluster(_) => self.describe().can_block,
        }
    }
}

impl Query {
    /// Returns the properties of a read.
    #[must_use]
    pub fn describe(&self, options: &ReadOptions) -> Description {
        let plain = of_query(self, options.consistency, options.min_index);
        let expense = if filter::is_expensive(&options.filter) { Expensive } else { plain.expense };
        Description { expense, ..plain }
    }

    /// Returns [`Description::can_block`], which does not depend on the options.
    #[must_use]
    pub fn can_block(&self) -> bool {
        of_query(self, Consistency::Default, 0).can_block
    }
}

fn read(route: &'static str, priority: Priority, expense: Expense, can_block: bool) -> Description {
    Description { label: ("GET", route), priority, expense, can_block, can_repeat: true }
}

fn of_query(query: &Query, consistency: Consistency, min_index: u64) -> Description {
    match query {
        Query::KvGet { .. } | Query::KvList { .. } => {
            // Clients monitor their locks and semaphores with consistent reads.
            let priority = if consistency == Consistency::Consistent { System } else { Normal };
            read("/v1/kv/", priority, Cheap, BLOCKS)
        }
        Query::KvKeys { .. }
        | Query::KvLocked { .. }
        | Query::KvSince { .. }
        | Query::KvHistory { .. } => read("/v1/kv/", Normal, Cheap, BLOCKS),
        Query::KvAt { .. } => read("/v1/kv/", Normal, Cheap, NEVER_BLOCKS),
        Query::Nodes { .. } => read("/v1/catalog/nodes", Normal, Cheap, BLOCKS),
        Query::Services { .. } => read("/v1/catalog/services", Normal, Cheap, BLOCKS),
        Query::ServiceNodes { .. } => read("/v1/catalog/service/", Normal, Cheap, BLOCKS),
        Query::MeshNodes { .. } => read("/v1/catalog/connect/", Normal, Cheap, BLOCKS),
        Query::NodeServices { .. } => read("/v1/catalog/node/", Normal, Cheap, BLOCKS),
        Query::ServiceHealth { .. } => read("/v1/health/service/", Normal, Cheap, BLOCKS),
        Query::AllHealth { .. } => read("/v1/health/services", Normal, Cheap, BLOCKS),
        Query::Targets(_) => read("/v1/health/prometheus", Normal, Cheap, BLOCKS),
        Query::MeshHealth { .. } => read("/v1/health/connect/", Normal, Cheap, BLOCKS),
        Query::IngressHealth { .. } => read("/v1/health/ingress/", Normal, Cheap, BLOCKS),
        Query::NodeChecks { .. } => read("/v1/health/node/", Normal, Cheap, BLOCKS),
        Query::ServiceChecks { .. } => read("/v1/health/checks/", Normal, Cheap, BLOCKS),
        Query::ChecksInState { .. } => read("/v1/health/state/", Normal, Cheap, BLOCKS),
        Query::Session { .. } | Query::Sessions | Query::NodeSessions { .. } => {
            read("/v1/session/", Normal, Cheap, BLOCKS)
        }
        Query::Txn { .. } => read("/v1/txn", Normal, Cheap, NEVER_BLOCKS),
        Query::Coordinates { .. } | Query::NodeCoordinates { .. } => {
            read("/v1/coordinate/", Normal, Cheap, BLOCKS)
        }
        Query::PreparedQueries | Query::PreparedQuery { .. } => {
            read("/v1/query/", Normal, Cheap, BLOCKS)
        }
        // These can compile a template, and an execution can fail over.
        Query::ExplainQuery { .. } | Query::ExecuteQuery(_) => {
            read("/v1/query/", Normal, Variable, NEVER_BLOCKS)
        }
        Query::ServeQuery(_) => read("/v1/query/", Normal, Cheap, NEVER_BLOCKS),
        Query::History(_) => read("/v1/history", Normal, Variable, BLOCKS),
        Query::Peering(PeeringQuery::Peering { .. } | PeeringQuery::Peerings) => {
            read("/v1/peering/", Normal, Cheap, BLOCKS)
        }
        Query::Shared { .. } => read("(shared services)", Normal, Cheap, BLOCKS),
        Query::NodeDump { .. } => read("(anti-entropy)", Normal, Cheap, NEVER_BLOCKS),
        Query::NodesByAddress { .. } | Query::ServicesByAddress { .. } => {
            read("(reverse DNS)", Normal, Cheap, NEVER_BLOCKS)
        }
        Query::Changes(_) => read("(replication)", Normal, Cheap, BLOCKS),
        Query::Imported { query, .. } => {
            Description { priority: Normal, ..of_query(query, consistency, min_index) }
        }
        Query::Acl(query) => of_acl_query(query, min_index),
        Query::Mesh(query) => of_mesh_query(query),
        Query::Ui(query) => of_ui_query(query),
    }
}

fn of_acl_query(query: &AclQuery, min_index: u64) -> Description {
    let of_lookup = if min_index == 0 { System } else { Normal };
    match query {
        AclQuery::CallerPermissions => read("(token resolution)", of_lookup, Cheap, BLOCKS),
        AclQuery::Token { .. } | AclQuery::TokenSelf | AclQuery::CallerLinks => {
            read("/v1/acl/", of_lookup, Cheap, BLOCKS)
        }
        AclQuery::TokenExpanded { .. }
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
        | AclQuery::StoredToken
        | AclQuery::IsOrdinary(_)
        | AclQuery::Translated { .. }
        | AclQuery::Explain { .. }
        | AclQuery::Templates
        | AclQuery::Template { .. }
        | AclQuery::TemplatePreview { .. }
        | AclQuery::LegacyInfo { .. }
        | AclQuery::LegacyList => read("/v1/acl/", Normal, Cheap, BLOCKS),
    }
}

fn of_mesh_query(query: &MeshQuery) -> Description {
    let route = "/v1/config/ or /v1/connect/";
    match query {
        MeshQuery::Chain { .. } => read(route, Normal, Throttled, BLOCKS),
        MeshQuery::ConfigEntry { .. }
        | MeshQuery::ConfigEntries { .. }
        | MeshQuery::Intentions
        | MeshQuery::Intention { .. }
        | MeshQuery::ExactIntention { .. }
        | MeshQuery::IntentionMatch { .. }
        | MeshQuery::IntentionCheck(_)
        | MeshQuery::GatewayServices { .. }
        | MeshQuery::ExportedServices
        | MeshQuery::ImportedServices
        | MeshQuery::VirtualIpChange { .. }
        | MeshQuery::CaRoots
        | MeshQuery::CaConfiguration
        | MeshQuery::Peers { .. }
        | MeshQuery::VirtualIp { .. }
        | MeshQuery::RoutingIndex
        | MeshQuery::VirtualIps => read(route, Normal, Cheap, BLOCKS),
    }
}

fn of_ui_query(query: &UiQuery) -> Description {
    let route = "/v1/internal/ui/";
    match query {
        // A search scans all keys, whatever its caller can read.
        UiQuery::Search(_) => read(route, Normal, Expensive, NEVER_BLOCKS),
        UiQuery::Services
        | UiQuery::Nodes
        | UiQuery::Node { .. }
        | UiQuery::GatewayServices { .. }
        | UiQuery::ServiceHealth(_)
        | UiQuery::NodeHealth(_)
        | UiQuery::Topology { .. }
        | UiQuery::Access { .. }
        | UiQuery::Overview => read(route, Normal, Cheap, BLOCKS),
    }
}

fn put(route: &'static str, priority: Priority, expense: Expense) -> Description {
    Description { label: ("PUT", route), priority, expense, can_block: false, can_repeat: false }
}

impl Write {
    /// Returns the properties of a write.
    #[must_use]
    pub fn describe(&self) -> Description {
        match self {
            Self::Kv(change) => match change.verb {
                KvVerb::Set | KvVerb::Cas => put("/v1/kv/", Normal, Cheap),
                KvVerb::Lock | KvVerb::Unlock => put("/v1/kv/", System, Cheap),
                KvVerb::Delete | KvVerb::DeleteCas | KvVerb::DeleteTree => {
                    Description { label: ("DELETE", "/v1/kv/"), ..put("/v1/kv/", Normal, Cheap) }
                }
            },
            Self::KvCopy(_) => put("/v1/kv/", Normal, Cheap),
            Self::Register(_) | Self::RegisterAll(_) => put("/v1/catalog/register", Normal, Cheap),
            Self::Deregister(_) => put("/v1/catalog/deregister", Normal, Cheap),
            Self::SessionCreate(_) => put("/v1/session/create", System, Cheap),
            Self::SessionDestroy(_) => put("/v1/session/destroy/", System, Cheap),
            Self::Txn(_) => put("/v1/txn", Normal, Variable),
            Self::Autopilot(_) => put("/v1/operator/autopilot/configuration", Normal, Cheap),
            Self::Coordinate(_) => put("/v1/coordinate/update", Normal, Cheap),
            Self::PreparedQuery(_) => put("/v1/query/", Normal, Expensive),
            Self::Acl(write) => put("/v1/acl/", acl_priority(write), Variable),
            Self::Mesh(write) => put("/v1/config or /v1/connect/", Normal, mesh_expense(write)),
        }
    }
}

fn acl_priority(write: &AclWrite) -> Priority {
    match write {
        AclWrite::DeleteToken { .. } => System,
        AclWrite::CreateToken { .. }
        | AclWrite::UpdateToken { .. }
        | AclWrite::CloneToken { .. }
        | AclWrite::Policy(_)
        | AclWrite::DeletePolicy { .. }
        | AclWrite::Role(_)
        | AclWrite::DeleteRole { .. }
        | AclWrite::BindingRule(_)
        | AclWrite::DeleteBindingRule { .. }
        | AclWrite::AuthMethod(_)
        | AclWrite::DeleteAuthMethod { .. }
        | AclWrite::Bootstrap { .. }
        | AclWrite::Logout
        | AclWrite::LegacySet { .. }
        | AclWrite::LegacyClone { .. }
        | AclWrite::LegacyDestroy { .. }
        | AclWrite::Login(_)
        | AclWrite::DryRun(_) => Normal,
    }
}

/// Returns the expense of a validation, which can compile filters and discovery chains. Intentions
/// can revoke access, so only those with regular expressions wait.
fn mesh_expense(write: &MeshWrite) -> Expense {
    let is_slow = match write {
        MeshWrite::PutEntry { entry, .. } => {
            entry.kind() != EntryKind::ServiceIntentions
                || entry.sources().iter().any(|source| has_regex(&source.permissions))
        }
        MeshWrite::CreateIntention(intention)
        | MeshWrite::UpdateIntention(intention)
        | MeshWrite::PutIntention(intention) => has_regex(&intention.permissions),
        MeshWrite::DeleteEntry { kind, .. } => *kind != EntryKind::ServiceIntentions,
        MeshWrite::DeleteIntention { .. }
        | MeshWrite::DeleteExactIntention { .. }
        | MeshWrite::AssignVirtualIps(_) => false,
        // It may generate an RSA key, which takes seconds.
        MeshWrite::SetCa(_) => true,
    };
    if is_slow { Expensive } else { Cheap }
}

fn has_regex(permissions: &[Permission]) -> bool {
    let mut all = permissions.iter().filter_map(|permission| permission.http.as_ref());
    all.any(|http| !http.path_regex.is_empty() || http.header.iter().any(|it| !it.regex.is_empty()))
}

fn of_cluster(request: &Cluster) -> Description {
    let (label, priority, can_block, can_repeat) = match request {
        Cluster::Leader | Cluster::Peers | Cluster::Availability => {
            (("GET", "/v1/status/"), System, NEVER_BLOCKS, REPEATS)
        }
        Cluster::Report => (("GET", "/v1/operator/diagnosis"), System, NEVER_BLOCKS, REPEATS),
        Cluster::Callers => (("GET", "/v1/operator/top"), System, NEVER_BLOCKS, REPEATS),
        Cluster::RenewSession { .. } => {
            (("PUT", "/v1/session/renew/"), System, NEVER_BLOCKS, REPEATS)
        }
        Cluster::Subscribe(_) => (("RPC", "subscription of views"), Background, BLOCKS, REPEATS),
        Cluster::FireEvent { .. } => (("PUT", "/v1/event/fire/"), Normal, NEVER_BLOCKS, ONCE),
        Cluster::SaveSnapshot { .. } => (("GET", "/v1/snapshot"), Normal, NEVER_BLOCKS, REPEATS),
        Cluster::IsTokenDeleted | Cluster::HasLostPermission(_) => {
            (("GET", "(token resolution)"), Normal, NEVER_BLOCKS, REPEATS)
        }
        Cluster::Restore(RestoreRequest::HoldTokens(_)) => {
            (("GET", "(anti-entropy)"), Background, NEVER_BLOCKS, REPEATS)
        }
        Cluster::RestoreSnapshot | Cluster::Restore(_) => {
            (("PUT", "/v1/snapshot"), Normal, NEVER_BLOCKS, REPEATS)
        }
        Cluster::Datacenters => (("GET", "/v1/catalog/datacenters"), Normal, NEVER_BLOCKS, REPEATS),
        Cluster::SignCertificate { .. } => {
            (("GET", "/v1/agent/connect/ca/leaf/"), Normal, NEVER_BLOCKS, REPEATS)
        }
        Cluster::RaftConfiguration { .. }
        | Cluster::AutopilotConfig { .. }
        | Cluster::AutopilotHealth
        | Cluster::AutopilotState
        | Cluster::Usage { .. }
        | Cluster::DatacenterCoordinates
        | Cluster::Replication { .. }
        | Cluster::SignIntermediate { .. } => (RARE, Normal, NEVER_BLOCKS, REPEATS),
        Cluster::RemovePeer { .. }
        | Cluster::TransferLeader { .. }
        | Cluster::AcceptSource { .. }
        | Cluster::RotateServerSecret
        | Cluster::Keys { .. } => (RARE, Normal, NEVER_BLOCKS, ONCE),
        Cluster::Peering(request) => match **request {
            PeeringRequest::Link { .. } => (RARE, Normal, NEVER_BLOCKS, REPEATS),
            PeeringRequest::GenerateToken { .. }
            | PeeringRequest::Establish { .. }
            | PeeringRequest::Delete { .. }
            | PeeringRequest::Peer(_) => (RARE, Normal, NEVER_BLOCKS, ONCE),
        },
        Cluster::Migration(request) => {
            let label = ("RPC", "migration");
            match &**request {
                MigrationRequest::Forward(it) => (label, Normal, it.min_index > 0, it.is_read()),
                // The steps of a migration have the same result if they are repeated.
                MigrationRequest::Status
                | MigrationRequest::Follow
                | MigrationRequest::Switch { .. }
                | MigrationRequest::Abort => (label, Normal, NEVER_BLOCKS, REPEATS),
            }
        }
        Cluster::Agentless(request) => {
            let (priority, can_repeat) = of_agentless(request);
            (("RPC", "shared registrations"), priority, NEVER_BLOCKS, can_repeat)
        }
    };
    Description { label, priority, expense: Variable, can_block, can_repeat }
}

fn of_agentless(request: &agentless::Request) -> (Priority, bool) {
    match request {
        agentless::Request::Change(_, change) => match change {
            SharedChange::Heartbeat { .. } => (System, REPEATS),
            // A repeated removal would report an unknown ID.
            SharedChange::DeregisterService(_) | SharedChange::DeregisterCheck(_) => (Normal, ONCE),
            SharedChange::Register(_)
            | SharedChange::RegisterCheck(_)
            | SharedChange::EndMaintenance(_)
            | SharedChange::FindService(_)
            | SharedChange::CreateSession(_)
            | SharedChange::Owner(_) => (Normal, REPEATS),
        },
        agentless::Request::Exchange(_)
        | agentless::Request::UnusableIds(..)
        | agentless::Request::Runs { .. } => (Normal, REPEATS),
    }
}
