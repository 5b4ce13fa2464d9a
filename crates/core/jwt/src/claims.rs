//! Validation of the issuer, time and audience claims.

use serde_json::Value;

use crate::error::JwtError;

/// Default of the expiration and not-before leeways, in seconds.
const LEEWAY_DEFAULT: i64 = 150;
/// Default of the clock skew leeway, in seconds.
const SKEW_DEFAULT: i64 = 60;

/// Expected claims. For the three leeways, in seconds, 0 selects the default and a negative value
/// disables the leeway.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expectations {
    /// Expected `iss`; empty accepts any issuer.
    pub issuer: String,
    /// Accepted audiences, one of which must be in `aud`. If the list is empty, tokens with an
    /// audience are rejected, unless there is a client ID.
    pub audiences: Vec<String>,
    /// ID of the OIDC client, which must also be in `aud`.
    pub client_id: Option<String>,
    /// Lifetime of a token without `exp`.
    pub expiration_leeway: i64,
    /// Time before `exp` at which a token without `nbf` and `iat` becomes valid.
    pub not_before_leeway: i64,
    /// Allowed clock skew.
    pub clock_skew: i64,
}

fn claims(reason: impl Into<String>) -> JwtError {
    JwtError::Claims(reason.into())
}

/// Returns a time claim in seconds since the Unix epoch, or 0 if it is absent.
fn time(all: &Value, name: &str) -> Result<i64, JwtError> {
    match &all[name] {
        Value::Null => Ok(0),
        Value::Number(number) => {
            let whole = number.as_i64().or_else(|| number.as_f64().map(|float| float as i64));
            whole.filter(|time| *time >= 0).ok_or_else(|| claims(format!("{name} is not a time")))
        }
        _ => Err(claims(format!("{name} is not a time"))),
    }
}

fn leeway(set: i64, default: i64) -> i64 {
    match set {
        0 => default,
        set => set.max(0),
    }
}

/// Validates the issuer, time and audience claims. `now` is in seconds since the Unix epoch.
///
/// # Errors
/// Returns an error for the first claim that is invalid.
pub fn check_claims(all: &Value, expected: &Expectations, now: i64) -> Result<(), JwtError> {
    let issued = time(all, "iat")?;
    let mut begins = time(all, "nbf")?;
    let mut ends = time(all, "exp")?;
    if issued == 0 && begins == 0 && ends == 0 {
        return Err(JwtError::NoTimes);
    }
    if ends == 0 {
        ends =
            issued.max(begins).saturating_add(leeway(expected.expiration_leeway, LEEWAY_DEFAULT));
    }
    if begins == 0 {
        let before = ends.saturating_sub(leeway(expected.not_before_leeway, LEEWAY_DEFAULT));
        begins = if issued != 0 { issued } else { before };
    }
    let skew = leeway(expected.clock_skew, SKEW_DEFAULT);
    if !expected.issuer.is_empty() && all["iss"].as_str() != Some(&*expected.issuer) {
        return Err(claims("invalid issuer claim (iss)"));
    }
    if now.saturating_add(skew) < begins {
        return Err(claims("token not valid yet (nbf)"));
    }
    if now.saturating_sub(skew) > ends {
        return Err(claims("token is expired (exp)"));
    }
    if now.saturating_add(skew) < issued {
        return Err(claims("token issued in the future (iat)"));
    }
    check_audience(all, expected)
}

fn check_audience(all: &Value, expected: &Expectations) -> Result<(), JwtError> {
    let has: Vec<&str> = match &all["aud"] {
        Value::Null => Vec::new(),
        Value::String(one) => vec![one],
        Value::Array(many) if many.iter().all(Value::is_string) => {
            many.iter().filter_map(Value::as_str).collect()
        }
        _ => return Err(claims("aud is neither a text nor a list of texts")),
    };
    if expected.client_id.as_deref().is_some_and(|id| !has.contains(&id)) {
        return Err(claims("aud claim does not contain the client ID"));
    }
    let wanted = &expected.audiences;
    if wanted.is_empty() {
        return if has.is_empty() || expected.client_id.is_some() {
            Ok(())
        } else {
            Err(claims("audience claim found in JWT but no audiences are bound"))
        };
    }
    if wanted.iter().any(|wanted| has.contains(&wanted.as_str())) {
        return Ok(());
    }
    Err(claims("aud claim does not match any bound audience"))
}
