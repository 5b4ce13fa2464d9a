//! Microsoft Azure: private addresses of network interfaces with a tag, or of a scale set.

use client::fetch::{Sent, encoded, form};
use model::Json;

use super::cloud::{Cloud, items, metadata, owned, pages, send};

const API: &str = "https://management.azure.com";
const API_VERSION: &str = "2015-06-15";

pub(super) async fn addresses(cloud: &Cloud<'_>) -> Result<Vec<String>, String> {
    let subscription = encoded(&cloud.required("subscription_id", "ARM_SUBSCRIPTION_ID")?);
    let (name, value) = (cloud.get("tag_name"), cloud.get("tag_value"));
    let (group, set) = (cloud.get("resource_group"), cloud.get("vm_scale_set"));
    let path = match (name.is_empty() || value.is_empty(), group.is_empty() || set.is_empty()) {
        (false, true) => "providers/Microsoft.Network".to_owned(),
        (true, false) => format!(
            "resourceGroups/{}/providers/Microsoft.Compute/virtualMachineScaleSets/{}",
            encoded(group),
            encoded(set)
        ),
        _ => {
            return Err(
                "set either tag_name and tag_value, or resource_group and vm_scale_set".to_owned()
            );
        }
    };
    let token = format!("Bearer {}", token(cloud).await?);
    let endpoint = cloud.endpoint(API);
    let url = format!(
        "{endpoint}/subscriptions/{subscription}/{path}/networkInterfaces?api-version={API_VERSION}"
    );
    // Do not send the token to another host.
    let next = |page: &Json, _| {
        owned(&page["nextLink"]).filter(|link| link.starts_with(&format!("{endpoint}/")))
    };
    let pages = pages(url, &[("authorization", &token)], next).await?;
    let interfaces = items(&pages, "value")
        .filter(|interface| name.is_empty() || interface["tags"][name] == value);
    let configurations =
        interfaces.filter_map(|it| it["properties"]["ipConfigurations"].as_array()).flatten();
    Ok(configurations.filter_map(|it| owned(&it["properties"]["privateIPAddress"])).collect())
}

/// Returns an API token for the client secret, or for the managed identity of this instance.
async fn token(cloud: &Cloud<'_>) -> Result<String, String> {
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
        let hint = |cause| {
            format!(
                "{cause}; without a managed identity, set tenant_id, client_id and secret_access_key"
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
    owned(&response.json()?["access_token"])
        .ok_or_else(|| "the response has no access_token".to_owned())
}
