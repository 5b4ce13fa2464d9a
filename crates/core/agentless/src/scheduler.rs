//! Schedule of the checks that the cluster runs, during one term of a leader.
//!
//! Runners only execute probes. All decisions are made here, so a runner that is cut off from the
//! leader can change nothing. One that is cut off from a target cannot either: a failure only makes
//! a check worse, or removes an instance, once all other runners have failed too. A leader that
//! most runners cannot reach has nobody to ask, so it accepts no failures for a limited time.

use std::collections::btree_map::Entry as Slot;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::agentless::{
    CheckRun, Job, JobResult, ProbeKind, Report, Work, is_external_node, is_shared_node,
};
use model::reserved::EXTERNAL_MONITOR;
use model::{HealthCheck, NodeName, Status};
use state::{CheckChange, CheckEffect, View, weight};

use crate::definition::{Plan, plan};
use crate::entry::{Entry, Key, Loss, Round};
use crate::limits::{
    CHANGED_BYTES_PER_WRITE_MAX, CHANGES_PER_WRITE_MAX, CONFIRMATIONS_MAX, EXCLUSION,
    FIRST_RUN_SPREAD_MAX, JOBS_PER_REPORT_MAX, LATE, LONG_STALL, OLD_FAILURE, RESULT_GRACE,
    RUNNER_TIMEOUT, RUNNERS_MAX, SLOW_PROBE, STALL, TICK,
};
use crate::resolve::Departures;
use crate::runners::{Isolation, Runner, Runners, Task, hash};
use crate::settings::Settings;

/// Facts about external nodes that an administrator should know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Notices {
    /// A healthy consul-esm is registered, so the cluster leaves the external checks to it.
    pub has_esm: bool,
    /// A node asks for pings with `external-probe`, which the cluster does not send.
    pub wants_pings: bool,
}

/// Timers, assignments and unwritten results of all checks that the cluster runs.
pub struct CheckScheduler {
    settings: Arc<Settings>,
    entries: BTreeMap<Key, Entry>,
    runners: Runners,
    /// Checks with a wanted change, oldest first.
    changed: VecDeque<Key>,
    /// Checks in the last write.
    proposed: Vec<Key>,
    departures: Departures,
    /// True once a server has offered to run external checks.
    has_external: bool,
    has_probes: bool,
    last_tick: Option<Instant>,
    /// Last number of a round, a job or a response.
    number: u64,
    /// Number of comparisons with the state.
    pass: u64,
    /// See [`View::probes_paused_below`].
    paused_below: u64,
}

impl CheckScheduler {
    /// Creates an empty check scheduler. [`Self::compare`] fills it.
    #[must_use]
    pub fn new(settings: Arc<Settings>) -> Self {
        Self {
            has_external: settings.runs_external_checks,
            settings,
            entries: BTreeMap::new(),
            runners: Runners::default(),
            changed: VecDeque::new(),
            proposed: Vec::new(),
            departures: Departures::default(),
            has_probes: false,
            last_tick: None,
            number: 0,
            pass: 0,
            paused_below: 0,
        }
    }

    /// Uses other settings for the results from now on.
    pub fn reconfigure(&mut self, settings: Arc<Settings>) {
        self.settings = settings;
    }

    /// Returns whether it includes the checks of external nodes.
    #[must_use]
    pub fn has_external(&self) -> bool {
        self.has_external
    }

    /// Returns the number of its checks, and the number of the runners.
    #[must_use]
    pub fn counts(&self) -> (usize, usize) {
        (self.entries.len(), self.runners.all.len())
    }

    /// Returns the isolation of the leader at the last tick; `None` if enough servers report to it.
    #[must_use]
    pub fn isolation(&self) -> Option<Isolation> {
        self.runners.isolation
    }

    /// Returns the callers whose instances were removed.
    pub fn departures(&mut self) -> &mut Departures {
        &mut self.departures
    }

