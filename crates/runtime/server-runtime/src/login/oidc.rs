//! Login with an OpenID Connect provider: creates the login URL and handles the callback. A code is
//! bound to the client by PKCE (RFC 7636), a nonce in the token and a nonce of the client.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use client::fetch::{self, Credential, Sent};
use model::Token;
use model::digest::sha256;
use server::acl::Identity;
use server::acl::login::OidcMethod;

use super::error::LoginError;
use super::issuer::{Age, Issuers};
use super::oidc_state::{self, PendingLogin};

/// Maximum duration of a login, in seconds.
const TIME_TO_LOG_IN: i64 = 600;

/// Request for a login URL.
pub struct AuthUrlRequest<'a> {
    /// Name of the auth method.
    pub auth_method: &'a str,
    /// URL to which the provider redirects the browser.
    pub redirect_uri: &'a str,
    /// Nonce that the client generated for this login.
    pub client_nonce: &'a str,
    /// Metadata for the token.
    pub meta: &'a BTreeMap<String, String>,
}

/// Callback of a login.
pub struct CallbackRequest<'a> {
    /// Name of the auth method.
    pub auth_method: &'a str,
    /// `state` parameter from the login URL.
    pub state: &'a str,
    /// Authorization code of the provider.
    pub code: &'a Token,
    /// Nonce that the client generated for this login.
    pub client_nonce: &'a str,
}

/// Returns the login URL.
pub async fn url(
    issuers: &Issuers,
    method: &OidcMethod,
    asked: &AuthUrlRequest<'_>,
    secret: &Token,
    now: i64,
) -> Result<String, LoginError> {
    if !method.redirect_uris.iter().any(|allowed| allowed == asked.redirect_uri) {
        return Err(LoginError::RedirectUri(asked.redirect_uri.to_owned()));
    }
    let provider = issuers.keys(&method.tokens.keys, Age::Cached).await?;
    let begun = PendingLogin {
        id: uuid::Uuid::new_v4().to_string(),
        auth_method: asked.auth_method.to_owned(),
        redirect_uri: asked.redirect_uri.to_owned(),
        until: now + TIME_TO_LOG_IN,
        client: oidc_state::fingerprint(secret, asked.client_nonce),
        meta: asked.meta.clone(),
    };
    let verifier = oidc_state::derived(secret, "verifier", &begun);
    let scope = ["openid"]
        .into_iter()
        .chain(method.scopes.iter().map(String::as_str))
        .collect::<Vec<_>>()
        .join(" ");
    let acr_values = method.acr_values.join(" ");
    let mut fields = vec![
        ("response_type", "code".to_owned()),
        ("client_id", method.client_id.clone()),
        ("redirect_uri", begun.redirect_uri.clone()),
        ("scope", scope),
        ("state", oidc_state::seal(secret, &begun)?),
        ("nonce", oidc_state::derived(secret, "nonce", &begun)),
        ("code_challenge", URL_SAFE_NO_PAD.encode(sha256(verifier))),
        ("code_challenge_method", "S256".to_owned()),
    ];
    if !acr_values.is_empty() {
        fields.push(("acr_values", acr_values));
    }
    let fields: Vec<(&str, &str)> =
        fields.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let endpoint = &provider.authorization_endpoint;
    let separator = if endpoint.contains('?') { '&' } else { '?' };
    Ok(format!("{endpoint}{separator}{}", fetch::form(&fields)))
}

/// Completes a login after the redirect.
pub async fn callback(
    issuers: &Issuers,
    method: &OidcMethod,
    back: &CallbackRequest<'_>,
    secret: &Token,
    now: i64,
) -> Result<(Identity, BTreeMap<String, String>), LoginError> {
    let begun = oidc_state::open(secret, back.state)
        .filter(|begun| begun.auth_method == back.auth_method && begun.until >= now)
        .ok_or(LoginError::State)?;
    if oidc_state::fingerprint(secret, back.client_nonce) != begun.client {
        return Err(LoginError::ClientNonce);
    }
    let provider = issuers.keys(&method.tokens.keys, Age::Cached).await?;
    let verifier = oidc_state::derived(secret, "verifier", &begun);
    let form = fetch::form(&[
        ("grant_type", "authorization_code"),
        ("code", back.code.secret()),
        ("redirect_uri", &begun.redirect_uri),
        ("code_verifier", &verifier),
        ("client_id", &method.client_id),
    ]);
    let credential = match method.client_secret.secret() {
        "" => Credential::None,
        password => Credential::Basic(&method.client_id, password),
    };
    let ca = match &method.tokens.keys {
        server::acl::login::KeySource::Discovery(_, ca)
        | server::acl::login::KeySource::Url(_, ca) => ca,
        server::acl::login::KeySource::Static(_) => "",
    };
    let response = fetch::json(&provider.token_endpoint, ca, credential, Sent::Form(form)).await;
    let response = response.map_err(LoginError::Exchange)?;
    let token = response["id_token"].as_str().ok_or(LoginError::NoIdToken)?;
    let claims = issuers.verified(&method.tokens, token, now).await?;
    if claims["nonce"].as_str() != Some(&*oidc_state::derived(secret, "nonce", &begun)) {
        return Err(LoginError::TokenNonce);
    }
    // The user can remove `acr_values` from the login URL.
    let mut required = method.acr_values.iter().flat_map(|it| it.split_whitespace()).peekable();
    if required.peek().is_some() && !required.any(|it| claims["acr"] == it) {
        return Err(LoginError::Acr);
    }
    let mapped = method.tokens.mappings.apply(&claims)?;
    Ok((mapped.into(), begun.meta))
}
