//! `consul login`.

use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use client::{Client, os_error_text};
use model::Json;
use proxy::login::bearer;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::command::{Command, Outcome, Report, Run, Shared, usage_error};
use super::connect::{query_options, with_agent};
use super::flags::{Flag, Parsed, ValueKind};

/// Maximum size of the headers of the browser's callback request, in bytes.
const HEAD_BYTES_MAX: usize = 32 << 10;
/// Time for the user to log in.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(600);
/// Timeout for the request of the browser.
const REQUEST_TIME: Duration = Duration::from_secs(10);

const METHOD: Flag = Flag::new("method", ValueKind::Text("string"), "Name of the auth method.");
const TYPE: Flag = Flag::new(
    "type",
    ValueKind::Text("string"),
    "Type of the auth method: oidc logs in with the browser.",
);
const BEARER_TOKEN_FILE: Flag = Flag::new(
    "bearer-token-file",
    ValueKind::Text("string"),
    "File with the credential, such as a JWT.",
);
const TOKEN_SINK_FILE: Flag = Flag::new(
    "token-sink-file",
    ValueKind::Text("string"),
    "File for the secret ID of the new token.",
);
const META: Flag = Flag::new(
    "meta",
    ValueKind::Text("value"),
    "Metadata for the token description, as key=value. May be repeated.",
);
const OIDC_CALLBACK_LISTEN_ADDR: Flag = Flag::new(
    "oidc-callback-listen-addr",
    ValueKind::Text("string"),
    "Address for the redirect from the browser. Defaults to localhost:8550.",
);

/// The row.
pub const COMMAND: Command = Command {
    name: "login",
    synopsis: "Login to Consul using an auth method",
    usage: "[options]",
    about: "Exchanges a credential for an ACL token and writes its secret ID to a file. With -type=oidc, it \
            prints a URL and waits for the login in the browser.",
    flags: &[METHOD, TYPE, BEARER_TOKEN_FILE, TOKEN_SINK_FILE, META, OIDC_CALLBACK_LISTEN_ADDR],
    shared: Shared::HttpAndServer,
    run: Run::Once(run),
};

fn required(parsed: &Parsed, flag: Flag) -> Result<&str> {
    parsed.text(flag).ok_or_else(|| usage_error(format!("Missing required '-{flag}' flag")))
}

fn run(parsed: &Parsed) -> Outcome {
    if !parsed.args.is_empty() {
        bail!("Should have no non-flag arguments.");
    }
    let method = required(parsed, METHOD)?;
    let sink = Path::new(required(parsed, TOKEN_SINK_FILE)?);
    let meta = meta(parsed)?;
    let is_oidc = parsed.text(TYPE) == Some("oidc");
    let bearer = if is_oidc { String::new() } else { credential(parsed)? };
    with_agent(parsed, async |client| {
        let token = if is_oidc {
            by_browser(&client, parsed, method, &meta).await?
        } else {
            let created =
                client.login(method, &bearer, &meta, &query_options(parsed).datacenter).await;
            created.context("Error logging in")?
        };
        write_secret(sink, token["SecretID"].as_str().unwrap_or_default()).map_err(|error| {
            anyhow!("Error writing token to file sink: {}", os_error_text(&error))
        })?;
        Ok(Report::silent())
    })
}

fn credential(parsed: &Parsed) -> Result<String> {
    bearer(Path::new(required(parsed, BEARER_TOKEN_FILE)?)).map_err(anyhow::Error::msg)
}

fn meta(parsed: &Parsed) -> Result<Json> {
    let mut meta = serde_json::Map::new();
    for text in parsed.values(META) {
        let Some((key, value)) = text.split_once('=') else {
            let reason = format!(
                "invalid value {text:?} for flag -meta: Missing \"=\" value in argument: {text}"
            );
            return Err(usage_error(reason));
        };
        meta.insert(key.to_owned(), Json::String(value.to_owned()));
    }
    Ok(Json::Object(meta))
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
        // The write error is more useful than that of the cleanup.
        let _ = std::fs::remove_file(&beside);
    }
    written
}

