//! OpenStack: fixed addresses of active servers with a metadata value. The first request returns a
//! token and the URL of the compute API, the second one lists the servers.

use std::collections::BTreeMap;

use client::fetch::{Authorities, Sent, form};
use model::Json;
use serde::Deserialize;
use serde_json::json;

use super::cloud::{Cloud, Response, metadata, non_empty, send_to};
use super::error::ProviderError;

const METADATA_URL: &str = "http://169.254.169.254/openstack/latest/meta_data.json";

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    project_id: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Login {
    token: Token,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Token {
    catalog: Vec<Service>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Service {
    #[serde(rename = "type")]
    kind: String,
    endpoints: Vec<Endpoint>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Endpoint {
    interface: String,
    region: String,
    url: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Servers {
    servers: Vec<Server>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Server {
    metadata: BTreeMap<String, String>,
    addresses: BTreeMap<String, Vec<Address>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Address {
    #[serde(rename = "OS-EXT-IPS:type")]
    kind: String,
    addr: String,
}

pub(super) async fn addresses(cloud: &Cloud<'_>) -> Result<Vec<String>, ProviderError> {
    let insecure = cloud.get_or("insecure", "OS_INSECURE").is_some();
    let authorities = if insecure { Authorities::Any } else { Authorities::System };
    let project = match cloud.get_or("project_id", "OS_PROJECT_ID") {
        Some(project) => project,
        None => non_empty(
            metadata(METADATA_URL, &[], Sent::Nothing).await?.json::<Metadata>()?.project_id,
        )
        .ok_or_else(|| ProviderError::Missing("project_id").with_hint("set project_id=..."))?,
    };
    let url = cloud.required("auth_url", "OS_AUTH_URL")?;
    let url = url.trim_end_matches('/');
    let version = if url.ends_with("/v3") { "" } else { "/v3" };
    let url = format!("{url}{version}/auth/tokens");
    let response =
        send_to(authorities, &url, &[], Sent::Json(login(cloud, &project)?.to_string())).await?;
    let token = response.headers.get("x-subject-token").and_then(|token| token.to_str().ok());
    let token = token.ok_or(ProviderError::Missing("X-Subject-Token"))?;
    let compute = compute(cloud, &response)?;
    let query = form(&[("status", "ACTIVE"), ("project_id", &project)]);
    let url = format!("{}/servers/detail?{query}", compute.trim_end_matches('/'));
    let Servers { servers } =
        send_to(authorities, &url, &[("x-auth-token", token)], Sent::Nothing).await?.json()?;
    let key = cloud.get("tag_key");
    let value = cloud.get("tag_value");
    let wanted =
        servers.into_iter().filter(|it| it.metadata.get(key).is_some_and(|tag| tag == value));
    let addresses = wanted.flat_map(|server| server.addresses.into_values()).flatten();
    Ok(addresses.filter(|it| it.kind == "fixed").map(|it| it.addr).collect())
}

/// Returns the body of the token request.
fn login(cloud: &Cloud<'_>, project: &str) -> Result<Json, ProviderError> {
    let identity = match cloud.get_or("token", "OS_AUTH_TOKEN") {
        Some(token) => json!({"methods": ["token"], "token": {"id": token}}),
        None => {
            let domain = match (
                cloud.get_or("domain_id", "OS_DOMAIN_ID"),
                cloud.get_or("domain_name", "OS_DOMAIN_NAME"),
            ) {
                (Some(id), _) => json!({"id": id}),
                (None, Some(name)) => json!({"name": name}),
                (None, None) => json!({"id": "default"}),
            };
            let name = cloud.required("user_name", "OS_USERNAME")?;
            let password = cloud.required("password", "OS_PASSWORD")?;
            let user = json!({"name": name, "domain": domain, "password": password});
            json!({"methods": ["password"], "password": {"user": user}})
        }
    };
    Ok(json!({"auth": {"identity": identity, "scope": {"project": {"id": project}}}}))
}

/// Returns the URL of the region's compute API.
fn compute(cloud: &Cloud<'_>, response: &Response) -> Result<String, ProviderError> {
    let region = cloud.get_or("region", "OS_REGION_NAME").unwrap_or_else(|| "RegionOne".to_owned());
    let Login { token } = response.json()?;
    let services = token.catalog.into_iter().filter(|it| it.kind == "compute");
    let mut endpoints = services.flat_map(|service| service.endpoints);
    let endpoint = endpoints.find(|it| it.interface == "public" && it.region == region);
    endpoint.and_then(|endpoint| non_empty(endpoint.url)).ok_or(ProviderError::NoComputeApi(region))
}
