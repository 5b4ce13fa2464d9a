//! `consul intention`.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use anyhow::{Context as _, Result, anyhow, bail};
use client::{Client, Document, Error, Method, os_error_text};
use model::IntentionSide::{self, Destination, Source};
use model::{DEFAULT_NAMESPACE, Intention, IntentionAction, IntentionPolicy, Json, List, to_value};
use serde::{Deserialize, Serialize};

use super::{datacenter, group};
use crate::advice::Visibility;
use crate::command::{Command, Outcome, Report, Run, SharedFlags, error_text};
use crate::connect::{query_options, with_agent};
use crate::flags::{Flag, Parsed, ValueKind};
use crate::input;
use crate::output::{FORMAT, pad, widest};

pub(super) const ALL: [&str; 2] = ["connect", "intentions"];
const EXACT: [&str; 3] = ["connect", "intentions", "exact"];

/// The row of the group.
pub const COMMAND: Command = group(
    "intention",
    "Manages intentions between services",
    "Shows and changes which services may call each other.\n\nLet \"web\" call \"db\":\n\n    \
            $ consul intention create web db",
);

const fn row(
    name: &'static str,
    synopsis: &'static str,
    usage: &'static str,
    flags: &'static [Flag],
    run: fn(&Parsed) -> Outcome,
) -> Command {
    Command {
        name,
        synopsis,
        usage,
        about: synopsis,
        flags,
        shared: SharedFlags::HttpAndServer,
        run: Run::Once(run),
    }
}

const ALLOW: Flag = Flag::new(
    "allow",
    ValueKind::Bool,
    "Allow connections from the source to the destination (default).",
);
const DENY: Flag =
    Flag::new("deny", ValueKind::Bool, "Deny connections from the source to the destination.");
const DRY_RUN: Flag = Flag::new(
    "dry-run",
    ValueKind::Bool,
    "Count and log the calls that the intention would deny, without denying them. Needs Envoy.",
);
const FILE: Flag = Flag::new(
    "file",
    ValueKind::Bool,
    "Treat the arguments as JSON files that each contain one intention.",
);
const META: Flag =
    Flag::new("meta", ValueKind::Text("value"), "Metadata as key=value. May be repeated.");
const REPLACE: Flag = Flag::new(
    "replace",
    ValueKind::Bool,
    "Replace an existing intention between the same services.",
);

/// The row of `create`.
pub const CREATE: Command = row(
    "intention create",
    "Allows or denies connections between two services.",
    "[options] SRC DST",
    &[ALLOW, DENY, DRY_RUN, FILE, META, REPLACE],
    create,
);
/// The row of `check`.
pub const CHECK: Command = row(
    "intention check",
    "Checks whether one service may connect to another.",
    "[options] SRC DST",
    &[FORMAT],
    check,
);
/// The row of `get`.
pub const GET: Command =
    row("intention get", "Shows an intention.", "[options] SRC DST|ID", &[FORMAT], get);
/// The row of `list`.
pub const LIST: Command =
    row("intention list", "Lists all intentions.", "[options]", &[FORMAT], list);
const DESTINATION: Flag =
    Flag::new("destination", ValueKind::Bool, "Treat the argument as a destination (default).");
const SOURCE: Flag = Flag::new("source", ValueKind::Bool, "Treat the argument as a source.");

/// The row of `match`.
pub const MATCH: Command = row(
    "intention match",
    "Lists the intentions that match a source or destination.",
    "[options] SRC|DST",
    &[DESTINATION, FORMAT, SOURCE],
    matching,
);
/// The row of `delete`.
pub const DELETE: Command =
    row("intention delete", "Deletes an intention.", "[options] SRC DST|ID", &[], delete);

fn split(name: &str) -> (&str, &str) {
    // The servers refuse the namespace of an invalid name.
    model::split_name(name)
        .ok()
        .or_else(|| name.split_once('/'))
        .unwrap_or((DEFAULT_NAMESPACE, name))
}

fn end(intention: &Intention, side: IntentionSide) -> String {
    match intention.end(side) {
        ("" | DEFAULT_NAMESPACE, name) => model::qualified_name(name),
        (namespace, name) => format!("{namespace}/{name}"),
    }
}

fn describe(intention: &Intention) -> String {
    let tried = if intention.dry_run { ", dry run" } else { "" };
    format!(
        "{} => {} ({}{tried})",
        end(intention, Source),
        end(intention, Destination),
        action(intention)
    )
}

/// `allow`, `deny`, or the number of rules for single requests.
fn action(intention: &Intention) -> String {
    match intention.permissions.len() {
        0 => intention.action.to_string(),
        count => format!("{count} permissions"),
    }
}

