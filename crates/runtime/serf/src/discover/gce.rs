//! Google Cloud: internal addresses of instances with a network tag, in all zones of a project.

use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use client::fetch::{Sent, encoded, form};
use model::Json;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use rustls_pki_types::PrivatePkcs8KeyDer;
use rustls_pki_types::pem::PemObject as _;
use serde_json::json;

use super::cloud::{Cloud, has_tag, items, metadata, owned, pages, send};

const SCOPE: &str = "https://www.googleapis.com/auth/compute";
const TOKEN_URL: &str = "https://oauth2.googleapis.com/token";
/// Lifetime in seconds of the signed JWT that is exchanged for a token.
const ASSERTION_SECONDS: u64 = 600;

pub(super) async fn addresses(cloud: &Cloud<'_>) -> Result<Vec<String>, String> {
    let project = match cloud.get("project_name") {
        "" => of_instance(cloud, "project/project-id").await?.text(),
        project => project.to_owned(),
    };
    let token = format!("Bearer {}", token(cloud).await?);
    let headers = [("authorization", &*token)];
    let base = format!(
        "{}/compute/v1/projects/{}",
        cloud.endpoint("https://compute.googleapis.com"),
        encoded(&project)
    );
    let pattern = cloud.get("zone_pattern");
    let filter = if pattern.is_empty() {
        String::new()
    } else {
        format!("&filter={}", encoded(&format!("name eq {pattern}")))
    };
    let zones =
        all_pages(&format!("{base}/zones?fields=items(name),nextPageToken{filter}"), &headers)
            .await?;
    let mut found = Vec::new();
    for zone in items(&zones, "items").filter_map(|zone| zone["name"].as_str()) {
        const FIELDS: &str = "items(networkInterfaces/networkIP,tags/items),nextPageToken";
        let instances = all_pages(
            &format!("{base}/zones/{}/instances?fields={FIELDS}", encoded(zone)),
            &headers,
        )
        .await?;
        let tagged = items(&instances, "items")
            .filter(|it| has_tag(&it["tags"]["items"], cloud.get("tag_value")));
        found.extend(
            tagged.filter_map(|instance| owned(&instance["networkInterfaces"][0]["networkIP"])),
        );
    }
    Ok(found)
}

async fn all_pages(url: &str, headers: &[(&'static str, &str)]) -> Result<Vec<Json>, String> {
    let next = |page: &Json, _| {
        page["nextPageToken"].as_str().map(|token| format!("{url}&pageToken={}", encoded(token)))
    };
    pages(url.to_owned(), headers, next).await
}

/// Returns metadata of the instance that this agent runs on.
async fn of_instance(cloud: &Cloud<'_>, path: &str) -> Result<super::cloud::Response, String> {
    let host = cloud.variable("GCE_METADATA_HOST").unwrap_or_else(|| "169.254.169.254".to_owned());
    let url = format!("http://{host}/computeMetadata/v1/{path}");
    metadata(&url, &[("metadata-flavor", "Google")], Sent::Nothing).await
}

/// Returns an API token for the credentials file, or for the service account of this instance.
async fn token(cloud: &Cloud<'_>) -> Result<String, String> {
    let default = || {
        let path = format!(
            "{}/.config/gcloud/application_default_credentials.json",
            cloud.variable("HOME")?
        );
        std::path::Path::new(&path).exists().then_some(path)
    };
    let response =
        match cloud.get_or("credentials_file", "GOOGLE_APPLICATION_CREDENTIALS").or_else(default) {
            None => of_instance(cloud, "instance/service-accounts/default/token").await?,
            Some(path) => {
                let wrong = |cause: String| format!("credentials file {path}: {cause}");
                let text = std::fs::read(&path).map_err(|error| wrong(error.to_string()))?;
                let file: Json =
                    serde_json::from_slice(&text).map_err(|error| wrong(error.to_string()))?;
                let url = file["token_uri"].as_str().unwrap_or(TOKEN_URL);
                send(url, &[], Sent::Form(grant(&file, url).map_err(wrong)?)).await?
            }
        };
    owned(&response.json()?["access_token"])
        .ok_or_else(|| "the response has no access_token".to_owned())
}

/// Returns the form that is exchanged for a token: a user's refresh token, or a signed JWT.
fn grant(file: &Json, url: &str) -> Result<String, String> {
    let text = |name: &str| file[name].as_str().ok_or_else(|| format!("it has no {name}"));
    if file["type"] == "authorized_user" {
        return Ok(form(&[
            ("grant_type", "refresh_token"),
            ("client_id", text("client_id")?),
            ("client_secret", text("client_secret")?),
            ("refresh_token", text("refresh_token")?),
        ]));
    }
    let now =
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    let claims = json!({
        "iss": text("client_email")?, "scope": SCOPE, "aud": url, "iat": now, "exp": now + ASSERTION_SECONDS,
    });
    let assertion = signed(&claims, text("private_key")?)?;
    Ok(form(&[
        ("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer"),
        ("assertion", &assertion),
    ]))
}

/// Creates a JWT signed with an RSA key in PEM format.
fn signed(claims: &Json, key: &str) -> Result<String, String> {
    let wrong = || "private_key is not an RSA key in PEM (PKCS #8)".to_owned();
    let key = PrivatePkcs8KeyDer::from_pem_slice(key.as_bytes()).map_err(|_| wrong())?;
    let key = RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()).map_err(|_| wrong())?;
    let part = |json: &Json| URL_SAFE_NO_PAD.encode(json.to_string());
    let text = format!("{}.{}", part(&json!({"alg": "RS256", "typ": "JWT"})), part(claims));
    let mut signature = vec![0; key.public().modulus_len()];
    let random = ring::rand::SystemRandom::new();
    key.sign(&RSA_PKCS1_SHA256, &random, text.as_bytes(), &mut signature).map_err(|_| wrong())?;
    Ok(format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature)))
}
