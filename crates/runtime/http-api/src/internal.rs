//! `/v1/internal/ui`: catalog summaries for user interfaces.

use http::StatusCode;
use model::{NodeName, ServiceName};
use server::operation;
use server::request::{Query, UiQuery};

use super::extract::Call;
use super::reply::{Failure, HttpResult, Reply};

/// Returns the services with their summaries.
pub async fn services(call: &mut Call<'_>) -> HttpResult {
    refuse_peer(call)?;
    list(call, UiQuery::Services).await
}

/// Refuses `?peer` for a list of services or nodes, because the local ones would pass for the peer's.
pub(crate) fn refuse_peer(call: &Call<'_>) -> Result<(), Failure> {
    if call.query.text("peer").is_empty() {
        return Ok(());
    }
    Err(Failure::bad_request(
        "Bad request: this endpoint does not support the query parameter \"peer\"; read the \
         services of a peer from /v1/catalog or /v1/health",
    ))
}

/// Returns the nodes with their services and checks.
pub async fn nodes(call: &mut Call<'_>) -> HttpResult {
    list(call, UiQuery::Nodes).await
}

/// Returns the health of all services, or of the service in `?name`.
pub async fn service_health(call: &mut Call<'_>) -> HttpResult {
    list(call, UiQuery::ServiceHealth(call.query.get("name").map(ServiceName::new))).await
}

/// Returns the health of all nodes, or of the node in `?name`.
pub async fn node_health(call: &mut Call<'_>) -> HttpResult {
    list(call, UiQuery::NodeHealth(call.query.get("name").map(NodeName::new))).await
}

/// Returns the numbers of services and nodes by health, and the worst of them.
pub async fn overview(call: &mut Call<'_>) -> HttpResult {
    list(call, UiQuery::Overview).await
}

/// Returns the services, nodes and keys whose names contain all words in `?text`.
pub async fn search(call: &mut Call<'_>) -> HttpResult {
    list(call, UiQuery::Search(call.query.text("text").trim().to_owned())).await
}

/// Returns the callers and upstreams of a service, with their health and access.
pub async fn topology(call: &mut Call<'_>) -> HttpResult {
    let service = ServiceName::new(call.name("Missing service name")?);
    let default_allows = crate::mesh::own_default(call);
    list(call, UiQuery::Topology { service, default_allows }).await
}

/// Returns the access from the service in `?source` to the service in `?destination`.
pub async fn access(call: &mut Call<'_>) -> HttpResult {
    let [source, destination] =
        ["source", "destination"].map(|name| ServiceName::new(call.query.text(name)));
    if source.is_empty() || destination.is_empty() {
        return Err(Failure::bad_request("the parameters source and destination are required"));
    }
    let default_allows = crate::mesh::own_default(call);
    list(call, UiQuery::Access { source, destination, default_allows }).await
}

/// Returns the datacenter that executes writes of config entries and global ACL objects. A
/// check-and-set needs the index of that datacenter, because replicas have their own indexes.
pub async fn primary_datacenter(call: &mut Call<'_>) -> HttpResult {
    Reply::json_of(&call.send(operation::replication(true)).await?.primary_datacenter)
}

async fn list(call: &Call<'_>, query: UiQuery) -> HttpResult {
    let (meta, reply) =
        call.document(Query::Ui(query)).await.map_err(Failure::with_read_headers)?;
    let reply = reply.ok_or_else(|| Failure::internal("the server has no such list"))?;
    Ok(reply.with_read(&meta))
}

/// Returns the services associated with a gateway, with their summaries and the addresses of the
/// gateway's listeners.
pub async fn gateway(call: &mut Call<'_>) -> HttpResult {
    let gateway = ServiceName::new(call.name("Missing gateway name")?);
    let domain = call.state.domain.clone();
    list(call, UiQuery::GatewayServices { gateway, domain }).await
}

/// Returns one node with its services and checks.
pub async fn node(call: &mut Call<'_>) -> HttpResult {
    refuse_peer(call)?;
    let node = NodeName::new(call.name("Missing node name")?);
    let (meta, reply) = call.document(Query::Ui(UiQuery::Node { node })).await?;
    Ok(reply.map_or_else(|| Reply::empty(StatusCode::NOT_FOUND), |reply| reply.with_read(&meta)))
}
