//! Microsoft Azure: private addresses of network interfaces with a tag, or of a scale set.

use std::collections::BTreeMap;

use client::fetch::{Sent, encoded, form};
use serde::Deserialize;

use super::cloud::{Cloud, metadata, pages, send};
use super::error::ProviderError;

const API: &str = "https://management.azure.com";
const API_VERSION: &str = "2015-06-15";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Page {
    value: Vec<Interface>,
    next_link: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Interface {
    tags: BTreeMap<String, String>,
    properties: InterfaceProperties,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct InterfaceProperties {
    ip_configurations: Vec<Configuration>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Configuration {
    properties: ConfigurationProperties,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ConfigurationProperties {
    #[serde(rename = "privateIPAddress")]
    private_address: String,
}

pub(super) async fn addresses(cloud: &Cloud<'_>) -> Result<Vec<String>, ProviderError> {
    let subscription = encoded(&cloud.required("subscription_id", "ARM_SUBSCRIPTION_ID")?);
    let name = cloud.get("tag_name");
    let value = cloud.get("tag_value");
    let group = cloud.get("resource_group");
    let set = cloud.get("vm_scale_set");
    let path = match (name.is_empty() || value.is_empty(), group.is_empty() || set.is_empty()) {
        (false, true) => "providers/Microsoft.Network".to_owned(),
        (true, false) => format!(
            "resourceGroups/{}/providers/Microsoft.Compute/virtualMachineScaleSets/{}",
            encoded(group),
            encoded(set)
        ),
        _ => {
            return Err(ProviderError::Arguments(
                "set either tag_name and tag_value, or resource_group and vm_scale_set".to_owned(),
            ));
        }
    };
    let token = format!("Bearer {}", token(cloud).await?);
    let endpoint = cloud.endpoint(API);
    let url = format!(
        "{endpoint}/subscriptions/{subscription}/{path}/networkInterfaces?api-version={API_VERSION}"
    );
    // Do not send the token to another host.
    let next = |page: &Page, _| {
        page.next_link.clone().filter(|link| link.starts_with(&format!("{endpoint}/")))
    };
    let pages = pages(url, &[("authorization", &token)], next).await?;
    let interfaces = pages
        .into_iter()
        .flat_map(|page| page.value)
        .filter(|it| name.is_empty() || it.tags.get(name).is_some_and(|tag| tag == value));
    let configurations = interfaces.flat_map(|it| it.properties.ip_configurations);
    Ok(configurations.map(|it| it.properties.private_address).collect())
}

/// Returns an API token for the client secret, or for the managed identity of this instance.
async fn token(cloud: &Cloud<'_>) -> Result<String, ProviderError> {
    let get = |argument, names: [&str; 2]| {
        cloud.get_or(argument, names[0]).or_else(|| cloud.variable(names[1])).unwrap_or_default()
    };
    let tenant = get("tenant_id", ["ARM_TENANT_ID", "AZURE_TENANT_ID"]);
    let client = get("client_id", ["ARM_CLIENT_ID", "AZURE_CLIENT_ID"]);
    let secret = get("secret_access_key", ["ARM_CLIENT_SECRET", "AZURE_CLIENT_SECRET"]);
    let resource = format!("{API}/");
    let response = if tenant.is_empty() || client.is_empty() || secret.is_empty() {
        let host = cloud.variable("AZURE_POD_IDENTITY_AUTHORITY_HOST");
        let host = host.unwrap_or_else(|| "http://169.254.169.254".to_owned());
        let mut query = vec![("api-version", "2018-02-01"), ("resource", &*resource)];
        if !client.is_empty() {
            query.push(("client_id", &client));
        }
        let url = format!(
            "{}/metadata/identity/oauth2/token?{}",
            host.trim_end_matches('/'),
            form(&query)
        );
        let hint = |cause: ProviderError| {
            cause.with_hint(
                "without a managed identity, set tenant_id, client_id and secret_access_key",
            )
        };
        metadata(&url, &[("metadata", "true")], Sent::Nothing).await.map_err(hint)?
    } else {
        let host = cloud.variable("AZURE_AUTHORITY_HOST");
        let host = host.unwrap_or_else(|| "https://login.microsoftonline.com".to_owned());
        let url = format!("{}/{}/oauth2/token", host.trim_end_matches('/'), encoded(&tenant));
        let fields = [
            ("grant_type", "client_credentials"),
            ("client_id", &*client),
            ("client_secret", &*secret),
            ("resource", &*resource),
        ];
        send(&url, &[], Sent::Form(form(&fields))).await?
    };
    response.access_token()
}
