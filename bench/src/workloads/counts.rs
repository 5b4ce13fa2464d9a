//! Instructions and allocations of single requests, compared with stored values.
//!
//! Valgrind's Callgrind counts them in all threads of an unmodified server. Unlike CPU time, the
//! counts hardly depend on the machine or its load. They omit the work of the kernel.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use load::{Client, Connection, Dns, Http};
use serde::{Deserialize, Serialize};

use super::changing_service::A;
use super::requests::{Request, domain};
use crate::program::{Program, Start, random_address};

/// Measured requests. Writes come last, because they leave work in the background.
const REQUESTS: [(&str, Request); 4] = [
    ("read", Request::Read),
    ("health", Request::Health(10)),
    ("dns", Request::Dns(10)),
    ("write", Request::Write(1)),
];
/// Number of requests in each round.
const ROUND_REQUESTS: u64 = 500;
/// Number of rounds. The cheapest one counts, because timers and cold caches only add work.
const ROUNDS: usize = 4;
/// Functions of the C library whose calls count as allocations.
const ALLOCATORS: [&str; 4] = ["malloc", "calloc", "realloc", "posix_memalign"];

/// Counts the instructions and allocations of a read, a write, a health query and a DNS query, and
/// compares them with the stored values.
#[derive(clap::Parser)]
#[command(bin_name = "cargo xtask bench counts", args_override_self = true)]
pub struct CountOptions {
    /// Optimized, dynamically linked Concord; default: a new release build.
    #[arg(long, value_name = "PATH")]
    concord: PathBuf,
    /// File with the stored values; default: the file for this architecture in bench/results.
    #[arg(long, value_name = "PATH")]
    baseline: PathBuf,
    /// Allowed increase of each count.
    #[arg(long, value_name = "PERCENT", default_value_t = 5)]
    tolerance: u8,
    /// Replace the stored values.
    #[arg(long)]
    update: bool,
}

/// Cost of a request, or of a round of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Counts {
    instructions: u64,
    allocations: u64,
}

impl Counts {
    /// Reads a profile in Callgrind's format, with uncompressed names.
    fn parse(profile: &str) -> Option<Self> {
        let number = |line: &str, label: &str| {
            line.strip_prefix(label)?.split_whitespace().next()?.parse::<u64>().ok()
        };
        let allocates =
            |line: &str| line.strip_prefix("cfn=").is_some_and(|it| ALLOCATORS.contains(&it));
        let calls =
            profile.lines().zip(profile.lines().skip(1)).filter(|(line, _)| allocates(line));
        Some(Self {
            instructions: profile.lines().find_map(|line| number(line, "totals:"))?,
            allocations: calls.map(|(_, line)| number(line, "calls=")).sum::<Option<u64>>()?,
        })
    }

    /// Returns whether a count is more than `percent` above its stored value.
    fn exceeds(self, stored: Self, percent: u8) -> bool {
        let limit = |stored: u64| (stored * (100 + u64::from(percent))).div_ceil(100);
        self.instructions > limit(stored.instructions)
            || self.allocations > limit(stored.allocations)
    }
}

/// Server that runs in Callgrind.
struct Profiled {
    server: Program,
    /// Number of written profiles.
    dumps: usize,
    folder: tempfile::TempDir,
}

