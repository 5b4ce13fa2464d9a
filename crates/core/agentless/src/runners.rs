//! Runners that report to the leader, and the probes that they have.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::{Duration, Instant};

use model::NodeName;

use crate::entry::Key;
use crate::limits::{JOBS_MAX, RUNNER_TIMEOUT, RUNNERS_WAIT, SLOW_JOBS_MAX};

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
    /// Tasks that it has not fetched, the quick ones first.
    waiting: [VecDeque<Task>; 2],
    /// Fetched tasks by the IDs of their jobs, with the times at which they are overdue.
    running: BTreeMap<u64, (Task, Instant)>,
    running_slow: usize,
}

impl Runner {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            takes_external: false,
            last_report: now,
            serial: 0,
            restarted_at: None,
            excluded_until: None,
            waiting: Default::default(),
            running: BTreeMap::new(),
            running_slow: 0,
        }
    }

    pub(crate) fn push(&mut self, task: Task) {
        self.waiting[usize::from(task.is_slow)].push_back(task);
    }

    /// Returns the next task for which it has a place. The queue of slow tasks goes first if
    /// `prefers_slow` is set.
    pub(crate) fn next(&mut self, prefers_slow: bool) -> Option<Task> {
        let [quick, slow] = &mut self.waiting;
        let mut of_slow =
            || if self.running_slow < SLOW_JOBS_MAX { slow.pop_front() } else { None };
        match prefers_slow {
            _ if self.running.len() >= JOBS_MAX => None,
            true => of_slow().or_else(|| quick.pop_front()),
            false => quick.pop_front().or_else(of_slow),
        }
    }

    pub(crate) fn start(&mut self, job: u64, task: Task, overdue_at: Instant) {
        self.running_slow += usize::from(task.is_slow);
        self.running.insert(job, (task, overdue_at));
    }

    /// Returns the task of a finished job; `None` if the runner does not have it.
    pub(crate) fn finish(&mut self, job: u64) -> Option<Task> {
        let (task, _) = self.running.remove(&job)?;
        self.running_slow -= usize::from(task.is_slow);
        Some(task)
    }

    /// Removes the waiting tasks for which `is_wanted` returns false.
    pub(crate) fn retain(&mut self, is_wanted: impl Fn(&Task) -> bool) {
        self.waiting.iter_mut().for_each(|queue| queue.retain(&is_wanted));
    }

    /// Takes all tasks away. Its next report is answered with a restart.
    pub(crate) fn withdraw(&mut self) -> impl Iterator<Item = Task> + use<> {
        (self.running_slow, self.serial) = (0, 0);
        let running = std::mem::take(&mut self.running).into_values().map(|(task, _)| task);
        running.chain(std::mem::take(&mut self.waiting).into_iter().flatten())
    }

    pub(crate) fn is_silent(&self, now: Instant) -> bool {
        now >= self.last_report + RUNNER_TIMEOUT
    }

    pub(crate) fn has_overdue(&self, now: Instant) -> bool {
        self.running.values().any(|(_, overdue_at)| now >= *overdue_at)
    }

    /// Moves its deadlines after a stall of the leader.
    pub(crate) fn postpone(&mut self, stall: Duration) {
        self.last_report += stall;
        self.running.values_mut().for_each(|(_, overdue_at)| *overdue_at += stall);
    }
}

/// Runners by their node names.
#[derive(Default)]
pub(crate) struct Runners {
    pub(crate) all: BTreeMap<NodeName, Runner>,
    /// Time at which the first of the current ones has reported.
    pub(crate) since: Option<Instant>,
}

impl Runners {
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
