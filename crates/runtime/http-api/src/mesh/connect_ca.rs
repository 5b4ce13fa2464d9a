//! `/v1/connect/ca` and `/v1/agent/connect/ca`.

use connect_ca::{DISABLED, Identity};
use http::{HeaderName, HeaderValue, StatusCode};
use model::{CaRoots, FreeForm, Json, TextMap};
use server::operation;
use server::request::{CaChange, MeshQuery, MeshWrite, Query};
use tokio::time::Instant;

use super::{fetch, send_request};
use crate::decode::read;
use crate::extract::Call;
use crate::reply::{Failure, HttpResult, Reply};

/// Returns the roots if the mesh is enabled.
async fn known(call: &Call<'_>) -> Result<Option<CaRoots>, Failure> {
    let roots = fetch(call, operation::ca_roots()).await?;
    Ok((!roots.active_root_id.is_empty()).then_some(roots))
}

/// Returns an error if the mesh is disabled on this agent and the servers have no certificate
/// authority.
async fn require(call: &Call<'_>) -> Result<(), Failure> {
    if call.state.has_mesh || known(call).await?.is_some() {
        Ok(())
    } else {
        Err(Failure::internal(DISABLED))
    }
}

/// Returns the roots of the mesh.
pub async fn roots(call: &mut Call<'_>) -> HttpResult {
    require(call).await.map_err(Failure::with_read_headers)?;
    if call.query.has("pem") {
        return certificates(call).await;
    }
    let (meta, reply) = send_request(call, MeshQuery::CaRoots).await?;
    let reply = reply.ok_or_else(|| Failure::internal(DISABLED))?;
    Ok(reply.with_read(&meta))
}

/// Returns the root certificates in PEM format.
async fn certificates(call: &Call<'_>) -> HttpResult {
    let roots = fetch(call, operation::ca_roots()).await?.roots;
    let chain: String = roots
        .iter()
        .flat_map(|root| {
            std::iter::once(&root.root_cert).chain(root.intermediate_certs.iter().flatten())
        })
        .map(String::as_str)
        .collect();
    let kind = HeaderValue::from_static("application/pem-certificate-chain");
    Ok(Reply::text(StatusCode::OK, chain).with_header(http::header::CONTENT_TYPE, kind))
}

/// Returns the roots from the agent's cache.
pub async fn agent_roots(call: &mut Call<'_>) -> HttpResult {
    require(call).await?;
    call.always_cached_read(call.read_options_of_all()?, Query::Mesh(MeshQuery::CaRoots)).await
}

/// Returns the configuration of the certificate authority.
pub async fn configuration(call: &mut Call<'_>) -> HttpResult {
    require(call).await?;
    let (_, reply) = send_request(call, MeshQuery::CaConfiguration).await?;
    reply.ok_or_else(|| Failure::internal(DISABLED))
}

/// Changes the configuration of the certificate authority.
pub async fn configure(call: &mut Call<'_>) -> HttpResult {
    let body = call.take_body().await?;
    let wrong =
        |error| Failure::bad_request(format!("Bad request: Request decode failed: {error}"));
    let CaBody { provider, config, state, force_without_cross_signing } =
        read(&body).map_err(wrong)?;
    let config = Json::clone(&config);
    let state = state.as_ref().map(model::to_value);
    let change = CaChange { provider, config, state, force_without_cross_signing };
    if call.write_in(call.query.text("dc"), MeshWrite::SetCa(change).into()).await? {
        return Ok(Reply::empty(StatusCode::OK));
    }
    Err(Failure::internal(
        "the certificate authority was changed by another request meanwhile; try again",
    ))
}

/// Returns the leaf certificate of a service with its private key.
pub async fn leaf(call: &mut Call<'_>) -> HttpResult {
    let service = String::from_utf8_lossy(call.path_suffix).into_owned();
    if service.is_empty() {
        return Err(Failure::internal("URI must be either service or agent"));
    }
    let token = call.token();
    let resource = ::acl::Resource::Service;
    let level = ::acl::Level::Write;
    if !call.caller().await?.allows(resource, &service, level) {
        // The proxy of a new service asks as soon as it is allowed to.
        call.state.acl_resolver.recheck(&token).await?.require(resource, &service, level)?;
    }
    if service.contains('/') {
        let roots = known(call).await?.ok_or_else(|| Failure::internal(DISABLED))?;
        let trust_domain = roots.trust_domain;
        let datacenter = call.state.datacenter.clone();
        let uri = Identity::Service { trust_domain, datacenter, name: service.clone() }
            .uri()
            .replace("%2F", "/");
        return Err(Failure::internal(format!("SPIFFE ID is not in the expected format: {uri}")));
    }
    let options = call.read_options_of_all()?;
    let wait = server::blocking::wait_time(options.wait_ms, rand::random());
    let leaf_certificates = &call.state.leaf_certificates;
    let backend = &call.state.backend;
    let deadline = Instant::now() + wait;
    let holder = backend::leaf_certificates::Holder::Service(service.clone());
    let (leaf, is_hit) =
        leaf_certificates.get(backend, (holder, &[]), &token, options.min_index, deadline).await?;
    if options.min_index > 0 {
        // The permissions may have changed during the wait.
        call.caller().await?.require(resource, &service, level)?;
    }
    let name = HeaderName::from_static("x-cache");
    let reply = Reply::json(leaf.json).with_index(leaf.index);
    if !is_hit {
        return Ok(reply.with_header(name, HeaderValue::from_static("MISS")));
    }
    Ok(reply
        .with_header(name, HeaderValue::from_static("HIT"))
        .with_header(http::header::AGE, HeaderValue::from(0)))
}

/// Change of the certificate authority.
#[derive(Default, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct CaBody {
    /// `consul` or `vault`.
    provider: String,
    /// Settings of the provider.
    config: FreeForm,
    /// State of the provider, which must be the current one.
    state: Option<TextMap>,
    /// Do not cross-sign the new root with the previous one.
    force_without_cross_signing: bool,
}
