//! `/v1/internal/ui`: catalog summaries for user interfaces.

use http::StatusCode;
use model::{NodeName, ServiceName};
use server::request::{Query, UiQuery};

use super::extract::Call;
use super::reply::{Failure, HttpResult, Reply};

/// Returns the services with their summaries.
pub async fn services(call: &mut Call<'_>) -> HttpResult {
    list(call, UiQuery::Services).await
}

/// Returns the nodes with their services and checks.
pub async fn nodes(call: &mut Call<'_>) -> HttpResult {
    list(call, UiQuery::Nodes).await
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
    let node = NodeName::new(call.name("Missing node name")?);
    let (meta, reply) = call.document(Query::Ui(UiQuery::Node { node })).await?;
    Ok(reply.map_or_else(|| Reply::empty(StatusCode::NOT_FOUND), |reply| reply.with_read(&meta)))
}
