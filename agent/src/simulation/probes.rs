//! Requests that must succeed while faults last, on servers and on client agents with their real
//! server selection.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use backend::Backend;
use model::{Key, KvChange};
use rpc::directory::Directory;
use rpc::router::Router;
use rpc::views::Views;
use server::request::{
    Action, Consistency, ErrorKind, Query, ReadOptions, Request, RequestError, Response, Write,
};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::world::{self, CLIENTS};
use super::{servers, truth};

/// Number of client agents.
const AGENTS: usize = 4;
/// Timeout of a probe.
pub const TIMEOUT: Duration = Duration::from_secs(5);
/// Default of `dns_config.max_stale`, in milliseconds.
const DNS_MAX_STALE_MS: u64 = 87_600 * 3_600_000;

thread_local! {
    /// Client agents, each with the index that its watch has seen.
    static CLIENT_AGENTS: RefCell<Vec<(Backend, watch::Receiver<u64>)>> = const { RefCell::new(Vec::new()) };
    static UNFINISHED: Cell<usize> = const { Cell::new(0) };
}

/// Agent that sends a probe.
#[derive(Clone, Copy, Debug)]
pub enum Agent {
    Server(usize),
    Client(usize),
}

/// Requests with a required result.
#[derive(Clone, Copy, Debug)]
pub enum Probe {
    WriteAndRead,
    /// A stale watch sees the last write. The watch of a client agent has run since before the
    /// faults.
    Watch,
    /// A stale read succeeds with the settings of DNS.
    StaleRead,
    /// A read with `max_stale=1s` finds no leader.
    NoRecentRead,
}

/// Returns all client agents.
pub fn client_agents() -> impl Iterator<Item = Agent> {
    (0..AGENTS).map(Agent::Client)
}

/// Returns a client agent that has started.
pub fn client_agent(number: usize) -> Backend {
    CLIENT_AGENTS.with_borrow(|all| all[number].0.clone())
}

/// Starts the client agents on the machine of the clients.
pub fn start_agents() {
    world::on_machine(CLIENTS, || {
        let directory = Directory::new(servers::pool(), None);
        for _ in 0..AGENTS {
            let router = Router::new("dc1", servers::pool(), directory.clone());
            let agent = Backend::new(Arc::new(Views::new(router, None)));
            let seen = start_watch(agent.clone());
            CLIENT_AGENTS.with_borrow_mut(|agents| agents.push((agent, seen)));
        }
        servers::gossip_to_clients(directory);
    });
}

fn stale(max_stale_ms: u64) -> ReadOptions {
    ReadOptions {
        consistency: Consistency::Stale,
        max_stale_ms: Some(max_stale_ms),
        ..ReadOptions::default()
    }
}

fn start_watch(agent: Backend) -> watch::Receiver<u64> {
    let (sender, seen) = watch::channel(0);
    tokio::spawn(async move {
        while !sender.is_closed() {
            let options = ReadOptions { min_index: *sender.borrow(), ..stale(DNS_MAX_STALE_MS) };
            if let Ok(index) = read(&agent, options).await {
                sender.send_replace(index);
            }
            sleep(Duration::from_millis(100)).await;
        }
    });
    seen
}

/// Sends a request through an agent.
pub async fn call(agent: &Backend, action: Action) -> Result<Response, RequestError> {
    agent.call(Request { datacenter: String::new(), token: model::Token::default(), action }).await
}

/// Returns the index of the key of the probes.
async fn read(agent: &Backend, options: ReadOptions) -> Result<u64, RequestError> {
    match call(agent, Action::Read(options, Query::KvGet { key: Key::from("probe"), times: false }))
        .await?
    {
        Response::Read(meta, _) => Ok(meta.index),
        other => panic!("unexpected response to a read: {other:?}"),
    }
}

async fn run(probe: Probe, agent: Agent) -> anyhow::Result<()> {
    let (backend, seen) = match agent {
        Agent::Client(number) => {
            CLIENT_AGENTS.with_borrow(|all| (all[number].0.clone(), Some(all[number].1.clone())))
        }
        Agent::Server(server) => {
            let service = world::with(|world| world.service(server));
            (Backend::new(service.ok_or_else(|| anyhow::anyhow!("it has not started"))?.0), None)
        }
    };
    let consistent = ReadOptions { consistency: Consistency::Consistent, ..ReadOptions::default() };
    match probe {
        Probe::WriteAndRead => {
            let before = read(&backend, consistent).await?;
            // A client agent notices a wrong MTU by its blocked connection, which is not simulated.
            let size = if matches!(agent, Agent::Server(_)) { world::MTU } else { 0 };
            let flags = rand::random();
            let value = model::Blob::new(vec![0; size]);
            let change = KvChange { key: "probe".into(), flags, value, ..KvChange::default() };
            call(&backend, Action::Write(Write::Kv(change))).await?;
            anyhow::ensure!(
                read(&backend, ReadOptions::default()).await? > before,
                "the write is missing"
            );
        }
        Probe::Watch => {
            let last = read(&backend, consistent).await?;
            seen.unwrap_or_else(|| start_watch(backend)).wait_for(|index| *index >= last).await?;
        }
        Probe::StaleRead => drop(read(&backend, stale(DNS_MAX_STALE_MS)).await?),
        Probe::NoRecentRead => {
            let result = read(&backend, stale(1000)).await.map_err(|error| error.kind);
            anyhow::ensure!(result == Err(ErrorKind::NoLeader), "the result is {result:?}");
        }
    }
    Ok(())
}

/// Runs a probe on agents at the same time, and records each failure. `slowness` multiplies its
/// timeout.
pub fn require(probe: Probe, agents: impl Iterator<Item = Agent>, slowness: u32) {
    let agents: Vec<Agent> = agents.collect();
    UNFINISHED.set(agents.len());
    for agent in agents {
        let machine = if let Agent::Server(server) = agent { server } else { CLIENTS };
        let task = async move {
            let result = timeout(TIMEOUT * slowness, Box::pin(run(probe, agent))).await;
            if let Err(error) = result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                world::with(|world| {
                    world.record_violation(format!("{probe:?} failed on {agent:?}: {error}"));
                });
            }
            UNFINISHED.set(UNFINISHED.get() - 1);
        };
        world::on_machine(machine, || drop(tokio::spawn(task)));
    }
    let has_ended = (0..=TIMEOUT.as_secs() * u64::from(slowness)).any(|_| {
        truth::check_for(Duration::from_secs(1));
        UNFINISHED.get() == 0
    });
    assert!(has_ended, "a server stopped during {probe:?}");
}
