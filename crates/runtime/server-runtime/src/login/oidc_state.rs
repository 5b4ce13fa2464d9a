//! `state` parameter of an OpenID Connect login. It contains the login request, authenticated with
//! the secret shared by the servers, so any server can complete the login without stored state.

use std::collections::BTreeMap;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use model::Token;
use serde::{Deserialize, Serialize};

use super::error::LoginError;

/// Maximum length of the parameter, in bytes.
const BYTES_MAX: usize = 8 << 10;

/// Pending login.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingLogin {
    /// Random ID of the login.
    pub id: String,
    /// Name of the auth method.
    pub auth_method: String,
    /// URL to which the provider redirects the browser.
    pub redirect_uri: String,
    /// Expiration time, in seconds since the Unix epoch.
    pub until: i64,
    /// Fingerprint of the client's nonce.
    pub client: String,
    /// Metadata for the token.
    pub meta: BTreeMap<String, String>,
}

fn key(secret: &Token) -> hmac::Key {
    let purpose = hmac::Key::new(hmac::HMAC_SHA256, secret.secret().as_bytes());
    hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&purpose, b"login by browser").as_ref())
}

fn tag(secret: &Token, what: &str, text: &str) -> String {
    URL_SAFE_NO_PAD.encode(hmac::sign(&key(secret), format!("{what}\0{text}").as_bytes()))
}

/// Derives a secret value for a login. It has 43 characters, as PKCE (RFC 7636) requires.
pub fn derived(secret: &Token, what: &str, begun: &PendingLogin) -> String {
    tag(secret, what, &begun.id)
}

/// Returns the fingerprint of a client's nonce.
pub fn fingerprint(secret: &Token, client_nonce: &str) -> String {
    tag(secret, "client", client_nonce)
}

/// Returns the `state` parameter for a login.
pub fn seal(secret: &Token, begun: &PendingLogin) -> Result<String, LoginError> {
    let json = serde_json::to_vec(begun)?;
    let body = URL_SAFE_NO_PAD.encode(json);
    let sealed = format!("{body}.{}", tag(secret, "state", &body));
    if sealed.len() > BYTES_MAX {
        return Err(LoginError::LargeState);
    }
    Ok(sealed)
}

/// Verifies a `state` parameter and returns its login. Returns `None` if it was not created by this
/// cluster.
pub fn open(secret: &Token, state: &str) -> Option<PendingLogin> {
    let (body, seal) = state.split_once('.').filter(|_| state.len() <= BYTES_MAX)?;
    let seal = URL_SAFE_NO_PAD.decode(seal).ok()?;
    hmac::verify(&key(secret), format!("state\0{body}").as_bytes(), &seal).ok()?;
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(body).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_requires_the_shared_secret() {
        let secret = Token::new("a");
        let other = Token::new("b");
        let begun = PendingLogin { id: "1".to_owned(), until: 7, ..PendingLogin::default() };
        let state = seal(&secret, &begun).expect("a state");
        assert_eq!(open(&secret, &state), Some(begun.clone()));
        assert_eq!(open(&other, &state), None);
        let more = PendingLogin { until: 8, ..begun.clone() };
        let (_, seal_of_one) = state.split_once('.').expect("two parts");
        let body = URL_SAFE_NO_PAD.encode(serde_json::to_vec(&more).expect("JSON"));
        assert_eq!(open(&secret, &format!("{body}.{seal_of_one}")), None);
        for bad in ["", ".", "a.b", &"x".repeat(BYTES_MAX + 1)] {
            assert_eq!(open(&secret, bad), None);
        }
        assert_ne!(derived(&secret, "nonce", &begun), derived(&secret, "verifier", &begun));
        assert_eq!(derived(&secret, "verifier", &begun).len(), 43);
    }
}
