//! `consul watch`.

use anyhow::{Context as _, Result, bail};
use local::watch::{Change, Follower, Watch, handler, parse, run};
use serde_json::{Map, Value};
use tokio::signal::unix::{SignalKind, signal};

use super::command::{Command, DATACENTER, Outcome, Report, Run, STALE, SharedFlags, usage_error};
use super::connect::with_agent;
use super::flags::{Flag, Parsed, ValueKind};
use super::guard::{Ending, Guarded, failure_of};
use super::output::{FORMAT_OF_JSON, is_json};

const FILTER: Flag = Flag::new(
    "filter",
    ValueKind::Text("string"),
    "Include only results that match this filter expression.",
);
const KEY: Flag = Flag::new("key", ValueKind::Text("string"), "Key to watch. Used with -type=key.");
const NAME: Flag = Flag::new(
    "name",
    ValueKind::Text("string"),
    "Name of the events to watch. Used with -type=event.",
);
const PASSINGONLY: Flag = Flag::new(
    "passingonly",
    ValueKind::Text("[true|false]"),
    "Include only instances whose checks are passing. Used with -type=service.",
);
const PREFIX: Flag = Flag::new(
    "prefix",
    ValueKind::Text("string"),
    "Key prefix to watch. Used with -type=keyprefix.",
);
const SERVICE: Flag = Flag::new(
    "service",
    ValueKind::Text("string"),
    "Service to watch. Used with -type=service or -type=checks.",
);
const SHELL: Flag = Flag::new("shell", ValueKind::Bool, "Run the child in a shell (default).");
const STATE: Flag = Flag::new(
    "state",
    ValueKind::Text("string"),
    "Include only checks in the given state, such as critical. Used with -type=checks.",
);
const TAG: Flag = Flag::new(
    "tag",
    ValueKind::Text("value"),
    "Include only instances with the given tag. Used with -type=service. May be repeated.",
);
const TYPE: Flag = Flag::new(
    "type",
    ValueKind::Text("string"),
    "Type of watch: key, keyprefix, services, nodes, service, checks or event.",
);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "watch",
    synopsis: "Runs a command whenever a query result changes",
    usage: "[options] [child...]",
    about: "Watches a query and runs a child process for each change, with the new result as JSON on stdin and \
            its index in CONSUL_INDEX. Without a child process, it prints the result once.",
    flags: &[
        FILTER,
        FORMAT_OF_JSON,
        KEY,
        NAME,
        PASSINGONLY,
        PREFIX,
        SERVICE,
        SHELL,
        STATE,
        TAG,
        TYPE,
    ],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    is_json(parsed)?;
    let watch = watch_of(parsed)?;
    let with_shell = parsed.text(SHELL).and_then(config::parse_bool) != Some(false);
    let child = match parsed.args.as_slice() {
        [] => None,
        args if with_shell => Some(handler::shell(&args.join(" "))),
        args => Some(args.to_vec()),
    };
    with_agent(parsed, async |client| {
        let asked = client.agent_self().await;
        asked.context("Error querying Consul agent")?;
        let listen = |kind| signal(kind).context("Error listening for signals");
        let mut follower = Follower::new(watch, client.clone());
        let mut failures = 0;
        let mut running = None;
        let follow = async {
            loop {
                let change = match follower.next().await {
                    Ok(change) => change,
                    Err(error) => {
                        failures += 1;
                        eprintln!("Watch errored: {error}");
                        run::pause(&client, run::backoff(failures)).await;
                        continue;
                    }
                };
                failures = 0;
                match &child {
                    None => return printed(&change),
                    Some(child) => run_handler(child, &change, &mut running).await?,
                }
            }
        };
        if child.is_none() {
            return follow.await;
        }
        let mut interrupt = listen(SignalKind::interrupt())?;
        let mut terminate = listen(SignalKind::terminate())?;
        tokio::select! {
            outcome = follow => return outcome,
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        if let Some(handler) = &mut running
            && let Ending::Failed(cause) = handler.end().await
        {
            bail!("Error stopping handler: {cause}");
        }
        Ok(Report::silent())
    })
}

fn watch_of(parsed: &Parsed) -> Result<Watch> {
    let kind = parsed.value(TYPE).unwrap_or_default();
    if kind.is_empty() {
        return Err(usage_error("Watch type must be specified"));
    }
    let mut parameters: Map<String, Value> = Map::new();
    for flag in [TYPE, KEY, PREFIX, SERVICE, STATE, NAME, DATACENTER, FILTER] {
        if let Some(text) = parsed.text(flag) {
            parameters.insert(flag.name.to_owned(), text.into());
        }
    }
    let tags: Vec<Value> = parsed.values(TAG).map(Value::from).collect();
    if !tags.is_empty() {
        parameters.insert("tag".to_owned(), Value::Array(tags));
    }
    if parsed.is_set(STALE) {
        parameters.insert("stale".to_owned(), true.into());
    }
    if let Some(text) = parsed.value(PASSINGONLY).filter(|text| !text.is_empty()) {
        let value = config::parse_bool(text).with_context(|| {
            format!("Failed to parse passingonly flag: {text:?} is not true or false")
        })?;
        parameters.insert("passingonly".to_owned(), value.into());
    }
    if matches!(kind, "connect_roots" | "connect_leaf" | "agent_service") {
        bail!("Type {kind} is not supported in the CLI tool");
    }
    let watch = parse(&mut parameters).map_err(anyhow::Error::msg)?;
    // Flags of other types are a mistake.
    let left: Vec<&str> = parameters.keys().map(String::as_str).collect();
    if !left.is_empty() {
        bail!("Invalid parameters: [{}]", left.join(" "));
    }
    Ok(watch)
}

fn printed(change: &Change) -> Outcome {
    let mut bytes = Vec::new();
    let value: Value = serde_json::from_slice(&change.body)?;
    let indented = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    let written = serde::Serialize::serialize(
        &value,
        &mut serde_json::Serializer::with_formatter(&mut bytes, indented),
    );
    written.context("Error encoding output")?;
    bytes.push(b'\n');
    Ok(Report { out: bytes, ..Report::default() })
}

async fn run_handler(
    child: &[String],
    change: &Change,
    running: &mut Option<Guarded>,
) -> Result<()> {
    let failed = "Error executing handler";
    let started = Guarded::start(child, None, |command| handler::prepare(command, change.index));
    let program = running.insert(started.await.context(failed)?);
    handler::feed(&mut program.guard, change.body.clone());
    let failure = match program.wait().await {
        Ending::Exited(status) => failure_of(status),
        Ending::NotStarted(cause) | Ending::Failed(cause) => Some(cause),
        Ending::Expired => None,
    };
    *running = None;
    failure.map_or(Ok(()), |failure| bail!("{failed}: {failure}"))
}
