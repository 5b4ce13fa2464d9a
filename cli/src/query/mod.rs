//! `consul query`: prepared queries.

mod definition;

use anyhow::{Context as _, Result, bail};
use client::{Client, Method, QueryOptions, QueryResponse};
use model::{Json, PreparedQuery, QueryExecution, to_value};
use serde::de::DeserializeOwned;

use self::definition::{FLAGS, defined, describe, failover};
use crate::advice::{Visibility, with_advice};
use crate::command::{Command, Outcome, Report, Run, SharedFlags, usage_error};
use crate::connect::query_options;
use crate::flags::{Flag, Parsed, ValueKind};
use crate::input::too_many;
use crate::mesh::datacenter;
use crate::output::{FORMAT, table};
use crate::services::list::instance_table;

const PATH: &str = "/v1/query";
/// Exit code if an execution returns no instance.
const EXIT_NO_INSTANCES: u8 = 2;
/// Replacement for the token of a query if the caller cannot read it.
const HIDDEN_TOKEN: &str = "<hidden>";
const NOT_FOUND: &str = "No prepared query has this name or ID. `consul query list` shows them.";

/// The row of the group.
pub const COMMAND: Command = Command {
    name: "query",
    synopsis: "Manages and executes prepared queries",
    usage: "<subcommand> [options] [args]",
    about: "A prepared query is a stored service lookup. DNS answers it as NAME.query.consul.\n\n    \
            $ consul query create -name=near-web -service=web -near=_agent\n    \
            $ consul query execute near-web",
    flags: &[],
    shared: SharedFlags::None,
    run: Run::Group,
};

/// The row of `list`.
pub const LIST: Command = Command {
    name: "query list",
    synopsis: "Lists prepared queries",
    usage: "[options]",
    about: "Lists the prepared queries for which the token has query:read.",
    flags: &[FORMAT],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(list),
};

/// The row of `read`.
pub const READ: Command = Command {
    name: "query read",
    synopsis: "Shows the definition of a prepared query",
    usage: "[options] NAME_OR_ID",
    about: "Shows a prepared query. You can pass the JSON output to `consul query create` or \
            `consul query update`.",
    run: Run::Once(read),
    ..LIST
};

/// The row of `explain`.
pub const EXPLAIN: Command = Command {
    name: "query explain",
    synopsis: "Shows the prepared query that matches a name",
    about: "Shows the prepared query that matches a name. If the query is a template, its \
            variables are filled in.",
    run: Run::Once(explain),
    ..READ
};

const LIMIT: Flag = Flag::new("limit", ValueKind::Uint, "Maximum number of instances.");
const NEAR: Flag = Flag::new(
    "near",
    ValueKind::Text("node"),
    "Sort by round-trip time to the given node. Pass _agent for the agent's node.",
);

/// The row of `execute`.
pub const EXECUTE: Command = Command {
    name: "query execute",
    synopsis: "Lists the instances that a prepared query returns",
    about: "Executes a prepared query, including its failover. The exit code is 0 if it returns \
            instances, 2 if it returns none, and 1 if the command fails.",
    flags: &[FORMAT, LIMIT, NEAR],
    run: Run::Once(execute),
    ..READ
};

/// The row of `create`.
pub const CREATE: Command = Command {
    name: "query create",
    synopsis: "Creates a prepared query",
    usage: "[options] [FILE]",
    about: "Creates a prepared query from flags, or from a JSON or HCL file with the fields of the \
            HTTP API. If FILE is -, it reads stdin. Flags override the file. Query templates can \
            only be defined in a file.\n\n    \
            $ consul query create -name=db -service=postgres -tag=primary",
    flags: FLAGS,
    run: Run::Once(create),
    ..LIST
};

/// The row of `update`.
pub const UPDATE: Command = Command {
    name: "query update",
    synopsis: "Changes a prepared query",
    usage: "[options] NAME_OR_ID [FILE]",
    about: "Changes only the fields that you pass as flags; an empty value clears a field. If you \
            pass FILE, it replaces the whole definition. If the file has no name field, the query \
            keeps its name.\n\n    \
            $ consul query update db -failover-datacenter=dc2",
    run: Run::Once(update),
    ..CREATE
};

