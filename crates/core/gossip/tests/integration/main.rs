//! Tests of the gossip protocol, through the public interface.

mod golden;
mod large_pool;
mod robustness;
mod simulation;
