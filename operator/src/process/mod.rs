//! The operator as a process: its settings, health, metrics and shutdown.

pub mod health;
pub mod locks;
pub mod metrics;
pub mod scope;
pub mod shutdown;
