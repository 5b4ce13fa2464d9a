//! `consul config`.

use anyhow::{Context as _, Result, anyhow, bail};
use client::{Method, QueryResponse};
use model::{ConfigEntry, Json};

use super::{datacenter, group};
use crate::advice::Visibility;
use crate::command::{Command, Outcome, Report, Run, SharedFlags};
use crate::connect::{query_options, with_agent};
use crate::flags::{Flag, Parsed, ValueKind};
use crate::input;
use crate::output::{FORMAT, FORMAT_OF_JSON, is_json, pretty_json};

const KIND: Flag =
    Flag::new("kind", ValueKind::Text("string"), "Kind of config entry, such as service-defaults.");
const NAME: Flag = Flag::new("name", ValueKind::Text("string"), "Name of the config entry.");
const FILTER: Flag =
    Flag::new("filter", ValueKind::Text("string"), "Filter expression, such as Protocol == http.");

/// The row of the group.
pub const COMMAND: Command = group(
    "config",
    "Manages config entries",
    "Shows and changes config entries.\n\nWrite one:\n\n    $ consul config write web.hcl",
);

const fn row(
    name: &'static str,
    synopsis: &'static str,
    flags: &'static [Flag],
    run: fn(&Parsed) -> Outcome,
) -> Command {
    let usage = "[options]";
    let shared = SharedFlags::HttpAndServer;
    Command { name, synopsis, usage, about: synopsis, flags, shared, run: Run::Once(run) }
}

const CAS: Flag = Flag::new(
    "cas",
    ValueKind::Bool,
    "Write only if the entry's ModifyIndex equals -modify-index.",
);
const MODIFY_INDEX: Flag = Flag::new(
    "modify-index",
    ValueKind::Uint,
    "Expected ModifyIndex, for use with -cas. 0 means that the entry must not exist.",
);

/// The row of `write`.
pub const WRITE: Command = Command {
    name: "config write",
    synopsis: "Creates or updates a config entry",
    usage: "[options] <configuration>",
    about: "Writes a config entry from an HCL or JSON file. Pass - as the file name to read from \
            stdin.",
    flags: &[CAS, MODIFY_INDEX],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(write),
};
/// The row of `read`.
pub const READ: Command =
    row("config read", "Shows a config entry", &[FORMAT_OF_JSON, KIND, NAME], read);
/// The row of `list`.
pub const LIST: Command =
    row("config list", "Lists the config entries of one kind", &[FILTER, FORMAT, KIND], list);
const FILENAME: Flag = Flag::new(
    "filename",
    ValueKind::Text("string"),
    "Read the entry's kind and name from this file instead of using -kind and -name.",
);
const DELETE_CAS: Flag = Flag::new(
    "cas",
    ValueKind::Bool,
    "Delete only if the entry's ModifyIndex equals -modify-index.",
);
const DELETE_MODIFY_INDEX: Flag =
    Flag::new("modify-index", ValueKind::Uint, "Expected ModifyIndex, for use with -cas.");

/// The row of `delete`.
pub const DELETE: Command = row(
    "config delete",
    "Deletes a config entry",
    &[KIND, NAME, FILENAME, DELETE_CAS, DELETE_MODIFY_INDEX],
    delete,
);

/// Reads the entry in a file, or in the standard input for `-`.
fn read_entry(path: &str) -> Result<::config::ParsedEntry> {
    let failed = "Failed to decode config entry input";
    let text = input::file_text(path).context("Failed to load data")?;
    refuse_second_entry(&text).context(failed)?;
    ::config::parse_entry(&text).context(failed)
}

/// Fails if a text has several entries. HCL has nothing that separates them, so it would join their
/// lists, even if they have the same kind and name.
fn refuse_second_entry(text: &str) -> Result<()> {
    // The parser of the entry reports other errors.
    let lines = hcl::parse_with_lines(text, hcl::Dialect::Stored).unwrap_or_default().lines;
    for field in ["Kind", "Name"] {
        let spellings = lines.iter().filter(|(path, _)| lenient::same_name(path, field));
        let mut found = Vec::from_iter(spellings.flat_map(|(_, lines)| lines));
        found.sort_unstable();
        if let [first, second, ..] = found[..] {
            bail!(
                "{field} is set more than once, in lines {first} and {second}; put each config \
                 entry into its own file"
            );
        }
    }
    Ok(())
}