/// The row of `delete`.
pub const DELETE: Command = Command {
    name: "query delete",
    synopsis: "Deletes a prepared query",
    about: "Deletes a prepared query. The token needs query:write for the query's name.",
    flags: &[],
    run: Run::Once(delete),
    ..READ
};

/// Reads an object below [`PATH`], or `None` if it does not exist. Also returns whether ACLs hide a
/// part of it.
async fn get<T: DeserializeOwned>(
    client: &Client,
    below: &str,
    pairs: &[(&str, &str)],
    options: &QueryOptions,
) -> Result<(Option<T>, bool)> {
    let QueryResponse { rows, is_filtered, .. } = client.read(PATH, below, pairs, options).await?;
    Ok((rows.as_ref().map(model::protection::decode).transpose()?, is_filtered))
}

/// Returns the queries that the caller can read, and a line for stderr if ACLs may hide others.
async fn all(client: &Client, parsed: &Parsed) -> Result<(Vec<PreparedQuery>, String)> {
    let found = get(client, "", &[], &query_options(parsed)).await;
    let (queries, is_filtered) = found.context("Error listing prepared queries")?;
    let note = Visibility::of(client, parsed).await.note(is_filtered, "queries", "query:read");
    Ok((queries.unwrap_or_default(), note))
}

/// Returns the query with exactly this ID or name. A template does not match longer names.
async fn find(client: &Client, parsed: &Parsed, text: &str) -> Result<PreparedQuery> {
    // The list omits queries without a name, which anyone with their ID can read.
    if text.parse::<uuid::fmt::Hyphenated>().is_ok() {
        let found = get::<Vec<PreparedQuery>>(client, text, &[], &query_options(parsed)).await;
        let (found, _) = found.context("Error reading the prepared query")?;
        if let Some(query) = found.and_then(|mut found| found.pop()) {
            return Ok(query);
        }
    }
    let (queries, _) = all(client, parsed).await?;
    let found = queries.into_iter().find(|it| it.name.to_lowercase() == text.to_lowercase());
    found.with_context(|| format!("{NOT_FOUND} With ACLs, the token needs query:read."))
}

fn argument(parsed: &Parsed) -> Result<&str> {
    match parsed.args.as_slice() {
        [text] if !text.is_empty() => Ok(text),
        _ => Err(usage_error("Name exactly one query; `consul query list` shows them.")),
    }
}

fn list(parsed: &Parsed) -> Outcome {
    with_advice(parsed, async |client| {
        let (mut queries, note) = all(&client, parsed).await?;
        queries.sort_by(|one, other| one.name.cmp(&other.name));
        let row = |query: &PreparedQuery| {
            let kind = if query.is_template() { " (template)" } else { "" };
            vec![
                format!("{}{kind}", query.name),
                query.id.clone(),
                query.service.service.clone(),
                query.service.tags.as_deref().unwrap_or_default().join(","),
                failover(&query.service),
            ]
        };
        let report = if queries.is_empty() {
            Report { err: format!("No prepared queries found.\n{note}"), ..Report::default() }
        } else {
            let rows = Vec::from_iter(queries.iter().map(row));
            let header = ["Name", "ID", "Service", "Tags", "Failover"];
            Report { err: note, ..Report::line(table(&header, &rows)) }
        };
        report.or_json(parsed, &queries)
    })
}

fn read(parsed: &Parsed) -> Outcome {
    let text = argument(parsed)?;
    with_advice(parsed, async |client| {
        let query = find(&client, parsed, text).await?;
        Report::lines(describe(&query)).or_json(parsed, &query)
    })
}

fn explain(parsed: &Parsed) -> Outcome {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Explanation {
        query: PreparedQuery,
    }
    let below = format!("{}/explain", argument(parsed)?);
    with_advice(parsed, async |client| {
        let found = get(&client, &below, &[], &query_options(parsed)).await;
        let (found, _) = found.context("Error explaining the prepared query")?;
        let Explanation { query } = found.context(NOT_FOUND)?;
        Report::lines(describe(&query)).or_json(parsed, &query)
    })
}