    /// Adds and removes checks, so that they match the checks of a state.
    pub fn compare(&mut self, view: &View, now: Instant) -> Notices {
        self.pass += 1;
        self.paused_below = view.probes_paused_below();
        view.shared_checks().for_each(|check| drop(self.track(check, now)));
        // All servers run shared checks, whereas external ones may have a single runner.
        if view.shared_check_count() > 0 {
            self.runners.majority_at.get_or_insert(now);
        }
        let mut notices = Notices::default();
        if self.has_external {
            notices.has_esm = view.instances_of(EXTERNAL_MONITOR).any(|it| it.is_passing());
            for node in view.nodes().filter(|node| is_external_node(node) && !notices.has_esm) {
                let probe = node.meta.as_ref().and_then(|meta| meta.get("external-probe"));
                notices.wants_pings |= probe.is_some_and(|it| it == "true");
                // Most checks of these nodes have no definition, and others write their status.
                let defined =
                    view.checks_on(&node.node).filter(|it| !model::is_default(&it.definition));
                defined.for_each(|check| drop(self.track(check, now)));
            }
        }
        self.entries.retain(|_, entry| entry.pass == self.pass);
        let entries = &self.entries;
        for runner in self.runners.all.values_mut() {
            runner.retain(|task| entries.get(&task.key).is_some_and(|it| is_current(it, task)));
        }
        notices
    }

    /// Takes the stored version of a check. Returns its key if the cluster runs it.
    fn track(&mut self, check: &Arc<HealthCheck>, now: Instant) -> Option<Key> {
        let key = Key::of(check);
        if let Some(entry) = self.entries.get_mut(&key)
            && (Arc::ptr_eq(&entry.check, check) || entry.continues_as(check))
        {
            // A registration has overwritten the observed status.
            let is_overwritten = entry.wanted.is_none() && entry.check.status != check.status;
            if is_overwritten && matches!(entry.plan, Ok(Plan::Probe { .. })) {
                entry.due = entry.due.min(now);
            }
            (entry.check, entry.pass) = (Arc::clone(check), self.pass);
            return Some(key);
        }
        let is_queued = self.entries.remove(&key).is_some_and(|old| old.is_queued);
        let planned = plan(check, &self.settings.targets).transpose()?;
        if check.create_index < self.paused_below && matches!(planned, Ok(Plan::Probe { .. })) {
            return None;
        }
        let mut entry = Entry::new(Arc::clone(check), planned, &self.settings, now);
        (entry.pass, entry.is_queued) = (self.pass, is_queued);
        match &entry.plan {
            // The checks that a new leader finds would all be due at once.
            Ok(Plan::Probe { interval, .. }) if self.pass <= 1 && !check.output.is_empty() => {
                let part = (hash(&key) % 1024) as u32;
                entry.due += (*interval).min(FIRST_RUN_SPREAD_MAX) * part / 1024;
            }
            Ok(_) => {}
            Err(problem) => entry.want(CheckEffect::Output(format!("Not run: {problem}"))),
        }
        enqueue(&mut self.changed, &key, &mut entry);
        self.entries.insert(key.clone(), entry);
        Some(key)
    }

    /// Starts the timers of a check again, because it was registered.
    pub fn restart(&mut self, check: &Arc<HealthCheck>, now: Instant) {
        let Some(entry) = self.track(check, now).and_then(|key| self.entries.get_mut(&key)) else {
            return;
        };
        entry.failing_since = None;
        entry.wanted.take_if(|it| it.effect == CheckEffect::Deregister);
        if let Ok(Plan::Ttl(ttl)) = entry.plan {
            entry.due = now + ttl;
        }
    }

    /// Takes a heartbeat that `leader` has received. Returns false if the check has no TTL.
    pub fn beat(
        &mut self,
        check: &Arc<HealthCheck>,
        (status, output): (Status, &str),
        leader: &NodeName,
        now: Instant,
    ) -> bool {
        let Some(key) = self.track(check, now) else { return false };
        let entry = self.entries.get_mut(&key);
        let Some(entry) = entry.filter(|it| matches!(it.plan, Ok(Plan::Ttl(_)))) else {
            return false;
        };
        entry.beat(status, output, &self.settings, now);
        entry.last_run = Some((now, leader.clone()));
        enqueue(&mut self.changed, &key, entry);
        true
    }

