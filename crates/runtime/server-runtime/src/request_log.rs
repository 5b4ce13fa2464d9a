//! Counting and logging of the requests that other agents send to this server.

use budget::Flow;
use budget::meter::{Endpoint, MeteredRequest, Rejection};
use model::KvVerb;
use server::acl::AclQuery;
use server::request::{Action, Cluster, ErrorKind, Query, RequestError, Write};

/// Returns the HTTP route that causes a request, so that direct and forwarded requests have one name.
pub(crate) fn endpoint(action: &Action) -> Endpoint {
    let route = match action {
        Action::Read(_, query) => return Endpoint("GET", route_of(query)),
        Action::Write(write) => match write {
            Write::Kv(it)
                if matches!(it.verb, KvVerb::Delete | KvVerb::DeleteCas | KvVerb::DeleteTree) =>
            {
                return Endpoint("DELETE", "/v1/kv/");
            }
            Write::Kv(_) | Write::KvCopy(_) => "/v1/kv/",
            Write::Register(_) | Write::RegisterAll(_) => "/v1/catalog/register",
            Write::Deregister(_) => "/v1/catalog/deregister",
            Write::SessionCreate(_) => "/v1/session/create",
            Write::SessionDestroy(_) => "/v1/session/destroy/",
            Write::Txn(_) => "/v1/txn",
            Write::Acl(_) => "/v1/acl/",
            Write::Autopilot(_) => "/v1/operator/autopilot/configuration",
            Write::Mesh(_) => "/v1/config or /v1/connect/",
            Write::Coordinate(_) => "/v1/coordinate/update",
            Write::PreparedQuery(_) => "/v1/query/",
        },
        Action::Cluster(request) => match request {
            Cluster::RenewSession { .. } => "/v1/session/renew/",
            Cluster::FireEvent { .. } => "/v1/event/fire/",
            Cluster::RestoreSnapshot => "/v1/snapshot",
            Cluster::SaveSnapshot { .. } => return Endpoint("GET", "/v1/snapshot"),
            Cluster::Datacenters => return Endpoint("GET", "/v1/catalog/datacenters"),
            Cluster::Leader | Cluster::Peers | Cluster::Availability => {
                return Endpoint("GET", "/v1/status/");
            }
            Cluster::SignCertificate { .. } => {
                return Endpoint("GET", "/v1/agent/connect/ca/leaf/");
            }
            Cluster::Report => return Endpoint("GET", "/v1/operator/diagnosis"),
            Cluster::Callers => return Endpoint("GET", "/v1/operator/top"),
            Cluster::Subscribe(_) => return Endpoint("RPC", "subscription of views"),
            Cluster::Agentless(_) => return Endpoint("RPC", "shared registrations"),
            Cluster::Migration(_) => return Endpoint("RPC", "migration"),
            _ => return Endpoint("RPC", "cluster operations"),
        },
    };
    Endpoint("PUT", route)
}

fn route_of(query: &Query) -> &'static str {
    match query {
        Query::KvGet { .. }
        | Query::KvList { .. }
        | Query::KvKeys { .. }
        | Query::KvSince { .. }
        | Query::KvHistory { .. }
        | Query::KvAt { .. } => "/v1/kv/",
        Query::Nodes { .. } => "/v1/catalog/nodes",
        Query::Services { .. } => "/v1/catalog/services",
        Query::ServiceNodes { .. } => "/v1/catalog/service/",
        Query::MeshNodes { .. } => "/v1/catalog/connect/",
        Query::NodeServices { .. } => "/v1/catalog/node/",
        Query::ServiceHealth { .. } => "/v1/health/service/",
        Query::AllHealth { .. } => "/v1/health/services",
        Query::MeshHealth { .. } => "/v1/health/connect/",
        Query::IngressHealth { .. } => "/v1/health/ingress/",
        Query::NodeChecks { .. } => "/v1/health/node/",
        Query::ServiceChecks { .. } => "/v1/health/checks/",
        Query::ChecksInState { .. } => "/v1/health/state/",
        Query::Session { .. } | Query::Sessions | Query::NodeSessions { .. } => "/v1/session/",
        Query::Txn { .. } => "/v1/txn",
        Query::Acl(AclQuery::CallerPermissions) => "(token resolution)",
        Query::Acl(_) => "/v1/acl/",
        Query::Mesh(_) => "/v1/config/ or /v1/connect/",
        Query::Coordinates { .. } | Query::NodeCoordinates { .. } => "/v1/coordinate/",
        Query::PreparedQueries
        | Query::PreparedQuery { .. }
        | Query::ExplainQuery { .. }
        | Query::ExecuteQuery(_)
        | Query::ServeQuery(_) => "/v1/query/",
        Query::Ui(_) => "/v1/internal/ui/",
        Query::History(_) => "/v1/history",
        Query::Peering(_) => "/v1/peering/",
        Query::NodeDump { .. } => "(anti-entropy)",
        Query::NodesByAddress { .. } | Query::ServicesByAddress { .. } => "(reverse DNS)",
        Query::Imported { query, .. } => route_of(query),
        Query::Changes(_) => "(replication)",
    }
}

/// Records the end of a request.
pub(crate) fn finish(
    metered: &MeteredRequest<'_>,
    caller: &Flow,
    endpoint: Endpoint,
    error: Option<&RequestError>,
) {
    // The message of an error can quote the request.
    let error = error.map(|it| it.kind);
    match error {
        Some(ErrorKind::Denied) => metered.reject(Rejection::Denied),
        Some(ErrorKind::Busy) => metered.reject(Rejection::Throttled),
        _ => {}
    }
    tracing::debug!(
        target: "agent::server::rpc", endpoint = endpoint.to_string(), caller = caller.to_string(),
        error = error.map(tracing::field::debug), "Request finished"
    );
}