/// Writes an intention in place of the one between the same services.
pub(super) async fn replace(
    client: &Client,
    parsed: &Parsed,
    old: &Intention,
    new: &Document<Intention>,
) -> Result<(), Error> {
    let new = &to_value(new);
    if !old.id.is_empty() {
        return client
            .write_document(Method::Put, &[ALL[0], ALL[1], &old.id], &datacenter(parsed), new)
            .await
            .map(|_| ());
    }
    let source = end(old, Source);
    let destination = end(old, Destination);
    let mut pairs = datacenter(parsed);
    pairs.extend([("source", source.as_str()), ("destination", destination.as_str())]);
    client.write_document(Method::Put, &EXACT, &pairs, new).await.map(|_| ())
}

fn list(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let found = client.read("/v1/connect/intentions", "", &[], &query_options(parsed)).await;
        let found = found.context("Failed to retrieve the intentions list")?;
        let visibility = Visibility::of(&client, parsed).await;
        let note = visibility.note(found.is_filtered, "intentions", "intentions:read");
        let all: List<Document<Intention>> =
            serde_json::from_value(found.rows.context("This agent has no intentions API")?)?;
        let row = |it: &Document<Intention>| {
            let id = it.id.clone();
            vec![
                id,
                end(it, Source),
                it.action.to_string(),
                end(it, Destination),
                it.precedence.to_string(),
            ]
        };
        let rows: Vec<Vec<String>> = all.iter().map(row).collect();
        if rows.is_empty() {
            let err = if note.is_empty() { "There are no intentions.\n".to_owned() } else { note };
            return Report { err, code: 2, ..Report::default() }.or_json(parsed, &rows);
        }
        let header = ["ID", "Source", "Action", "Destination", "Precedence"];
        Report { err: note, ..Report::line(crate::output::table(&header, &rows)) }
            .or_json(parsed, &all)
    })
}

/// Returns the intentions to create, from the arguments.
fn from_arguments(parsed: &Parsed) -> Result<Vec<Document<Intention>>> {
    if parsed.is_set(FILE) {
        if parsed.args.is_empty() {
            bail!("Error: -file requires at least one file");
        }
        let read = |path: &String| {
            let text = text_file::read(path)
                .map_err(|error| anyhow!("Error: open {path}: {}", os_error_text(&error)))?;
            let intention = input::json(&text).and_then(|json| Ok(serde_json::from_value(json)?));
            intention.with_context(|| format!("Error: {path}"))
        };
        return parsed.args.iter().map(read).collect();
    }
    let [source, destination] = parsed.args.as_slice() else {
        bail!("Error: Must specify two arguments: source and destination");
    };
    let source = split(source);
    let destination = split(destination);
    let action = if parsed.is_set(DENY) { IntentionAction::Deny } else { IntentionAction::Allow };
    let mut intention = Document::default();
    *intention = Intention {
        source_ns: source.0.to_owned(),
        source_name: source.1.to_owned(),
        destination_ns: destination.0.to_owned(),
        destination_name: destination.1.to_owned(),
        source_type: "consul".to_owned(),
        action: action.into(),
        meta: input::meta(parsed.values(META))?,
        dry_run: parsed.is_set(DRY_RUN),
        ..Intention::default()
    };
    Ok(vec![intention])
}

fn create(parsed: &Parsed) -> Outcome {
    if parsed.is_set(ALLOW) && parsed.is_set(DENY) {
        bail!("Only one of -allow or -deny may be specified.");
    }
    let wanted = from_arguments(parsed)?;
    with_agent(parsed, async |client| {
        for intention in &wanted {
            let text = describe(intention);
            let failed = |verb: &str| format!("Error {verb} intention {text:?}");
            let old = if parsed.is_set(REPLACE) {
                let source = end(intention, Source);
                let destination = end(intention, Destination);
                let cluster = (&*intention.source_peer, &*intention.source_sameness_group);
                find_from(&client, parsed, cluster, &source, &destination).await
            } else {
                Ok(None)
            };
            if let Some(old) = old.with_context(|| failed("replacing"))? {
                replace(&client, parsed, &old, intention)
                    .await
                    .with_context(|| failed("replacing"))?;
                continue;
            }
            let created = client
                .write_document(Method::Post, &ALL, &datacenter(parsed), &to_value(intention))
                .await;
            created.with_context(|| failed("creating"))?;
            println!("Created: {text}");
        }
        Ok(Report::silent())
    })
}