fn execute(parsed: &Parsed) -> Outcome {
    let below = format!("{}/execute", argument(parsed)?);
    let limit = parsed.uint(LIMIT).unwrap_or_default().to_string();
    let near = parsed.text(NEAR).unwrap_or_default().to_owned();
    let options = QueryOptions { near, ..query_options(parsed) };
    with_advice(parsed, async |client| {
        let found = get(&client, &below, &[("limit", &limit)], &options).await;
        let (found, is_filtered) = found.context("Error executing the prepared query")?;
        let found: QueryExecution = found.context(NOT_FOUND)?;
        let visibility = Visibility::of(&client, parsed).await;
        let note = visibility.note(is_filtered, "instances", "service:read and node:read");
        let service = &found.service;
        let report = if found.nodes.is_empty() {
            let err = format!(
                "The query returns no instance of {service:?}. Compare `consul services list \
                 {service}` with its conditions.\n{note}"
            );
            Report { err, code: EXIT_NO_INSTANCES, ..Report::default() }
        } else {
            let origin = match (found.failovers, found.peer_name.as_str()) {
                (0, _) => String::new(),
                (_, "") => {
                    format!("The query failed over to the datacenter {}.\n", found.datacenter)
                }
                (_, peer) => format!("The query failed over to the peer {peer}.\n"),
            };
            Report { err: origin + &note, ..Report::line(instance_table(&found.nodes)) }
        };
        report.or_json(parsed, &found)
    })
}

fn create(parsed: &Parsed) -> Outcome {
    if parsed.args.len() > 1 {
        return Err(usage_error(too_many("at most 1", parsed.args.len())));
    }
    let query = defined(parsed, parsed.args.first(), PreparedQuery::default())?;
    if query.name.is_empty() && !query.is_template() && query.session.is_empty() {
        return Err(usage_error("The query needs a name: set -name and -service, or pass a file."));
    }
    with_advice(parsed, async |client| {
        let created = write(&client, parsed, Method::Post, &query).await;
        let created = created.context("Error creating the prepared query")?;
        let id = created["ID"].as_str().unwrap_or_default().to_owned();
        let query = PreparedQuery { id, ..query };
        Ok(Report::line(format!("Created prepared query: {}", title(&query))))
    })
}

fn update(parsed: &Parsed) -> Outcome {
    let (text, file) = match parsed.args.as_slice() {
        [text] if FLAGS.iter().any(|flag| parsed.value(*flag).is_some()) => (text, None),
        [text, file] => (text, Some(file)),
        _ => return Err(usage_error("Name one query, and give flags or a file with the change.")),
    };
    with_advice(parsed, async |client| {
        let query = defined(parsed, file, find(&client, parsed, text).await?)?;
        let updated = write(&client, parsed, Method::Put, &query).await;
        updated.context("Error updating the prepared query")?;
        Ok(Report::line(format!("Updated prepared query: {}", title(&query))))
    })
}

fn delete(parsed: &Parsed) -> Outcome {
    let text = argument(parsed)?;
    with_advice(parsed, async |client| {
        let query = find(&client, parsed, text).await?;
        let (below, pairs) = (["query", &query.id], datacenter(parsed));
        let deleted = client.write_document(Method::Delete, &below, &pairs, &Json::Null).await;
        deleted.context("Error deleting the prepared query")?;
        Ok(Report::line(format!("Deleted prepared query: {}", title(&query))))
    })
}

fn title(query: &PreparedQuery) -> String {
    format!("{} ({})", query.name, query.id)
}

/// Stores a query under its ID, or as a new one if it has none.
async fn write(
    client: &Client,
    parsed: &Parsed,
    method: Method,
    query: &PreparedQuery,
) -> Result<Json> {
    if query.service.service.is_empty() {
        bail!("it names no service: set -service, or Service.Service in the file");
    }
    if query.token.secret() == HIDDEN_TOKEN {
        bail!(
            "it has a token that only callers with acl:write can read. Use such a caller, or pass \
             a file that has the token"
        );
    }
    let below: &[&str] = if query.id.is_empty() { &["query"] } else { &["query", &query.id] };
    Ok(client.write_document(method, below, &datacenter(parsed), &to_value(query)).await?)
}
