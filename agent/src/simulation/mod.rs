//! Deterministic simulation of whole clusters. The real Raft node, log, snapshots, state and leader
//! tasks run with simulated clocks, networks and disks, which fail at random. Clients use the
//! cluster, and their histories are checked.
//!
//! `cargo xtask simulate` runs thousands of seeds, each in its own process;
//! `cargo xtask simulate --seed=N` repeats one. `SIMULATION_TRACE=1` prints the events,
//! `SIMULATION_LOG=debug` the log of the servers. `SIMULATION_SCHEDULE=N` keeps the scenario of a
//! seed, and gives the servers other random numbers, so that their tasks run in another order.

mod applications;
mod bootstrapping;
mod clients;
mod damage;
mod disk;
mod faults;
mod followers;
mod forgetting;
mod host;
mod invariants;
mod leaving;
#[path = "../../../tests/src/linearizability.rs"]
mod linear;
mod links;
mod liveness;
mod probes;
mod run;
mod servers;
mod slow_disks;
mod streams;
mod truth;
mod views;
mod world;
