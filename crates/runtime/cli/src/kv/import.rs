//! `consul kv import`.

use client::PutOptions;
use lenient::Node;
use serde::Deserialize;

use crate::command::{Command, DATACENTER, Failure, Outcome, Report, Run, Shared};
use crate::connect::with_agent;
use crate::flags::{Flag, Parsed, ValueKind};
use crate::input::{data, too_many};

const PREFIX: Flag = Flag::new("prefix", ValueKind::Text("string"), "Prefix to add to each key.");

/// The row.
pub const COMMAND: Command = Command {
    name: "kv import",
    synopsis: "Imports a tree stored as JSON to the KV store",
    usage: "[options] DATA",
    about: "Writes the entries printed by `consul kv export` or returned by `GET /v1/kv/?recurse`. DATA is JSON, @FILE, or - for stdin.",
    flags: &[PREFIX],
    shared: Shared::HttpAndServer,
    run: Run::Once(run),
};

/// One entry of an export.
#[derive(Deserialize)]
struct Entry {
    key: String,
    #[serde(default)]
    flags: u64,
    #[serde(default)]
    value: Option<String>,
}

fn run(parsed: &Parsed) -> Outcome {
    let argument = match parsed.args.as_slice() {
        [] => return Err(Failure::new("Error! Missing DATA argument")),
        [argument] => argument,
        more => return Err(Failure::new(too_many("1", more.len()))),
    };
    let bytes = data(argument).map_err(|cause| Failure::new(format!("Error! {cause}")))?;
    let entries: Vec<Entry> = Node::parse(&bytes)
        .and_then(|node| lenient::decode(&node, &|_| Ok(())))
        .map_err(|error| Failure::new(format!("Cannot unmarshal data: {error}")))?;
    let prefix = parsed.value(PREFIX).unwrap_or_default();
    let datacenter = parsed.value(DATACENTER).unwrap_or_default();
    with_agent(parsed, async |client| {
        let mut done = String::new();
        for Entry { key, flags, value } in entries {
            let key = format!("{prefix}{key}");
            let failed = |message: String, done: &str| Failure {
                done: done.to_owned(),
                ..Failure::new(message)
            };
            let value = model::decode_base64(value.unwrap_or_default()).map_err(|error| {
                failed(format!("Error base 64 decoding value for key {key}: {error}"), &done)
            })?;
            let options =
                PutOptions { flags, datacenter: datacenter.to_owned(), ..PutOptions::default() };
            let refused =
                |cause: String| format!("Error! Failed writing data for key {key}: {cause}");
            let to = super::key_to_write(&key).map_err(|cause| failed(refused(cause), &done))?;
            let written = client.kv_put(&to, value, &options).await;
            written.map_err(|error| failed(refused(error.to_string()), &done))?;
            done.push_str(&format!("Imported: {key}\n"));
        }
        Ok(Report { out: done.into_bytes(), ..Report::default() })
    })
}
