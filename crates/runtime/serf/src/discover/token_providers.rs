//! Providers whose API lists instances with token authentication.

use client::fetch::{Sent, encoded};
use model::Json;

use super::cloud::{Cloud, has_tag, items, owned, pages, send};

fn bearer(token: &str) -> String {
    format!("Bearer {token}")
}

/// DigitalOcean: private IPv4 addresses of droplets with a tag.
pub(super) async fn digitalocean(cloud: &Cloud<'_>) -> Result<Vec<String>, String> {
    let token = bearer(&cloud.required("api_token", "")?);
    let base = format!(
        "{}/v2/droplets?tag_name={}&per_page=200",
        cloud.endpoint("https://api.digitalocean.com"),
        encoded(cloud.get("tag_name"))
    );
    let next = |page: &Json, number: usize| {
        page["links"]["pages"]["next"].as_str().map(|_| format!("{base}&page={}", number + 1))
    };
    let pages = pages(format!("{base}&page=1"), &[("authorization", &token)], next).await?;
    let region = cloud.get("region");
    let droplets =
        items(&pages, "droplets").filter(|it| region.is_empty() || it["region"]["slug"] == region);
    let private = |droplet: &Json| {
        let networks = droplet["networks"]["v4"].as_array()?;
        owned(&networks.iter().find(|network| network["type"] == "private")?["ip_address"])
    };
    Ok(droplets.filter_map(private).collect())
}

/// Hetzner Cloud: running servers with matching labels.
pub(super) async fn hcloud(cloud: &Cloud<'_>) -> Result<Vec<String>, String> {
    let token = bearer(&cloud.required("api_token", "")?);
    let base = format!(
        "{}/v1/servers?status=running&per_page=50&label_selector={}",
        cloud.endpoint("https://api.hetzner.cloud"),
        encoded(cloud.get("label_selector"))
    );
    let next = |page: &Json, _| {
        page["meta"]["pagination"]["next_page"].as_u64().map(|next| format!("{base}&page={next}"))
    };
    let pages = pages(base.clone(), &[("authorization", &token)], next).await?;
    let address = |server: &Json| match cloud.get("addr_type") {
        "public_v4" => owned(&server["public_net"]["ipv4"]["ip"]),
        // The API returns the network of the server, which uses its first address.
        "public_v6" => {
            Some(format!("{}1", server["public_net"]["ipv6"]["ip"].as_str()?.split('/').next()?))
        }
        _ => owned(&server["private_net"][0]["ip"]),
    };
    Ok(items(&pages, "servers").filter_map(address).collect())
}

/// Linode: instances of a region with a tag.
pub(super) async fn linode(cloud: &Cloud<'_>) -> Result<Vec<String>, String> {
    let token = bearer(&cloud.required("api_token", "LINODE_TOKEN")?);
    let base = format!("{}/v4/linode/instances", cloud.endpoint("https://api.linode.com"));
    let given = [("region", cloud.get("region")), ("tags", cloud.get("tag_name"))];
    let given = given.iter().filter(|(_, value)| !value.is_empty());
    let filter = given
        .map(|(name, value)| ((*name).to_owned(), Json::from(*value)))
        .collect::<Json>()
        .to_string();
    let headers = [("authorization", &*token), ("x-filter", &*filter)];
    let next = |page: &Json, number: usize| {
        (page["pages"].as_u64()? > number as u64).then(|| format!("{base}?page={}", number + 1))
    };
    let pages = pages(base.clone(), &headers, next).await?;
    let mut found = Vec::new();
    for id in items(&pages, "data").filter_map(|instance| instance["id"].as_u64()) {
        let ips = send(&format!("{base}/{id}/ips"), &headers[..1], Sent::Nothing).await?.json()?;
        found.extend(match cloud.get("address_type") {
            "public_v4" => owned(&ips["ipv4"]["public"][0]["address"]),
            "public_v6" => owned(&ips["ipv6"]["slaac"]["address"]),
            "private_v6" => owned(&ips["ipv6"]["link_local"]["address"]),
            _ => owned(&ips["ipv4"]["private"][0]["address"]),
        });
    }
    Ok(found)
}

/// Packet (now Equinix Metal): devices of a project.
pub(super) async fn packet(cloud: &Cloud<'_>) -> Result<Vec<String>, String> {
    let token = cloud.required("packet_auth_token", "PACKET_AUTH_TOKEN")?;
    let project = cloud.required("packet_project", "PACKET_PROJECT")?;
    let url = cloud
        .get_or("packet_url", "PACKET_URL")
        .unwrap_or_else(|| "https://api.packet.net".to_owned());
    let base = format!(
        "{}/projects/{}/devices?per_page=1000",
        url.trim_end_matches('/'),
        encoded(&project)
    );
    let next = |page: &Json, number: usize| {
        (page["meta"]["last_page"].as_u64()? > number as u64)
            .then(|| format!("{base}&page={}", number + 1))
    };
    let pages = pages(base.clone(), &[("x-auth-token", &token)], next).await?;
    let (is_public, family) = match cloud.get("address_type") {
        "public_v4" => (true, 4),
        "public_v6" => (true, 6),
        _ => (false, 4),
    };
    let addresses =
        items(&pages, "devices").filter_map(|device| device["ip_addresses"].as_array()).flatten();
    let wanted = addresses
        .filter(|address| address["public"] == is_public && address["address_family"] == family);
    Ok(wanted.filter_map(|address| owned(&address["address"])).collect())
}

/// Scaleway: private addresses of servers with a tag in one zone.
pub(super) async fn scaleway(cloud: &Cloud<'_>) -> Result<Vec<String>, String> {
    const PER_PAGE: usize = 100;
    let token = cloud.required("token", "SCW_SECRET_KEY")?;
    let zone = match cloud.get("region") {
        "" | "par1" => "fr-par-1",
        "ams1" => "nl-ams-1",
        zone => zone,
    };
    let base = format!(
        "{}/instance/v1/zones/{}/servers?per_page={PER_PAGE}&organization={}",
        cloud.endpoint("https://api.scaleway.com"),
        encoded(zone),
        encoded(cloud.get("organization"))
    );
    let next = |page: &Json, number: usize| {
        (page["servers"].as_array()?.len() == PER_PAGE)
            .then(|| format!("{base}&page={}", number + 1))
    };
    let pages = pages(base.clone(), &[("x-auth-token", &token)], next).await?;
    let servers =
        items(&pages, "servers").filter(|server| has_tag(&server["tags"], cloud.get("tag_name")));
    Ok(servers.filter_map(|server| owned(&server["private_ip"])).collect())
}
