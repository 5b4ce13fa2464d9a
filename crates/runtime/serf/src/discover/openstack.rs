//! OpenStack: fixed addresses of active servers with a metadata value. The first request returns a
//! token and the URL of the compute API, the second one lists the servers.

use client::fetch::{Authorities, Sent, form};
use model::Json;
use serde_json::json;

use super::cloud::{Cloud, Response, metadata, owned, send_to};

const METADATA_URL: &str = "http://169.254.169.254/openstack/latest/meta_data.json";

pub(super) async fn addresses(cloud: &Cloud<'_>) -> Result<Vec<String>, String> {
    let insecure = cloud.get_or("insecure", "OS_INSECURE").is_some();
    let authorities = if insecure { Authorities::Any } else { Authorities::System };
    let project = match cloud.get_or("project_id", "OS_PROJECT_ID") {
        Some(project) => project,
        None => owned(&metadata(METADATA_URL, &[], Sent::Nothing).await?.json()?["project_id"])
            .ok_or("the metadata of this instance has no project_id; set it")?,
    };
    let url = cloud.required("auth_url", "OS_AUTH_URL")?;
    let url = url.trim_end_matches('/');
    let version = if url.ends_with("/v3") { "" } else { "/v3" };
    let url = format!("{url}{version}/auth/tokens");
    let response =
        send_to(authorities, &url, &[], Sent::Json(login(cloud, &project)?.to_string())).await?;
    let token = response.headers.get("x-subject-token").and_then(|token| token.to_str().ok());
    let token = token.ok_or_else(|| format!("{url}: the response has no X-Subject-Token"))?;
    let compute = compute(cloud, &response)?;
    let query = form(&[("status", "ACTIVE"), ("project_id", &project)]);
    let url = format!("{}/servers/detail?{query}", compute.trim_end_matches('/'));
    let servers =
        send_to(authorities, &url, &[("x-auth-token", token)], Sent::Nothing).await?.json()?;
    let (key, value) = (cloud.get("tag_key"), cloud.get("tag_value"));
    let wanted = servers["servers"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|it| it["metadata"][key] == value);
    let networks = wanted.filter_map(|server| server["addresses"].as_object()).flatten();
    let addresses = networks.filter_map(|(_, addresses)| addresses.as_array()).flatten();
    Ok(addresses
        .filter(|it| it["OS-EXT-IPS:type"] == "fixed")
        .filter_map(|it| owned(&it["addr"]))
        .collect())
}

/// Returns the body of the token request.
fn login(cloud: &Cloud<'_>, project: &str) -> Result<Json, String> {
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
fn compute(cloud: &Cloud<'_>, response: &Response) -> Result<String, String> {
    let region = cloud.get_or("region", "OS_REGION_NAME").unwrap_or_else(|| "RegionOne".to_owned());
    let body = response.json()?;
    let services = body["token"]["catalog"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|it| it["type"] == "compute");
    let mut endpoints = services.filter_map(|service| service["endpoints"].as_array()).flatten();
    let endpoint = endpoints.find(|it| it["interface"] == "public" && it["region"] == *region);
    endpoint
        .and_then(|endpoint| owned(&endpoint["url"]))
        .ok_or_else(|| format!("no compute API in region {region:?}"))
}