    /// Returns whether a check still waits for a write with this status.
    #[must_use]
    pub fn awaits(&self, check: &HealthCheck, status: Status) -> bool {
        let entry = self.entries.get(&Key::of(check));
        entry.is_some_and(|it| it.wanted.is_some() && it.status() == status)
    }

    /// Returns whether [`Self::take_changes`] has anything to do.
    #[must_use]
    pub fn has_changes(&self) -> bool {
        !self.changed.is_empty() || !self.proposed.is_empty()
    }

    /// Expires TTLs, replaces lost runners, and assigns the probes that are due. Call it at each
    /// [`crate::limits::TICK`], but only while this server is certain to be the leader. `voters` is
    /// the number of voting servers.
    pub fn tick(&mut self, voters: usize, now: Instant) {
        let mut gap = self.last_tick.replace(now).map_or(Duration::ZERO, |last| now - last);
        if gap > STALL {
            self.postpone(gap, now);
            gap = TICK;
        }
        self.check_runners(now);
        self.runners.check_majority(voters, now);
        let assigns = self.runners.are_known(now);
        self.has_probes = false;
        for (key, entry) in &mut self.entries {
            match entry.plan {
                // Other servers cannot forward heartbeats to an isolated leader.
                Ok(Plan::Ttl(_)) if self.runners.ignores_failures() => entry.pause(gap, now),
                Ok(Plan::Ttl(_)) => entry.expire(&self.settings, now),
                Ok(Plan::Probe { .. }) => {
                    self.has_probes = true;
                    conclude(&mut self.runners, key, entry, &self.settings, now);
                    if assigns && entry.round.is_none() && now >= entry.due {
                        self.number += 1;
                        assign(&mut self.runners, key, entry, self.number, now);
                    }
                }
                Err(_) => {}
            }
            enqueue(&mut self.changed, key, entry);
        }
    }

    /// Keeps a time in which the leader could not take messages from counting against their
    /// senders.
    fn postpone(&mut self, gap: Duration, now: Instant) {
        // One tick counts, so that time also passes if all of them are late.
        let stall = gap.saturating_sub(TICK);
        self.runners.all.values_mut().for_each(|runner| runner.postpone(stall, now));
        for entry in self.entries.values_mut() {
            entry.pause(stall, now);
            if let Ok(Plan::Ttl(ttl)) = entry.plan
                && gap > LONG_STALL
            {
                entry.due = now + ttl;
            }
        }
    }

    fn check_runners(&mut self, now: Instant) {
        let entries = &mut self.entries;
        self.runners.all.retain(|name, runner| {
            let is_silent = runner.is_silent(now);
            let has_overdue = runner.has_overdue(now);
            if has_overdue {
                runner.excluded_until = Some(now + EXCLUSION);
            }
            if is_silent || has_overdue {
                withdraw(entries, name, runner, Loss::Lasting);
            }
            !is_silent
        });
        if self.runners.all.is_empty() {
            self.runners.since = None;
        }
    }

    /// Takes the results of a runner, and returns its next jobs.
    pub fn exchange(&mut self, report: &Report, now: Instant) -> Work {
        let has_capacity = self.runners.all.len() < RUNNERS_MAX;
        let runner = match self.runners.all.entry(report.runner.clone()) {
            Slot::Occupied(slot) => slot.into_mut(),
            Slot::Vacant(slot) if has_capacity => slot.insert(Runner::new(now)),
            Slot::Vacant(_) => return Work { is_restart: true, is_idle: true, ..Work::default() },
        };
        self.runners.since.get_or_insert(now);
        self.has_external |= report.takes_external;
        (runner.last_report, runner.takes_external) = (now, report.takes_external);
        // A response was lost, or one side has forgotten the other.
        let is_restart = runner.serial == 0 || runner.serial != report.serial;
        if is_restart {
            withdraw(&mut self.entries, &report.runner, runner, Loss::Single);
            // One that keeps losing its jobs would keep each failure from being confirmed.
            if runner.restarted_at.replace(now).is_some_and(|last| now < last + EXCLUSION) {
                runner.excluded_until = Some(now + EXCLUSION);
            }
        }
        let finished = report.results.iter().filter_map(|it| Some((runner.finish(it.id)?, it)));
        for (task, result) in Vec::from_iter(finished) {
            self.take_result(&report.runner, &task, result, now);
        }
        let jobs = self.hand_out(&report.runner, now);
        self.number += 1;
        if let Some(runner) = self.runners.all.get_mut(&report.runner) {
            runner.serial = self.number;
        }
        Work { serial: self.number, is_restart, is_idle: !self.has_probes, jobs }
    }

