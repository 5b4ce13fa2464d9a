//! `consul login`.

use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use axum::Router;
use axum::extract::RawQuery;
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use axum::routing::get;
use client::{Client, os_error_text};
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use model::{AclToken, Json, TextMap};
use proxy::login::bearer;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::command::{Command, Outcome, Report, Run, SharedFlags, usage_error};
use super::connect::{query_options, with_agent};
use super::flags::{Flag, Parsed, ValueKind};
use super::input;

/// Path to which the provider redirects the browser.
const CALLBACK_PATH: &str = "/oidc/callback";
/// Maximum size of the headers of the browser's callback request, in bytes.
const HEAD_BYTES_MAX: usize = 32 << 10;
/// Header that keeps the browser from guessing the type of the page.
const NO_SNIFF: [(&str, &str); 1] = [("x-content-type-options", "nosniff")];
/// Time for the user to log in.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(600);
/// Timeout for the request of the browser.
const REQUEST_TIME: Duration = Duration::from_secs(10);

const METHOD: Flag = Flag::new("method", ValueKind::Text("string"), "Name of the auth method.");
const TYPE: Flag = Flag::new(
    "type",
    ValueKind::Text("string"),
    "Type of the auth method. Use oidc to log in with a browser.",
);
const BEARER_TOKEN_FILE: Flag = Flag::new(
    "bearer-token-file",
    ValueKind::Text("string"),
    "File with the credential, such as a JWT.",
);
const TOKEN_SINK_FILE: Flag = Flag::new(
    "token-sink-file",
    ValueKind::Text("string"),
    "File to write the new token's secret ID to.",
);
const META: Flag = Flag::new(
    "meta",
    ValueKind::Text("value"),
    "Metadata for the token description, as key=value. May be repeated.",
);
const OIDC_CALLBACK_LISTEN_ADDR: Flag = Flag::new(
    "oidc-callback-listen-addr",
    ValueKind::Text("string"),
    "Address on which to listen for the OIDC callback. Defaults to localhost:8550.",
);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "login",
    synopsis: "Logs in with an auth method to get a token",
    usage: "[options]",
    about: "Exchanges a credential for an ACL token and writes its secret ID to a file. With \
            -type=oidc, it prints a URL and waits for you to log in with your browser.",
    flags: &[METHOD, TYPE, BEARER_TOKEN_FILE, TOKEN_SINK_FILE, META, OIDC_CALLBACK_LISTEN_ADDR],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

fn required(parsed: &Parsed, flag: Flag) -> Result<&str> {
    parsed.text(flag).ok_or_else(|| usage_error(format!("Missing required '-{flag}' flag")))
}

fn run(parsed: &Parsed) -> Outcome {
    let method = required(parsed, METHOD)?;
    let sink = Path::new(required(parsed, TOKEN_SINK_FILE)?);
    let meta = input::meta(parsed.values(META)).map_err(|error| usage_error(error.to_string()))?;
    let meta = model::to_value(&meta);
    let is_oidc = parsed.text(TYPE) == Some("oidc");
    let bearer = if is_oidc { String::new() } else { credential(parsed)? };
    with_agent(parsed, async |client| {
        let token = if is_oidc {
            by_browser(&client, parsed, method, &meta).await?
        } else {
            let created =
                client.login(method, &bearer, &meta, &query_options(parsed).datacenter).await;
            serde_json::from_value(created.context("Error logging in")?)?
        };
        write_secret(sink, token.secret_id.secret()).map_err(|error| {
            anyhow!("Error writing token to file sink: {}", os_error_text(&error))
        })?;
        Ok(Report::silent())
    })
}

fn credential(parsed: &Parsed) -> Result<String> {
    bearer(Path::new(required(parsed, BEARER_TOKEN_FILE)?)).map_err(anyhow::Error::msg)
}

