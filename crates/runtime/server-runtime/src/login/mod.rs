//! Authentication of logins: JWTs, Kubernetes service accounts, and users of OpenID Connect
//! providers.
//!
//! Logins are only processed by the leader, before anything is written to the log. The duration and
//! the number of concurrent logins are limited, because the callers have no token yet.

mod error;
mod issuer;
mod kubernetes;
mod oidc;
mod oidc_state;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bounded_cache::BoundedCache;
use model::{AclAuthMethod, Json, Token};
use serde_json::json;
use server::acl::login::{JwtMethod, KeySource};
use server::acl::{Identity, Login, Method};
use server::request::RequestError;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use error::LoginError;
use issuer::Issuers;

/// Timeout for a login, including all requests to the issuer.
const DEADLINE: Duration = Duration::from_secs(10);
/// Maximum number of concurrent logins with one auth method. Others wait,
/// which counts towards their timeout.
const AT_ONCE_MAX: usize = 32;
/// Maximum number of auth methods whose slots are kept.
const METHODS_MAX: usize = 1024;
/// Maximum memory of the metadata of a login, which its token keeps, in bytes.
const META_BYTES_MAX: u64 = 16 << 10;

/// Result of a login request.
pub enum LoginResult {
    /// Identity with metadata for its token.
    Identity(Identity, BTreeMap<String, String>),
    /// Response for a login that is not complete yet.
    Respond(Json),
}

/// Login handler of a server.
pub struct Logins {
    issuers: Issuers,
    /// Slots by auth method, so that a slow issuer only delays its own logins.
    slots: BoundedCache<String, Arc<Semaphore>>,
}

impl Default for Logins {
    fn default() -> Self {
        Self { issuers: Issuers::default(), slots: BoundedCache::new(METHODS_MAX) }
    }
}

/// Applies the timeout and the concurrency limit.
async fn bounded<T>(
    slots: &Semaphore,
    work: impl Future<Output = Result<T, LoginError>>,
) -> Result<T, RequestError> {
    let work = async {
        let _slot = slots.acquire().await;
        work.await
    };
    let result = timeout(DEADLINE, work).await.unwrap_or(Err(LoginError::Timeout(DEADLINE)));
    result.map_err(|error| RequestError::failed(error.to_string()))
}

impl Logins {
    fn slots_of(&self, method: &AclAuthMethod) -> Arc<Semaphore> {
        self.slots.get_or_insert_with(&method.name, || Arc::new(Semaphore::new(AT_ONCE_MAX)))
    }

    /// Authenticates a login. `secret` is the secret shared by the servers; `now` is in seconds
    /// since the Unix epoch.
    ///
    /// # Errors
    /// Returns the reason why the login is rejected or cannot be verified.
    pub async fn find(
        &self,
        method: &AclAuthMethod,
        login: &Login,
        secret: &Token,
        now: i64,
    ) -> Result<LoginResult, RequestError> {
        let kind = Method::parse(method)?;
        bounded(&self.slots_of(method), async {
            match (login, &kind) {
                (Login::Bearer { meta, .. }, _) if state::weight(meta) > META_BYTES_MAX => {
                    Err(LoginError::LargeMetadata(META_BYTES_MAX))
                }
                (Login::Bearer { bearer, meta, .. }, Method::Jwt(jwt)) => {
                    let claims = self.issuers.verified(jwt, bearer.secret(), now).await?;
                    let mapped = jwt.mappings.apply(&claims)?;
                    Ok(LoginResult::Identity(mapped.into(), meta.clone()))
                }
                (Login::Bearer { bearer, meta, .. }, Method::Kubernetes(kubernetes)) => {
                    Ok(LoginResult::Identity(
                        kubernetes::review(kubernetes, bearer).await?,
                        meta.clone(),
                    ))
                }
                (Login::Bearer { .. }, Method::Oidc(_)) => Err(LoginError::NotInteractive),
                (Login::OidcUrl { redirect_uri, client_nonce, meta, .. }, Method::Oidc(oidc)) => {
                    let asked = oidc::AuthUrlRequest {
                        auth_method: &method.name,
                        redirect_uri,
                        client_nonce,
                        meta,
                    };
                    let url = oidc::url(&self.issuers, oidc, &asked, secret, now).await?;
                    Ok(LoginResult::Respond(json!({"AuthURL": url})))
                }
                (Login::OidcCallback { state, code, client_nonce, .. }, Method::Oidc(oidc)) => {
                    let back = oidc::CallbackRequest {
                        auth_method: &method.name,
                        state,
                        code,
                        client_nonce,
                    };
                    let (identity, meta) =
                        oidc::callback(&self.issuers, oidc, &back, secret, now).await?;
                    Ok(LoginResult::Identity(identity, meta))
                }
                (
                    Login::OidcUrl { .. } | Login::OidcCallback { .. },
                    Method::Jwt(_) | Method::Kubernetes(_),
                ) => Err(LoginError::NotOidc {
                    name: method.name.clone(),
                    kind: method.kind.clone(),
                }),
            }
        })
        .await
    }

    /// Fetches the data that an auth method needs from its issuer, so that an invalid address is
    /// detected when the method is configured.
    ///
    /// # Errors
    /// Returns the cause of the failure.
    pub async fn check(&self, method: &AclAuthMethod) -> Result<(), RequestError> {
        let tokens = match Method::parse(method) {
            Ok(Method::Jwt(tokens)) => tokens,
            Ok(Method::Oidc(oidc)) => oidc.tokens,
            // Other checks report invalid methods.
            Ok(Method::Kubernetes(_)) | Err(_) => return Ok(()),
        };
        bounded(&self.slots_of(method), async { self.check_source(&tokens).await }).await
    }

    async fn check_source(&self, tokens: &JwtMethod) -> Result<(), LoginError> {
        let (url_field, ca_field, ca) = match &tokens.keys {
            KeySource::Static(_) => return Ok(()),
            KeySource::Url(_, ca) => ("JWKSURL", "JWKSCACert", ca),
            KeySource::Discovery(_, ca) => ("OIDCDiscoveryURL", "OIDCDiscoveryCACert", ca),
        };
        if !ca.is_empty() {
            client::fetch::authorities(ca)
                .map_err(|error| LoginError::InvalidCa(ca_field, error))?;
        }
        let fetched = self.issuers.keys(&tokens.keys, issuer::Age::Now).await;
        fetched.map(drop).map_err(|error| LoginError::InvalidUrl(url_field, error.into()))
    }
}
