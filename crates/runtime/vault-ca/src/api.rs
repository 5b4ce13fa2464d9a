//! Requests to Vault, and the token for them.

use std::sync::Arc;
use std::time::Duration;

use client::fetch::{self, Authorities, Sent};
use http::{HeaderName, HeaderValue};
use model::Json;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use crate::VaultError;
use crate::settings::{Access, Credential, Login, Mount, VaultSettings};

/// Timeout of a request. Vault may need seconds to generate an RSA key.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum size of a response in bytes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Longest time for which a token is used without asking Vault about it.
const LEASE_MAX: Duration = Duration::from_hours(24);
const FORBIDDEN: u16 = 403;

/// Source of the connections of one server to Vault.
#[derive(Default)]
pub struct VaultConnector {
    /// Access in the configuration of this server.
    configured: Option<Access>,
    /// The access that was used last, with its token.
    current: Mutex<Option<(Access, SharedLease)>>,
}

type SharedLease = Arc<tokio::sync::Mutex<Option<Lease>>>;

/// A token with the time at which it is renewed or replaced.
struct Lease {
    token: String,
    renew_at: Instant,
}

/// A Vault with its two mounts.
pub struct Vault {
    pub(crate) settings: VaultSettings,
    lease: SharedLease,
}

/// Response with a secret.
#[derive(Deserialize)]
struct Secret<T> {
    data: T,
}

/// Response of a login or a renewal.
#[derive(Deserialize)]
struct Authenticated {
    auth: Auth,
}

#[derive(Deserialize)]
struct Auth {
    client_token: String,
    lease_duration: u64,
}

#[derive(Deserialize)]
struct TokenInfo {
    #[serde(default)]
    renewable: bool,
}

#[derive(Default, Deserialize)]
struct Errors {
    errors: Vec<String>,
}

impl VaultConnector {
    /// Creates the connector of a server with its `connect.ca_config`.
    #[must_use]
    pub fn new(configured: &Json) -> Self {
        Self {
            configured: VaultSettings::read(configured).ok().map(|it| it.access),
            current: Mutex::default(),
        }
    }

    /// Returns the Vault of a configuration. Sends no request.
    ///
    /// # Errors
    /// If the configuration is invalid, or would send files of this server that its own
    /// configuration does not send.
    pub fn open(&self, config: &Json) -> Result<Vault, VaultError> {
        let settings = VaultSettings::read(config)?;
        if !settings.access.is_allowed_by(self.configured.as_ref()) {
            let text = "CertFile or this AuthMethod reads files of the server: set the same Address, TLS settings and \
                        AuthMethod in connect.ca_config of all servers";
            return Err(VaultError::Settings(text.to_owned()));
        }
        let mut current = self.current.lock();
        current.take_if(|(access, _)| *access != settings.access);
        let (_, lease) =
            current.get_or_insert_with(|| (settings.access.clone(), SharedLease::default()));
        Ok(Vault { lease: Arc::clone(lease), settings })
    }
}

impl Lease {
    /// Returns the lease of a token that is valid for some seconds; 0 if it does not expire.
    fn new(token: String, seconds: u64) -> Self {
        let delay = if seconds == 0 {
            LEASE_MAX
        } else {
            (Duration::from_secs(seconds) / 2).min(LEASE_MAX)
        };
        Self { token, renew_at: Instant::now() + delay }
    }
}

impl Vault {
    /// Renews a configured token after half of its lifetime. The leader calls it every second.
    ///
    /// # Errors
    /// If Vault cannot be reached or refuses the token.
    pub async fn renew_token(&self) -> Result<(), VaultError> {
        let Access { credential: Credential::Token(token), namespace, .. } = &self.settings.access
        else {
            return Ok(());
        };
        let mut lease = self.lease.lock().await;
        if lease.as_ref().is_some_and(|lease| Instant::now() < lease.renew_at) {
            return Ok(());
        }
        let lookup = "auth/token/lookup-self";
        let renew = "auth/token/renew-self";
        let info: Secret<TokenInfo> =
            parse(lookup, &self.send(token, namespace, lookup, Sent::Nothing).await?)?;
        let mut seconds = 0;
        if info.data.renewable {
            let renewed = self.send(token, namespace, renew, Sent::Json("{}".to_owned())).await?;
            seconds = parse::<Authenticated>(renew, &renewed)?.auth.lease_duration;
        }
        *lease = Some(Lease::new(token.clone(), seconds));
        Ok(())
    }

