//! Runners that report to the leader, and the probes that they have.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::{Duration, Instant};

use model::NodeName;

use crate::entry::Key;
use crate::limits::{
    FEW_SLOW_JOBS, ISOLATION_MAX, JOBS_MAX, RESERVED_SLOW_JOBS, RUNNER_TIMEOUT, RUNNERS_WAIT,
    SLOW_JOBS_MAX,
};

/// Returns a number that only depends on a value.
pub(crate) fn hash(value: impl std::hash::Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    (value,).hash(&mut hasher);
    hasher.finish()
}

/// Run of a check in one of its rounds.
#[derive(Clone, Debug)]
pub(crate) struct Task {
    pub(crate) key: Key,
    pub(crate) round: u64,
    pub(crate) is_slow: bool,
    /// Hash of the name of its service.
    pub(crate) service: u64,
}

/// New or slow tasks. Their services are served round-robin, so that none can hold up the others.
#[derive(Default)]
struct SlowTasks {
    /// Waiting tasks by service; no queue is empty.
    waiting: BTreeMap<u64, VecDeque<Task>>,
    /// Service that was served last.
    last: u64,
    /// Numbers of running tasks by service, without zeros.
    running: BTreeMap<u64, usize>,
    total: usize,
}

impl SlowTasks {
    fn next(&mut self) -> Option<Task> {
        if self.total >= SLOW_JOBS_MAX + RESERVED_SLOW_JOBS {
            return None;
        }
        let later = self.waiting.range((Excluded(self.last), Unbounded));
        let mut services = later.chain(self.waiting.range(..=self.last)).map(|(it, _)| *it);
        let has_few =
            |service: &u64| self.running.get(service).is_none_or(|it| *it < FEW_SLOW_JOBS);
        self.last = services.find(|it| self.total < SLOW_JOBS_MAX || has_few(it))?;
        let mut queue = self.waiting.remove(&self.last)?;
        let task = queue.pop_front();
        if !queue.is_empty() {
            self.waiting.insert(self.last, queue);
        }
        task
    }

    fn start(&mut self, service: u64) {
        self.total += 1;
        *self.running.entry(service).or_default() += 1;
    }

    fn finish(&mut self, service: u64) {
        self.total -= 1;
        if let Some(count @ 2..) = self.running.remove(&service) {
            self.running.insert(service, count - 1);
        }
    }
}

pub(crate) struct Runner {
    pub(crate) takes_external: bool,
    pub(crate) last_report: Instant,
    /// Number of the last response.
    pub(crate) serial: u64,
    /// Time at which it was last told to drop its jobs.
    pub(crate) restarted_at: Option<Instant>,
    /// Time until which it gets no tasks.
    pub(crate) excluded_until: Option<Instant>,
    /// Quick tasks that it has not fetched.
    quick: VecDeque<Task>,
    slow: SlowTasks,
    /// Fetched tasks by the IDs of their jobs, with the times at which they are overdue.
    running: BTreeMap<u64, (Task, Instant)>,
}