    fn hand_out(&mut self, name: &NodeName, now: Instant) -> Vec<Job> {
        let mut jobs = Vec::new();
        let Some(runner) = self.runners.all.get_mut(name) else { return jobs };
        while jobs.len() < JOBS_PER_REPORT_MAX
            && let Some(task) = runner.next(jobs.len() % 2 == 1)
        {
            let entry = self.entries.get(&task.key).filter(|entry| is_current(entry, &task));
            let Some(Ok(Plan::Probe { probe, timeout, .. })) = entry.map(|it| &it.plan) else {
                continue;
            };
            self.number += 1;
            runner.start(self.number, task, now + *timeout + RESULT_GRACE);
            let timeout_ms = timeout.as_millis().max(1) as u64;
            jobs.push(Job { id: self.number, probe: (**probe).clone(), timeout_ms });
        }
        jobs
    }

    fn take_result(&mut self, runner: &NodeName, task: &Task, result: &JobResult, now: Instant) {
        let entry = self.entries.get_mut(&task.key).filter(|entry| is_current(entry, task));
        let Some(entry) = entry else { return };
        if result.status.is_some() {
            entry.last_run = Some((now, runner.clone()));
        }
        entry.is_slow = Duration::from_millis(result.took_ms) >= SLOW_PROBE;
        let is_decisive =
            entry.status() != Status::Critical || entry.is_overdue(&self.settings, now);
        let Some(round) = &mut entry.round else { return };
        match (result.status, round.is_confirmed) {
            (Some(_), _) => round.pending -= 1,
            // The result stays unconfirmed until this runner has tried.
            (None, true) => {
                return self.runners.push(runner, Task { is_slow: true, ..task.clone() });
            }
            // Nothing was observed, so the check is still due, at the next runner.
            (None, false) => {
                (entry.round, entry.preferred) = (None, None);
                entry.rotation = entry.rotation.wrapping_add(1);
                return;
            }
        }
        let Ok(Plan::Probe { probe, .. }) = &entry.plan else { return };
        // UDP passes without a response, so a runner that is cut off must not decide that alone.
        let needs_vote = probe.kind == ProbeKind::Udp;
        let success = result.status.filter(|it| *it != Status::Critical);
        if let Some(status) = success.filter(|_| !needs_vote) {
            if round.failures.count > 0 || std::mem::take(&mut entry.rotation) > 0 {
                entry.preferred = Some(runner.clone());
            }
            entry.finish(status, &result.output, &self.settings, now);
            return enqueue(&mut self.changed, &task.key, entry);
        }
        if !round.is_confirmed && (is_decisive || needs_vote) {
            let all = self.runners.ranked(&task.key, !is_shared_node(&entry.check.node), now);
            for other in all.iter().filter(|it| *it != runner).take(CONFIRMATIONS_MAX) {
                round.pending += 1;
                self.runners.push(other, Task { is_slow: entry.is_slow, ..task.clone() });
            }
            (round.is_confirmed, round.first) =
                (true, (!needs_vote).then(|| (runner.clone(), now)));
        }
        let votes = if success.is_some() { &mut round.successes } else { &mut round.failures };
        votes.add(&result.output);
        conclude(&mut self.runners, &task.key, entry, &self.settings, now);
        enqueue(&mut self.changed, &task.key, entry);
    }

