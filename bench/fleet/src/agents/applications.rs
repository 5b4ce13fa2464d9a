//! Applications of one agent. They cause its load, and check each response.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Error;
use backend::retry::with_jitter;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::{Instant, interval_at, sleep};

use super::interface::{Agent, Reply, SESSION_TTL, Watch, lock_key};
use crate::control::Incidents;
use crate::layout::{INITIAL_TAG, Service, UPDATED_TAG, holds_lock};

/// Time between two lookups of an agent. Each name is used before its view expires.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(25);
/// First delay after an error. The renewal of a session always uses it, as Consul's Go client does.
const RETRY_FIRST: Duration = Duration::from_secs(1);
/// Maximum delay after errors.
const RETRY_MAX: Duration = Duration::from_secs(10);
/// Number of agents in the fleet whose applications start at the same time.
const STARTING_MAX: usize = 128;

/// State that the applications of a worker share.
pub struct Shared {
    incidents: Mutex<Incidents>,
    starting: Semaphore,
}

impl Shared {
    /// Creates the state of one of `workers` workers.
    pub fn new(workers: usize) -> Self {
        Self {
            incidents: Mutex::default(),
            starting: Semaphore::new(STARTING_MAX.div_ceil(workers)),
        }
    }

    /// Returns the incidents since the previous call.
    pub fn take_incidents(&self) -> Incidents {
        std::mem::take(&mut self.incidents.lock())
    }

    fn note_error(&self, request: &str, error: &Error) {
        // Without numbers, the errors of all agents and servers have the same texts.
        let text = format!("{request}: {error}").replace(|it: char| it.is_ascii_digit(), "");
        *self.incidents.lock().errors.entry(text).or_default() += 1;
    }

    fn note_result(&self, is_complete: bool) {
        self.incidents.lock().incomplete_results += u64::from(!is_complete);
    }
}

/// Latest responses to the applications.
#[derive(Default)]
struct Observed {
    /// Flags of the watched key.
    generation: u64,
    /// True if the watched service has all of its instances.
    is_complete: bool,
    /// True if it has instances that the rollout has yet to update.
    has_old_instances: bool,
    /// Generation during which the rollout started.
    rollout: Option<u64>,
    has_lock: bool,
}

impl Observed {
    fn has_rollout_ended(&self) -> bool {
        self.rollout.is_some_and(|generation| generation < self.generation)
    }
}

/// Applications of one agent.
pub struct Applications {
    /// Number of the agent.
    pub number: usize,
    agent: Box<dyn Agent>,
    shared: Arc<Shared>,
    observed: Mutex<Observed>,
}

impl Applications {
    /// Registers the services in the background.
    pub fn register(number: usize, agent: Box<dyn Agent>, shared: Arc<Shared>) -> Arc<Self> {
        let applications = Arc::new(Self { number, agent, shared, observed: Mutex::default() });
        for service in Service::on_agent(number) {
            tokio::spawn(applications.clone().register_after(Duration::ZERO, service, INITIAL_TAG));
        }
        applications
    }

    /// Updates the instance in the rollout, if any, at a random point of `time`.
    pub fn roll_out(self: &Arc<Self>, time: Duration) {
        let mut observed = self.observed.lock();
        observed.rollout = Some(observed.generation);
        for service in Service::on_agent(self.number).into_iter().filter(|it| it.is_in_rollout()) {
            let delay = time.mul_f64(rand::random());
            tokio::spawn(self.clone().register_after(delay, service, UPDATED_TAG));
        }
    }

    async fn register_after(self: Arc<Self>, delay: Duration, service: Service, tag: &str) {
        sleep(delay).await;
        self.retry("register", RETRY_MAX, || self.agent.register(service.registration(tag))).await;
    }

    /// Returns whether all applications work, and have seen the latest changes.
    pub fn is_current(&self, generation: u64) -> bool {
        let observed = self.observed.lock();
        observed.generation == generation
            && observed.is_complete
            && !(observed.rollout.is_some() && observed.has_old_instances)
            && observed.has_lock == holds_lock(self.number)
    }

