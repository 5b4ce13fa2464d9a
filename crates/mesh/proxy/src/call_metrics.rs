//! Counters of connections by caller, final destination and result, for the traffic map of the web
//! UI. Each end counts a connection once, however many instances the caller has tried.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::prometheus::MetricsText;
use parking_lot::Mutex;

const INCOMING: &str = "concord_mesh_incoming_connections_total";
const OUTGOING: &str = "concord_mesh_outgoing_connections_total";
const OPEN: &str = "concord_mesh_outgoing_connections_open";

/// Both ends of a connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ends {
    /// Connection to a local service.
    Incoming { source: String, destination: String, version: String },
    /// Connection of a local service.
    Outgoing { source: String, destination: String, subset: String, datacenter: String },
}

/// Result of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    Connected,
    Failed,
    Denied,
}

#[derive(Debug, Default)]
struct Counts {
    outcomes: BTreeMap<Outcome, u64>,
    /// Each open connection has a clone.
    open: Arc<()>,
}

/// A connection that counts as open until this value is dropped.
pub(crate) struct OpenCall {
    _reference: Arc<()>,
}

/// Counters of a program.
#[derive(Debug, Default)]
pub(crate) struct CallMetrics(Mutex<BTreeMap<Ends, Counts>>);

impl CallMetrics {
    /// Counts a connection.
    pub(crate) fn count(&self, ends: Ends, outcome: Outcome) -> OpenCall {
        let mut all = self.0.lock();
        let counts = all.entry(ends).or_default();
        *counts.outcomes.entry(outcome).or_default() += 1;
        OpenCall { _reference: Arc::clone(&counts.open) }
    }

    /// Returns the metrics in Prometheus's text format.
    pub(crate) fn text(&self) -> String {
        let [mut incoming, mut outgoing, mut open] = <[MetricsText; 3]>::default();
        incoming.family(INCOMING, "counter", None);
        outgoing.family(OUTGOING, "counter", None);
        open.family(OPEN, "gauge", None);
        for (ends, counts) in self.0.lock().iter() {
            let (text, name, labels) = match ends {
                Ends::Incoming { source, destination, version } => {
                    let labels = vec![
                        ("source", source.as_str()),
                        ("destination", destination.as_str()),
                        ("destination_version", version.as_str()),
                    ];
                    (&mut incoming, INCOMING, labels)
                }
                Ends::Outgoing { source, destination, subset, datacenter } => {
                    let labels = vec![
                        ("source", source.as_str()),
                        ("destination", destination.as_str()),
                        ("destination_subset", subset.as_str()),
                        ("destination_datacenter", datacenter.as_str()),
                    ];
                    open.sample(OPEN, &labels, Arc::strong_count(&counts.open) - 1);
                    (&mut outgoing, OUTGOING, labels)
                }
            };
            for (outcome, count) in &counts.outcomes {
                let result = match outcome {
                    Outcome::Connected => "connected",
                    Outcome::Failed => "failed",
                    Outcome::Denied => "denied",
                };
                text.sample(name, &[&labels[..], &[("result", result)]].concat(), count);
            }
        }
        [incoming, outgoing, open].map(MetricsText::finish).concat()
    }
}
