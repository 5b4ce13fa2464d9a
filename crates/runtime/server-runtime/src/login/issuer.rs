//! Cache of token issuers: their keys and discovery documents. They are fetched again if a token
//! has an unknown key ID, with a minimum interval between requests.

use std::sync::Arc;
use std::time::Duration;

use bounded_cache::BoundedCache;
use client::fetch::{self, Credential, Sent};
use jwt::{JwtError, Keys, Unverified, check_claims};
use model::Json;
use server::acl::login::{JwtMethod, KeySource};
use tokio::time::Instant;

use super::error::LoginError;

/// Time for which keys are cached.
const AGE_MAX: Duration = Duration::from_secs(600);
/// Minimum time before keys are fetched again, regardless of the received tokens.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// Maximum number of logins that wait for newer keys of an issuer. Forged tokens do so too, and
/// must leave slots for those that the cached keys verify.
const REFRESHES_MAX: usize = 24;
/// Maximum number of cached issuers.
const ISSUERS_MAX: usize = 64;

/// Required freshness of cached data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Age {
    /// Fetch the data even if it is cached.
    Now,
    /// Use data that is as recent as the minimum interval allows, because a token did not match the
    /// cached keys.
    Fresh,
    /// Use any cached data.
    Cached,
}

impl Age {
    fn longest(self) -> Duration {
        match self {
            Self::Now => Duration::ZERO,
            Self::Fresh => FETCH_INTERVAL_MIN,
            Self::Cached => AGE_MAX,
        }
    }
}

/// Cached data of an issuer.
#[derive(Clone, Debug, Default)]
pub struct IssuerMetadata {
    /// Keys of the issuer.
    pub keys: Keys,
    /// Issuer name; empty if only its keys are known.
    pub issuer: String,
    /// URL for the login.
    pub authorization_endpoint: String,
    /// URL for exchanging codes for tokens.
    pub token_endpoint: String,
    /// Has one further reference for each login that is fetching newer keys.
    refreshes: Arc<()>,
}

/// URL and digest of the certificate authorities, which can be too large for a key.
type IssuerKey = (String, Vec<u8>);

/// Issuers by URL and certificate authorities.
pub struct Issuers {
    known: BoundedCache<IssuerKey, (Instant, Arc<IssuerMetadata>)>,
    /// Last failed fetch. Without it, each login would send a request to an overloaded issuer.
    failures: BoundedCache<IssuerKey, (Instant, Arc<LoginError>)>,
}

impl Default for Issuers {
    fn default() -> Self {
        Self { known: BoundedCache::new(ISSUERS_MAX), failures: BoundedCache::new(ISSUERS_MAX) }
    }
}

impl Issuers {
    /// Validates a token and returns its claims. `now` is in seconds since the Unix epoch.
    pub async fn verified(
        &self,
        method: &JwtMethod,
        bearer: &str,
        now: i64,
    ) -> Result<Json, LoginError> {
        let token = Unverified::parse(bearer)?;
        let mut known = self.keys(&method.keys, Age::Cached).await?;
        let mut verified = known.keys.verify(&token, &method.algorithms);
        if verified == Err(JwtError::Signature)
            && !matches!(method.keys, KeySource::Static(_))
            && Arc::strong_count(&known.refreshes) <= REFRESHES_MAX
        {
            let _refresh = Arc::clone(&known.refreshes);
            known = self.keys(&method.keys, Age::Fresh).await?;
            verified = known.keys.verify(&token, &method.algorithms);
        }
        let claims = verified?;
        let mut expected = method.expected.clone();
        if expected.issuer.is_empty() {
            expected.issuer.clone_from(&known.issuer);
        }
        check_claims(claims, &expected, now)?;
        Ok(claims.clone())
    }

    /// Returns the keys of an issuer.
    pub async fn keys(
        &self,
        source: &KeySource,
        age: Age,
    ) -> Result<Arc<IssuerMetadata>, LoginError> {
        let key = match source {
            KeySource::Static(keys) => {
                return Ok(Arc::new(IssuerMetadata {
                    keys: keys.clone(),
                    ..IssuerMetadata::default()
                }));
            }
            KeySource::Url(url, ca) | KeySource::Discovery(url, ca) => (
                url.clone(),
                aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, ca.as_bytes())
                    .as_ref()
                    .to_vec(),
            ),
        };
        if let Some((since, known)) = self.known.get(&key)
            && since.elapsed() < age.longest()
        {
            return Ok(known);
        }
        if let Some((since, failure)) = self.failures.get(&key)
            && since.elapsed() < age.longest().min(FETCH_INTERVAL_MIN)
        {
            return Err(LoginError::Keys(failure));
        }
        let fetched = match source {
            KeySource::Static(_) => Ok(IssuerMetadata::default()),
            KeySource::Url(url, ca) => {
                key_set(url, ca).await.map(|keys| IssuerMetadata { keys, ..Default::default() })
            }
            KeySource::Discovery(url, ca) => discover(url, ca).await,
        };
        let known = Arc::new(fetched.map_err(|failure| {
            let failure = Arc::new(failure);
            self.failures.insert(key.clone(), (Instant::now(), Arc::clone(&failure)));
            LoginError::Keys(failure)
        })?);
        self.known.insert(key, (Instant::now(), Arc::clone(&known)));
        Ok(known)
    }
}

async fn key_set(url: &str, ca: &str) -> Result<Keys, LoginError> {
    let set = fetch::json(url, ca, Credential::None, Sent::Nothing).await?;
    Ok(Keys::from_jwks(set.to_string().as_bytes())?)
}

async fn discover(issuer: &str, ca: &str) -> Result<IssuerMetadata, LoginError> {
    let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let document = fetch::json(&url, ca, Credential::None, Sent::Nothing).await?;
    let text = |name: &str| document[name].as_str().unwrap_or_default().to_owned();
    let says = text("issuer");
    if says != issuer {
        return Err(LoginError::OtherIssuer { expected: issuer.to_owned(), found: says });
    }
    let names = ["jwks_uri", "authorization_endpoint", "token_endpoint"];
    if let Some(name) = names.into_iter().find(|name| !is_endpoint(issuer, &text(name))) {
        return Err(LoginError::UnprotectedEndpoint(name));
    }
    Ok(IssuerMetadata {
        keys: key_set(&text("jwks_uri"), ca).await?,
        issuer: says,
        authorization_endpoint: text("authorization_endpoint"),
        token_endpoint: text("token_endpoint"),
        refreshes: Arc::default(),
    })
}

/// Returns whether a URL of a discovery document is as well protected as the document.
fn is_endpoint(issuer: &str, url: &str) -> bool {
    let is_plain = |url: &str| url.starts_with("http://");
    // Providers without a login in the browser, such as Kubernetes, give no URL or a URN.
    let is_unused = url.is_empty() || url.starts_with("urn:");
    let is_protected = url.starts_with("https://") || (is_plain(issuer) && is_plain(url));
    (is_unused || is_protected) && !url.contains(char::is_control)
}

#[cfg(test)]
mod tests {
    use super::is_endpoint;

    #[test]
    fn a_provider_cannot_send_secrets_or_users_to_unprotected_urls() {
        for url in ["http://169.254.169.254/", "javascript:a", "host/keys", "https://a/\x1b[2J"] {
            assert!(!is_endpoint("https://issuer", url), "{url}");
        }
        assert!(is_endpoint("https://issuer", "https://other/keys"));
        assert!(is_endpoint("http://issuer", "http://issuer/keys"));
    }
}
