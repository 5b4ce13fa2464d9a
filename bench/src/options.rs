//! Command line of the benchmarks.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};

use crate::side::Programs;

/// Help text.
pub const USAGE: &str = "\
Usage: bench --concord=PATH [OPTIONS]

Runs the same workloads with Concord and Consul in alternating rounds, and prints the ratios.

Options:
  --consul=PATH     compare with Consul
  --before=PATH     compare with an earlier build of Concord
  --etcd=PATH       also compare keys with etcd
  --unbound=PATH    also compare DNS with Unbound
  --rounds=N        rounds (default 5); each restarts all programs
  --seconds=N       duration of each workload (default 5)
  --only=TEXT       only workloads whose name contains TEXT, including those that take minutes:
                    agent 10000, keys 1000000, subscribers, proxy, proxies, fleet
  --agents=N        client agents of the fleet (default 1000)
  --cores=LIST      cores of the measured programs, such as 0-1 (default: all)
  --out=FOLDER      write results.json and table.md there
";

/// Parsed options.
pub struct Options {
    /// Programs to compare.
    pub programs: Programs,
    /// Number of rounds.
    pub rounds: u32,
    /// Duration of each workload.
    pub time: Duration,
    /// Substring of the names of the workloads to run; empty for all.
    pub only: String,
    /// Number of client agents of the fleet.
    pub agents: usize,
    /// Cores for the measured programs; empty for all.
    pub cores: String,
    /// Directory for the results.
    pub out: Option<PathBuf>,
}

impl Options {
    /// Parses the command line.
    ///
    /// # Errors
    /// Returns the help text when an argument is missing or unknown.
    pub fn read(arguments: impl Iterator<Item = String>) -> Result<Self> {
        let (mut concord, mut consul, mut etcd, mut unbound, mut out) =
            (None, None, None, None, None);
        let (mut rounds, mut seconds, mut only, mut cores) = (5, 5.0, String::new(), String::new());
        let (mut before, mut agents) = (None, 1000);
        for argument in arguments {
            let (name, value) = argument.split_once('=').unwrap_or((&argument, ""));
            let path = || Some(PathBuf::from(value));
            match name {
                "--concord" => concord = path(),
                "--consul" => consul = path(),
                "--before" => before = path(),
                "--agents" => {
                    agents = value.parse().with_context(|| format!("{argument}: not a number"))?;
                }
                "--etcd" => etcd = path(),
                "--unbound" => unbound = path(),
                "--out" => out = path(),
                "--rounds" => {
                    rounds = value.parse().with_context(|| format!("{argument}: not a number"))?;
                }
                "--seconds" => {
                    seconds = value.parse().with_context(|| format!("{argument}: not a number"))?;
                }
                "--only" => only = value.to_owned(),
                "--cores" => cores = value.to_owned(),
                _ => bail!("{argument}: unknown\n\n{USAGE}"),
            }
        }
        ensure!(rounds > 0 && seconds > 0.0, "--rounds and --seconds must be above 0");
        Ok(Self {
            programs: Programs { concord: concord.context(USAGE)?, consul, before, etcd, unbound },
            rounds,
            time: Duration::from_secs_f64(seconds),
            only,
            agents,
            cores,
            out,
        })
    }
}