impl Profiled {
    async fn start(concord: &Path) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let ip = random_address();
        let callgrind =
            ["--quiet", "--tool=callgrind", "--instr-atstart=no", "--compress-strings=no"];
        let mut arguments = Vec::from(callgrind.map(String::from));
        arguments.push(format!("--callgrind-out-file={}/profile", folder.path().display()));
        arguments.push(format!("--vgdb-prefix={}/vgdb", folder.path().display()));
        arguments.push(concord.display().to_string());
        arguments.extend(["agent", "-server", "-bootstrap", "-log-level=err"].map(String::from));
        arguments.extend([format!("-bind={ip}"), format!("-client={ip}")]);
        arguments.push(format!("-data-dir={}/data", folder.path().display()));
        let start = Start { path: "valgrind".into(), arguments, cores: String::new() };
        let mut server = Program::start(start, ip)?;
        server.wait_until("PUT", "/v1/kv/bench/ready").await?;
        Ok(Self { server, dumps: 0, folder })
    }

    /// Sends a command to Callgrind, after the server has finished the work for earlier requests.
    async fn command(&self, command: &str) -> Result<()> {
        // A query makes the history write its buffer.
        let mut connection = Connection::open(self.server.http()).await?;
        connection.request("GET", "/v1/history?limit=1", b"").await?;
        let prefix = format!("--vgdb-prefix={}/vgdb", self.folder.path().display());
        let output = Command::new("vgdb").arg(prefix).args(command.split(' ')).output();
        let output = output.context("cannot run vgdb; install Valgrind")?;
        ensure!(
            output.status.success(),
            "vgdb failed: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }

    /// Returns the cost of one request of a client.
    async fn measure(&mut self, mut client: impl Client) -> Result<Counts> {
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            self.command("zero").await?;
            for _ in 0..ROUND_REQUESTS {
                client.call().await?;
            }
            self.command("dump").await?;
            self.dumps += 1;
            let profile = std::fs::read_to_string(
                self.folder.path().join(format!("profile.{}", self.dumps)),
            )?;
            rounds.push(Counts::parse(&profile).context("cannot parse the profile of Callgrind")?);
        }
        let least = rounds.into_iter().min().filter(|it| it.allocations > 0);
        let least =
            least.context("no calls of malloc were found; use a dynamically linked program")?;
        Ok(Counts {
            instructions: least.instructions / ROUND_REQUESTS,
            allocations: least.allocations / ROUND_REQUESTS,
        })
    }
}

impl CountOptions {
    /// Measures the requests, and prints each result beside its stored value.
    ///
    /// # Errors
    /// Fails when a count exceeds the tolerance or has no stored value, or when a request fails.
    pub async fn run(&self) -> Result<()> {
        let measured = self.measure().await?;
        if self.update {
            std::fs::write(&self.baseline, serde_json::to_string_pretty(&measured)? + "\n")?;
        }
        let advice =
            || format!("{} lacks values; store them with --update", self.baseline.display());
        let stored: BTreeMap<String, Counts> =
            serde_json::from_slice(&std::fs::read(&self.baseline).with_context(advice)?)?;
        println!("request  instructions    stored  allocations  stored");
        let mut regressions = Vec::new();
        for (name, new) in measured {
            let old = *stored.get(name).with_context(advice)?;
            println!(
                "{name:7}{:14}{:10}{:13}{:8}",
                new.instructions, old.instructions, new.allocations, old.allocations
            );
            regressions.extend(new.exceeds(old, self.tolerance).then_some(name));
        }
        ensure!(
            regressions.is_empty(),
            "more than {}% above the stored counts: {}. Remove the cause, or accept it with --update",
            self.tolerance,
            regressions.join(", ")
        );
        Ok(())
    }

    async fn measure(&self) -> Result<BTreeMap<&'static str, Counts>> {
        eprintln!("starting a server in Valgrind");
        let mut profiled = Profiled::start(&self.concord).await?;
        let http = profiled.server.http();
        let dns = profiled.server.dns();
        for (_, request) in REQUESTS {
            request.prepare(http).await?;
        }
        profiled.command("instrumentation on").await?;
        let mut measured = BTreeMap::new();
        for (name, request) in REQUESTS {
            eprintln!("counting: {name}");
            let counts = if let Request::Dns(instances) = request {
                profiled.measure(Dns::open(dns, &domain(instances), A).await?).await?
            } else {
                profiled.measure(Http::open(http, move || request.call()).await?).await?
            };
            measured.insert(name, counts);
        }
        Ok(measured)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_of_the_allocator_are_allocations() {
        let profile = "fn=a\ncfn=malloc\ncalls=3 0\n0 9\ncfn=_int_malloc\ncalls=2 0\n\
                       fn=b\ncfn=realloc\ncalls=4 0\n\ntotals: 900\n";
        assert_eq!(Counts::parse(profile), Some(Counts { instructions: 900, allocations: 7 }));
        assert_eq!(Counts::parse("fn=a\n"), None);
    }

    #[test]
    fn either_count_can_exceed_the_tolerance() {
        let stored = Counts { instructions: 1000, allocations: 20 };
        assert!(!Counts { instructions: 1050, allocations: 21 }.exceeds(stored, 5));
        assert!(Counts { instructions: 1051, ..stored }.exceeds(stored, 5));
        assert!(Counts { allocations: 22, ..stored }.exceeds(stored, 5));
    }
}
