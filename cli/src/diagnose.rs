//! `consul troubleshoot call`, `cluster` and `dns`, `services health` and `operator top`. The
//! crate `diagnostics` implements them, for `kubectl consul` too.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail};
use client::{Client, Method};
use diagnostics::call::CallQuery;
use diagnostics::command::{Api, Diagnostic};
use model::Timestamp;
use tokio::net::TcpStream;

use crate::command::{Command, DATACENTER, Outcome, Report, Run, STALE, SharedFlags, usage_error};
use crate::connect::with_agent;
use crate::flags::{Flag, Parsed, ValueKind};
use crate::input::too_many;
use crate::output::{FORMAT, format};

/// Timeout for a connection to an instance.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

const TYPE: Flag = Flag::new(
    "type",
    ValueKind::Text("A|AAAA|SRV"),
    "DNS record type: A, AAAA or SRV. By default, both IPv4 and IPv6 addresses are included.",
);
const LIMIT: Flag =
    Flag::new("limit", ValueKind::Uint, "Number of callers to show. Defaults to 10.");
const SORT: Flag = Flag::new(
    "sort",
    ValueKind::Text("requests|watches|rejections"),
    "Sort the callers by requests, watches or rejections. Defaults to the sum of requests per \
     second and watches.",
);
const METHOD: Flag =
    Flag::new("method", ValueKind::Text("method"), "HTTP method. Defaults to GET.");
const PATH: Flag = Flag::new(
    "path",
    ValueKind::Text("path"),
    "Request path, including any query string. Defaults to /.",
);
const PORT: Flag = Flag::new(
    "port",
    ValueKind::Text("port"),
    "Destination port, for a service on Kubernetes. Defaults to its main port.",
);
const HEADER: Flag = Flag::new(
    "header",
    ValueKind::Text("name:value"),
    "HTTP header for the call, as name:value. May be repeated.",
);

/// The row of `troubleshoot call`.
pub const CALL: Command = Command {
    name: "troubleshoot call",
    synopsis: "Explains whether a mesh call would succeed, and why",
    usage: "[options] SOURCE DESTINATION",
    about: "Traces a call from a service or gateway through its proxies, routes, subsets, \
            instances and intentions. The trace includes only what your token can read. The \
            command does not actually make the call. Without -method, -path and -header, it \
            considers all possible requests.\n\n    \
            $ consul troubleshoot call web api\n    \
            $ consul troubleshoot call web api -method POST -path /orders\n\n\
            The exit code is 0 if nothing blocks the call, 2 for warnings or an incomplete \
            result, 3 if calls fail, and 1 if the command fails.",
    flags: &[FORMAT, HEADER, METHOD, PATH, PORT],
    shared: SharedFlags::Http,
    run: Run::Once(call),
};

/// The row of `troubleshoot cluster`.
pub const CLUSTER: Command = Command {
    name: "troubleshoot cluster",
    synopsis: "Finds common cluster problems and suggests fixes",
    usage: "[options]",
    about: "Checks the quorum, disks, TCP and UDP ports, gossip keys, certificates, clocks, the \
            storage quota, versions and client agents. It also looks for lagging servers, failed \
            reloads and overload. It works without a leader, and needs operator:read.\n\n\
            The exit code is 0 if there are no problems, 2 for warnings or incomplete checks, 3 \
            for a critical problem, and 1 if the command fails.",
    flags: &[FORMAT],
    shared: SharedFlags::Http,
    run: Run::Once(cluster),
};

/// The row of `troubleshoot dns`.
pub const DNS: Command = Command {
    name: "troubleshoot dns",
    synopsis: "Explains why a DNS answer includes or omits each instance",
    usage: "[options] NAME",
    about: "Explains how this agent answers a DNS query for a service or DNS name. It only shows \
            the instances that your token can read.\n\n    \
            $ consul troubleshoot dns web\n    \
            $ consul troubleshoot dns v2.web.service.dc2.consul\n\n\
            The exit code is 0 if the answer has all requested instances, 2 if it lacks some, 3 if \
            it has none, and 1 if the command fails.",
    flags: &[FORMAT, TYPE],
    shared: SharedFlags::Http,
    run: Run::Once(dns),
};

/// The row of `services health`.
pub const HEALTH: Command = Command {
    name: "services health",
    synopsis: "Shows instances and their failing checks",
    usage: "[options] [NAME]",
    about: "Shows the health of services, as the web UI does. It takes into account checks, \
            sidecars, routes, and agents that cannot report their status. Problems are grouped by \
            cause. Without NAME, it lists the least healthy services; -format=json includes all \
            services and instances. The output can include hints about likely mistakes, which do \
            not affect the exit code. With NAME, the command also tries to open a TCP connection \
            to each instance whose address is not covered by a check.\n\n\
            The exit code is 0 if there are no problems, and 1 if the command fails. It is 2 if \
            some instances are failing or have an outdated or unknown status, and 3 if some or \
            all calls to a service cannot reach a healthy instance.",
    flags: &[FORMAT],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(health),
};

