//! Runner for periodic health checks.
//!
//! All TTL checks share one task, which sleeps until the next TTL expires, and so do the aliases of
//! local services; every other check has its own task. Results are passed to [`LocalAgent`], which
//! owns the runner.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use agentless::flapping::FlapDamper;
use agentless::thresholds::Thresholds;
use model::{CheckId, HealthCheck, Status, Token};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio_util::task::AbortOnDropHandle;

use crate::alias_check::{self, Alias};
use crate::checks::ttl::Ttl;
use crate::checks::{CheckContext, Outcome};
use crate::limits::{
    ALIAS_DELAY_FACTOR, ALIAS_DELAY_MAX, EXPOSE_DELAY, FIRST_RESULTS_WAIT, FIRST_RUN_SPACING,
    REMOTE_ALIASES_MAX, TAG_RESULT_GRACE,
};
use crate::{Action, CheckSpec, LocalAgent, Probe, ServerCall, Timing};

/// Set of running checks.
pub struct Runner {
    local: Weak<LocalAgent>,
    /// Checks start and report under this lock, so that no result is lost or replaces a newer one.
    /// It is taken before the lock of the registry.
    running: Mutex<BTreeMap<CheckId, RunningCheck>>,
    /// Notifies the TTL task about a check that may expire before all others.
    ttl_started: Notify,
    /// Time until which the TTL task sleeps, if any. It is changed under the lock of `running`.
    next_expiry: Mutex<Option<Instant>>,
    pub(crate) context: Arc<CheckContext>,
    /// Function that sends requests to the servers, for aliases of other nodes.
    send_request: Option<ServerCall>,
    remote_aliases: Arc<Semaphore>,
    /// Half-life of the penalty for flapping checks; zero disables damping.
    flap_half_life: Duration,
    generation: AtomicU64,
    /// Has one receiver for each check of a previous run that has no result yet.
    restored: watch::Sender<()>,
    start: Mutex<Start>,
}

/// Occasion on which checks start.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// They were registered.
    Registration,
    /// The agent has restarted quickly. They run at once, and continue from their earlier status.
    ShortRestart,
    /// The agent was down for longer. They run at once, and their earlier status is void.
    Outage,
}

enum RunningCheck {
    Ttl(Ttl),
    LocalAlias(Alias),
    Task {
        /// Distinguishes its results from the results of replaced tasks.
        generation: u64,
        /// True for a check of a previous run that has not reached a status yet.
        is_undecided: bool,
        _task: AbortOnDropHandle<()>,
        /// Slot of an alias of another node.
        _slot: Option<OwnedSemaphorePermit>,
    },
}

impl Runner {
    /// Creates a runner that reports to `local`.
    #[must_use]
    pub fn new(
        local: Weak<LocalAgent>,
        context: CheckContext,
        send_request: Option<ServerCall>,
        flap_half_life: Duration,
    ) -> Self {
        Self {
            local,
            running: Mutex::default(),
            ttl_started: Notify::new(),
            next_expiry: Mutex::default(),
            context: Arc::new(context),
            send_request,
            remote_aliases: Arc::new(Semaphore::new(REMOTE_ALIASES_MAX)),
            flap_half_life,
            generation: AtomicU64::new(0),
            restored: watch::Sender::new(()),
            start: Mutex::new(Start::Registration),
        }
    }

    /// Starts a check and replaces one with the same ID. Must be called within a Tokio runtime.
    pub fn start(
        &self,
        id: &CheckId,
        spec: &CheckSpec,
        token: &Token,
        output_max: usize,
        now: Instant,
    ) {
        let mut all = self.running.lock();
        all.remove(id);
        let running = match spec.probe() {
            Ok(Probe::Ttl(ttl)) => RunningCheck::Ttl(Ttl::new(ttl, now)),
            Ok(Probe::Repeated(action, timing)) => {
                self.spawn(id, spec, (action, timing), token.clone(), output_max)
            }
            Ok(Probe::Alias { node, service }) => {
                let alias = Alias { id: id.clone(), node, service };
                let Some(running) = self.start_alias(alias) else { return };
                running
            }
            Err(error) => {
                tracing::warn!(target: "agent::checks", check = %id, %error, "a check cannot be run");
                return;
            }
        };
        if let RunningCheck::Ttl(ttl) = &running {
            self.watch_deadline(ttl);
        }
        all.insert(id.clone(), running);
    }

    /// Wakes the TTL task if it would otherwise sleep beyond the deadline of a check.
    fn watch_deadline(&self, ttl: &Ttl) {
        if self.next_expiry.lock().is_none_or(|next| ttl.deadline().is_some_and(|it| it < next)) {
            self.ttl_started.notify_one();
        }
    }