async fn by_browser(client: &Client, parsed: &Parsed, method: &str, meta: &Json) -> Result<Json> {
    let address = parsed.text(OIDC_CALLBACK_LISTEN_ADDR).unwrap_or("localhost:8550");
    let listener = TcpListener::bind(address).await;
    let listener =
        listener.map_err(|error| anyhow!("listen {address}: {}", os_error_text(&error)))?;
    let nonce = uuid::Uuid::new_v4().to_string();
    let datacenter = query_options(parsed).datacenter;
    let failed = "Error logging in";
    let redirect = format!("http://{address}/oidc/callback");
    let body =
        json!({"AuthMethod": method, "RedirectURI": redirect, "ClientNonce": nonce, "Meta": meta});
    let url = client.acl_post(&["oidc", "auth-url"], &body, &datacenter).await.context(failed)?;
    let rendered = format!(
        "Complete the login in your browser:\n\n    {}\n",
        url["AuthURL"].as_str().unwrap_or_default()
    );
    let mut out = std::io::stdout().lock();
    out.write_all(rendered.as_bytes()).and_then(|()| out.flush())?;
    drop(out);
    let back = timeout(LOGIN_TIMEOUT, wait_for_callback(&listener)).await;
    let query = back.map_err(|_| anyhow!("Nobody has logged in for 10 minutes"))?;
    if let Some(error) = field(&query, "error") {
        let more = field(&query, "error_description").unwrap_or_default();
        bail!("Error logging in: {error} {more}");
    }
    let text = |name| field(&query, name).unwrap_or_default();
    let body = json!({"AuthMethod": method, "State": text("state"), "Code": text("code"), "ClientNonce": nonce});
    client.acl_post(&["oidc", "callback"], &body, &datacenter).await.context(failed)
}

/// Waits for the browser's callback and returns its query. Other requests get status 404.
async fn wait_for_callback(listener: &TcpListener) -> String {
    loop {
        let Ok((mut stream, _)) = listener.accept().await else { continue };
        let mut head = Vec::new();
        let read = timeout(REQUEST_TIME, async {
            while !head.windows(4).any(|end| end == b"\r\n\r\n") && head.len() < HEAD_BYTES_MAX {
                match stream.read_buf(&mut head).await {
                    Ok(0) | Err(_) => break,
                    Ok(_) => {}
                }
            }
        });
        let target = read
            .await
            .ok()
            .and_then(|()| String::from_utf8_lossy(&head).split(' ').nth(1).map(str::to_owned));
        let query = target
            .as_deref()
            .and_then(|target| target.strip_prefix("/oidc/callback?"))
            .map(str::to_owned);
        let (status, text) = match &query {
            Some(_) => ("200 OK", "You may close this window: the command continues."),
            None => ("404 Not Found", "There is nothing here."),
        };
        let response = format!(
            "HTTP/1.1 {status}\r\nContent-Type: text/plain; charset=utf-8\r\nX-Content-Type-Options: nosniff\r\n\
             Content-Length: {}\r\nConnection: close\r\n\r\n{text}",
            text.len()
        );
        // The login continues even if the browser does not receive the page.
        let _ = stream.write_all(response.as_bytes()).await;
        if let Some(query) = query {
            return query;
        }
    }
}

/// Returns a decoded query parameter.
fn field(query: &str, name: &str) -> Option<String> {
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let raw = pairs.filter(|(key, _)| *key == name).map(|(_, value)| value).next()?;
    let mut bytes = Vec::with_capacity(raw.len());
    let mut rest = raw.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'+' => b' ',
            b'%' => {
                let digits = [rest.next()?, rest.next()?];
                u8::from_str_radix(std::str::from_utf8(&digits).ok()?, 16).ok()?
            }
            byte => byte,
        });
    }
    String::from_utf8(bytes).ok()
}
