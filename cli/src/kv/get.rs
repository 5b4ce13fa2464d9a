//! `consul kv get`.

use anyhow::{Context as _, bail};
use base64::Engine as _;
use client::Client;
use model::{Key, KvEntry, printable};

use super::name::{self, LITERAL, Scope};
use crate::command::{Command, Outcome, Report, Run, SharedFlags};
use crate::connect::{query_options, with_agent};
use crate::flags::{Flag, Parsed, ValueKind};
use crate::input::too_many;
use crate::output::{FORMAT, is_json};

const AT_INDEX: Flag = Flag::new(
    "at-index",
    ValueKind::Uint,
    "Print the value at this Raft index, if the key history contains it.",
);
const BASE64: Flag = Flag::new("base64", ValueKind::Bool, "Print values in base64.");
const DETAILED: Flag = Flag::new("detailed", ValueKind::Bool, "Print all fields of the entry.");
const KEYS: Flag = Flag::new(
    "keys",
    ValueKind::Bool,
    "List key names without their values. Each name is cut off at the first separator after the \
     prefix.",
);
const RECURSE: Flag =
    Flag::new("recurse", ValueKind::Bool, "List all entries with the given prefix.");
const SEPARATOR: Flag = Flag::new(
    "separator",
    ValueKind::Text("string"),
    "Separator for -keys. Defaults to /, or to none with -recurse.",
);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "kv get",
    synopsis: "Retrieves or lists data from the KV store",
    usage: "[options] [KEY_OR_PREFIX]",
    about: "Prints the value of a key. With -recurse or -keys, it lists all entries or keys with \
            the given prefix, or all of them if you omit the prefix. With -format=json, values \
            are in base64.",
    flags: &[AT_INDEX, BASE64, DETAILED, FORMAT, KEYS, LITERAL, RECURSE, SEPARATOR],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    let argument = match parsed.args.as_slice() {
        [] => "",
        [argument] => argument,
        more => bail!(too_many("1", more.len())),
    };
    let is_list = parsed.is_set(RECURSE) || parsed.is_set(KEYS);
    if argument.is_empty() && !is_list {
        bail!("Error! Missing KEY argument");
    }
    if parsed.is_set(KEYS) && parsed.uint(AT_INDEX).is_some() {
        bail!("Error! -at-index does not go together with -keys");
    }
    with_agent(parsed, async |client| {
        let scope = if is_list { Scope::Prefix } else { Scope::Key };
        let key = name::resolve(&client, parsed, argument, scope).await?;
        match (parsed.is_set(KEYS), parsed.is_set(RECURSE)) {
            (true, _) => keys(&client, parsed, &key).await,
            (false, true) => recurse(&client, parsed, &key).await,
            (false, false) => one(&client, parsed, &key).await,
        }
    })
}

async fn keys(client: &Client, parsed: &Parsed, prefix: &Key) -> Outcome {
    let separator =
        parsed.value(SEPARATOR).unwrap_or(if parsed.is_set(RECURSE) { "" } else { "/" });
    let found = client
        .kv_scan_keys(prefix, separator, &query_options(parsed))
        .await
        .context("Error querying Consul agent")?;
    Report { err: notes(&found), ..Report::lines(&found.rows) }.or_json(parsed, &found.rows)
}

async fn recurse(client: &Client, parsed: &Parsed, prefix: &Key) -> Outcome {
    let options = query_options(parsed);
    let found = client.kv_scan(prefix, parsed.uint(AT_INDEX), &options).await;
    let found = found.context("Error querying Consul agent")?;
    if is_json(parsed)? {
        let report = Report { err: notes(&found), ..Report::default() };
        return report.or_json(parsed, &found.rows);
    }
    let mut out = Vec::new();
    for (index, row) in found.rows.iter().enumerate() {
        if parsed.is_set(DETAILED) {
            if index > 0 {
                out.push(b'\n');
            }
            out.extend(detailed(row, &value(parsed, row)));
        } else {
            out.extend_from_slice(printable::line(&row.key.to_text()).as_bytes());
            out.push(b':');
            out.extend(value(parsed, row));
            out.push(b'\n');
        }
    }
    Ok(Report { out, is_raw: true, err: notes(&found), ..Report::default() })
}

async fn one(client: &Client, parsed: &Parsed, key: &Key) -> Outcome {
    let options = query_options(parsed);
    let found = match parsed.uint(AT_INDEX) {
        Some(index) => client.kv_get_at(key, index, &options).await,
        None => client.kv_get(key, &options).await,
    };
    let found = found.context("Error querying Consul agent")?;
    let Some(row) = found.rows else {
        bail!("Error! No key exists at: {key}");
    };
    let mut out = value(parsed, &row);
    if parsed.is_set(DETAILED) {
        out = detailed(&row, &out);
    } else {
        out.push(b'\n');
    }
    Report { out, is_raw: true, ..Report::default() }.or_json(parsed, &row)
}

fn value(parsed: &Parsed, row: &KvEntry) -> Vec<u8> {
    if parsed.is_set(BASE64) {
        base64::engine::general_purpose::STANDARD.encode(&row.value.0).into_bytes()
    } else {
        row.value.0.to_vec()
    }
}

fn detailed(row: &KvEntry, value: &[u8]) -> Vec<u8> {
    let session = if row.session.is_empty() { "-" } else { row.session.as_str() };
    let facts = [
        ("CreateIndex", row.create_index.to_string()),
        ("Flags", row.flags.to_string()),
        ("Key", printable::line(&row.key.to_text()).into_owned()),
        ("LockIndex", row.lock_index.to_string()),
        ("ModifyIndex", row.modify_index.to_string()),
        ("Session", session.to_owned()),
    ];
    let mut out: Vec<u8> =
        facts.iter().flat_map(|(name, fact)| format!("{name:<17}{fact}\n").into_bytes()).collect();
    out.extend_from_slice(if value.is_empty() { b"Value" } else { b"Value            " });
    out.extend_from_slice(value);
    out.push(b'\n');
    out
}

/// Returns the text for stderr after a list.
fn notes<T>(list: &client::KvScan<T>) -> String {
    let hidden = "Warning: the list lacks keys that the token cannot read.\n";
    super::warning(list) + if list.is_filtered { hidden } else { "" }
}