    /// Returns the configured token, or the token from a login. A new login replaces it after half
    /// of its lifetime.
    async fn token(&self) -> Result<String, VaultError> {
        let login = match &self.settings.access.credential {
            Credential::Token(token) => return Ok(token.clone()),
            Credential::Login(login) => login,
        };
        let mut lease = self.lease.lock().await;
        if let Some(lease) = lease.as_ref().filter(|lease| Instant::now() < lease.renew_at) {
            return Ok(lease.token.clone());
        }
        let Auth { client_token, lease_duration } = self.log_in(login).await?;
        *lease = Some(Lease::new(client_token.clone(), lease_duration));
        Ok(client_token)
    }

    async fn log_in(&self, login: &Login) -> Result<Auth, VaultError> {
        let mut parameters = login.parameters.clone();
        for (name, file) in &login.files {
            let unreadable =
                |error| VaultError::Settings(format!("cannot read {}: {error}", file.display()));
            let value = tokio::fs::read(file).await.and_then(|bytes| text_file::decode(&bytes));
            let value = value.map_err(unreadable)?;
            parameters.insert((*name).to_owned(), value.trim().to_owned());
        }
        let body = encode(&login.path, &parameters)?;
        let response = self.send("", &self.settings.access.namespace, &login.path, body).await?;
        Ok(parse::<Authenticated>(&login.path, &response)?.auth)
    }

    /// Returns the text at a path of a mount.
    pub(crate) async fn read(&self, mount: &Mount, path: &str) -> Result<String, VaultError> {
        self.call(&mount.namespace, &format!("{}/{path}", mount.path), Sent::Nothing).await
    }

    /// Writes to a path of a mount, and returns the data in the response.
    pub(crate) async fn write<T: DeserializeOwned>(
        &self,
        mount: &Mount,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, VaultError> {
        let path = format!("{}/{path}", mount.path);
        let response = self.post(&mount.namespace, &path, body).await?;
        // Some versions respond without a body.
        let response = if response.is_empty() { r#"{"data": null}"# } else { &response };
        Ok(parse::<Secret<T>>(&path, response)?.data)
    }

    pub(crate) async fn post(
        &self,
        namespace: &str,
        path: &str,
        body: &impl Serialize,
    ) -> Result<String, VaultError> {
        self.call(namespace, path, encode(path, body)?).await
    }

    async fn call(&self, namespace: &str, path: &str, sent: Sent) -> Result<String, VaultError> {
        let response = self.send(&self.token().await?, namespace, path, sent).await;
        if let Err(VaultError::Refused { status: FORBIDDEN, .. }) = response {
            // The token may have been revoked.
            self.lease.lock().await.take();
        }
        response
    }

    async fn send(
        &self,
        token: &str,
        namespace: &str,
        path: &str,
        sent: Sent,
    ) -> Result<String, VaultError> {
        let mut headers = Vec::new();
        for (name, value) in [
            ("x-vault-token", token),
            ("x-vault-namespace", namespace),
            ("x-vault-request", "true"),
        ] {
            let invalid =
                |_| VaultError::Settings(format!("the value for the header {name} is invalid"));
            let value = HeaderValue::from_str(value).map_err(invalid)?;
            headers.extend((!value.is_empty()).then_some((HeaderName::from_static(name), value)));
        }
        let Access { address, tls, .. } = &self.settings.access;
        let url = format!("{address}/v1/{path}");
        let credential = fetch::Credential::Headers(&headers);
        let exchange = Box::pin(fetch::exchange(
            &url,
            Authorities::Files(tls),
            credential,
            sent,
            RESPONSE_BYTES_MAX,
        ));
        let response = timeout(REQUEST_TIMEOUT, exchange).await;
        let response = response.map_err(|_| unavailable(path, "timed out".to_owned()))?;
        let (status, _, body) = response.map_err(|cause| unavailable(path, cause.to_string()))?;
        if (200..300).contains(&status) {
            return Ok(String::from_utf8_lossy(&body).into_owned());
        }
        let Errors { errors } = serde_json::from_slice(&body).unwrap_or_default();
        Err(VaultError::Refused {
            path: path.to_owned(),
            status,
            explanation: errors.join("; ").trim().to_owned(),
        })
    }
}

fn unavailable(path: &str, cause: String) -> VaultError {
    VaultError::Unavailable { path: path.to_owned(), cause }
}

fn encode(path: &str, body: &impl Serialize) -> Result<Sent, VaultError> {
    serde_json::to_string(body)
        .map(Sent::Json)
        .map_err(|error| unavailable(path, error.to_string()))
}

fn parse<T: DeserializeOwned>(path: &str, response: &str) -> Result<T, VaultError> {
    serde_json::from_str(response)
        .map_err(|_| unavailable(path, "the response lacks the expected fields".to_owned()))
}
