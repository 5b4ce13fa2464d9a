//! State of one check in the [`crate::CheckScheduler`].

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::agentless::is_shared_node;
use model::{HealthCheck, NodeName, Status};
use state::CheckEffect;

use crate::definition::{InvalidField, Plan};
use crate::flapping::FlapDamper;
use crate::limits::{CRITICAL_TIMEOUT_MIN, OUTPUT_BYTES_MAX};
use crate::settings::Settings;
use crate::thresholds::Thresholds;

/// Start of the output of a check whose heartbeats have stopped.
pub(crate) const TTL_EXPIRED: &str = "TTL expired";

/// Node and ID of a check, in lower case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Key(Arc<str>);

impl Key {
    pub(crate) fn of(check: &HealthCheck) -> Self {
        Self(format!("{}\0{}", check.node, check.check_id).to_lowercase().into())
    }
}

/// Run of a probe, with the runs on other runners that confirm its failure.
#[derive(Debug, Default)]
pub(crate) struct Round {
    pub(crate) id: u64,
    /// Runs without a result.
    pub(crate) pending: usize,
    pub(crate) failures: Votes,
    /// Successes that do not decide alone.
    pub(crate) successes: Votes,
    /// Runner and time of the first failure, until the run is repeated there.
    pub(crate) first: Option<(NodeName, Instant)>,
    /// True if all other runners were asked.
    pub(crate) is_confirmed: bool,
}

impl Round {
    /// Returns the result of the majority with its output; `None` for a tie.
    pub(crate) fn verdict(&self) -> Option<(Status, String)> {
        match self.failures.count.cmp(&self.successes.count) {
            Ordering::Greater => Some((Status::Critical, self.failures.output.clone())),
            Ordering::Less => Some((Status::Passing, self.successes.output.clone())),
            Ordering::Equal => None,
        }
    }
}

/// Runs of a round with the same result.
#[derive(Debug, Default)]
pub(crate) struct Votes {
    pub(crate) count: usize,
    /// Output of the first one.
    output: String,
}

impl Votes {
    pub(crate) fn add(&mut self, output: &str) {
        if self.count == 0 {
            output.clone_into(&mut self.output);
        }
        self.count += 1;
    }
}

/// Fault with which a runner has ended a round without a result.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    /// One lost message or restart.
    Single,
    /// A silence, an overdue result, or a second loss.
    Lasting,
}

/// Runners that have lost a round of a check since its last complete one.
#[derive(Default)]
pub(crate) struct Losses(BTreeMap<NodeName, Loss>);

impl Losses {
    pub(crate) fn add(&mut self, runner: &NodeName, loss: Loss) {
        self.0.entry(runner.clone()).and_modify(|it| *it = Loss::Lasting).or_insert(loss);
    }