    /// Resolves all names, and then runs the watches, the lock and further lookups. Never returns.
    pub async fn run(self: Arc<Self>, watched: Service, resolved: Vec<Service>) {
        let permit = self.shared.starting.acquire().await;
        let agent = &*self.agent;
        let lookup =
            |service| self.retry("first lookup", RETRY_MAX, move || agent.resolve(service, None));
        for is_complete in futures::future::join_all(resolved.iter().copied().map(lookup)).await {
            self.shared.note_result(is_complete);
        }
        drop(permit);
        tokio::spawn(self.clone().watch(Watch::Health(watched)));
        tokio::spawn(self.clone().watch(Watch::Key));
        if holds_lock(self.number) {
            tokio::spawn(self.clone().hold_lock());
        }
        let first = Instant::now() + LOOKUP_INTERVAL.mul_f64(rand::random());
        let mut lookups = interval_at(first, LOOKUP_INTERVAL);
        for service in resolved.iter().cycle() {
            lookups.tick().await;
            // In an outage, this finds views that have missed the rollout.
            let is_updated = service.is_in_rollout() && self.observed.lock().has_rollout_ended();
            match agent.resolve(*service, is_updated.then_some(UPDATED_TAG)).await {
                Ok(is_complete) => self.shared.note_result(is_complete),
                Err(error) => {
                    self.shared.incidents.lock().failed_lookups += 1;
                    self.shared.note_error("lookup", &error);
                }
            }
        }
    }

    async fn watch(self: Arc<Self>, watch: Watch) {
        let mut index = 0;
        loop {
            let (next, body) =
                self.retry("watch", RETRY_MAX, || self.agent.watch(watch, index)).await;
            index = if next < index { 0 } else { next };
            let mut observed = self.observed.lock();
            match watch {
                Watch::Health(service) => {
                    // Decoding each result would take CPU time from the servers.
                    let text = str::from_utf8(&body).unwrap_or_default();
                    observed.is_complete = text.matches("\"Checks\":").count() == service.size;
                    observed.has_old_instances =
                        service.is_in_rollout() && text.contains(INITIAL_TAG);
                    self.shared.note_result(observed.is_complete);
                }
                Watch::Key | Watch::Lock(_) => {
                    let entries: Value = serde_json::from_slice(&body).unwrap_or_default();
                    observed.generation = entries[0]["Flags"].as_u64().unwrap_or_default();
                }
            }
        }
    }

    async fn hold_lock(self: Arc<Self>) {
        let key = lock_key(self.number);
        loop {
            let session = self.retry("session", RETRY_MAX, || self.agent.create_session()).await;
            let renew = async {
                while self.retry("renewal", RETRY_FIRST, || self.agent.renew(&session)).await {
                    sleep(Duration::from_secs(SESSION_TTL) / 2).await;
                }
            };
            let hold = async {
                loop {
                    if self.agent.acquire(&key, &session).await.unwrap_or(false) {
                        self.observed.lock().has_lock = true;
                        self.monitor_lock(&session).await;
                    }
                    sleep(RETRY_MAX / 2).await;
                }
            };
            tokio::select! {
                () = renew => {}
                () = hold => {}
            }
            self.observed.lock().has_lock = false;
            self.shared.incidents.lock().lost_locks += 1;
        }
    }

    /// Watches the lock as Consul's Go client does by default, and gives it up at the first error.
    async fn monitor_lock(&self, session: &str) {
        let mut index = 0;
        while let Ok((next, body)) = self
            .agent
            .watch(Watch::Lock(self.number), index)
            .await
            .inspect_err(|error| self.shared.note_error("watch of a lock", error))
            && String::from_utf8_lossy(&body).contains(session)
        {
            index = next;
        }
        self.observed.lock().has_lock = false;
        self.shared.incidents.lock().abandoned_locks += 1;
    }

    /// Repeats a request until it succeeds, with exponential backoff and jitter.
    async fn retry<'a, T>(
        &self,
        name: &str,
        delay_max: Duration,
        send: impl Fn() -> Reply<'a, T>,
    ) -> T {
        let mut delay = RETRY_FIRST;
        loop {
            match send().await {
                Ok(response) => return response,
                Err(error) => self.shared.note_error(name, &error),
            }
            sleep(with_jitter(delay)).await;
            delay = (delay * 2).min(delay_max);
        }
    }
}
