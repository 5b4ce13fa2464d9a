//! Tests of the gossip protocol, through the public interface.

mod golden;
mod robustness;
mod simulation;
