//! `consul kv history`: prints the current and previous versions of a key.

use anyhow::{Context as _, bail};
use base64::Engine as _;
use client::KvPast;
use model::TimedKvEntry;
use serde::Serialize;

use super::name::{self, LITERAL, Scope};
use crate::command::{Command, Outcome, Report, Run, SharedFlags};
use crate::connect::{query_options, with_agent};
use crate::flags::{Flag, Parsed, ValueKind};
use crate::input::too_many;
use crate::output::{FORMAT, table};

const BASE64: Flag = Flag::new("base64", ValueKind::Bool, "Print values in base64.");

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "kv history",
    synopsis: "Lists past versions of a key",
    usage: "[options] KEY",
    about: "Lists the current and past versions of a key, newest first. Servers only keep past versions if \
            limits.kv_history_versions is set.",
    flags: &[BASE64, FORMAT, LITERAL],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    let key = match parsed.args.as_slice() {
        [] => bail!("Error! Missing KEY argument"),
        [key] => key,
        more => bail!(too_many("1", more.len())),
    };
    with_agent(parsed, async |client| {
        let key = name::resolve(&client, parsed, key, Scope::Key).await?;
        let found = client.kv_history(&key, &query_options(parsed)).await;
        let found = found.context("Error querying Consul agent")?;
        if found.rows.is_empty() {
            bail!("Error! Nothing is known of the key: {key}");
        }
        let rows: Vec<Vec<String>> =
            found.rows.iter().map(|past| row(past, parsed.is_set(BASE64))).collect();
        let report = Report::line(table(&["ModifyIndex", "ModifyTime", "Session", "Value"], &rows));
        report.or_json(parsed, &Vec::from_iter(found.rows.iter().map(Version::from)))
    })
}

/// Version of a key in JSON.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Version<'a> {
    #[serde(flatten)]
    entry: TimedKvEntry<'a>,
    deleted: bool,
}

impl<'a> From<&'a KvPast> for Version<'a> {
    fn from(past: &'a KvPast) -> Self {
        Self { entry: TimedKvEntry::from(&past.entry), deleted: past.deleted }
    }
}

fn row(past: &KvPast, is_base64: bool) -> Vec<String> {
    let entry = &past.entry;
    let or_dash = |text: String| if text.is_empty() { "-".to_owned() } else { text };
    let time =
        if entry.modify_time.0 == 0 { String::new() } else { entry.modify_time.to_rfc3339() };
    let value = match (past.deleted, is_base64) {
        (true, _) => "(deleted)".to_owned(),
        (false, true) => base64::engine::general_purpose::STANDARD.encode(&entry.value.0),
        (false, false) => String::from_utf8_lossy(&entry.value.0).into_owned(),
    };
    vec![entry.modify_index.to_string(), or_dash(time), or_dash(entry.session.to_string()), value]
}
