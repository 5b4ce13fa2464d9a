//! The record of what the application has seen, and the rules that judge it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::time::{Duration, Instant};

/// Something that a change must keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    /// Acknowledged writes exist.
    Writes,
    /// Acknowledged registrations exist, and removed ones do not.
    Registrations,
    /// The catalog has the true health of each instance.
    Health,
    /// Held locks stay held.
    Locks,
    /// What was denied is denied.
    Denied,
    /// What was allowed is not refused, and works in the end.
    Allowed,
    /// DNS lists the instance that never fails and not the one that always does, and ends on the
    /// true state.
    Dns,
    /// Blocking queries end on the true state.
    Watches,
    /// No request to the steady agent fails.
    Requests,
    /// `consul troubleshoot cluster` is not green while something keeps failing.
    Diagnosis,
}

/// Requests of one kind to one agent.
#[derive(Default)]
struct Attempts {
    total: usize,
    failed: usize,
    first_error: Option<String>,
    /// Times of the first and the last failure after the last success.
    failing: Option<Range<Instant>>,
    /// End of the last success, or else of the first attempt.
    last_success: Option<Instant>,
    longest_pause: Duration,
}

/// Name of an agent, and a kind of request.
pub(super) type Probe = (String, &'static str);

/// Time of a violation, which decides whether a change can excuse it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// It was seen while the change went on.
    During,
    /// It remained after the change, which nothing excuses.
    After,
}

/// Violations of one check.
#[derive(Default)]
struct Violations {
    count: usize,
    hosts: BTreeSet<String>,
    first: String,
}

/// Observations since the last report.
#[derive(Default)]
pub(super) struct Journal {
    violations: BTreeMap<(Check, Phase), Violations>,
    attempts: BTreeMap<Probe, Attempts>,
}

fn time_of_day() -> String {
    humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string()
}

impl Journal {
    pub(super) fn violation(&mut self, check: Check, phase: Phase, host: &str, text: &str) {
        let first = || Violations {
            first: format!("{text} ({host}, {})", time_of_day()),
            ..Violations::default()
        };
        let violations = self.violations.entry((check, phase)).or_insert_with(first);
        violations.count += 1;
        violations.hosts.insert(host.to_owned());
    }

    pub(super) fn attempt(&mut self, now: Instant, probe: Probe, error: Option<&str>) {
        let attempts = self.attempts.entry(probe).or_default();
        attempts.total += 1;
        if let Some(error) = error {
            attempts.failed += 1;
            attempts.first_error.get_or_insert_with(|| format!("{error} ({})", time_of_day()));
            attempts.failing.get_or_insert(now..now).end = now;
            attempts.last_success.get_or_insert(now);
        } else {
            attempts.failing = None;
            let pause = attempts.last_success.replace(now).map(|last| now - last);
            attempts.longest_pause = attempts.longest_pause.max(pause.unwrap_or_default());
        }
    }

    /// Returns the probes that have only failed for at least this long, with the time of that.
    pub(super) fn failing(&self, length: Duration) -> Vec<(Probe, Range<Instant>)> {
        let failing =
            self.attempts.iter().filter_map(|(it, at)| Some((it.clone(), at.failing.clone()?)));
        failing.filter(|(_, time)| time.end - time.start >= length).collect()
    }

    /// Judges the observations. Requests of the `counted` kinds must not fail at the agent
    /// `steady`. Violations of the `excused` checks do not count during the change.
    pub(super) fn report(mut self, steady: &str, counted: &[&str], excused: &[Check]) -> Report {
        let (mut report, mut errors) = (Report::default(), Vec::new());
        for ((host, kind), attempts) in std::mem::take(&mut self.attempts) {
            if host != steady || !counted.contains(&kind) {
                continue;
            }
            report.requests += attempts.total;
            report.failed += attempts.failed;
            if kind == super::data::WRITE {
                report.longest_pause = attempts.longest_pause;
            }
            errors.extend(attempts.first_error.map(|error| format!("{kind}: {error}")));
        }
        if !errors.is_empty() {
            let hosts = BTreeSet::from([steady.to_owned()]);
            let violations = Violations { count: report.failed, hosts, first: errors.join("; ") };
            self.violations.insert((Check::Requests, Phase::During), violations);
        }
        for ((check, phase), Violations { count, hosts, first }) in self.violations {
            let text = format!("{check:?}, {phase:?}, {count} times at {hosts:?}: {first}");
            let is_excused = phase == Phase::During && excused.contains(&check);
            if is_excused { &mut report.excused } else { &mut report.faults }.push((check, text));
        }
        report
    }
}

/// Result of one change.
#[derive(Debug, Default)]
pub struct Report {
    /// Violations, each with its description.
    pub faults: Vec<(Check, String)>,
    /// Violations that the manual announces.
    pub excused: Vec<(Check, String)>,
    /// Number of requests to the steady agent.
    pub requests: usize,
    /// Number of those that have failed.
    pub failed: usize,
    /// Longest time between two acknowledged writes through the steady agent.
    pub longest_pause: Duration,
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { faults, excused, requests, failed, longest_pause } = self;
        write!(out, "{} faults; {failed} of {requests} requests failed", faults.len())?;
        write!(out, "; longest pause of writes {longest_pause:.1?}")?;
        faults.iter().try_for_each(|(_, text)| write!(out, "\n  FAULT {text}"))?;
        excused.iter().try_for_each(|(_, text)| write!(out, "\n  announced: {text}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checks(list: &[(Check, String)]) -> Vec<Check> {
        list.iter().map(|(check, _)| *check).collect()
    }

    #[test]
    fn a_change_excuses_only_its_own_checks_and_only_while_it_goes_on() {
        let mut journal = Journal::default();
        journal.violation(Check::Dns, Phase::During, "a", "empty");
        journal.violation(Check::Dns, Phase::After, "a", "still empty");
        journal.violation(Check::Locks, Phase::During, "a", "lost");
        let report = journal.report("a", &[], &[Check::Dns]);
        assert_eq!(checks(&report.faults), [Check::Locks, Check::Dns]);
        assert_eq!(checks(&report.excused), [Check::Dns]);
    }

    #[test]
    fn failures_count_at_the_steady_agent_and_last_until_a_success() {
        let (mut journal, start) = (Journal::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let write = |host: &str| (host.to_owned(), super::super::data::WRITE);
        for (seconds, error) in [(0, None), (1, Some("no leader")), (2, Some("again")), (7, None)] {
            journal.attempt(at(seconds), write("steady"), error);
            journal.attempt(at(seconds), write("other"), Some("refused"));
        }
        assert_eq!(journal.failing(Duration::from_secs(2)), [(write("other"), start..at(7))]);
        let report = journal.report("steady", &[write("").1], &[]);
        assert_eq!((report.requests, report.failed), (4, 2));
        assert_eq!(report.longest_pause, Duration::from_secs(7));
        assert_eq!(checks(&report.faults), [Check::Requests]);
    }
}
