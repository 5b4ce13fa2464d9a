//! Target ratios of Concord, by metric.

use crate::side::Side;

/// Metric, compared program, and the minimum factor by which Concord should be better.
const TARGETS: &[(&str, Side, f64)] = &[
    ("put, 64 clients", Side::Consul, 3.0),
    ("put, 64 clients, p99", Side::Consul, 3.0),
    ("put, 256 clients", Side::Consul, 6.0),
    ("put, 256 clients, p99", Side::Consul, 3.0),
    ("put to three servers, 64 clients", Side::Consul, 3.0),
    ("put to three servers, 256 clients", Side::Consul, 6.0),
    ("get default, 64 clients", Side::Consul, 4.0),
    ("get consistent, 64 clients", Side::Consul, 4.0),
    ("put through a follower, 64 clients", Side::Consul, 3.0),
    ("get through a follower, 64 clients", Side::Consul, 3.0),
    ("put through a client agent, 64 clients", Side::Consul, 3.0),
    ("get through a client agent, 64 clients", Side::Consul, 3.0),
    ("health of 50 instances, 64 clients", Side::Consul, 10.0),
    ("health of 2000 instances, 16 clients", Side::Consul, 50.0),
    ("DNS A of 1 instances", Side::Consul, 3.0),
    ("DNS A of 50 instances", Side::Consul, 12.0),
    ("DNS A of 1 instances", Side::Unbound, 1.0),
    ("DNS A of 50 instances", Side::Unbound, 1.0),
    ("wake 1000 watchers of 50 instances, p99", Side::Consul, 15.0),
    ("wake 100 watchers of 2000 instances, p99", Side::Consul, 30.0),
    (
        "100 clients with 100 watches each, one change a second for 30 s: processor",
        Side::Consul,
        30.0,
    ),
    ("100 clients with 100 watches each, one change a second for 30 s: memory", Side::Consul, 10.0),
    ("memory idle", Side::Consul, 4.0),
    ("memory after load", Side::Consul, 6.0),
    ("size of the program", Side::Consul, 3.0),
    ("start to leader", Side::Consul, 4.0),
    ("KV read, cost of one", Side::Floor, 1.0 / 1.3),
    ("health of one instance, cost of one", Side::Floor, 1.0 / 1.3),
    ("DNS A, cost of one", Side::Floor, 1.0 / 1.3),
    ("DNS A, cost of one", Side::Unbound, 1.0),
    ("wake 10000 watchers of 1 instances, p99", Side::Consul, 2.0),
    ("idle minute of one server of 1", Side::Consul, 2.0),
    ("idle minute of one server of 3", Side::Consul, 2.0),
    ("put, 64 clients", Side::Etcd, 1.0),
    ("put, 256 clients", Side::Etcd, 1.0),
    ("get consistent, 64 clients", Side::Etcd, 1.0),
];

/// Returns the target for a metric compared with another program, if there is one.
pub fn target(metric: &str, side: Side) -> Option<f64> {
    TARGETS
        .iter()
        .find(|(name, other, _)| *name == metric && *other == side)
        .map(|(_, _, ratio)| *ratio)
}
