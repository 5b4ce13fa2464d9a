//! `consul kv export`.

use std::collections::HashSet;

use anyhow::{Context as _, Result, bail};
use base64::Engine as _;
use client::{Client, QueryOptions};
use model::{Key, KvEntry};
use serde_json::{Value, json};

use super::name::{self, LITERAL, Scope};
use super::{QUERY_FAILED, visibility};
use crate::command::{Command, Outcome, Report, Run, SharedFlags};
use crate::connect::{query_options, with_agent};
use crate::flags::{Flag, Parsed, ValueKind};
use crate::input::too_many;
use crate::output::{FORMAT_OF_JSON, pretty_json};

/// Attempts to read all pages while no key changes.
const SCANS_MAX: usize = 3;

const PARTIAL: Flag = Flag::new(
    "partial",
    ValueKind::Bool,
    "Export what can be read instead of failing, if keys are hidden from the token, have no name in JSON, or keep changing.",
);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "kv export",
    synopsis: "Exports a tree from the KV store as JSON",
    usage: "[options] [PREFIX]",
    about: "Prints all entries with the given prefix, in the JSON format that `consul kv import` \
            reads. Without PREFIX, it prints every entry. It fails if the token cannot read all \
            of them.",
    flags: &[FORMAT_OF_JSON, LITERAL, PARTIAL],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    let prefix = match parsed.args.as_slice() {
        [] => "",
        [prefix] => prefix,
        more => bail!(too_many("1", more.len())),
    };
    let options = query_options(parsed);
    with_agent(parsed, async |client| {
        let prefix = name::resolve(&client, parsed, prefix, Scope::Prefix).await?;
        let mut found = client.kv_scan(&prefix, None, &options).await.context(QUERY_FAILED)?;
        for _ in 1..SCANS_MAX {
            if found.is_mixed {
                found = client.kv_scan(&prefix, None, &options).await.context(QUERY_FAILED)?;
            }
        }
        let mut gaps = Vec::new();
        if found.is_mixed {
            gaps.push(
                "the keys need several pages and kept changing, so a moved key could be missing; \
                 `consul snapshot save` has one point in time"
                    .to_owned(),
            );
        }
        gaps.extend(visibility::gap(&client, parsed, &prefix, &found, &options).await?);
        if let Some(key) = remove_misnamed(&client, &mut found.rows, &options).await? {
            gaps.push(format!(
                "JSON cannot name keys that are not UTF-8, such as \"{key}\"; `consul snapshot \
                 save` keeps them"
            ));
        }
        let mut err = String::new();
        for gap in gaps {
            if !parsed.is_set(PARTIAL) {
                bail!(
                    "Error! Nothing was exported: {gap}. To export only the rest, pass -partial."
                );
            }
            err.push_str(&format!("Warning: the export is partial: {gap}.\n"));
        }
        let text = pretty_json(&Value::Array(found.rows.iter().map(row).collect()), b"\t");
        Ok(Report { err, ..Report::line(text) })
    })
}

fn row(row: &KvEntry) -> Value {
    let value = base64::engine::general_purpose::STANDARD.encode(&row.value.0);
    let mut entry = json!({"key": row.key.to_text(), "flags": row.flags, "value": value});
    if row.expire_time != model::Timestamp::default() {
        entry["expire_time"] = row.expire_time.to_rfc3339().into();
    }
    entry
}

/// Removes the rows whose names the agent has changed to fit into JSON, and returns one of those
/// names. An import would create other keys, or merge two.
async fn remove_misnamed(
    client: &Client,
    rows: &mut Vec<KvEntry>,
    options: &QueryOptions,
) -> Result<Option<Key>> {
    let mut example = None;
    let mut confirmed = HashSet::new();
    for row in std::mem::take(rows) {
        if row.key.to_text().contains(char::REPLACEMENT_CHARACTER) {
            let is_same = match client.kv_get(&row.key, options).await {
                // A URL cannot name this key, so it came from the JSON of a transaction.
                Err(error) if error.status() == Some(400) => true,
                found => found.context(QUERY_FAILED)?.rows.is_some_and(|stored| {
                    (stored.create_index, &stored.value) == (row.create_index, &row.value)
                }),
            };
            if !is_same || !confirmed.insert(row.key.clone()) {
                example = Some(row.key);
                continue;
            }
        }
        rows.push(row);
    }
    Ok(example)
}
