//! Log of member events. A burst is logged as a summary.

use std::collections::BTreeMap;
use std::time::Duration;

use gossip::{PoolEvent, Time};

/// Period in which at most [`LINES_MAX`] events get their own line.
const PERIOD: Duration = Duration::from_secs(10);

const LINES_MAX: u32 = 50;

#[derive(Debug)]
pub(crate) struct EventLog {
    started: Time,
    lines: u32,
    /// Events of this period without their own line, by kind.
    omitted: BTreeMap<&'static str, u32>,
}

impl EventLog {
    pub(crate) fn new() -> Self {
        Self { started: Time::ZERO, lines: 0, omitted: BTreeMap::new() }
    }

    /// Logs a membership change in Serf's wording, which log monitoring for Consul relies on.
    pub(crate) fn log(&mut self, event: &PoolEvent) {
        let (what, member) = match event {
            PoolEvent::Join(member) => ("Join", member),
            PoolEvent::Update(member) => ("Update", member),
            PoolEvent::Leave(member) => ("Leave", member),
            PoolEvent::Failed(member) => ("Failed", member),
            PoolEvent::Reap(member) => ("Reap", member),
            PoolEvent::UserEvent(event) if event.name == crate::user_event::NEW_LEADER => {
                let leader = String::from_utf8_lossy(&event.payload);
                return tracing::info!(target: "agent::serf", ?leader, "New leader elected");
            }
            PoolEvent::Conflict { .. }
            | PoolEvent::NameLost { .. }
            | PoolEvent::Cloned { .. }
            | PoolEvent::UserEvent(_) => return,
        };
        if self.admits(what) {
            tracing::info!(target: "agent::serf", "serf: EventMember{what}: {} {}", member.name, member.addr.ip());
        } else {
            tracing::debug!(target: "agent::serf", "serf: EventMember{what}: {} {}", member.name, member.addr.ip());
        }
    }

    fn admits(&mut self, what: &'static str) -> bool {
        if self.lines == LINES_MAX {
            *self.omitted.entry(what).or_default() += 1;
            return false;
        }
        self.lines += 1;
        true
    }

    /// Starts a new period if the current one is over, and returns its summary if it had too many
    /// events.
    pub(crate) fn advance(&mut self, now: Time) -> Option<String> {
        if now - self.started < PERIOD {
            return None;
        }
        (self.started, self.lines) = (now, 0);
        let counts = std::mem::take(&mut self.omitted).into_iter();
        let counts: Vec<String> =
            counts.map(|(what, count)| format!("{count} x EventMember{what}")).collect();
        (!counts.is_empty()).then(|| counts.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_summarized_once() {
        let mut log = EventLog::new();
        assert_eq!((0..60).filter(|_| log.admits("Join")).count(), 50);
        assert!(!log.admits("Failed"));
        assert_eq!(log.advance(Time::ZERO + PERIOD / 2), None);
        assert_eq!(
            log.advance(Time::ZERO + PERIOD).as_deref(),
            Some("1 x EventMemberFailed, 10 x EventMemberJoin")
        );
        assert!(log.admits("Failed") && log.advance(Time::ZERO + PERIOD * 2).is_none());
    }
}
