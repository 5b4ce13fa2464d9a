//! Names of keys on the command line.
//!
//! As in Consul, `/a` usually means the key `a`. A transaction can also create the key `/a`, and a
//! command must never take one of these keys for the other.

use anyhow::{Context as _, Result, bail};
use client::Client;
use model::{Key, printable};

use crate::connect::query_options;
use crate::flags::{Flag, Parsed, ValueKind};

/// Flag that keeps the slashes at the start of a name.
pub(crate) const LITERAL: Flag = Flag::new(
    "literal",
    ValueKind::Bool,
    "Keep a slash at the start of the name. Without this flag, /a means the key a, unless the key \
     /a exists.",
);

/// Keys that a name stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The key with this name.
    Key,
    /// All keys that start with it.
    Prefix,
    /// The key with this name, and the keys in its folder.
    Tree,
}

/// Returns the key or prefix that an argument means. Only a leading slash costs requests.
pub(crate) async fn resolve(
    client: &Client,
    parsed: &Parsed,
    argument: &str,
    scope: Scope,
) -> Result<Key> {
    let plain = argument.trim_start_matches('/');
    if plain == argument || parsed.is_set(LITERAL) {
        return Ok(Key::from(argument));
    }
    // The prefix `/` means all keys.
    let is_root = argument == "/" && scope != Scope::Key;
    if is_root {
        return Ok(Key::from(plain));
    }
    match exists(client, parsed, argument, scope).await {
        // An agent of Consul redirects to the name without the slash. It can still list `/`.
        Err(error) if matches!(error.status(), Some(301 | 307 | 308)) => {
            let top = client.kv_scan_keys(&Key::default(), "/", &query_options(parsed)).await;
            let has_slash = visible(top.map(|it| it.rows.iter().any(|key| key.starts_with('/'))));
            if has_slash.context(super::QUERY_FAILED)? {
                let [argument, plain] = [argument, plain].map(printable::line);
                bail!(
                    "Error! Some keys start with a slash, and this agent cannot reach them. Use an \
                     agent of Concord for \"{argument}\", or remove the slash for \"{plain}\"."
                );
            }
            return Ok(Key::from(plain));
        }
        Err(error) => return Err(error).context(super::QUERY_FAILED),
        Ok(false) => return Ok(Key::from(plain)),
        Ok(true) => {}
    }
    if exists(client, parsed, plain, scope).await.context(super::QUERY_FAILED)? {
        let [argument, plain] = [argument, plain].map(printable::line);
        bail!(
            "Error! Both \"{argument}\" and \"{plain}\" match keys. Pass -literal for \
             \"{argument}\", or remove the slash for \"{plain}\"."
        );
    }
    Ok(Key::from(argument))
}

/// Returns whether the token can see a key that a name stands for.
async fn exists(
    client: &Client,
    parsed: &Parsed,
    name: &str,
    scope: Scope,
) -> Result<bool, client::Error> {
    let options = query_options(parsed);
    if scope != Scope::Prefix && !name.is_empty() {
        let entry = client.kv_get(&Key::from(name), &options).await;
        if visible(entry.map(|it| it.rows.is_some()))? {
            return Ok(true);
        }
    }
    let prefix = match scope {
        Scope::Key => return Ok(false),
        Scope::Tree if !name.is_empty() && !name.ends_with('/') => format!("{name}/"),
        Scope::Tree | Scope::Prefix => name.to_owned(),
    };
    let keys = client.kv_scan_keys(&Key::from(prefix.as_str()), "/", &options).await;
    visible(keys.map(|it| !it.rows.is_empty()))
}

/// Counts a key as missing if the token may not read it. The command itself could not reach it
/// either.
fn visible(found: Result<bool, client::Error>) -> Result<bool, client::Error> {
    found.or_else(|error| if error.status() == Some(403) { Ok(false) } else { Err(error) })
}