    /// Returns the next changes to write. `view` must include the previous ones, unless their write
    /// has failed; those that it lacks are returned again.
    pub fn take_changes(&mut self, view: &View, now: Instant) -> Vec<CheckChange> {
        for key in std::mem::take(&mut self.proposed) {
            if let Some(mut entry) = self.refreshed(view, &key, now) {
                enqueue(&mut self.changed, &key, &mut entry);
                self.entries.insert(key, entry);
            }
        }
        let mut changes = Vec::new();
        let mut bytes = 0;
        while changes.len() < CHANGES_PER_WRITE_MAX
            && bytes < CHANGED_BYTES_PER_WRITE_MAX
            && let Some(key) = self.changed.pop_front()
        {
            let Some(mut entry) = self.refreshed(view, &key, now) else { continue };
            let was_queued = std::mem::take(&mut entry.is_queued);
            // Without the check of their node, these instances would become healthy.
            let check = &entry.check;
            let is_needed = || {
                check.service_id.is_empty()
                    && view
                        .instances_on(&check.node)
                        .any(|it| it.service.create_index < check.modify_index)
            };
            if entry
                .wanted
                .take_if(|it| it.effect == CheckEffect::Deregister && is_needed())
                .is_some()
            {
                entry.failing_since = None;
            }
            if let Some(wanted) = entry.wanted.as_mut().filter(|_| was_queued) {
                let check = &entry.check;
                let effect = wanted.effect.clone();
                wanted.is_proposed = true;
                bytes += weight(&**check) + weight(&effect);
                if effect == CheckEffect::Deregister
                    && let Some(instance) = view.instance(&check.node, &check.service_id)
                {
                    self.departures.add(view, instance);
                }
                let node = check.node.clone();
                let check_id = check.check_id.clone();
                changes.push(CheckChange {
                    node,
                    check_id,
                    modify_index: check.modify_index,
                    effect,
                });
                self.proposed.push(key.clone());
            }
            self.entries.insert(key, entry);
        }
        changes
    }

    /// Takes an entry out of the check scheduler, with the stored version of its check and without
    /// a change that is already stored. Returns `None` if the cluster no longer runs the check.
    fn refreshed(&mut self, view: &View, key: &Key, now: Instant) -> Option<Entry> {
        let known = &self.entries.get(key)?.check;
        let is_run = |node: &str| {
            is_shared_node(node) || view.node(node).is_some_and(|it| is_external_node(it))
        };
        let stored = view.check(&known.node, &known.check_id).filter(|it| is_run(&it.node));
        let is_tracked = stored.and_then(|check| self.track(check, now)).is_some();
        let mut entry = self.entries.remove(key).filter(|_| is_tracked)?;
        entry.settle();
        Some(entry)
    }

    /// Returns the checks that let traffic pass although they give no results.
    pub fn stalled(&self, now: Instant) -> impl Iterator<Item = &Arc<HealthCheck>> {
        // After an election, the runners need a moment to report.
        let is_settled = self.runners.are_known(now);
        let trusted = self.entries.values().filter(move |it| is_settled && !it.check.is_critical());
        trusted.filter(move |it| !self.problem(it, now).is_empty()).map(|it| &it.check)
    }

    /// Returns why a check gives no results; empty if it does.
    fn problem(&self, entry: &Entry, now: Instant) -> String {
        let has_runner = if is_shared_node(&entry.check.node) {
            !self.runners.all.is_empty()
        } else {
            self.runners.all.values().any(|it| it.takes_external)
        };
        match &entry.plan {
            Err(problem) => problem.to_string(),
            Ok(Plan::Probe { .. }) if !has_runner => "no server reports as a runner".to_owned(),
            Ok(_) if self.runners.ignores_failures() && self.runners.are_known(now) => {
                "most servers do not report to the leader, so failures do not count; check its RPC port".to_owned()
            }
            Ok(Plan::Probe { timeout, .. }) if now > entry.due + 2 * *timeout + LATE => {
                let seconds = (now - entry.due).as_secs();
                format!("due for {seconds}s: targets or names that do not respond keep the servers busy")
            }
            Ok(_) if entry.is_tied => "half of the servers get a rejection, so the status stays".to_owned(),
            Ok(_) => String::new(),
        }
    }

