//! `cargo xtask simulate`: simulates whole clusters in virtual time, with one process per seed.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use anyhow::{Context as _, Result, bail};

use crate::{parallel, tools};

const USAGE: &str = "\
Usage: cargo xtask simulate [OPTIONS]

  --liveness     Heal only a majority, and check the cluster while the other faults last
  --seeds=N      Number of fault schedules (1000)
  --from=N       First seed (1)
  --seed=N       Repeat one schedule and print its result
  --jobs=N       Concurrent processes (one per core)
  --broken=NAME  Inject a bug into the servers, and fail unless a schedule finds it:
                 no-sync, stale-read, no-lock-delay, lost-wake-up, no-receipt or forgetful-vote;
                 with --liveness: endless-leader, forgotten-lease, kept-voter or fixed-timeouts

SIMULATION_TRACE=1 prints all events, SIMULATION_LOG=debug the server logs.
";

/// The test that runs one seed.
const TEST: &str = "simulation::run::one_seed";
/// Number of seeds between two progress lines.
const PROGRESS: u64 = 100;

/// Parsed arguments.
struct Plan {
    seeds: RangeInclusive<u64>,
    jobs: usize,
    /// Name of the bug to inject; empty for none.
    bug: String,
    is_liveness: bool,
}

/// Summary of all seeds.
#[derive(Default)]
struct Sum {
    seeds: u64,
    /// Sums of the counters that each run prints.
    counts: BTreeMap<String, u64>,
    broken: Vec<(u64, String)>,
}

impl Plan {
    fn parse(arguments: &[String]) -> Result<Self> {
        let (mut first, mut count) = (1, 1000);
        let jobs = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let mut plan = Self { seeds: 1..=1, jobs, bug: String::new(), is_liveness: false };
        for argument in arguments {
            let (name, value) = argument.split_once('=').unwrap_or((argument, ""));
            let number = || {
                value.parse::<u64>().with_context(|| format!("{argument}: not a number\n\n{USAGE}"))
            };
            match name {
                "--liveness" => plan.is_liveness = true,
                "--seeds" => count = number()?,
                "--from" => first = number()?,
                "--seed" => (first, count) = (number()?, 1),
                "--jobs" => plan.jobs = usize::try_from(number()?)?.max(1),
                "--broken" => value.clone_into(&mut plan.bug),
                _ => bail!("unknown option {argument:?}\n\n{USAGE}"),
            }
        }
        plan.seeds = first..=first + count.max(1) - 1;
        Ok(plan)
    }
}

/// Runs `cargo xtask simulate`.
pub fn run_command(arguments: &[String]) -> Result<()> {
    if arguments.iter().any(|argument| argument == "--help") {
        print!("{USAGE}");
        return Ok(());
    }
    let plan = Plan::parse(arguments)?;
    let started = Instant::now();
    let is_one = plan.seeds.start() == plan.seeds.end();
    let sum = simulate(&build()?, &plan, |line| {
        if is_one {
            println!("{line}");
        }
    })?;
    println!("{}, in {:.0} s", sum.describe(), started.elapsed().as_secs_f64());
    if plan.bug.is_empty() { sum.verdict() } else { sum.verdict_on(&plan.bug) }
}

/// Builds the agent's test program and returns its path.
fn build() -> Result<PathBuf> {
    let mut command = tools::cargo();
    command.args(["test", "--profile", "simulation", "--package", "agent", "--lib", "--no-run"]);
    tools::test_program(&mut command, "agent")
}

fn simulate(program: &Path, plan: &Plan, show: impl Fn(&str) + Sync) -> Result<Sum> {
    let (started, is_found) = (Instant::now(), AtomicBool::new(false));
    let sum = Mutex::new(Sum::default());
    let seeds = plan.seeds.clone().take_while(|_| !is_found.load(Ordering::Relaxed));
    parallel::for_each(plan.jobs, seeds, |seed| {
        let text = one_seed(program, seed, plan)?;
        show(&text);
        let mut sum = sum.lock().expect("no worker panics");
        sum.add(seed, text);
        if sum.broken.last().is_some_and(|(last, _)| *last == seed) {
            println!("seed {seed} violated a guarantee");
        }
        is_found.store(!plan.bug.is_empty() && !sum.broken.is_empty(), Ordering::Relaxed);
        if sum.seeds.is_multiple_of(PROGRESS) {
            println!("{}, in {:.0} s", sum.describe(), started.elapsed().as_secs_f64());
        }
        Ok(())
    })?;
    Ok(sum.into_inner().expect("no worker panics"))
}

/// Runs a seed and returns its output.
fn one_seed(program: &Path, seed: u64, plan: &Plan) -> Result<String> {
    let mut command = Command::new(program);
    command.args([TEST, "--exact", "--nocapture", "--test-threads=1"]);
    command.env("SIMULATION_SEED", seed.to_string()).env("SIMULATION_FLAW", &plan.bug);
    command.env("SIMULATION_LIVENESS", if plan.is_liveness { "1" } else { "" });
    let output = command.output().context("cannot start the simulation")?;
    let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        text.push_str(&String::from_utf8_lossy(&output.stderr));
    }
    Ok(text)
}

impl Sum {
    fn add(&mut self, seed: u64, text: String) {
        self.seeds += 1;
        let verdict = text
            .lines()
            .find_map(|line| line.split_once("simulation: "))
            .map_or("", |(_, verdict)| verdict);
        for (name, value) in verdict.split(' ').filter_map(|word| word.split_once('=')) {
            if let (false, Ok(value)) = (matches!(name, "seed" | "trace"), value.parse::<u64>()) {
                *self.counts.entry(name.to_owned()).or_default() += value;
            }
        }
        if !verdict.contains(" kept ") {
            self.broken.push((seed, text));
        }
    }

    fn describe(&self) -> String {
        let counts: Vec<String> =
            self.counts.iter().map(|(name, value)| format!("{value} {name}")).collect();
        format!(
            "{} simulated schedules, {} of them broke a promise: {}",
            self.seeds,
            self.broken.len(),
            counts.join(", ")
        )
    }

    fn verdict(&self) -> Result<()> {
        for (seed, text) in &self.broken {
            println!(
                "{text}\nseed {seed} violated a guarantee; add --seed={seed} to this command to repeat it"
            );
        }
        if self.broken.is_empty() {
            Ok(())
        } else {
            bail!("{} seeds violated a guarantee", self.broken.len())
        }
    }

    /// Fails if an injected bug was not detected.
    fn verdict_on(&self, bug: &str) -> Result<()> {
        let Some((seed, text)) = self.broken.first() else {
            bail!("{bug} was not detected by {} seeds", self.seeds)
        };
        println!("{text}\n{bug} was detected by seed {seed}");
        Ok(())
    }
}
