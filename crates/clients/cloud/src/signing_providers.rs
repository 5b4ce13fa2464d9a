//! Providers whose API requires signed requests: Alibaba Cloud and Tencent Cloud.

use std::time::{SystemTime, UNIX_EPOCH};

use aws_lc_rs::hmac;
use base64::Engine as _;
use client::fetch::{Sent, encoded, form};
use model::digest::sha256;
use model::hex;
use serde::Deserialize;
use serde_json::json;

use super::cloud::{Cloud, PAGES_MAX, pages, send};
use super::error::ProviderError;

/// Number of instances per page, the maximum of both APIs.
const PER_PAGE: usize = 100;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct AliyunPage {
    total_count: usize,
    instances: AliyunInstances,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct AliyunInstances {
    instance: Vec<AliyunInstance>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct AliyunInstance {
    instance_network_type: String,
    inner_ip_address: AliyunAddresses,
    vpc_attributes: AliyunVpc,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct AliyunVpc {
    private_ip_address: AliyunAddresses,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct AliyunAddresses {
    ip_address: Vec<String>,
}

/// Alibaba Cloud: private addresses of running instances with a tag.
pub(super) async fn aliyun(cloud: &Cloud<'_>) -> Result<Vec<String>, ProviderError> {
    let region = cloud.required("region", "")?;
    let key = cloud.required("access_key_id", "")?;
    let secret = cloud.required("access_key_secret", "")?;
    let endpoint = cloud.endpoint("https://ecs.aliyuncs.com");
    let page = |number: usize| {
        let time = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        let nonce = uuid::Uuid::new_v4().to_string();
        let number = number.to_string();
        let size = PER_PAGE.to_string();
        let query = aliyun_query(
            &[
                ("AccessKeyId", &key),
                ("Action", "DescribeInstances"),
                ("Format", "JSON"),
                ("PageNumber", &number),
                ("PageSize", &size),
                ("RegionId", &region),
                ("SignatureMethod", "HMAC-SHA1"),
                ("SignatureNonce", &nonce),
                ("SignatureVersion", "1.0"),
                ("Status", "Running"),
                ("Tag.1.Key", cloud.get("tag_key")),
                ("Tag.1.Value", cloud.get("tag_value")),
                ("Timestamp", &time),
                ("Version", "2014-05-26"),
            ],
            &secret,
        );
        format!("{endpoint}/?{query}")
    };
    let next = |found: &AliyunPage, number: usize| {
        (found.total_count > number * PER_PAGE).then(|| page(number + 1))
    };
    let pages = pages(page(1), &[], next).await?;
    let instances = pages.into_iter().flat_map(|page| page.instances.instance);
    let addresses = instances.flat_map(|instance| match &*instance.instance_network_type {
        "classic" => instance.inner_ip_address.ip_address,
        _ => instance.vpc_attributes.private_ip_address.ip_address,
    });
    Ok(addresses.collect())
}

/// Returns a signed query string. The pairs must be sorted by name.
fn aliyun_query(pairs: &[(&str, &str)], secret: &str) -> String {
    let query = form(pairs);
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, format!("{secret}&").as_bytes());
    let signature = hmac::sign(&key, format!("GET&%2F&{}", encoded(&query)).as_bytes());
    let signature = base64::engine::general_purpose::STANDARD.encode(signature);
    format!("{query}&Signature={}", encoded(&signature))
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct TencentResponse {
    response: TencentPage,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct TencentPage {
    error: Option<TencentRefusal>,
    total_count: usize,
    instance_set: Vec<TencentInstance>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct TencentRefusal {
    message: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct TencentInstance {
    private_ip_addresses: Vec<String>,
    public_ip_addresses: Vec<String>,
}

/// Tencent Cloud: the first private or public IPv4 address of running instances with a tag.
pub(super) async fn tencentcloud(cloud: &Cloud<'_>) -> Result<Vec<String>, ProviderError> {
    let region = cloud.required("region", "")?;
    let key = cloud.required("access_key_id", "")?;
    let secret = cloud.required("access_key_secret", "")?;
    if !["", "private_v4", "public_v4"].contains(&cloud.get("address_type")) {
        let text = "address_type must be private_v4 or public_v4";
        return Err(ProviderError::Arguments(text.to_owned()));
    }
    let endpoint = cloud.endpoint("https://cvm.tencentcloudapi.com");
    let host = endpoint.split_once("://").map_or(&*endpoint, |(_, rest)| rest);
    let address = |instance: TencentInstance| match cloud.get("address_type") {
        "public_v4" => instance.public_ip_addresses.into_iter().next(),
        _ => instance.private_ip_addresses.into_iter().next(),
    };
    let tag = format!("tag:{}", cloud.get("tag_key"));
    let mut found = Vec::new();
    for page in 0..PAGES_MAX {
        let filters = json!([
            {"Name": "instance-state", "Values": ["RUNNING"]},
            {"Name": tag, "Values": [cloud.get("tag_value")]},
        ]);
        let body =
            json!({"Filters": filters, "Limit": PER_PAGE, "Offset": page * PER_PAGE}).to_string();
        let seconds =
            SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        let time = seconds.to_string();
        let proof = tencent_authorization(host, &body, (&key, &secret), seconds);
        let headers = [
            ("authorization", &*proof),
            ("content-type", JSON),
            ("host", host),
            ("x-tc-action", "DescribeInstances"),
            ("x-tc-region", &*region),
            ("x-tc-timestamp", &*time),
            ("x-tc-version", "2017-03-12"),
        ];
        let TencentResponse { response } =
            send(&format!("{endpoint}/"), &headers, Sent::Json(body)).await?.json()?;
        // Errors have status 200.
        if let Some(TencentRefusal { message }) = response.error {
            return Err(ProviderError::Refused { url: endpoint, message });
        }
        found.extend(response.instance_set.into_iter().filter_map(address));
        if response.total_count <= (page + 1) * PER_PAGE {
            return Ok(found);
        }
    }
    Err(ProviderError::TooManyPages(endpoint))
}

const JSON: &str = "application/json; charset=utf-8";

/// Returns the `Authorization` header of a request to the Cloud Virtual Machine service (signature
/// version 3).
fn tencent_authorization(
    host: &str,
    body: &str,
    (key, secret): (&str, &str),
    seconds: u64,
) -> String {
    let time = UNIX_EPOCH + std::time::Duration::from_secs(seconds);
    let day = humantime::format_rfc3339_seconds(time).to_string()[..10].to_owned();
    let headers = format!("content-type:{JSON}\nhost:{host}\n");
    let request = format!("POST\n/\n\n{headers}\ncontent-type;host\n{}", hex(sha256(body)));
    let scope = format!("{day}/cvm/tc3_request");
    let text = format!("TC3-HMAC-SHA256\n{seconds}\n{scope}\n{}", hex(sha256(request)));
    let sign = |key: &[u8], text: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes())
    };
    let parts = [&*day, "cvm", "tc3_request"];
    let derived = parts
        .iter()
        .fold(format!("TC3{secret}").into_bytes(), |key, part| sign(&key, part).as_ref().to_vec());
    let signature = hex(sign(&derived, &text));
    format!(
        "TC3-HMAC-SHA256 Credential={key}/{scope}, SignedHeaders=content-type;host, Signature={signature}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_are_those_of_the_published_examples() {
        let query = aliyun_query(
            &[
                ("AccessKeyId", "testid"),
                ("Action", "DescribeRegions"),
                ("Format", "XML"),
                ("SignatureMethod", "HMAC-SHA1"),
                ("SignatureNonce", "3ee8c1b8-83d3-44af-a94f-4e0ad82fd6cf"),
                ("SignatureVersion", "1.0"),
                ("Timestamp", "2016-02-23T12:46:24Z"),
                ("Version", "2014-05-26"),
            ],
            "testsecret",
        );
        assert!(query.ends_with("&Signature=OLeaidS1JvxuMvnyHOwuJ%2BuX5qY%3D"), "{query}");

        let body = r#"{"Limit": 1, "Filters": [{"Values": ["\u672a\u547d\u540d"], "Name": "instance-name"}]}"#;
        let credentials =
            ("AKIDz8krbsJ5yKBZQpn74WFkmLPx3EXAMPLE", "Gu5t9xGARNpq86cd98joQYCN3EXAMPLE");
        let proof =
            tencent_authorization("cvm.tencentcloudapi.com", body, credentials, 1_551_113_065);
        let signature = "72e494ea809ad7a8c8f7a4507b9bddcbaa8e581f516e8da2f66e2c5a96525168";
        assert!(proof.ends_with(&format!(
            "/2019-02-25/cvm/tc3_request, SignedHeaders=content-type;host, Signature={signature}"
        )));
    }
}
