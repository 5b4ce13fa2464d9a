//! Command line of the benchmarks.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use clap::{Parser, value_parser};

use crate::results;
use crate::side::Programs;
use crate::workloads::{Schedule, wide};

/// Runs the same workloads with Concord and Consul in alternating rounds, and prints the ratios.
#[derive(Parser)]
#[command(args_override_self = true)]
pub struct Options {
    /// Programs to compare.
    #[command(flatten)]
    pub programs: Programs,
    /// Number of rounds; each restarts all programs. Long workloads run once.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// Duration of each workload.
    #[arg(long = "seconds", value_name = "N", default_value = "5", value_parser = seconds)]
    pub time: Duration,
    /// Run only the workloads whose name contains one of these texts; bench/README.md lists them.
    #[arg(long, value_name = "TEXT,...", value_delimiter = ',')]
    pub only: Vec<String>,
    /// Run only the rows of the wide benchmark whose name contains one of these texts.
    #[arg(long, value_name = "TEXT,...", value_delimiter = ',', conflicts_with = "publish")]
    pub operations: Vec<String>,
    /// Time limit of the run; the remaining workloads are reported as failed.
    #[arg(long, value_name = "N")]
    pub minutes: Option<u32>,
    /// Divide the large data sets by N, to test the benchmarks themselves.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u8).range(1..=50))]
    pub shrink: u8,
    /// Number of client agents in the rollout; default: 200.
    #[arg(long, value_name = "N")]
    pub agents: Option<usize>,
    /// Sizes of the rollout.
    #[command(flatten)]
    pub rollout: Rollout,
    /// Cores of the measured programs, such as 0-1; default: all.
    #[arg(long, value_name = "LIST", default_value = "", hide_default_value = true)]
    pub cores: String,
    /// Commit from which Concord was built.
    #[arg(long, value_name = "HASH")]
    pub commit: Option<String>,
    /// Replace the results, the page and the chart in this repository; with --only, this needs the
    /// whole wide benchmark.
    #[arg(long, value_name = "FOLDER", requires = "commit")]
    pub publish: Option<PathBuf>,
}

impl Options {
    /// Returns whether a workload is part of the run.
    pub fn selects(&self, name: &str, schedule: Schedule) -> bool {
        if self.only.is_empty() {
            return schedule != Schedule::OnRequest;
        }
        self.only.iter().any(|text| name.contains(text.as_str()))
    }

    /// Returns the file that `--publish` replaces.
    ///
    /// # Errors
    /// Fails when the run would only have a part of that file's results.
    pub fn results_file(&self) -> Result<&'static str> {
        match &self.only[..] {
            [] => Ok(results::FILE),
            [name] if name == wide::NAME => Ok(results::WIDE_FILE),
            _ => bail!("--publish needs a whole run: leave out --only, or use --only=wide"),
        }
    }

    /// Returns the command that repeats the run on any machine.
    pub fn portable_command(&self) -> String {
        let (rounds, seconds) = (self.rounds, self.time.as_secs_f64());
        let mut words = vec![format!("cargo xtask bench --rounds={rounds} --seconds={seconds}")];
        words.extend(self.only.iter().map(|text| format!("--only={text}")));
        words.extend(self.minutes.map(|minutes| format!("--minutes={minutes}")));
        words.extend((self.shrink > 1).then(|| format!("--shrink={}", self.shrink)));
        words.extend((!self.cores.is_empty()).then(|| format!("--cores={}", self.cores)));
        words.join(" ")
    }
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
