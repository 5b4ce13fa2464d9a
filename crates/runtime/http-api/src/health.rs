//! `/v1/health`.

use backend::pipeline::rules;
use model::{NodeName, ServiceName};
use server::operation;
use server::request::{Query, TargetQuery};

use super::extract::{Call, parse_bool};
use super::reply::{Failure, HttpResult, Reply};
use super::{internal, stream};

/// Returns the instances of a service with their checks.
pub async fn service(call: &mut Call<'_>) -> HttpResult {
    let options = call.read_options()?;
    let service = ServiceName::new(call.name("Missing service name")?);
    let passing = passing(call)?;
    let tags = call.tags();
    let near = call.near();
    let meta = call.node_meta();
    let query = operation::service_health(service, tags, passing, near, meta);
    if call.query.has("stream") {
        return Box::pin(stream::health(call, query)).await;
    }
    call.cached_read(options, query.into_query()).await
}

/// Returns the instances of all services with their checks, optionally filtered with `?filter`.
pub async fn services(call: &mut Call<'_>) -> HttpResult {
    let options = call.read_options()?;
    let query = operation::all_health(call.tags(), passing(call)?, call.node_meta());
    if call.query.has("stream") {
        return Box::pin(stream::health(call, query)).await;
    }
    call.catalog_read(options, query.into_query()).await
}

/// Returns instances as targets for the HTTP service discovery of Prometheus.
pub async fn prometheus(call: &mut Call<'_>) -> HttpResult {
    internal::refuse_peer(call)?;
    let options = call.read_options_of_all()?;
    if call.query.all("service").any(str::is_empty) {
        return Err(Failure::bad_request("Missing service name: omit ?service to list all"));
    }
    let query = TargetQuery {
        services: call.query.all("service").map(ServiceName::new).collect(),
        tags: call.tags(),
        passing: passing(call)?,
        meta: call.node_meta(),
        separator: call.query.get("separator").unwrap_or(",").to_owned(),
        is_wan: call.state.translate_wan_addresses && call.is_elsewhere(),
    };
    call.catalog_read(options, Query::Targets(Box::new(query))).await
}

/// Returns the last runs of the checks that the cluster runs.
pub async fn runs(call: &Call<'_>) -> HttpResult {
    let service = call.query.text("service").into();
    let node = call.query.text("node").into();
    Ok(Reply::json(call.send(operation::check_runs(service, node)).await?))
}

fn passing(call: &Call<'_>) -> Result<bool, Failure> {
    match call.query.get("passing") {
        None => Ok(false),
        Some("") => Ok(true),
        Some(text) => parse_bool(text).ok_or(Failure::bad_request("Invalid value for ?passing")),
    }
}

/// Returns the mesh endpoints of a service with their checks.
pub async fn connect(call: &mut Call<'_>) -> HttpResult {
    let service = ServiceName::new(call.name("Missing service name")?);
    let (tags, passing, near, meta) = (call.tags(), passing(call)?, call.near(), call.node_meta());
    proxies(call, Query::MeshHealth { service, tags, passing, near, meta }).await
}

/// Returns the ingress gateways of a service with their checks.
pub async fn ingress(call: &mut Call<'_>) -> HttpResult {
    let service = ServiceName::new(call.name("Missing service name")?);
    let (tags, passing, near, meta) = (call.tags(), passing(call)?, call.near(), call.node_meta());
    proxies(call, Query::IngressHealth { service, tags, passing, near, meta }).await
}

async fn proxies(call: &mut Call<'_>, query: Query) -> HttpResult {
    let options = call.read_options()?;
    rules::check_query(&call.state.acl_resolver, &call.token(), call.elsewhere(), &query).await?;
    call.cached_read(options, query).await
}

/// Returns the checks of a node and its services.
pub async fn node(call: &mut Call<'_>) -> HttpResult {
    let options = call.read_options()?;
    let node = NodeName::new(call.name("Missing node name")?);
    call.catalog_read(options, Query::NodeChecks { node }).await
}

/// Returns the checks of all instances of a service.
pub async fn checks(call: &mut Call<'_>) -> HttpResult {
    let options = call.read_options()?;
    let service = ServiceName::new(call.name("Missing service name")?);
    let near = call.near();
    let meta = call.node_meta();
    call.catalog_read(options, Query::ServiceChecks { service, near, meta }).await
}

/// Returns the checks with a status.
pub async fn state(call: &mut Call<'_>) -> HttpResult {
    let options = call.read_options()?;
    let state = call.name("Missing check state")?.into_owned();
    let near = call.near();
    let meta = call.node_meta();
    call.catalog_read(options, Query::ChecksInState { state, near, meta }).await
}