fn write(parsed: &Parsed) -> Outcome {
    let [path] = parsed.args.as_slice() else {
        let text =
            "Must provide exactly one positional argument to specify the config entry to write";
        bail!(text);
    };
    let parsed_entry = read_entry(path)?;
    if let Some(refusal) = parsed_entry.refusal() {
        bail!("Failed to decode config entry input: {refusal}");
    }
    let err =
        parsed_entry.warning().map(|warning| format!("Warning: {warning}\n")).unwrap_or_default();
    let entry = parsed_entry.entry;
    let rendered = format!("{}/{}", entry.kind(), entry.name);
    let body = without_defaults(&entry).context("Failed to encode the config entry")?;
    let index = parsed.uint(MODIFY_INDEX).unwrap_or_default().to_string();
    let mut pairs = datacenter(parsed);
    if parsed.is_set(CAS) {
        pairs.push(("cas", &index));
    }
    with_agent(parsed, async |client| {
        let done = client.write_document(Method::Put, &["config"], &pairs, &body).await;
        let done = done.with_context(|| format!("Error writing config entry {rendered}"))?;
        match done {
            Json::Bool(true) => {
                Ok(Report { err, ..Report::line(format!("Config entry written: {rendered}")) })
            }
            _ => Err(anyhow!("Config entry not updated: {rendered}")),
        }
    })
}

/// Encodes an entry without the fields that have their default. Older versions of Consul refuse
/// fields that they do not know, even empty ones.
fn without_defaults(entry: &ConfigEntry) -> Result<Json> {
    let defaults = ConfigEntry::from_fields(entry.kind(), "", &serde_json::json!({}))?;
    let defaults = serde_json::to_value(defaults)?;
    let mut body = serde_json::to_value(entry)?;
    if let Some(fields) = body.as_object_mut() {
        fields.retain(|name, value| name == "Kind" || defaults.get(name) != Some(&*value));
    }
    Ok(body)
}

/// Returns the value of the required flag `-kind` or `-name`.
fn required_flag(parsed: &Parsed, flag: Flag) -> Result<&str> {
    parsed.text(flag).with_context(|| format!("Must specify the -{flag} parameter"))
}

fn read(parsed: &Parsed) -> Outcome {
    is_json(parsed)?;
    let kind = required_flag(parsed, KIND)?;
    let name = required_flag(parsed, NAME)?;
    let failed = || format!("Error reading config entry {kind}/{name}");
    kind.parse::<model::EntryKind>().with_context(failed)?;
    with_agent(parsed, async |client| {
        let found = client.document(&["config", kind, name], &[], &query_options(parsed)).await;
        Ok(Report::line(pretty_json(&found.with_context(failed)?, b"    ")))
    })
}

fn list(parsed: &Parsed) -> Outcome {
    let kind = required_flag(parsed, KIND)?;
    with_agent(parsed, async |client| {
        let filter: Vec<_> =
            parsed.text(FILTER).map(|filter| ("filter", filter)).into_iter().collect();
        let found = client.read("/v1/config", kind, &filter, &query_options(parsed)).await;
        let failed = || format!("Error listing config entries for kind {kind:?}");
        let QueryResponse { rows, is_filtered, .. } = found.with_context(failed)?;
        let found = rows.context("the agent responded with 404").with_context(failed)?;
        let visibility = Visibility::of(&client, parsed).await;
        let err = visibility.note(is_filtered, "entries", "read access to them");
        // The only entry of the mesh is shown without its name.
        let name = |entry: &Json| entry["Name"].as_str().unwrap_or(kind).to_owned();
        let entries = found.as_array().map(Vec::as_slice).unwrap_or_default();
        Report { err, ..Report::lines(entries.iter().map(name)) }.or_json(parsed, &entries)
    })
}

fn delete(parsed: &Parsed) -> Outcome {
    let (kind, name) = match parsed.text(FILENAME) {
        Some(path) => {
            let entry = read_entry(path)?.entry;
            (entry.kind().to_string(), entry.name)
        }
        None => (required_flag(parsed, KIND)?.to_owned(), required_flag(parsed, NAME)?.to_owned()),
    };
    let index =
        match (parsed.is_set(DELETE_CAS), parsed.uint(DELETE_MODIFY_INDEX).unwrap_or_default()) {
            (true, 0) => {
                bail!("Must specify a -modify-index greater than 0 with -cas");
            }
            (false, 1..) => bail!("Cannot specify -modify-index without -cas"),
            (_, index) => index.to_string(),
        };
    with_agent(parsed, async |client| {
        let below = ["config", kind.as_str(), name.as_str()];
        let mut pairs = datacenter(parsed);
        if parsed.is_set(DELETE_CAS) {
            pairs.push(("cas", index.as_str()));
        }
        let gone = client.write_document(Method::Delete, &below, &pairs, &Json::Null).await;
        match gone.with_context(|| format!("Error deleting config entry {kind}/{name}"))? {
            Json::Bool(false) => Err(anyhow!("Config entry not deleted: {kind}/{name}")),
            _ => Ok(Report::line(format!("Config entry deleted: {kind}/{name}"))),
        }
    })
}