    /// Returns the last runs of the checks for which `is_wanted` returns true.
    pub fn runs<'a>(
        &'a self,
        is_wanted: impl Fn(&HealthCheck) -> bool + 'a,
        now: Instant,
    ) -> impl Iterator<Item = CheckRun> + 'a {
        self.entries.values().filter(move |it| is_wanted(&it.check)).map(move |entry| {
            let check = &entry.check;
            let problem = self.problem(entry, now);
            let last = entry.last_run.as_ref();
            CheckRun {
                node: check.node.clone(),
                check_id: check.check_id.clone(),
                service_name: check.service_name.clone(),
                kind: match &entry.plan {
                    // Without an `Interval`, a stored check has no type.
                    Ok(Plan::Probe { probe, .. }) => probe.kind.field().to_lowercase(),
                    _ => check.kind.clone(),
                },
                status: check.status.as_str().to_owned(),
                runner: last.map(|(_, runner)| runner.clone()).unwrap_or_default(),
                last_run_ago_ms: last.map(|(at, _)| (now - *at).as_millis() as u64),
                problem,
            }
        })
    }
}

fn is_current(entry: &Entry, task: &Task) -> bool {
    entry.round.as_ref().is_some_and(|round| round.id == task.round)
}

fn enqueue(changed: &mut VecDeque<Key>, key: &Key, entry: &mut Entry) {
    if entry.wanted.is_some() && !std::mem::replace(&mut entry.is_queued, true) {
        changed.push_back(key.clone());
    }
}

/// Starts a round of a check, if it has a runner.
fn assign(runners: &mut Runners, key: &Key, entry: &mut Entry, round: u64, now: Instant) {
    let mut all = runners.ranked(key, !is_shared_node(&entry.check.node), now);
    if all.iter().all(|it| entry.losses.avoids(it)) {
        entry.losses.clear();
    }
    all.retain(|it| !entry.losses.avoids(it));
    let preferred = all.iter().find(|name| Some(*name) == entry.preferred.as_ref());
    let Some(name) = preferred.or_else(|| all.get(entry.rotation % all.len().max(1))) else {
        return;
    };
    entry.round = Some(Round { id: round, pending: 1, ..Round::default() });
    runners.push(name, task_for(key, entry, round));
}

fn task_for(key: &Key, entry: &Entry, round: u64) -> Task {
    let service = hash(entry.check.service_name.to_lowercase());
    Task { key: key.clone(), round, is_slow: entry.is_slow, service }
}

/// Decides the round of a check, if it waits for no runner.
fn conclude(
    runners: &mut Runners,
    key: &Key,
    entry: &mut Entry,
    settings: &Settings,
    now: Instant,
) {
    let Ok(Plan::Probe { timeout, .. }) = entry.plan else { return };
    let Some(round) = entry.round.as_mut().filter(|it| it.pending == 0) else { return };
    // The target may have recovered while a busy runner held up the confirmation.
    let is_old = |(_, at): &mut (_, Instant)| now > *at + timeout + OLD_FAILURE;
    if let Some((first, _)) = round.first.take_if(is_old)
        && runners.all.contains_key(&first)
    {
        round.pending = 1;
        let id = round.id;
        return runners.push(&first, task_for(key, entry, id));
    }
    let verdict = round.verdict();
    entry.is_tied = verdict.is_none();
    let Some((status, output)) = verdict else {
        entry.failing_since = None;
        entry.end_round(now);
        return;
    };
    (entry.preferred, entry.rotation) = (None, entry.rotation.wrapping_add(1));
    if status == Status::Critical && runners.ignores_failures() {
        // A real failure must not stay hidden for a long interval after the isolation ends.
        entry.end_round(now);
        entry.due = entry.due.min(now + RUNNER_TIMEOUT);
        return;
    }
    entry.finish(status, &output, settings, now);
}

/// Ends the rounds in which a runner takes part without a result, so that they start again. The
/// rounds of checks that already avoid it go on without its confirmation.
fn withdraw(entries: &mut BTreeMap<Key, Entry>, name: &NodeName, runner: &mut Runner, loss: Loss) {
    for task in runner.withdraw() {
        let entry = entries.get_mut(&task.key).filter(|entry| is_current(entry, &task));
        let Some(entry) = entry else { continue };
        if !entry.losses.avoids(name) {
            entry.round = None;
            entry.losses.add(name, loss);
        } else if let Some(round) = &mut entry.round {
            round.pending -= 1;
        }
    }
}