impl Runner {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            takes_external: false,
            last_report: now,
            serial: 0,
            restarted_at: None,
            excluded_until: None,
            quick: VecDeque::new(),
            slow: SlowTasks::default(),
            running: BTreeMap::new(),
        }
    }

    pub(crate) fn push(&mut self, task: Task) {
        if task.is_slow {
            self.slow.waiting.entry(task.service).or_default().push_back(task);
        } else {
            self.quick.push_back(task);
        }
    }

    /// Returns the next task for which it has a place. The queue of slow tasks goes first if
    /// `prefers_slow` is set.
    pub(crate) fn next(&mut self, prefers_slow: bool) -> Option<Task> {
        match prefers_slow {
            _ if self.running.len() >= JOBS_MAX => None,
            true => self.slow.next().or_else(|| self.quick.pop_front()),
            false => self.quick.pop_front().or_else(|| self.slow.next()),
        }
    }

    pub(crate) fn start(&mut self, job: u64, task: Task, overdue_at: Instant) {
        if task.is_slow {
            self.slow.start(task.service);
        }
        self.running.insert(job, (task, overdue_at));
    }

    /// Returns the task of a finished job; `None` if the runner does not have it.
    pub(crate) fn finish(&mut self, job: u64) -> Option<Task> {
        let (task, _) = self.running.remove(&job)?;
        if task.is_slow {
            self.slow.finish(task.service);
        }
        Some(task)
    }

    /// Removes the waiting tasks for which `is_wanted` returns false.
    pub(crate) fn retain(&mut self, is_wanted: impl Fn(&Task) -> bool) {
        self.quick.retain(&is_wanted);
        self.slow.waiting.retain(|_, queue| {
            queue.retain(&is_wanted);
            !queue.is_empty()
        });
    }

    /// Takes all tasks away. Its next report is answered with a restart.
    pub(crate) fn withdraw(&mut self) -> impl Iterator<Item = Task> + use<> {
        self.serial = 0;
        let running = std::mem::take(&mut self.running).into_values().map(|(task, _)| task);
        let slow = std::mem::take(&mut self.slow).waiting.into_values().flatten();
        running.chain(std::mem::take(&mut self.quick)).chain(slow)
    }

    pub(crate) fn is_silent(&self, now: Instant) -> bool {
        now >= self.last_report + RUNNER_TIMEOUT
    }

    pub(crate) fn has_overdue(&self, now: Instant) -> bool {
        self.running.values().any(|(_, overdue_at)| now >= *overdue_at)
    }

    /// Moves its deadlines after a stall of the leader.
    pub(crate) fn postpone(&mut self, stall: Duration, now: Instant) {
        // It can have reported since.
        self.last_report = (self.last_report + stall).min(now);
        self.running.values_mut().for_each(|(_, overdue_at)| *overdue_at += stall);
    }
}

/// Phase of a time in which most servers do not report to the leader. Failures of checks may then
/// be the fault of the leader's own network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// Reports may only be late, as after each election. Failures are ignored.
    Suspected,
    /// The majority has been missing for [`RUNNER_TIMEOUT`]. Failures are ignored.
    Confirmed,
    /// The majority has been missing for [`ISOLATION_MAX`]. Failures count again.
    Expired,
}

/// Runners by their node names.
#[derive(Default)]
pub(crate) struct Runners {
    pub(crate) all: BTreeMap<NodeName, Runner>,
    /// Time at which the first of the current ones has reported.
    pub(crate) since: Option<Instant>,
    /// Last time at which a majority of the servers reported, or the time from which it should.
    pub(crate) majority_at: Option<Instant>,
    pub(crate) isolation: Option<Isolation>,
}

impl Runners {
    /// Updates [`Self::isolation`] for a cluster with this number of voters.
    pub(crate) fn check_majority(&mut self, voters: usize, now: Instant) {
        let has_majority = voters <= 1 || self.all.len() > voters / 2;
        if has_majority {
            self.majority_at = Some(now);
        }
        self.isolation = self.majority_at.filter(|_| !has_majority).map(|at| match now - at {
            missing if missing < RUNNER_TIMEOUT => Isolation::Suspected,
            missing if missing < ISOLATION_MAX => Isolation::Confirmed,
            _ => Isolation::Expired,
        });
    }

    /// Returns whether failed probes and missing heartbeats are ignored because of an isolation.
    pub(crate) fn ignores_failures(&self) -> bool {
        matches!(self.isolation, Some(Isolation::Suspected | Isolation::Confirmed))
    }

    /// Returns whether all running servers had time to report.
    pub(crate) fn are_known(&self, now: Instant) -> bool {
        self.since.is_some_and(|since| now >= since + RUNNERS_WAIT)
    }

    /// Returns the runners for a check in the order of rendezvous hashing, so that a lost runner
    /// only moves its own share. Excluded ones only count if there are no others.
    pub(crate) fn ranked(&self, key: &Key, is_external: bool, now: Instant) -> Vec<NodeName> {
        let able = || self.all.iter().filter(|(_, it)| it.takes_external || !is_external);
        let is_included = |it: &Runner| it.excluded_until.is_none_or(|until| now >= until);
        let has_included = able().any(|(_, it)| is_included(it));
        let chosen = able().filter(|(_, it)| is_included(it) || !has_included);
        let mut names = Vec::from_iter(chosen.map(|(name, _)| name.clone()));
        names.sort_by_cached_key(|name| hash((key, name)));
        names
    }

    pub(crate) fn push(&mut self, name: &NodeName, task: Task) {
        if let Some(runner) = self.all.get_mut(name) {
            runner.push(task);
        }
    }
}
