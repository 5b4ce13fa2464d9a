//! `/v1/status`, and the readiness endpoint of this agent.

use http::StatusCode;
use server::request::{Action, Cluster, Response};

use super::extract::{Call, unexpected};
use super::reply::{HttpResult, Reply};

/// Returns the address of the leader, or an empty string if there is none.
pub async fn leader(call: &mut Call<'_>) -> HttpResult {
    call.read_options()?;
    match call.cluster(Cluster::Leader).await? {
        Response::Leader(address) => Reply::json_of(&address),
        other => Err(unexpected(&other)),
    }
}

/// Returns the addresses of the voters.
pub async fn peers(call: &mut Call<'_>) -> HttpResult {
    call.read_options()?;
    match call.cluster(Cluster::Peers).await? {
        Response::Names(addresses) => Reply::json_of(&addresses),
        other => Err(unexpected(&other)),
    }
}

/// Returns 200 if this agent knows a leader, otherwise 503 with the reason. For readiness probes;
/// not in Consul.
pub async fn ready(call: &mut Call<'_>) -> HttpResult {
    let unready = |reason: String| Reply::text(StatusCode::SERVICE_UNAVAILABLE, reason);
    Ok(match call.send_to("", Action::Cluster(Cluster::Leader)).await {
        Ok(Response::Leader(address)) if !address.is_empty() => {
            Reply::text(StatusCode::OK, "ready")
        }
        Ok(_) => unready("no leader is known".to_owned()),
        Err(failure) => unready(format!("no server responded: {}", failure.message())),
    })
}
