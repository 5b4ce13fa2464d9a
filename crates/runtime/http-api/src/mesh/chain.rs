//! `/v1/discovery-chain`.

use model::entry::Protocol;
use model::{MeshGatewayConfig, Nanos, Open, ServiceName};
use serde::Deserialize;
use server::request::{MeshQuery, Overrides, Query};

use crate::decode::read_open;
use crate::extract::Call;
use crate::reply::{Failure, HttpResult};

/// Returns the discovery chain of a service. An optional body contains overrides.
pub async fn compile(call: &mut Call<'_>) -> HttpResult {
    let options = call.read_options()?;
    let service = ServiceName::new(call.name("Bad request: Missing chain name")?);
    let body = call.take_body().await?;
    let overrides = if body.is_empty() { Overrides::default() } else { read_overrides(&body)? };
    let datacenter = [call.query.text("compile-dc"), call.query.text("dc"), &call.state.datacenter];
    let datacenter =
        datacenter.into_iter().find(|name| !name.is_empty()).unwrap_or_default().to_owned();
    let query = Query::Mesh(MeshQuery::Chain { service, datacenter, overrides });
    let reply = call.catalog_read(options, query).await?;
    Ok(call.mark_uncached(reply))
}

/// Settings of the caller that replace those in config entries.
#[derive(Default, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct ChainOverrides {
    /// Protocol to assume; with `tcp`, routers and splitters are left out.
    override_protocol: Open<Protocol>,
    /// Connect timeout for all resolvers.
    override_connect_timeout: Nanos,
    /// Mesh gateway mode for all targets.
    override_mesh_gateway: MeshGatewayConfig,
}

fn read_overrides(body: &[u8]) -> Result<Overrides, Failure> {
    let wrong = |error: String| {
        Failure::bad_request(format!("Bad request: Request decoding failed: {error}"))
    };
    let given: ChainOverrides = read_open(body).map_err(|error| wrong(error.to_string()))?;
    let connect_timeout = given.override_connect_timeout.0;
    let mesh_gateway = given.override_mesh_gateway.mode;
    if !matches!(mesh_gateway.as_str(), "" | "none" | "local" | "remote") {
        return Err(Failure::bad_request("Invalid OverrideMeshGateway.Mode parameter"));
    }
    Ok(Overrides { protocol: given.override_protocol, connect_timeout, mesh_gateway })
}