/// Returns the intention with exactly this source in the local cluster and this destination.
pub(super) async fn find(
    client: &Client,
    parsed: &Parsed,
    source: &str,
    destination: &str,
) -> Result<Option<Document<Intention>>, Error> {
    find_from(client, parsed, ("", ""), source, destination).await
}

/// Like [`find`], for a source with the peer and the sameness group in `cluster`.
async fn find_from(
    client: &Client,
    parsed: &Parsed,
    cluster: (&str, &str),
    source: &str,
    destination: &str,
) -> Result<Option<Document<Intention>>, Error> {
    let all: List<Document<Intention>> = client.document(&ALL, &[], &query_options(parsed)).await?;
    let mut of_cluster =
        all.iter().filter(|it| (&*it.source_peer, &*it.source_sameness_group) == cluster);
    let ends = (split(source), split(destination));
    Ok(of_cluster.find(|it| (it.end(Source), it.end(Destination)) == ends).cloned())
}

/// Returns the intention between the two services that the arguments name.
async fn between(
    client: &Client,
    parsed: &Parsed,
    source: &str,
    destination: &str,
) -> Result<Document<Intention>> {
    let found = find(client, parsed, source, destination).await.context("Error")?;
    let names = format!("source {source:?} and destination {destination:?}");
    found.with_context(|| format!("Error: Intention with {names} not found."))
}

const WRONG_ARGUMENTS: &str = "Error: command requires exactly 1 or 2 arguments";

/// Result of a check.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Verdict {
    allowed: bool,
}

fn check(parsed: &Parsed) -> Outcome {
    let [source, destination] = parsed.args.as_slice() else {
        let err = "Error: command requires exactly two arguments: src and dst\n".to_owned();
        return Ok(Report { err, code: 2, ..Report::default() });
    };
    let outcome = with_agent(parsed, async |client| {
        let pairs = [("source", source.as_str()), ("destination", destination.as_str())];
        let verdict =
            client.document(&[ALL[0], ALL[1], "check"], &pairs, &query_options(parsed)).await;
        let verdict: Verdict = verdict.context("Error checking the connection")?;
        if verdict.allowed {
            return Report::line("Allowed").or_json(parsed, &verdict);
        }
        let mut report = Report { code: 1, ..Report::line("Denied") };
        if depends_on_requests(&client, parsed, source, destination).await {
            report.err = format!(
                "The intention has HTTP rules or a JWT, so requests may still be allowed.\n\
                 Run `consul troubleshoot call {source} {destination}`.\n"
            );
        }
        report.or_json(parsed, &verdict)
    });
    outcome.or_else(|error| {
        Ok(Report { err: error_text(&error) + "\n", code: 2, ..Report::default() })
    })
}

/// Returns whether the intention for a call decides about single requests; false if it is
/// unreadable.
async fn depends_on_requests(
    client: &Client,
    parsed: &Parsed,
    source: &str,
    destination: &str,
) -> bool {
    let pairs = [("by", "destination"), ("name", destination)];
    let found = client.document(&[ALL[0], ALL[1], "match"], &pairs, &query_options(parsed)).await;
    let found: BTreeMap<String, List<Intention>> = found.unwrap_or_default();
    may_allow_requests(&Vec::from_iter(found.values().flatten().cloned()), split(source).1)
}

/// Returns whether HTTP rules or a JWT can allow requests of a caller whose connections are denied.
fn may_allow_requests(matching: &[Intention], caller: &str) -> bool {
    // The default policy is unknown here, so assume that it allows.
    let policy = |is_http| IntentionPolicy::new(matching.to_vec().into(), "", true, is_http);
    policy(false).allows(caller) == Some(false) && policy(true).allows(caller) != Some(false)
}

fn get(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let found: Document<Intention> = match parsed.args.as_slice() {
            [id] => client
                .document(&[ALL[0], ALL[1], id], &[], &query_options(parsed))
                .await
                .map_err(|error| {
                    let reason = match error {
                        Error::Status { status, body, .. } => {
                            format!("Unexpected response {status}: {body}")
                        }
                        other => other.to_string(),
                    };
                    anyhow!("Error reading the intention: {reason}")
                })?,
            [source, destination] => between(&client, parsed, source, destination).await?,
            _ => bail!(WRONG_ARGUMENTS),
        };

        let mut rows = vec![
            ("Source:".to_owned(), end(&found, Source)),
            ("Destination:".to_owned(), end(&found, Destination)),
        ];
        if found.permissions.is_empty() {
            rows.push(("Action:".to_owned(), found.action.to_string()));
        }
        if !found.id.is_empty() {
            rows.push(("ID:".to_owned(), found.id.clone()));
        }
        if !found.description.is_empty() {
            rows.push(("Description:".to_owned(), found.description.clone()));
        }
        rows.extend(found.meta.iter().map(|(key, value)| (format!("Meta[{key}]:"), value.clone())));
        if !found.id.is_empty() {
            rows.push(("Created At:".to_owned(), long_date(&found.created_at)));
        }
        let width = widest(rows.iter().map(|(label, _)| label));
        let mut lines =
            Vec::from_iter(rows.iter().map(|(label, value)| pad(label, width + 2) + value));
        if !found.permissions.is_empty() {
            lines.push("Permissions:".to_owned());
            let permissions = crate::output::pretty_json(&to_value(&found.permissions), b"  ");
            lines.extend(permissions.lines().map(str::to_owned));
        }
        Report::lines(lines).or_json(parsed, &found)
    })
}

