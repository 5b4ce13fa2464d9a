//! Applications with shared registrations, and the real runners of their checks. Only the probes are
//! simulated.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use local::cluster_runner::{self, Exchange};
use model::agentless::{
    Job, JobResult, NetworkProbe, Origin, ProbeKind, ProbedCheck, Reply, Request, SharedChange,
    SharedRegistration, node_for,
};
use model::{CheckDefinition, HealthCheck, Nanos, NodeService, Status};
use server::request::{Action, Cluster, ErrorKind, RequestError, Response};
use server_runtime::schedule::Schedule;
use server_runtime::server::Server;
use tokio::time::{Instant, sleep, timeout};

use super::world::{self, CLIENTS};
use super::{probes, truth};

/// TTL of the checks with heartbeats.
const TTL: Duration = Duration::from_secs(10);
/// Interval of heartbeats and probes, and the timeout of both.
const INTERVAL: Duration = Duration::from_secs(2);
/// Time after which a failed instance is removed.
pub const REMOVAL: Duration = Duration::from_secs(60);
/// Time in which the end of an application must be noticed.
pub const NOTICE: Duration = Duration::from_secs(20);

/// Application with one instance and one check.
#[derive(Clone, Copy, Debug)]
struct Application {
    number: usize,
    sends_heartbeats: bool,
    /// True if it stops at [`stop_some`].
    stops: bool,
}

thread_local! {
    /// Servers that reach no application.
    static BLIND: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
    static HAS_NO_FAULTS: Cell<bool> = const { Cell::new(true) };
    static HAVE_STOPPED: Cell<bool> = const { Cell::new(false) };
}

fn all() -> impl Iterator<Item = Application> {
    (0..12).map(|number| Application {
        number,
        sends_heartbeats: number < 4,
        stops: number % 4 == 0,
    })
}

fn violate(text: String) {
    world::with(|world| world.record_violation(text));
}

/// Returns the state with which a server schedules checks.
pub fn schedule(node: &str, shares_services: bool) -> Schedule {
    let settings = agentless::Settings {
        shares_services,
        deregister_after: REMOVAL,
        output_bytes_max: 100,
        ..agentless::Settings::default()
    };
    Schedule::new(node.into(), settings)
}

/// Runs the probes that the leader assigns to a server.
pub async fn run_checks(server: usize, node: String, local: Arc<Server>) {
    let exchange: Exchange = Box::new(move |report| {
        let local = Arc::clone(&local);
        Box::pin(async move { local.report_checks(report).await })
    });
    let execute = move |job: Job| async move {
        let is_blind = BLIND.with_borrow(|blind| blind.contains(&server));
        let responds = all().any(|it| it.target() == job.probe.target && it.runs()) && !is_blind;
        // A packet is refused or lost.
        let took_ms = if responds || rand::random() { 1 } else { job.timeout_ms };
        sleep(Duration::from_millis(took_ms)).await;
        let status = Some(if responds { Status::Passing } else { Status::Critical });
        JobResult { id: job.id, status, output: String::new(), took_ms }
    };
    cluster_runner::run_with(node.as_str().into(), false, exchange, execute).await;
}

impl Application {
    fn address(self) -> String {
        format!("10.1.0.{}", self.number + 1)
    }

    fn target(self) -> String {
        format!("{}:80", self.address())
    }

    fn runs(self) -> bool {
        !(self.stops && HAVE_STOPPED.get())
    }

    /// Returns its registration. All replicas have the same IDs, as with Spring Cloud.
    fn registration(self) -> SharedChange {
        let nanos = |time: Duration| Nanos(time.as_nanos() as i64);
        let (mut definition, mut probe) = (CheckDefinition::default(), None);
        if self.sends_heartbeats {
            definition.ttl = nanos(TTL);
        } else {
            (definition.interval, definition.timeout) = (nanos(INTERVAL), nanos(INTERVAL));
            let (kind, target) = (ProbeKind::Tcp, self.target());
            probe = Some(NetworkProbe { kind, target, ..NetworkProbe::default() });
        }
        let check = HealthCheck {
            check_id: "alive".into(),
            name: "alive".into(),
            status: Status::Passing.into(),
            definition: definition.into(),
            ..HealthCheck::default()
        };
        let (id, service, address) = ("web".into(), "web".into(), self.address());
        SharedChange::Register(Box::new(SharedRegistration {
            service: NodeService { id, service, address, ..NodeService::default() },
            checks: vec![ProbedCheck { check, probe }],
            ..SharedRegistration::default()
        }))
    }

    /// Sends a change through any client agent. Returns whether the instance is known.
    async fn send(self, change: SharedChange) -> Result<bool, RequestError> {
        let origin = Origin { caller: self.address(), ..Origin::default() };
        let action = Action::Cluster(Cluster::Agentless(Box::new(Request::Change(origin, change))));
        let agent = probes::client_agent(rand::random_range(0..probes::client_agents().count()));
        let response = timeout(INTERVAL, probes::call(&agent, action)).await;
        let response = response.map_err(|_| RequestError::no_leader())?.inspect_err(|error| {
            if error.kind == ErrorKind::BadRequest || HAS_NO_FAULTS.get() {
                violate(format!("{self:?} was refused: {error}"));
            }
        })?;
        Ok(matches!(response, Response::Agentless(reply) if matches!(*reply, Reply::Done)))
    }

    async fn run(self) {
        while self.send(self.registration()).await != Ok(true) {
            sleep(INTERVAL / 10).await;
        }
        while self.sends_heartbeats && self.runs() {
            let (id, output, start) = ("alive".into(), String::new(), Instant::now());
            match self.send(SharedChange::Heartbeat { id, status: Status::Passing, output }).await {
                Ok(true) if self.status() != Some(Status::Passing) => {
                    violate(format!("{self:?} is not passing after a heartbeat"));
                }
                Ok(false) => violate(format!("a heartbeat of {self:?} found no check")),
                // A heartbeat can fail while there is no leader.
                Ok(true) | Err(_) => {}
            }
            tokio::time::sleep_until(start + INTERVAL).await;
        }
    }

    /// Returns the status in the newest state; `None` if the instance is not there.
    fn status(self) -> Option<Status> {
        truth::newest_state().check(&node_for(&self.address()), "alive")?.status.known()
    }
}

/// Starts the applications, and waits until they are registered.
pub fn start() {
    world::on_machine(CLIENTS, || all().for_each(|it| drop(tokio::spawn(it.run()))));
    world::run_for(TTL);
    HAS_NO_FAULTS.set(false);
    require_status(Some(Status::Passing));
}

/// Cuts servers off from all applications.
pub fn blind(servers: &[usize]) {
    BLIND.set(servers.to_vec());
}

/// Stops a part of the applications.
pub fn stop_some() {
    HAVE_STOPPED.set(true);
}

/// Checks that all running applications that are probed are healthy. Heartbeats may have failed.
pub fn require_probed_healthy() {
    let is_wrong = |it: &Application| {
        !it.sends_heartbeats && it.runs() && it.status() != Some(Status::Passing)
    };
    all().filter(is_wrong).for_each(|it| violate(format!("{it:?} runs, but is {:?}", it.status())));
}

/// Checks that all running applications are healthy, and that the others have this status.
pub fn require_status(of_stopped: Option<Status>) {
    for it in all() {
        let (found, wanted) =
            (it.status(), if it.runs() { Some(Status::Passing) } else { of_stopped });
        if found != wanted {
            violate(format!("{it:?} is {found:?} instead of {wanted:?}"));
        }
    }
}
