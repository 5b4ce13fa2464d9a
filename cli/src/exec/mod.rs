//! `consul exec`: runs a command on other agents with Consul's protocol. A session holds a key with
//! the command, an event notifies the agents, and they write their output to other keys.

mod results;

use std::io::Read as _;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use client::{Client, Condition, EventToFire, PutOptions, QueryOptions, SessionRequest};
use filter::pattern;
use local::remote_exec::EVENT_NAME;
use model::{Key, NodeName, SessionBehavior, SessionId, parse_duration};
use serde_json::{Map, Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use super::command::{Command, DATACENTER, Outcome, Report, Run, SharedFlags, usage_error};
use super::connect::with_agent;
use super::flags::{Flag, Parsed, ValueKind};

/// TTL of the session, which is renewed.
const SESSION_TTL: &str = "15s";
/// Time between renewals.
const RENEW_INTERVAL: Duration = Duration::from_secs(7);
/// Quiet time that ends the command.
const WAIT_DEFAULT: Duration = Duration::from_secs(2);
/// Time for the command to reach all servers.
const REPLICATION_WAIT_DEFAULT: Duration = Duration::from_millis(200);
/// Default prefix of the keys.
const PREFIX_DEFAULT: &str = "_rexec";

const NODE: Flag = Flag::new(
    "node",
    ValueKind::Text("string"),
    "Select only nodes whose name matches this regular expression.",
);
const PREFIX: Flag = Flag::new(
    "prefix",
    ValueKind::Text("string"),
    "KV prefix under which the job and its output are stored. Defaults to _rexec.",
);
const SERVICE: Flag = Flag::new(
    "service",
    ValueKind::Text("string"),
    "Select only nodes with a service whose name matches this regular expression.",
);
const SHELL: Flag = Flag::new("shell", ValueKind::Bool, "Run the command in a shell (default).");
const TAG: Flag = Flag::new(
    "tag",
    ValueKind::Text("string"),
    "Select only nodes where the service has a tag that matches this regular expression. Requires \
     -service.",
);
const VERBOSE: Flag = Flag::new("verbose", ValueKind::Bool, "Show more details.");
const WAIT: Flag = Flag::new(
    "wait",
    ValueKind::Text("duration"),
    "Stop waiting after this long without a response. Defaults to 2s.",
);
const WAIT_REPL: Flag = Flag::new(
    "wait-repl",
    ValueKind::Text("duration"),
    "Time to wait for the job to replicate before notifying the agents. Defaults to 200ms.",
);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "exec",
    synopsis: "Executes a command on Consul nodes",
    usage: "[options] [-|command...]",
    about: "Runs a command on all agents that match -node, -service and -tag, and prints the \
            output. Pass - as the command to read a script from stdin. An agent runs the command \
            only if its configuration sets disable_remote_exec = false. The exit status is 2 if \
            the command failed on any agent, or if no agent ran it.",
    flags: &[NODE, PREFIX, SERVICE, SHELL, TAG, VERBOSE, WAIT, WAIT_REPL],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

/// The words of the command line, understood.
pub(super) struct Job {
    /// Specification for the agents, in JSON.
    spec: Value,
    event: EventToFire,
    prefix: String,
    wait: Duration,
    replication_wait: Duration,
    datacenter: String,
    is_verbose: bool,
}

impl Job {
    fn read(parsed: &Parsed) -> Result<Self> {
        let text = |flag| parsed.value(flag).unwrap_or_default().to_owned();
        let time = |flag: Flag, default: Duration| match parsed.value(flag) {
            None => Ok(default),
            Some(value) => parse_duration(value).map_err(|_| {
                usage_error(format!("invalid value {value:?} for flag -{flag}: parse error"))
            }),
        };
        let wait = time(WAIT, WAIT_DEFAULT)?;
        let replication_wait = time(WAIT_REPL, REPLICATION_WAIT_DEFAULT)?;
        let spec = spec(parsed, wait)?;
        let event = EventToFire {
            name: EVENT_NAME.to_owned(),
            payload: Vec::new(),
            node: text(NODE),
            service: text(SERVICE),
            tag: text(TAG),
        };
        if !event.tag.is_empty() && event.service.is_empty() {
            bail!("Cannot provide tag filter without service filter.");
        }
        for (which, filter) in
            [("node", &event.node), ("service", &event.service), ("tag", &event.tag)]
        {
            pattern::compile(filter)
                .with_context(|| format!("Failed to compile {which} filter regexp"))?;
        }
        Ok(Self {
            spec,
            event,
            prefix: parsed.value(PREFIX).unwrap_or(PREFIX_DEFAULT).trim_matches('/').to_owned(),
            wait,
            replication_wait,
            datacenter: text(DATACENTER),
            is_verbose: parsed.is_set(VERBOSE),
        })
    }

    /// Returns the prefix of all keys of a session.
    fn dir(&self, session: &SessionId) -> String {
        if self.prefix.is_empty() {
            format!("{session}/")
        } else {
            format!("{}/{session}/", self.prefix)
        }
    }

    fn print_verbose(&self, text: &str) {
        if self.is_verbose {
            println!("{}", model::printable::line(text));
        }
    }
}

/// Builds the job: a shell command, plain arguments or a script. The wait time sets the heartbeat
/// interval of the agents.
fn spec(parsed: &Parsed, wait: Duration) -> Result<Value> {
    let mut spec = Map::new();
    match parsed.args.as_slice() {
        [] => return Err(usage_error("Must specify a command to execute")),
        [word] if word == "-" => {
            let mut script = Vec::new();
            let read = std::io::stdin().lock().read_to_end(&mut script);
            read.context("Failed to read stdin")?;
            let text = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, script);
            spec.insert("Script".to_owned(), json!(text));
        }
        words if parsed.value(SHELL).is_some() && !parsed.is_set(SHELL) => {
            spec.insert("Args".to_owned(), json!(words));
        }
        words => {
            spec.insert("Command".to_owned(), json!(words.join(" ")));
        }
    }
    spec.insert("Wait".to_owned(), json!(u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX)));
    Ok(Value::Object(spec))
}