    fn spawn(
        &self,
        id: &CheckId,
        spec: &CheckSpec,
        (action, timing): (Action, Timing),
        token: Token,
        output_max: usize,
    ) -> RunningCheck {
        let (reach, decides_tag) = (self.context.reach(spec), spec.tag().is_some());
        let generation = self.generation.fetch_add(1, Ordering::Relaxed);
        let local = self.local.clone();
        let context = Arc::clone(&self.context);
        let id = id.clone();
        let flap_half_life = self.flap_half_life;
        let may_be_exposed = matches!(action, Action::Http(_) | Action::Grpc(_));
        let start = *self.start.lock();
        let mut awaited = (start != Start::Registration).then(|| self.restored.subscribe());
        // The status in the catalog says nothing about a tag.
        let is_undecided = start == Start::ShortRestart && !decides_tag;
        // Spread the first runs, so that an agent does not run all its checks at once.
        let delay = match awaited {
            Some(_) => {
                (FIRST_RUN_SPACING * self.restored.receiver_count() as u32).min(timing.interval)
            }
            None if decides_tag => Duration::ZERO,
            None => timing.interval.mul_f64(rand::random()),
        };
        let task = async move {
            tokio::time::sleep(delay).await;
            let mut thresholds = Thresholds::new(timing.thresholds);
            let mut damper = FlapDamper::new(flap_half_life, Instant::now());
            let mut was_routed = false;
            let mut is_first_run = true;
            loop {
                let routed =
                    may_be_exposed.then(|| local.upgrade()?.routed(&id, &action)).flatten();
                if !std::mem::replace(&mut was_routed, routed.is_some()) && was_routed {
                    tokio::time::sleep(EXPOSE_DELAY.min(timing.interval)).await;
                }
                let action = routed.as_ref().unwrap_or(&action);
                let outcome = {
                    let mut run =
                        pin!(context.run(action, reach, &token, timing.timeout, output_max));
                    let overdue = timing.timeout.saturating_add(TAG_RESULT_GRACE);
                    tokio::select! {
                        biased;
                        outcome = &mut run => outcome,
                        // The wait for a slot has no limit, and a tag needs a current result.
                        () = tokio::time::sleep(overdue), if decides_tag => {
                            let late = Outcome::new(Status::Critical, "The result is overdue".to_owned());
                            local.upgrade().inspect(|it| it.runner.report(&id, generation, &late));
                            run.await
                        }
                    }
                };
                let Some(local) = local.upgrade() else { return };
                // A new check starts as critical, so its first failure changes no status.
                if std::mem::take(&mut is_first_run)
                    && outcome.status == Status::Critical
                    && local.runner.decided_status(&id) != Some(Status::Passing)
                {
                    local.log_status(
                        &id,
                        outcome.status,
                        &outcome.output,
                        outcome.cause.as_deref(),
                    );
                }
                let counted = match local.runner.decided_status(&id) {
                    Some(current) => thresholds.take(outcome.status, current),
                    // Whether a failure means a warning depends on the status before the restart.
                    None => thresholds
                        .take(outcome.status, Status::Passing)
                        .filter(|status| *status == outcome.status),
                };
                if let Some(status) = counted {
                    let held = damper.take(status, Instant::now());
                    let output = if held == status {
                        outcome.output
                    } else {
                        format!("Flapping, held at {held} until stable: {}", outcome.output)
                    };
                    local.runner.report(
                        &id,
                        generation,
                        &Outcome { status: held, output, cause: outcome.cause },
                    );
                }
                drop(local);
                // The later runs are spread over the interval.
                if awaited.take().is_some() {
                    tokio::time::sleep(timing.interval.mul_f64(rand::random())).await;
                    continue;
                }
                tokio::time::sleep(timing.interval).await;
            }
        };
        RunningCheck::Task {
            generation,
            is_undecided,
            _task: AbortOnDropHandle::new(tokio::spawn(task)),
            _slot: None,
        }
    }

    /// Returns `None` if the alias cannot run. It is critical then.
    fn start_alias(&self, alias: Alias) -> Option<RunningCheck> {
        let local = self.local.upgrade()?;
        let is_own = alias.node.is_empty() || local.node().node.eq_ignore_ascii_case(&alias.node);
        let Some(send_request) = self.send_request.clone().filter(|_| !is_own) else {
            return Some(RunningCheck::LocalAlias(alias));
        };
        let Ok(slot) = Arc::clone(&self.remote_aliases).try_acquire_owned() else {
            let text = format!(
                "This agent already has {REMOTE_ALIASES_MAX} aliases of other nodes: remove one, and register this one again"
            );
            local.set_result(&alias.id, Status::Critical, &text);
            return None;
        };
        let generation = self.generation.fetch_add(1, Ordering::Relaxed);
        let id = alias.id.clone();
        let report = move |local: &LocalAgent, outcome: &Outcome| {
            local.runner.report(&id, generation, outcome);
        };
        let task = alias.follow_remote(self.local.clone(), send_request, report);
        Some(RunningCheck::Task {
            generation,
            is_undecided: *self.start.lock() == Start::ShortRestart,
            _task: AbortOnDropHandle::new(tokio::spawn(task)),
            _slot: Some(slot),
        })
    }

