//! Shared code for the integration tests: the binaries under test, agents on free loopback
//! addresses, and a small HTTP client.
//!
//! A test suite in `tests/suites` starts agents with [`Agent::start`] and sends requests with
//! [`http::request`]. All processes are stopped by their process ID when their values are dropped.
//! All functions block, because the tests are plain threads.

mod address;
mod agent;
pub mod agent_changes;
pub mod attacks;
pub mod balancer;
mod cgroup;
mod cluster;
pub mod collector;
pub mod conformance;
pub mod costs;
mod datacenters;
mod disk;
pub mod dns;
mod dns_text;
pub mod fleet;
pub mod guides;
pub mod http;
pub mod https;
pub mod jwt;
pub mod kv_clients;
pub mod linearizability;
pub mod machines;
pub mod mesh_matrix;
#[cfg(any(feature = "kubernetes", feature = "operator"))]
pub mod ordered;
pub mod pki;
pub mod pods;
mod program;
mod prometheus;
pub mod proxies;
pub mod relay;
mod threads;
pub mod usage;
mod wait;
mod wan;
pub mod witness;
pub mod workloads;

pub use address::LoopbackAddress;
pub use agent::{Agent, Ended, ISOLATION};
pub use cgroup::MemoryCgroup;
pub use cluster::Cluster;
pub use datacenters::Datacenters;
pub use disk::Disk;
pub use load::Running;
pub use program::Program;
pub use prometheus::Prometheus;
pub use wait::eventually;
pub use wan::Wan;

/// Flags that make Prometheus use `prometheus.yml` and `data` in its working directory. Packaged
/// builds can have other defaults.
pub const PROMETHEUS_FILES: [&str; 2] =
    ["--config.file=prometheus.yml", "--storage.tsdb.path=data"];

/// Returns the text of a file; empty if it does not exist.
#[must_use]
pub fn text_of(path: &std::path::Path) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}
