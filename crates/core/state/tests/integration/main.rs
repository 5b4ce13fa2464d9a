//! Tests of the state store, through the public interface.

mod commands;
mod expiry;
mod fencing;
mod history;
mod restore;
mod revocations;
mod sessions;
mod snapshots;
mod transactions;
