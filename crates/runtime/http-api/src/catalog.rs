//! `/v1/catalog`.

use backend::audited;
use backend::pipeline::rules;
use model::{Deregistration, NodeName, NodeService, Registration, ServiceName};
use serde::Serialize;
use serde::de::DeserializeOwned;
use server::request::{MeshQuery, Query};
use server::{input, operation};

use super::extract::Call;
use super::reply::{Failure, HttpResult, Reply};
use super::{decode, wan_addresses};

/// Registers a node with an optional service and checks.
pub async fn register(call: &mut Call<'_>) -> HttpResult {
    let mut registration: Registration = local_change(call).await?;
    // py-consul sends the metadata as parameters.
    for (key, value) in call.node_meta() {
        registration.node_meta.get_or_insert_default().entry(key).or_insert(value);
    }
    call.audit(|| audited::of_registration(&registration));
    input::accept_registration(&mut registration)?;
    let datacenter = call.datacenter_or(&registration.datacenter);
    Ok(Reply::boolean(call.write_in(&datacenter, registration.into()).await?))
}

/// Deregisters a check, a service or a node.
pub async fn deregister(call: &mut Call<'_>) -> HttpResult {
    let deregistration: Deregistration = local_change(call).await?;
    call.audit(|| [audited::of_deregistration(&deregistration)]);
    let datacenter = call.datacenter_or(&deregistration.datacenter);
    let removed =
        rules::deregister(&call.state.backend, &datacenter, &call.token(), deregistration).await;
    Ok(Reply::boolean(removed.inspect_err(|error| call.forwarding.observe(error))?))
}

/// Decodes a change of the local catalog.
async fn local_change<T: DeserializeOwned>(call: &mut Call<'_>) -> Result<T, Failure> {
    let read = call.json_with_token(|body| {
        Ok((decode::take::<String>(body, "PeerName")?, decode::rest(body)?))
    });
    let (peer, change) = read.await?;
    input::refuse_peer("PeerName", &peer)?;
    Ok(change)
}

/// Returns the names of the known datacenters.
pub async fn datacenters(call: &mut Call<'_>) -> HttpResult {
    call.consistency()?;
    Ok(call.mark_uncached(Reply::json_of(&call.send_to("", operation::datacenters()).await?)?))
}

/// Returns all nodes.
pub async fn nodes(call: &mut Call<'_>) -> HttpResult {
    let options = call.read_options()?;
    let near = call.near();
    let meta = call.node_meta();
    call.catalog_read(options, Query::Nodes { near, meta }).await
}

/// Returns the names of all services with their tags.
pub async fn services(call: &mut Call<'_>) -> HttpResult {
    let options = call.read_options()?;
    call.cached_read(options, Query::Services { meta: call.node_meta() }).await
}

/// Returns the instances of a service.
pub async fn service(call: &mut Call<'_>) -> HttpResult {
    let options = call.read_options()?;
    let service = ServiceName::new(call.name("Missing service name")?);
    let tags = call.tags();
    let near = call.near();
    let meta = call.node_meta();
    call.cached_read(options, Query::ServiceNodes { service, tags, near, meta }).await
}

/// Returns the mesh endpoints of a service (proxies or native instances).
pub async fn connect(call: &mut Call<'_>) -> HttpResult {
    let options = call.read_options()?;
    let service = ServiceName::new(call.name("Missing service name")?);
    let near = call.near();
    let meta = call.node_meta();
    call.cached_read(options, Query::MeshNodes { service, tags: call.tags(), near, meta }).await
}

/// Returns the services associated with a gateway.
pub async fn gateway_services(call: &mut Call<'_>) -> HttpResult {
    let options = call.read_options()?;
    let gateway = ServiceName::new(call.name("Missing gateway name")?);
    call.catalog_read(options, Query::Mesh(MeshQuery::GatewayServices { gateway })).await
}

/// Returns a node with a map of its service instances.
pub async fn node(call: &mut Call<'_>) -> HttpResult {
    let options = call.read_options()?;
    let node = NodeName::new(call.name("Missing node name")?);
    call.catalog_read(options, Query::NodeServices { node }).await
}

/// Returns a node with a list of its service instances.
pub async fn node_services(call: &mut Call<'_>) -> HttpResult {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct List<'a> {
        node: Option<&'a model::Node>,
        services: Option<Vec<&'a NodeService>>,
    }
    let options = call.read_options()?;
    let node = NodeName::new(call.name("Missing node name")?);
    let query = operation::node_services(node);
    let translates = call.wan_query(query.query()).is_some();
    let (meta, found) = call.read(options, query).await.map_err(Failure::with_read_headers)?;
    let found = if translates { found.as_ref().map(wan_addresses::node_services) } else { found };
    let list = List {
        node: found.as_ref().map(|found| &*found.node),
        services: found
            .as_ref()
            .map(|found| found.services.values().map(|service| &**service).collect()),
    };
    Ok(Reply::json_of(&list)?.with_read(&meta).with_consistency(&meta))
}