    /// Keeps the aliases of local services current. Runs until dropped.
    pub async fn follow_aliases(&self, mut changes: watch::Receiver<u64>) {
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            let started = tokio::time::Instant::now();
            self.update_aliases();
            tokio::time::sleep((started.elapsed() * ALIAS_DELAY_FACTOR).min(ALIAS_DELAY_MAX)).await;
        }
    }

    fn update_aliases(&self) {
        let Some(local) = self.local.upgrade() else { return };
        let all = self.running.lock();
        let aliases = Vec::from_iter(all.values().filter_map(|running| match running {
            RunningCheck::LocalAlias(alias) => Some(alias),
            RunningCheck::Ttl(_) | RunningCheck::Task { .. } => None,
        }));
        if !aliases.is_empty() {
            alias_check::update(&local, &aliases);
        }
    }

    /// Sets the occasion for the checks that start from now on.
    pub fn set_start(&self, start: Start) {
        *self.start.lock() = start;
    }

    /// Waits briefly until the checks of a previous run have a result, so that the catalog gets
    /// their current status.
    pub async fn first_results(&self) {
        // A slower check continues with its previous status, or is critical after an outage.
        let _ = tokio::time::timeout(FIRST_RESULTS_WAIT, self.restored.closed()).await;
    }

    /// Lets the checks of a previous run that have no status yet continue with the one in the
    /// catalog.
    pub fn continue_from(&self, catalog: &[Arc<HealthCheck>]) {
        let Some(local) = self.local.upgrade() else { return };
        let mut all = self.running.lock();
        for check in catalog {
            if let Some(RunningCheck::Task { is_undecided: true, .. }) = all.get(&check.check_id)
                && let Ok(status) = check.status.as_str().parse()
            {
                local.set_result(&check.check_id, status, &check.output);
            }
        }
        for running in all.values_mut() {
            if let RunningCheck::Task { is_undecided, .. } = running {
                *is_undecided = false;
            }
        }
        drop(all);
        self.update_aliases();
    }

    /// Returns whether a check of a previous run has no status yet.
    pub(crate) fn has_undecided(&self) -> bool {
        let all = self.running.lock();
        all.values().any(|it| matches!(it, RunningCheck::Task { is_undecided: true, .. }))
    }

    /// Returns the status of a check; `None` while it waits for [`Self::continue_from`].
    fn decided_status(&self, id: &CheckId) -> Option<Status> {
        let local = self.local.upgrade()?;
        let all = self.running.lock();
        if matches!(all.get(id), Some(RunningCheck::Task { is_undecided: true, .. })) {
            return None;
        }
        local.with_registry(|registry| registry.checks().get(id)?.status())
    }

    /// Sets the result of a task, unless it was stopped or replaced.
    fn report(&self, id: &CheckId, reporter: u64, outcome: &Outcome) {
        let Some(local) = self.local.upgrade() else { return };
        let mut all = self.running.lock();
        if let Some(RunningCheck::Task { generation, is_undecided, .. }) = all.get_mut(id)
            && *generation == reporter
        {
            *is_undecided = false;
            local.set_outcome(id, outcome);
        }
    }

    /// Stops a check if it is running.
    pub fn stop(&self, id: &CheckId) {
        self.running.lock().remove(id);
    }

    /// Restarts the TTL of a check. Returns `None` if it is not a TTL check.
    pub fn refresh_ttl(&self, id: &CheckId, output: &str, now: Instant) -> Option<Duration> {
        match self.running.lock().get_mut(id)? {
            RunningCheck::Ttl(ttl) => {
                let time = ttl.refresh(output, now);
                self.watch_deadline(ttl);
                Some(time)
            }
            RunningCheck::LocalAlias(_) | RunningCheck::Task { .. } => None,
        }
    }

    /// Returns the number of running TTL checks and of all other running checks.
    #[must_use]
    pub fn counts(&self) -> (usize, usize) {
        let running = self.running.lock();
        let ttls =
            running.values().filter(|running| matches!(running, RunningCheck::Ttl(_))).count();
        (ttls, running.len() - ttls)
    }

    /// Marks TTL checks as critical when they expire. Runs until dropped.
    pub async fn expire_ttls(&self) {
        loop {
            match self.expire_due(Instant::now()) {
                Some(next) => {
                    tokio::select! {
                        () = tokio::time::sleep_until(next.into()) => {}
                        () = self.ttl_started.notified() => {}
                    }
                }
                None => self.ttl_started.notified().await,
            }
        }
    }

    /// Reports the expired checks. Returns the next expiration time.
    fn expire_due(&self, now: Instant) -> Option<Instant> {
        let local = self.local.upgrade()?;
        let mut next: Option<Instant> = None;
        let mut all = self.running.lock();
        for (id, running) in all.iter_mut() {
            let RunningCheck::Ttl(ttl) = running else { continue };
            if let Some(text) = ttl.expire(now) {
                local.set_result(id, Status::Critical, &text);
            } else if let Some(deadline) = ttl.deadline() {
                next = Some(next.map_or(deadline, |earlier| earlier.min(deadline)));
            }
        }
        *self.next_expiry.lock() = next;
        next
    }
}
