//! `cargo xtask faults`: runs servers of Concord and of the real Consul in a network with faults
//! and compares the results.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use anyhow::{Context as _, Result, bail};

use crate::{debian, parallel, stage::Log, tools};

const USAGE: &str = "\
Usage: cargo xtask faults [OPTIONS]

  --runs=N       Number of runs with Concord (10)
  --of-consul=N  Number of runs with Consul 1.8.7 (the same)
  --from=N       First seed (1)
  --jobs=N       Concurrent runs (1); each has five servers

If a run violates a guarantee, its directory with the server logs is preserved.
";

/// Test that executes one run.
const TEST: &str = "what_is_promised_holds_in_a_network_that_fails";

/// Parsed arguments.
struct Plan {
    first: u64,
    runs: u64,
    of_consul: u64,
    jobs: usize,
}

/// Summary of all runs of a program.
#[derive(Default)]
struct Sum {
    runs: u64,
    faults: u64,
    calls: u64,
    keys: u64,
    broken: u64,
    failed: Vec<u64>,
}

impl Plan {
    fn parse(arguments: &[String]) -> Result<Self> {
        let (mut plan, mut of_consul) = (Self { first: 1, runs: 10, of_consul: 0, jobs: 1 }, None);
        for argument in arguments {
            let (name, value) = argument.split_once('=').unwrap_or((argument, ""));
            let number = value
                .parse::<u64>()
                .with_context(|| format!("{argument}: not a number\n\n{USAGE}"))?;
            match name {
                "--runs" => plan.runs = number,
                "--of-consul" => of_consul = Some(number),
                "--from" => plan.first = number,
                "--jobs" => plan.jobs = usize::try_from(number)?.max(1),
                _ => bail!("unknown option {argument:?}\n\n{USAGE}"),
            }
        }
        plan.of_consul = of_consul.unwrap_or(plan.runs);
        Ok(plan)
    }

    /// Returns the seeds, alternating between Concord and the real Consul.
    fn runs(&self) -> Vec<(u64, bool)> {
        let all = (0..self.runs.max(self.of_consul)).flat_map(|at| [(at, false), (at, true)]);
        let wanted =
            all.filter(|(at, is_consul)| *at < if *is_consul { self.of_consul } else { self.runs });
        wanted.map(|(at, is_consul)| (self.first + at, is_consul)).collect()
    }
}

/// Executes the runs. Prints one line for each and a summary.
pub fn run_command(arguments: &[String]) -> Result<()> {
    if arguments.iter().any(|argument| argument == "--help") {
        print!("{USAGE}");
        return Ok(());
    }
    let plan = Plan::parse(arguments)?;
    let test = build("faults")?;
    let sums = Mutex::new([Sum::default(), Sum::default()]);
    parallel::for_each(plan.jobs, plan.runs().into_iter(), |(seed, is_consul)| {
        let text = one_run(&test, seed, is_consul)?;
        sums.lock().expect("no worker panics")[usize::from(is_consul)].add(seed, &text);
        Ok(())
    })?;
    let [ours, theirs] = sums.into_inner().expect("no worker panics");
    ours.print_result("Concord");
    theirs.print_result("Consul 1.8.7");
    if ours.broken > 0 || !ours.failed.is_empty() {
        bail!("Concord violated a guarantee; --runs=1 --from=SEED repeats the faults of a run");
    }
    Ok(())
}

/// Builds the agent and a test program that runs it in network namespaces. Returns the path of the
/// test program.
pub fn build(test: &str) -> Result<PathBuf> {
    debian::install(&[("ip", "iproute2"), ("nft", "nftables"), ("unshare", "util-linux")])?;
    Log::create(test)?.run(&mut tools::build_agent())?;
    tools::test_program(tools::test_programs(&[test]).arg("--no-run"), test)
}

/// Returns a command that runs a test of such a program, with its own directory for the servers'
/// files.
pub fn command(program: &Path, test: &str, dir: &Path) -> Result<Command> {
    std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let mut command = Command::new(program);
    command
        .args([test, "--exact", "--nocapture"])
        .env("TMPDIR", dir)
        .env("CONCORD_ORACLE", debian::oracle()?);
    command.env("CONCORD_BIN", tools::agent());
    Ok(command)
}

fn one_run(program: &Path, seed: u64, is_consul: bool) -> Result<String> {
    let name = if is_consul { "consul" } else { "concord" };
    let dir = tools::target_dir().join("xtask/faults").join(format!("{name}-{seed}"));
    let mut command = command(program, TEST, &dir)?;
    command.env("FAULTS_SEED", seed.to_string());
    if is_consul {
        command.env("FAULTS_OF_CONSUL", "1");
    }
    let output = command.output().context("cannot start the test")?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        std::fs::remove_dir_all(&dir)
            .with_context(|| format!("cannot remove {}", dir.display()))?;
        return Ok(text);
    }
    Ok(text + &String::from_utf8_lossy(&output.stderr))
}

impl Sum {
    fn add(&mut self, seed: u64, text: &str) {
        self.runs += 1;
        let Some((_, line)) = text.lines().find_map(|line| line.split_once("faults: ")) else {
            println!("{text}");
            return self.failed.push(seed);
        };
        let count = |name: &str| {
            let digits =
                line.split(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
            digits.and_then(|digits| digits.parse::<u64>().ok()).unwrap_or(0)
        };
        // The output contains the histories that are not linearizable.
        println!("{}", if count("broken") > 0 { text } else { line });
        self.faults += count("faults");
        self.calls += count("calls");
        self.keys += count("keys");
        self.broken += count("broken");
    }

    fn print_result(&self, name: &str) {
        let Self { runs, faults, calls, keys, broken, failed } = self;
        println!(
            "{name}: {runs} runs, {faults} faults, {calls} calls, {broken} of {keys} histories broken, without an end: \
             {failed:?}"
        );
    }
}
