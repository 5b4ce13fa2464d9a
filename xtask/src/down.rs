//! `cargo xtask down`: removes the cluster of `cargo xtask up` and any cluster of an interrupted
//! test run.

use anyhow::Result;

use crate::kubernetes::layout::{Layout, Purpose};
use crate::kubernetes::{mounts, stop};
use crate::progress::step;
use crate::{kind, tools};

/// Stops the clusters, if any are running.
pub fn run() -> Result<()> {
    kind::down()?;
    step("stop Kubernetes", || {
        Purpose::ALL.into_iter().try_for_each(|purpose| stop(&Layout::new(purpose)?))
    })?;
    mounts::remove_directories();
    println!("Built components stay in {} for the next `up`.", tools::cache()?.display());
    Ok(())
}
