//! Detection of keys that a list lacks because the caller cannot read them.

use anyhow::{Context as _, Result};
use client::{Client, KvScan, QueryOptions};
use model::{ANONYMOUS_SECRET, AclExplanation, Key, KvEntry};

use super::QUERY_FAILED;
use crate::connect::token;
use crate::flags::Parsed;

/// Returns the cause and the fix if the list of a prefix may lack keys.
pub(super) async fn gap(
    client: &Client,
    parsed: &Parsed,
    prefix: &Key,
    found: &KvScan<KvEntry>,
    options: &QueryOptions,
) -> Result<Option<String>> {
    if found.is_filtered {
        return Ok(Some(format!(
            "the token cannot read all keys with the prefix \"{prefix}\"; use one with key:read \
             for all of them, or a longer prefix"
        )));
    }
    Ok(is_denied_without_token(client, parsed, prefix, options).await?.then(|| {
        format!(
            "requests without a token cannot read all keys with the prefix \"{prefix}\"; pass \
             one with -token or CONSUL_HTTP_TOKEN"
        )
    }))
}

/// Returns whether the command has no token, and lacks the permission for a part of the prefix.
/// Agents do not reveal to such callers whether a list was filtered.
async fn is_denied_without_token(
    client: &Client,
    parsed: &Parsed,
    prefix: &Key,
    options: &QueryOptions,
) -> Result<bool> {
    let given = token(parsed, &|name| std::env::var(name).ok().filter(|it| !it.is_empty()))?;
    if !given.is_empty() && given != ANONYMOUS_SECRET {
        return Ok(false);
    }
    let name = prefix.to_text();
    // The read of any key shows the rule for the prefix itself. That also works with Consul, and
    // with an agent that has no ACLs although its servers do.
    match client.kv_get(&Key::from(format!("{name}any-key").as_str()), options).await {
        Err(error) if error.status() == Some(403) => return Ok(true),
        found => found.context(QUERY_FAILED)?,
    };
    // Such an agent would log the next request as an error.
    if client.agent_self().await.is_ok_and(|it| it["DebugConfig"]["ACLsEnabled"] == false) {
        return Ok(false);
    }
    // Rules for longer names can still hide keys.
    let pairs = [("resource", "key_prefix"), ("access", "read"), ("name", &*name)];
    match client.acl_read::<AclExplanation>(&["explain"], &pairs, options).await {
        Err(client::Error::NeedsConcord { .. }) => Ok(false),
        found => Ok(!found.context("Error checking the permissions; pass a token")?.allowed),
    }
}