/// Writes a secret atomically to a file that only the owner can read.
pub(crate) fn write_secret(path: &Path, secret: &str) -> std::io::Result<()> {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}", uuid::Uuid::new_v4()));
    let beside = path.with_file_name(name);
    let mut file =
        std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&beside)?;
    let written = file.write_all(secret.as_bytes()).and_then(|()| std::fs::rename(&beside, path));
    if written.is_err() {
        // The write error is more useful than the error of the cleanup.
        let _ = std::fs::remove_file(&beside);
    }
    written
}

/// Response that starts a login in the browser.
#[derive(serde::Deserialize)]
struct AuthUrl {
    #[serde(rename = "AuthURL")]
    url: String,
}

async fn by_browser(
    client: &Client,
    parsed: &Parsed,
    method: &str,
    meta: &Json,
) -> Result<AclToken> {
    let address = parsed.text(OIDC_CALLBACK_LISTEN_ADDR).unwrap_or("localhost:8550");
    let listener = TcpListener::bind(address).await;
    let listener =
        listener.map_err(|error| anyhow!("listen {address}: {}", os_error_text(&error)))?;
    let nonce = uuid::Uuid::new_v4().to_string();
    let datacenter = query_options(parsed).datacenter;
    let failed = "Error logging in";
    let redirect = format!("http://{address}{CALLBACK_PATH}");
    let body =
        json!({"AuthMethod": method, "RedirectURI": redirect, "ClientNonce": nonce, "Meta": meta});
    let url: AuthUrl =
        client.acl_post(&["oidc", "auth-url"], &body, &datacenter).await.context(failed)?;
    println!("Complete the login in your browser:\n\n    {}", url.url);
    let back = timeout(LOGIN_TIMEOUT, wait_for_callback(&listener)).await;
    let query = back.map_err(|_| anyhow!("Nobody has logged in for 10 minutes"))?;
    let text = |name: &str| query.get(name).map_or("", String::as_str);
    if let Some(error) = query.get("error") {
        bail!("Error logging in: {error} {}", text("error_description"));
    }
    let body = json!({"AuthMethod": method, "State": text("state"), "Code": text("code"), "ClientNonce": nonce});
    client.acl_post(&["oidc", "callback"], &body, &datacenter).await.context(failed)
}

/// Waits for the browser's callback and returns its parameters. Other paths get status 404.
async fn wait_for_callback(listener: &TcpListener) -> TextMap {
    let (sender, mut queries) = mpsc::unbounded_channel();
    let callback = async move |RawQuery(query): RawQuery| match query.map(|it| sender.send(it)) {
        Some(Ok(())) => {
            (NO_SNIFF, "You may close this window: the command continues.").into_response()
        }
        _ => StatusCode::NOT_FOUND.into_response(),
    };
    let service = TowerToHyperService::new(Router::new().route(CALLBACK_PATH, get(callback)));
    // `axum::serve` has no limits for the size and the duration of a request.
    let mut http = http1::Builder::new();
    http.keep_alive(false).half_close(true).max_buf_size(HEAD_BYTES_MAX);
    loop {
        let Ok((stream, _)) = listener.accept().await else { continue };
        let connection = http.serve_connection(TokioIo::new(stream), service.clone());
        // The login continues even if the browser does not receive the page.
        let _ = timeout(REQUEST_TIME, connection).await;
        if let Ok(query) = queries.try_recv() {
            return url::form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn only_the_callback_ends_the_wait() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let browser = async {
            for (target, status) in [
                ("/favicon.ico?a", 404),
                (CALLBACK_PATH, 404),
                ("/oidc/callback?code=a%2Fb+c", 200),
            ] {
                let mut stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
                let request = format!("GET {target} HTTP/1.1\r\nHost: localhost\r\n\r\n");
                stream.write_all(request.as_bytes()).await.unwrap();
                let mut response = String::new();
                stream.read_to_string(&mut response).await.unwrap();
                assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
            }
        };
        let (query, ()) = tokio::join!(wait_for_callback(&listener), browser);
        assert_eq!(query["code"], "a/b c");
    }
}
