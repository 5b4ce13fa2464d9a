//! Login of a proxy: exchanges the credential in a file for a token, and replaces the token before
//! it expires and when the servers no longer know it.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use client::{Client, QueryOptions, SharedToken, os_error_text};
use model::{Json, Timestamp, Token};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::follow::pause;
use crate::limits::{LOGOUT_TIMEOUT, TOKEN_KNOWN_PAUSE, TOKEN_KNOWN_TIMEOUT};

/// Login with an auth method.
pub struct Login {
    client: Client,
    method: String,
    bearer_file: PathBuf,
    token: SharedToken,
}

/// Reads a credential, such as a JWT, from a file.
///
/// # Errors
/// Fails when the file cannot be read or is empty.
pub fn bearer(path: &Path) -> Result<String, String> {
    let path_text = path.display();
    let text = std::fs::read_to_string(path)
        .map_err(|error| format!("open {path_text}: {}", os_error_text(&error)))?;
    match text.trim() {
        "" => Err(format!("No bearer token found in {path_text}")),
        token => Ok(token.to_owned()),
    }
}

impl Login {
    /// Uses an auth method. `client` has no token. The file is read at each login.
    #[must_use]
    pub fn new(client: Client, method: &str, bearer_file: &str) -> Self {
        Self {
            client,
            method: method.to_owned(),
            bearer_file: bearer_file.into(),
            token: SharedToken::default(),
        }
    }

    /// Logs in, runs a proxy with a client that always has a valid token, and logs out. Returns
    /// `None` if `stop` is canceled before the first login succeeds.
    pub async fn run<T>(
        &self,
        stop: &CancellationToken,
        proxy: impl AsyncFnOnce(Client) -> T,
    ) -> Option<T> {
        let renewal = stop.run_until_cancelled(self.enter()).await?;
        let client = self.client.clone().with_shared_token(&self.token);
        let ended = tokio::select! {
            ended = proxy(client.clone()) => ended,
            never = self.renew(renewal) => match never {},
        };
        match timeout(LOGOUT_TIMEOUT, client.logout("")).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::info!(target: "agent::proxy", %error, "cannot log out; the token expires later");
            }
            Err(_) => {
                tracing::info!(target: "agent::proxy", "the logout timed out; the token expires later");
            }
        }
        Some(ended)
    }

    /// Replaces the token when it is due or refused.
    async fn renew(&self, mut renewal: Option<Duration>) -> Infallible {
        loop {
            let due = async {
                match renewal {
                    Some(delay) => sleep(delay).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = due => {}
                () = self.token.refused() => {
                    tracing::warn!(target: "agent::proxy", "the servers do not know the token of this proxy; logging in again");
                }
            }
            renewal = self.enter().await;
        }
    }

    /// Logs in, with retries. Returns the time until the token must be replaced.
    async fn enter(&self) -> Option<Duration> {
        let mut failures = 0;
        loop {
            match self.try_enter().await {
                Ok(token) => return renewal(&token),
                Err(error) => {
                    failures += 1;
                    let (method, retry_in) = (&self.method, pause(failures));
                    tracing::warn!(target: "agent::proxy", method, error, ?retry_in, "cannot log in, will retry");
                    sleep(retry_in).await;
                }
            }
        }
    }

    async fn try_enter(&self) -> Result<Json, String> {
        let bearer = bearer(&self.bearer_file)?;
        let token = self
            .client
            .login(&self.method, &bearer, &Json::Null, "")
            .await
            .map_err(|error| error.to_string())?;
        let secret = Token::new(token["SecretID"].as_str().unwrap_or_default());
        let client = self.client.clone().with_token(&secret).map_err(|error| error.to_string())?;
        timeout(TOKEN_KNOWN_TIMEOUT, until_known(&client))
            .await
            .map_err(|_| "the servers do not know the new token")?;
        self.token.replace(&secret).map_err(|error| error.to_string())?;
        Ok(token)
    }
}

/// Waits until the agent's server knows a new token, because it may lag behind the leader.
async fn until_known(client: &Client) {
    let options = QueryOptions { stale: true, ..QueryOptions::default() };
    while client.acl_read(&["token", "self"], &[], &options).await.is_err() {
        sleep(TOKEN_KNOWN_PAUSE).await;
    }
}

/// Returns the time until a new token must be replaced: two thirds of its lifetime. `None` if it
/// does not expire.
fn renewal(token: &Json) -> Option<Duration> {
    let time = |name: &str| Timestamp::parse(token[name].as_str()?);
    let lifetime = time("ExpirationTime")?.0.checked_sub(time("CreateTime")?.0)?;
    Some(Duration::from_nanos(lifetime / 3 * 2))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_token_is_replaced_before_it_expires() {
        let token =
            json!({"CreateTime": "2026-01-01T00:00:00Z", "ExpirationTime": "2026-01-01T03:00:00Z"});
        assert_eq!(renewal(&token), Some(Duration::from_hours(2)));
        assert_eq!(renewal(&json!({"CreateTime": "2026-01-01T00:00:00Z"})), None);
    }
}
