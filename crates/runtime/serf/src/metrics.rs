//! Metrics of gossip, with Consul's names. Both pools share the same metrics.

use std::time::{Duration, Instant};

use gossip::Statistics;
use telemetry::{Counter, Timer};

/// Number of bytes sent in datagrams.
pub(super) static UDP_SENT: Counter = Counter::new("memberlist.udp.sent");
/// Number of bytes received in datagrams.
pub(super) static UDP_RECEIVED: Counter = Counter::new("memberlist.udp.received");
/// Number of bytes written to streams.
pub(super) static TCP_SENT: Counter = Counter::new("memberlist.tcp.sent");
/// Number of outgoing streams.
pub(super) static TCP_CONNECT: Counter = Counter::new("memberlist.tcp.connect");
/// Number of incoming streams.
pub(super) static TCP_ACCEPT: Counter = Counter::new("memberlist.tcp.accept");
/// Exchanges of the whole state that this agent started.
pub(super) static EXCHANGE: Timer = Timer::new("memberlist.pushPullNode");

static ROUND: Timer = Timer::new("memberlist.gossip");
static PROBE: Timer = Timer::new("memberlist.probeNode");
static DEGRADED: Counter = Counter::new("memberlist.degraded.probe");
static ALIVE: Counter = Counter::new("memberlist.msg.alive");
static SUSPECT: Counter = Counter::new("memberlist.msg.suspect");
static DEAD: Counter = Counter::new("memberlist.msg.dead");

/// Records the duration of one round of the protocol's timers.
pub(super) fn round(started: Instant) {
    ROUND.since(started);
}

/// Records the statistics of the protocol.
pub(super) fn record(tally: &Statistics) {
    ALIVE.add(tally.alive);
    SUSPECT.add(tally.suspect);
    DEAD.add(tally.dead);
    DEGRADED.add(tally.degraded_probes);
    for bytes in &tally.sent_sizes {
        telemetry::sample("serf.msgs.sent", f64::from(*bytes));
    }
    for bytes in &tally.received_sizes {
        telemetry::sample("serf.msgs.received", f64::from(*bytes));
    }
    for took in &tally.probes {
        PROBE.took(*took);
    }
    for moved in &tally.moves {
        telemetry::measure(
            "serf.coordinate.adjustment-ms",
            &[],
            Duration::from_secs_f64(moved.clamp(0.0, 3600.0)),
        );
    }
}
