//! Command line of the benchmarks.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Parser, value_parser};

use crate::side::Programs;

/// Runs the same workloads with Concord and Consul in alternating rounds, and prints the ratios.
#[derive(Parser)]
#[command(args_override_self = true)]
pub struct Options {
    /// Programs to compare.
    #[command(flatten)]
    pub programs: Programs,
    /// Number of rounds; each restarts all programs.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// Duration of each workload.
    #[arg(long = "seconds", value_name = "N", default_value = "5", value_parser = seconds)]
    pub time: Duration,
    /// Run only the workloads whose name contains TEXT, including those that take minutes:
    /// agent 10000, keys 1000000, subscribers, proxy, proxies, fleet, growth, rollout.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub only: String,
    /// Number of client agents; default: 1000 for the fleet, 200 for the rollout.
    #[arg(long, value_name = "N")]
    pub agents: Option<usize>,
    /// Sizes of the rollout.
    #[command(flatten)]
    pub rollout: Rollout,
    /// Cores of the measured programs, such as 0-1; default: all.
    #[arg(long, value_name = "LIST", default_value = "", hide_default_value = true)]
    pub cores: String,
    /// Write results.json and table.md into this folder.
    #[arg(long, value_name = "FOLDER")]
    pub out: Option<PathBuf>,
}

/// Sizes of the rollout.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Rollout {
    /// Number of instances in the rollout; they must fit into one DNS response.
    #[arg(long, value_name = "N", default_value_t = 2000, value_parser = value_parser!(u16).range(50..=4000))]
    pub instances: u16,
    /// Changes per second in the rollout.
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = value_parser!(u32).range(1..=10_000))]
    pub rate: u32,
    /// Number of agents on which the rollout measures the delay of changes.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = value_parser!(u16).range(1..))]
    pub probes: u16,
}

fn seconds(text: &str) -> Result<Duration> {
    let time = Duration::try_from_secs_f64(text.parse()?)?;
    ensure!(!time.is_zero(), "must be above 0");
    Ok(time)
}