    /// Returns whether a runner only confirms failures, and can no longer end a round by a fault.
    pub(crate) fn avoids(&self, runner: &NodeName) -> bool {
        self.0.get(runner) == Some(&Loss::Lasting)
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

/// Change that is not known to be stored.
#[derive(Debug)]
pub(crate) struct Wanted {
    pub(crate) effect: CheckEffect,
    pub(crate) is_proposed: bool,
}

pub(crate) struct Entry {
    /// Stored version.
    pub(crate) check: Arc<HealthCheck>,
    pub(crate) plan: Result<Plan, InvalidField>,
    /// End of the TTL, or time of the next run.
    pub(crate) due: Instant,
    pub(crate) round: Option<Round>,
    pub(crate) losses: Losses,
    pub(crate) wanted: Option<Wanted>,
    /// True while the key is in the queue of changes.
    pub(crate) is_queued: bool,
    /// Time of the last run or heartbeat, and its runner.
    pub(crate) last_run: Option<(Instant, NodeName)>,
    /// True if the last run took long, or if there was none.
    pub(crate) is_slow: bool,
    /// True if the last round had no majority.
    pub(crate) is_tied: bool,
    /// Runner that has reached the target when another one did not.
    pub(crate) preferred: Option<NodeName>,
    /// Failures in a row. Each passes the check to the next runner.
    pub(crate) rotation: usize,
    /// Number of the last comparison that has found the check.
    pub(crate) pass: u64,
    /// Start of the time that counts toward the deregistration.
    pub(crate) failing_since: Option<Instant>,
    output_at: Instant,
    thresholds: Thresholds,
    damper: FlapDamper,
}

impl Entry {
    /// Creates the state of a check, which starts from the stored status and a full TTL.
    pub(crate) fn new(
        check: Arc<HealthCheck>,
        plan: Result<Plan, InvalidField>,
        settings: &Settings,
        now: Instant,
    ) -> Self {
        let (due, counts) = match &plan {
            Ok(Plan::Ttl(ttl)) => (now + *ttl, None),
            Ok(Plan::Probe { probe, .. }) => (now, Some(probe.counts)),
            Err(_) => (now, None),
        };
        Self {
            check,
            plan,
            due,
            round: None,
            losses: Losses::default(),
            wanted: None,
            is_queued: false,
            last_run: None,
            is_slow: true,
            is_tied: false,
            preferred: None,
            rotation: 0,
            pass: 0,
            failing_since: None,
            output_at: now,
            thresholds: Thresholds::new(counts.unwrap_or_default()),
            damper: FlapDamper::new(settings.flap_half_life, now),
        }
    }

    /// Returns whether the timers and results of this entry also apply to another stored version.
    pub(crate) fn continues_as(&self, other: &HealthCheck) -> bool {
        let own = &self.check;
        own.create_index == other.create_index
            && own.service_id == other.service_id
            && own.definition == other.definition
            && own.probe == other.probe
    }

    /// Returns the status once the wanted change is stored. An unknown one counts as a warning.
    pub(crate) fn status(&self) -> Status {
        match self.wanted.as_ref().map(|it| &it.effect) {
            Some(CheckEffect::Health(status, _)) => *status,
            _ => self.check.status.known().unwrap_or(Status::Warning),
        }
    }

    fn has_own_limit(&self) -> bool {
        self.check.definition.deregister_critical_service_after.0 > 0
    }

    /// Returns whether the check has failed for so long that its instance must be removed, or the
    /// check itself if it belongs to a shared node.
    pub(crate) fn is_overdue(&self, settings: &Settings, now: Instant) -> bool {
        let default = if is_shared_node(&self.check.node) {
            settings.deregister_after
        } else {
            Duration::ZERO
        };
        let limit = self.check.definition.deregister_critical_service_after.or(default);
        !limit.is_zero()
            && (!self.check.service_id.is_empty() || is_shared_node(&self.check.node))
            && self.status() == Status::Critical
            && self
                .failing_since
                .is_some_and(|since| now >= since + limit.max(CRITICAL_TIMEOUT_MIN))
    }

    pub(crate) fn want(&mut self, effect: CheckEffect) {
        if self.wanted.as_ref().is_none_or(|it| it.effect != effect) {
            self.wanted = Some(Wanted { effect, is_proposed: false });
        }
    }

    /// Takes a new status. A changed output alone is only written from time to time.
    fn report(&mut self, status: Status, output: &str, settings: &Settings, now: Instant) {
        let own = usize::try_from(self.check.definition.output_max_size).ok().filter(|it| *it > 0);
        let limit = own.unwrap_or(usize::MAX).min(settings.output_bytes_max).min(OUTPUT_BYTES_MAX);
        let output = &output[..output.floor_char_boundary(limit)];
        let stored = &self.check.output;
        // The first output explains the status, and the expiry marks an instance as gone.
        let is_output_due = now >= self.output_at + settings.output_interval
            || stored.is_empty()
            || stored.starts_with(TTL_EXPIRED) != output.starts_with(TTL_EXPIRED);
        if self.check.status != status || self.wanted.is_some() || is_output_due && stored != output
        {
            self.output_at = now;
            self.want(CheckEffect::Health(status, output.to_owned()));
        }
    }

    /// Takes a heartbeat.
    pub(crate) fn beat(&mut self, status: Status, output: &str, settings: &Settings, now: Instant) {
        let Ok(Plan::Ttl(ttl)) = self.plan else { return };
        self.due = now + ttl;
        // The default limit is for instances that are gone, not for those that report a failure.
        let is_failing = status == Status::Critical && self.has_own_limit();
        self.failing_since = is_failing.then(|| self.failing_since.unwrap_or(now));
        self.report(status, output, settings, now);
    }

    /// Extends the deadlines of a TTL check by a time in which no heartbeat could arrive, up to one
    /// full TTL.
    pub(crate) fn pause(&mut self, duration: Duration, now: Instant) {
        let Ok(Plan::Ttl(ttl)) = self.plan else { return };
        self.due = (self.due + duration).min(now + ttl);
        self.failing_since = self.failing_since.map(|since| (since + duration).min(now));
    }

    /// Marks a TTL check as expired if its time is over, and removes its instance in the end.
    pub(crate) fn expire(&mut self, settings: &Settings, now: Instant) {
        if now >= self.due || self.has_own_limit() && self.status() == Status::Critical {
            self.failing_since.get_or_insert(now);
        }
        if self.is_overdue(settings, now) {
            self.want(CheckEffect::Deregister);
        } else if now >= self.due && self.wanted.is_none() {
            let last = &self.check.output;
            let is_marked = last.starts_with(TTL_EXPIRED) || settings.output_bytes_max == 0;
            if self.check.is_critical() && is_marked {
                return;
            }
            let output = match last.as_str() {
                "" => TTL_EXPIRED.to_owned(),
                last => format!("{TTL_EXPIRED} (last output before timeout follows): {last}"),
            };
            self.report(Status::Critical, &output, settings, now);
        }
    }

    /// Ends the current round, and schedules the next one.
    pub(crate) fn end_round(&mut self, now: Instant) -> Option<Round> {
        if let Ok(Plan::Probe { interval, .. }) = self.plan {
            self.due = (self.due + interval).max(now);
        }
        self.losses.clear();
        self.round.take()
    }

    /// Ends the current round with its result.
    pub(crate) fn finish(
        &mut self,
        status: Status,
        output: &str,
        settings: &Settings,
        now: Instant,
    ) {
        let is_confirmed = self.end_round(now).is_some_and(|round| round.is_confirmed);
        if let Some(counted) = self.thresholds.take(status, self.status()) {
            match self.damper.take(counted, now) {
                held if held == counted => self.report(held, output, settings, now),
                held => {
                    let output = format!("Flapping, held at {held} until stable: {output}");
                    self.report(held, &output, settings, now);
                }
            }
        }
        let is_failing = status == Status::Critical && self.status() == Status::Critical;
        self.failing_since = is_failing.then(|| self.failing_since.unwrap_or(now));
        if is_confirmed && self.is_overdue(settings, now) {
            self.want(CheckEffect::Deregister);
        }
    }

    /// Forgets the wanted change if it is stored. A full state may have shortened its output.
    pub(crate) fn settle(&mut self) {
        let check = &self.check;
        self.wanted.take_if(|Wanted { effect, is_proposed }| match effect {
            CheckEffect::Health(status, output) => {
                check.status == *status && (*is_proposed || check.output == *output)
            }
            CheckEffect::Output(output) => *is_proposed || check.output == *output,
            // If the instance still exists, a newer result decides again.
            CheckEffect::Deregister => *is_proposed,
        });
    }
}
