//! Schedule and results of the leader's own probes, for nodes about which gossip says nothing
//! reliable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Interval between two rounds of probes.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// Number of unanswered probes in a row after which a node is silent.
const MISSES_MAX: u32 = 4;

/// Maximum number of nodes in one round. Their responses fit into a default socket buffer.
const ROUND_NODES_MAX: usize = 256;

/// Result of the probes of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Verdict {
    #[default]
    Pending,
    Responds,
    Silent,
}

#[derive(Default)]
struct Record {
    verdict: Verdict,
    /// Number of probes since the last response.
    unanswered: u32,
    probed_at: Option<Duration>,
}

/// Probes during one term of leadership, by node name. All times are monotonic.
#[derive(Default)]
pub(super) struct Probes {
    nodes: BTreeMap<Arc<str>, Record>,
    next_round: Duration,
}

impl Probes {
    /// Records the responses of these nodes.
    pub fn note_responses(&mut self, names: &BTreeSet<Arc<str>>) {
        for name in names {
            if let Some(record) = self.nodes.get_mut(name) {
                record.verdict = Verdict::Responds;
                record.unanswered = 0;
            }
        }
    }

    /// Sets the nodes to observe, and returns those to probe now.
    pub fn advance(
        &mut self,
        names: impl Iterator<Item = Arc<str>>,
        now: Duration,
    ) -> Vec<Arc<str>> {
        let mut before = std::mem::take(&mut self.nodes);
        self.nodes =
            names.map(|it| before.remove_entry(&it).unwrap_or((it, Record::default()))).collect();
        if now < self.next_round {
            return Vec::new();
        }
        self.next_round = now + ROUND_INTERVAL;
        for record in self.nodes.values_mut().filter(|it| it.unanswered >= MISSES_MAX) {
            record.verdict = Verdict::Silent;
        }
        let mut due = Vec::from_iter(&mut self.nodes);
        due.sort_by_key(|(_, record)| (record.verdict != Verdict::Pending, record.probed_at));
        due.truncate(ROUND_NODES_MAX);
        for (_, record) in &mut due {
            record.unanswered += 1;
            record.probed_at = Some(now);
        }
        due.into_iter().map(|(name, _)| name.clone()).collect()
    }

    pub fn verdict(&self, name: &str) -> Verdict {
        self.nodes.get(name).map_or(Verdict::Pending, |record| record.verdict)
    }

    /// Returns whether most nodes have not responded, if `alive` further ones have. The fault is
    /// then more likely on the side of the servers.
    pub fn are_most_silent(&self, alive: usize) -> bool {
        let silent = self.nodes.values().filter(|it| it.verdict != Verdict::Responds).count();
        2 * silent > self.nodes.len() + alive
    }

    /// Returns the time of the next round, if any node is observed.
    pub fn next_round(&self) -> Option<Duration> {
        (!self.nodes.is_empty()).then_some(self.next_round)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(probes: &mut Probes, nodes: usize, number: u32) -> Vec<Arc<str>> {
        probes.advance((0..nodes).map(|it| it.to_string().into()), ROUND_INTERVAL * number)
    }

    #[test]
    fn a_node_is_silent_after_repeated_probes_until_its_first_response() {
        let mut probes = Probes::default();
        // A stall of the leader counts as one probe.
        for number in [0, 1, 100, 101] {
            assert_eq!(round(&mut probes, 1, number).len(), 1);
            assert!(round(&mut probes, 1, number).is_empty());
            assert_eq!(probes.verdict("0"), Verdict::Pending);
        }
        round(&mut probes, 1, 102);
        assert_eq!(probes.verdict("0"), Verdict::Silent);
        probes.note_responses(&["0".into()].into());
        assert_eq!(probes.verdict("0"), Verdict::Responds);
        round(&mut probes, 0, 103);
        assert_eq!(probes.next_round(), None);
    }

    #[test]
    fn one_silent_node_is_found_among_thousands() {
        let mut probes = Probes::default();
        for number in 0..25 {
            let probed = round(&mut probes, 5000, number);
            assert!(probed.len() <= ROUND_NODES_MAX);
            assert_eq!(probes.are_most_silent(3), number < 10);
            probes.note_responses(&probed.into_iter().filter(|it| &**it != "999").collect());
        }
        assert_eq!(probes.verdict("999"), Verdict::Silent);
    }
}
