//! Google Cloud: internal addresses of instances with a network tag or a label, in all zones of a
//! project.

use std::collections::BTreeMap;
use std::time::SystemTime;

use aws_lc_rs::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use client::fetch::{Sent, encoded, form};
use model::Json;
use rustls_pki_types::PrivatePkcs8KeyDer;
use rustls_pki_types::pem::PemObject as _;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::cloud::{Cloud, decode, metadata, pages, send};
use super::error::ProviderError;

const SCOPE: &str = "https://www.googleapis.com/auth/compute";
const TOKEN_URL: &str = "https://oauth2.googleapis.com/token";
/// Lifetime in seconds of the signed JWT that is exchanged for a token.
const ASSERTION_SECONDS: u64 = 600;

/// Reason why a credentials file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum CredentialsError {
    #[error(transparent)]
    Read(#[from] std::io::Error),
    /// Has no cause, because the error of the decoder can quote the private key.
    #[error("it must be a JSON object with the credentials of a service account or user")]
    Format,
    #[error("it has no {0}")]
    Missing(&'static str),
    #[error("private_key is not an RSA key in PEM (PKCS #8)")]
    Key,
}

/// Credentials of a user or of a service account.
#[derive(Default, Deserialize)]
#[serde(default)]
struct CredentialsFile {
    #[serde(rename = "type")]
    kind: String,
    token_uri: Option<String>,
    client_id: Option<String>,
    client_secret: Option<String>,
    refresh_token: Option<String>,
    client_email: Option<String>,
    private_key: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page<T> {
    #[serde(default = "Vec::new")]
    items: Vec<T>,
    next_page_token: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Zone {
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Instance {
    network_interfaces: Vec<Interface>,
    tags: Tags,
    labels: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Interface {
    #[serde(rename = "networkIP")]
    ip: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tags {
    items: Vec<String>,
}

pub(super) async fn addresses(cloud: &Cloud<'_>) -> Result<Vec<String>, ProviderError> {
    let [tag, key, value] = ["tag_value", "label_key", "label_value"].map(|name| cloud.get(name));
    if key.is_empty() != value.is_empty() || (tag.is_empty() && key.is_empty()) {
        let text = "set tag_value, or label_key and label_value, or all three";
        return Err(ProviderError::Arguments(text.to_owned()));
    }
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
    let zones: Vec<Zone> =
        list(&format!("{base}/zones?fields=items(name),nextPageToken{filter}"), &headers).await?;
    let mut found = Vec::new();
    for zone in zones {
        const FIELDS: &str = "items(networkInterfaces/networkIP,tags/items,labels),nextPageToken";
        let instances: Vec<Instance> = list(
            &format!("{base}/zones/{}/instances?fields={FIELDS}", encoded(&zone.name)),
            &headers,
        )
        .await?;
        let tagged = instances
            .into_iter()
            .filter(|it| tag.is_empty() || it.tags.items.iter().any(|own| own == tag))
            .filter(|it| key.is_empty() || it.labels.get(key).is_some_and(|own| own == value));
        found.extend(tagged.filter_map(|it| Some(it.network_interfaces.into_iter().next()?.ip)));
    }
    Ok(found)
}

/// Returns the items of all pages.
async fn list<T: DeserializeOwned>(
    url: &str,
    headers: &[(&'static str, &str)],
) -> Result<Vec<T>, ProviderError> {
    let next = |page: &Page<T>, _| {
        page.next_page_token.as_ref().map(|token| format!("{url}&pageToken={}", encoded(token)))
    };
    Ok(pages(url.to_owned(), headers, next)
        .await?
        .into_iter()
        .flat_map(|page| page.items)
        .collect())
}

/// Returns metadata of the instance that this agent runs on.
async fn of_instance(
    cloud: &Cloud<'_>,
    path: &str,
) -> Result<super::cloud::Response, ProviderError> {
    let host = cloud.variable("GCE_METADATA_HOST").unwrap_or_else(|| "169.254.169.254".to_owned());
    let url = format!("http://{host}/computeMetadata/v1/{path}");
    metadata(&url, &[("metadata-flavor", "Google")], Sent::Nothing).await
}

/// Returns an API token for the credentials file, or for the service account of this instance.
async fn token(cloud: &Cloud<'_>) -> Result<String, ProviderError> {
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
                let (url, fields) = token_request(&path)
                    .map_err(|cause| ProviderError::CredentialsFile(path, cause))?;
                send(&url, &[], Sent::Form(fields)).await?
            }
        };
    response.access_token()
}

/// Returns the URL and the form that yield a token for a credentials file.
fn token_request(path: &str) -> Result<(String, String), CredentialsError> {
    let mut file: CredentialsFile =
        decode(text_file::read(path)?.as_bytes()).map_err(|_| CredentialsError::Format)?;
    let url = file.token_uri.take().unwrap_or_else(|| TOKEN_URL.to_owned());
    let fields = grant(file, &url)?;
    Ok((url, fields))
}

/// Returns the form that is exchanged for a token: a user's refresh token, or a signed JWT.
fn grant(file: CredentialsFile, url: &str) -> Result<String, CredentialsError> {
    let required = |value: Option<String>, name| value.ok_or(CredentialsError::Missing(name));
    if file.kind == "authorized_user" {
        return Ok(form(&[
            ("grant_type", "refresh_token"),
            ("client_id", &required(file.client_id, "client_id")?),
            ("client_secret", &required(file.client_secret, "client_secret")?),
            ("refresh_token", &required(file.refresh_token, "refresh_token")?),
        ]));
    }
    let now =
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    let claims = json!({
        "iss": required(file.client_email, "client_email")?, "scope": SCOPE, "aud": url, "iat": now, "exp": now + ASSERTION_SECONDS,
    });
    let assertion = signed(&claims, &required(file.private_key, "private_key")?)?;
    Ok(form(&[
        ("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer"),
        ("assertion", &assertion),
    ]))
}

/// Creates a JWT signed with an RSA key in PEM format.
fn signed(claims: &Json, key: &str) -> Result<String, CredentialsError> {
    let key =
        PrivatePkcs8KeyDer::from_pem_slice(key.as_bytes()).map_err(|_| CredentialsError::Key)?;
    let key = RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()).map_err(|_| CredentialsError::Key)?;
    let part = |json: &Json| URL_SAFE_NO_PAD.encode(json.to_string());
    let text = format!("{}.{}", part(&json!({"alg": "RS256", "typ": "JWT"})), part(claims));
    let mut signature = vec![0; key.public_modulus_len()];
    let random = aws_lc_rs::rand::SystemRandom::new();
    key.sign(&RSA_PKCS1_SHA256, &random, text.as_bytes(), &mut signature)
        .map_err(|_| CredentialsError::Key)?;
    Ok(format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature)))
}