/// The row of `operator top`.
pub const TOP: Command = Command {
    name: "operator top",
    synopsis: "Shows the busiest callers",
    usage: "[options]",
    about: "Shows the tokens and addresses that cause the most load on the servers and on this agent, with their \
            endpoints, request rates, blocking queries and rejections (status 403 and 429). It needs \
            operator:read.\n\n\
            The exit code is 0 if all servers are included, 2 if some are missing, and 1 if the command fails.",
    flags: &[FORMAT, LIMIT, SORT],
    shared: SharedFlags::Http,
    run: Run::Once(top),
};

fn call(parsed: &Parsed) -> Outcome {
    let [source, destination, ..] = parsed.args.as_slice() else {
        return Err(usage_error("Missing SOURCE or DESTINATION argument"));
    };
    let port = parsed.text(PORT).map(str::parse).transpose();
    let query = CallQuery {
        port: port.map_err(|_| usage_error("-port must be a number up to 65535"))?,
        source: source.clone(),
        destination: destination.clone(),
        method: parsed.text(METHOD).unwrap_or_default().to_owned(),
        path: parsed.text(PATH).unwrap_or_default().to_owned(),
        headers: parsed.values(HEADER).map(str::to_owned).collect(),
    };
    run(parsed, 2, Diagnostic::Call(&query))
}

fn cluster(parsed: &Parsed) -> Outcome {
    run(parsed, 0, Diagnostic::Cluster)
}

fn dns(parsed: &Parsed) -> Outcome {
    let name = parsed.args.first().ok_or_else(|| usage_error("Missing NAME argument"))?;
    let record_type = parsed.text(TYPE).unwrap_or_default();
    run(parsed, 1, Diagnostic::Dns { name, record_type, now: now()? })
}

fn now() -> Result<Timestamp> {
    Ok(Timestamp::default().plus(SystemTime::now().duration_since(UNIX_EPOCH)?))
}

fn health(parsed: &Parsed) -> Outcome {
    let command = Diagnostic::Health {
        service: parsed.args.first().map_or("", String::as_str),
        datacenter: parsed.text(DATACENTER).unwrap_or_default(),
        stale: parsed.is_set(STALE),
        now: now()?,
    };
    run(parsed, 1, command)
}

fn top(parsed: &Parsed) -> Outcome {
    let sort = parsed.text(SORT).unwrap_or_default();
    run(parsed, 0, Diagnostic::Top { sort, limit: parsed.uint(LIMIT) })
}

/// HTTP API of an agent.
struct Agent(Client);

impl Api for Agent {
    type Error = anyhow::Error;

    async fn get(&self, target: &str) -> Result<Vec<u8>> {
        let response = self.0.send(Method::Get, target, Vec::new()).await?;
        // An application on this machine shares the limits of its address with this command.
        if response.status == 429 {
            bail!(
                "the agent refuses this command with status 429: {}\n\
                 To find the busy caller, run `consul operator top` on another agent, or search the log of \
                 this one for \"refused requests\".",
                response.text().trim_end()
            );
        }
        // The error of a lookup often only says that the servers have not responded.
        if response.status == 500 && target.starts_with("/v1/agent/dns/") {
            bail!(
                "the lookup has failed: {}\nTo find out why, run `consul troubleshoot cluster` on this agent.",
                response.text().trim_end()
            );
        }
        Ok(response.ok()?.body.into())
    }

    async fn connection_errors(&self, addresses: &[SocketAddr]) -> Vec<Option<String>> {
        let attempts = addresses.iter().map(async |address| {
            match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
                Ok(result) => result.err().map(|error| error.kind().to_string()),
                Err(_) => Some(format!("no answer within {CONNECT_TIMEOUT:?}")),
            }
        });
        futures::future::join_all(attempts).await
    }
}

fn run(parsed: &Parsed, arguments_max: usize, command: Diagnostic<'_>) -> Outcome {
    if parsed.args.len() > arguments_max {
        bail!(too_many(&arguments_max.to_string(), parsed.args.len()));
    }
    let format = format(parsed)?;
    with_agent(parsed, async |client| {
        let output = command.run(&Agent(client), format).await.context("Error")?;
        Ok(Report {
            out: output.text.into_bytes(),
            code: output.status.exit_code(),
            ..Report::default()
        })
    })
}