/// `Sunday, 22-Nov-26 13:44:19 UTC` for a time in RFC 3339.
fn long_date(text: &str) -> String {
    const DAYS: [&str; 7] =
        ["Thursday", "Friday", "Saturday", "Sunday", "Monday", "Tuesday", "Wednesday"];
    const MONTHS: [&str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let Ok(time) = humantime::parse_rfc3339(text) else { return text.to_owned() };
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / 86_400;
    let day = DAYS[usize::try_from(since % 7).unwrap_or_default()];
    let plain = humantime::format_rfc3339_seconds(time).to_string();
    let part = |range: std::ops::Range<usize>| plain.get(range).unwrap_or_default();
    let month = part(5..7)
        .parse::<usize>()
        .ok()
        .and_then(|month| MONTHS.get(month - 1))
        .copied()
        .unwrap_or_default();
    format!("{day}, {}-{month}-{} {} UTC", part(8..10), part(2..4), part(11..19))
}

fn matching(parsed: &Parsed) -> Outcome {
    let [name] = parsed.args.as_slice() else {
        bail!("Error: command requires exactly one argument: src or dst");
    };
    if parsed.is_set(SOURCE) && parsed.is_set(DESTINATION) {
        bail!("Error: only one of -source or -destination may be specified");
    }
    let by = if parsed.is_set(SOURCE) { "source" } else { "destination" };
    with_agent(parsed, async |client| {
        let pairs = [("by", by), ("name", name.as_str())];
        let found =
            client.document(&[ALL[0], ALL[1], "match"], &pairs, &query_options(parsed)).await;
        let found: BTreeMap<String, List<Document<Intention>>> =
            found.context("Error matching the connection")?;
        let all = Vec::from_iter(found.values().flatten());
        Report::lines(all.iter().map(|it| describe(it))).or_json(parsed, &all)
    })
}

fn delete(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let mut pairs = datacenter(parsed);
        let last = match parsed.args.as_slice() {
            [id] => id.clone(),
            [source, destination] => {
                // Before version 1.9, Consul only deletes by ID.
                let found = find(&client, parsed, source, destination).await.context("Error")?;
                if found.is_none() {
                    // Scripts repeat deletions, but a mistyped name must not go unnoticed.
                    eprintln!("warning: found no intention from {source:?} to {destination:?}");
                }
                found.map(|it| it.id.clone()).filter(|id| !id.is_empty()).unwrap_or_else(|| {
                    pairs.extend([("source", &**source), ("destination", &**destination)]);
                    EXACT[2].to_owned()
                })
            }
            _ => bail!(WRONG_ARGUMENTS),
        };
        let gone = client
            .write_document(Method::Delete, &[ALL[0], ALL[1], &last], &pairs, &Json::Null)
            .await;
        gone.context("Error deleting the intention")?;
        Ok(Report::line("Intention deleted."))
    })
}

#[cfg(test)]
mod tests {
    use super::{long_date, may_allow_requests};
    use crate::intention_cases::{self, Outcome};

    /// The command does not know the default policy, so its hint assumes that the default allows.
    #[test]
    fn the_hint_follows_the_common_intention_cases() {
        intention_cases::check(
            |case| {
                let is_denied = case.connections == Outcome::Denied;
                case.is_local() && case.has_one_name() && case.allows_by_default && is_denied
            },
            |case| {
                (may_allow_requests(&case.matching("api"), "web"), case.requests != Outcome::Denied)
            },
        );
    }

    #[test]
    fn dates_are_gos() {
        assert_eq!(long_date("2026-11-22T23:30:13.123Z"), "Sunday, 22-Nov-26 23:30:13 UTC");
        assert_eq!(long_date("2024-02-29T00:00:00Z"), "Thursday, 29-Feb-24 00:00:00 UTC");
        assert_eq!(long_date("never"), "never");
    }
}