fn run(parsed: &Parsed) -> Outcome {
    let job = Job::read(parsed)?;
    with_agent(parsed, async |client| execute(&job, &client).await)
}

async fn execute(job: &Job, client: &Client) -> Outcome {
    let facts = client.agent_info().await;
    let facts = facts.context("Error querying Consul agent")?;

    let session =
        begin(job, client, &facts.config.datacenter).await.context("Failed to create session")?;
    job.print_verbose(&format!("Created remote execution session: {session}"));
    let mut interrupted = signal(SignalKind::interrupt())?;
    let mut terminated = signal(SignalKind::terminate())?;
    let outcome = tokio::select! {
        outcome = with_session(job, client, &session) => outcome,
        () = keep_alive(client, &session, &job.datacenter) => Err(anyhow!("Lost the session of the execution")),
        _ = interrupted.recv() => Err(anyhow!("Interrupted")),
        _ = terminated.recv() => Err(anyhow!("Interrupted")),
    };
    // If this fails, the keys are deleted when the session expires.
    let _ = client.session_destroy(&session, &job.datacenter).await;
    let _ = client
        .kv_delete_tree(&Key::from(job.dir(&session).trim_end_matches('/')), &job.datacenter)
        .await;
    outcome
}

/// Renews the session for as long as it can be renewed.
async fn keep_alive(client: &Client, session: &SessionId, datacenter: &str) {
    loop {
        sleep(RENEW_INTERVAL).await;
        if matches!(client.session_renew(session, datacenter).await, Ok(None)) {
            return;
        }
    }
}

/// Creates a session on the agent's node, or on the node of a server for a remote datacenter.
async fn begin(job: &Job, client: &Client, own: &str) -> Result<SessionId> {
    let mut request = SessionRequest {
        name: "Remote Exec".to_owned(),
        ttl: SESSION_TTL.to_owned(),
        behavior: SessionBehavior::Delete,
        ..SessionRequest::default()
    };
    if !job.datacenter.is_empty() && job.datacenter != own {
        let options =
            QueryOptions { datacenter: job.datacenter.clone(), ..QueryOptions::default() };
        let found = client.health_service("consul", None, true, &options).await;
        let found = found.context("Failed to find Consul server in remote datacenter")?;
        let Some(server) = found.rows.first() else {
            bail!("Failed to find Consul server in remote datacenter");
        };
        request.node = NodeName::new(server.node.node.as_str());
        request.name = format!("Remote Exec via {own}");
    }
    Ok(client.session_create(&request, &job.datacenter).await?)
}

async fn with_session(job: &Job, client: &Client, session: &SessionId) -> Outcome {
    let key = Key::from(format!("{}job", job.dir(session)).as_str());
    let options = PutOptions {
        condition: Condition::Acquire(session.clone()),
        datacenter: job.datacenter.clone(),
        ..PutOptions::default()
    };
    let failed = "Failed to create job file";
    if !client.kv_put(&key, job.spec.to_string(), &options).await.context(failed)? {
        bail!("{failed}: the key is locked");
    }
    job.print_verbose("Uploaded remote execution spec");
    sleep(job.replication_wait).await;
    let payload = json!({"Prefix": job.prefix, "Session": session}).to_string().into_bytes();
    let event = EventToFire { payload, ..job.event.clone() };
    let fired = client.fire_event(&event, &job.datacenter).await;
    let id = fired.context("Failed to fire event")?;
    job.print_verbose(&format!("Fired remote execution event: {id}"));
    let code = results::follow(job, client, &job.dir(session)).await?;
    Ok(Report { code, ..Report::default() })
}
