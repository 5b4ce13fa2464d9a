//! `consul lock`: runs a program while a lock or a place in a semaphore is held.
//!
//! The child and the processes that it has started receive SIGTERM when the lock is lost or this
//! command ends in any way, and are killed if they do not exit in time. `guard` does that.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use client::{Client, Contender, LockError, LockOptions};
use local::watch::handler::shell;
use model::{parse_nanos, program_of};
use tokio::process::Command as Program;
use tokio::time::sleep;

use crate::command::{Command, DATACENTER, Outcome, Report, Run, SharedFlags};
use crate::connect::with_agent;
use crate::descendants::Descendants;
use crate::flags::{Flag, Parsed, ValueKind};
use crate::guard::{Ending, Guarded, failure_of};
use crate::signals::{Signals, is_stop};

/// Delay before the lock is checked again after an error.
const MONITOR_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Exit code for a failed program, with `-child-exit-code`.
const EXIT_CHILD_FAILED: u8 = 2;

const CHILD_EXIT_CODE: Flag =
    Flag::new("child-exit-code", ValueKind::Bool, "Exit with status 2 if CHILD fails.");
const MONITOR_RETRY: Flag = Flag::new(
    "monitor-retry",
    ValueKind::Uint,
    "Number of times to retry if a request to check on the lock fails. Defaults to 3.",
);
const HOLDERS: Flag = Flag::new("n", ValueKind::Int, "Maximum number of holders. Defaults to 1.");
const NAME: Flag = Flag::new(
    "name",
    ValueKind::Text("string"),
    "Name of the session. Defaults to a name derived from PREFIX and CHILD.",
);
const PASS_STDIN: Flag = Flag::new("pass-stdin", ValueKind::Bool, "Pass stdin to CHILD.");
const SHELL: Flag = Flag::new(
    "shell",
    ValueKind::Bool,
    "Run CHILD in $SHELL, or in /bin/sh if that is not set. Enabled by default.",
);
const TIMEOUT: Flag = Flag::new(
    "timeout",
    ValueKind::Text("duration"),
    "Maximum time to wait for the lock, such as 10s. Defaults to no limit.",
);
const TRY: Flag =
    Flag::new("try", ValueKind::Text("duration"), "Former name of the -timeout flag.");
const VERBOSE: Flag = Flag::new("verbose", ValueKind::Bool, "Show progress.");

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "lock",
    synopsis: "Runs a command while holding a lock",
    usage: "[options] PREFIX CHILD...",
    about: "Acquires the lock PREFIX/.lock, runs CHILD, and releases the lock when CHILD exits. \
            With -n, the lock acts as a semaphore that allows up to that many holders at a time. \
            If the lock is lost or this command is interrupted or killed, CHILD and its children \
            receive SIGTERM and have five seconds to exit. CHILD runs with CONSUL_LOCK_HELD=true \
            and CONSUL_LOCK_FENCING_TOKEN in its environment. The exit status is 1 if the lock is \
            lost or CHILD cannot be started.\n\n\
            `consul session list` shows who holds a lock, and `consul session destroy` frees it.",
    flags: &[
        CHILD_EXIT_CODE,
        MONITOR_RETRY,
        HOLDERS,
        NAME,
        PASS_STDIN,
        SHELL,
        TIMEOUT,
        TRY,
        VERBOSE,
    ],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

/// The words of the command line, understood.
struct Job {
    options: LockOptions,
    child: Vec<String>,
    timeout: Option<Duration>,
    is_shell: bool,
    passes_stdin: bool,
    forwards_exit_code: bool,
    is_verbose: bool,
}

fn run(parsed: &Parsed) -> Outcome {
    let job = Job::read(parsed)?;
    with_agent(parsed, async |client| job.run(&client).await)
}

impl Job {
    fn read(parsed: &Parsed) -> Result<Self> {
        let (prefix, child) = match parsed.args.split_first() {
            Some((prefix, child)) if !child.is_empty() => (prefix, child.to_vec()),
            _ => bail!("Key prefix and child command must be specified"),
        };
        let limit = parsed
            .value(HOLDERS)
            .map_or(Ok(1), str::parse::<i64>)
            .ok()
            .and_then(|n| u64::try_from(n).ok());
        let Some(limit) = limit.filter(|limit| *limit > 0) else {
            bail!("Lock holder limit must be positive");
        };
        let timeout = match parsed.text(TIMEOUT).or_else(|| parsed.text(TRY)) {
            Some(text) => Some(timeout(text)?),
            None => None,
        };
        // Others can read the name of the session, and an argument can be a password.
        let name = parsed.text(NAME).map_or_else(
            || format!("Consul lock for '{}' at '{prefix}'", program_of(&child.join(" "))),
            str::to_owned,
        );
        let retries = parsed
            .uint(MONITOR_RETRY)
            .map_or(3, |retries| u32::try_from(retries).unwrap_or(u32::MAX));
        Ok(Self {
            options: LockOptions {
                path: match limit {
                    1 => format!("{}/.lock", prefix.trim_matches('/')),
                    _ => prefix.trim_matches('/').to_owned(),
                },
                limit,
                session_name: name,
                monitor_retries: retries,
                monitor_retry_delay: MONITOR_RETRY_DELAY,
                datacenter: parsed.value(DATACENTER).unwrap_or_default().to_owned(),
            },
            child,
            timeout,
            is_shell: parsed.value(SHELL).is_none() || parsed.is_set(SHELL),
            passes_stdin: parsed.is_set(PASS_STDIN),
            forwards_exit_code: parsed.is_set(CHILD_EXIT_CODE),
            is_verbose: parsed.is_set(VERBOSE),
        })
    }

    fn print_verbose(&self, text: &str) {
        if self.is_verbose {
            println!("{text}");
        }
    }

    async fn run(&self, client: &Client) -> Outcome {
        let mut signals = Signals::listen().context("Error listening for signals")?;
        // A denial also shows that the agent is reachable, so a lock needs no `agent:read`.
        if let Err(error) = client.agent_self().await
            && error.status() != Some(403)
        {
            return Err(error).context("Error querying Consul agent");
        }
        let path = &self.options.path;
        let limit = self.options.limit;
        match limit {
            1 => self.print_verbose(&format!("Setting up lock at path: {path}")),
            _ => self
                .print_verbose(&format!("Setting up semaphore (limit {limit}) at prefix: {path}")),
        }
        self.print_verbose("Attempting lock acquisition");
        let failed = "Lock acquisition failed";
        let gave_up = "Shutdown triggered or timeout during lock acquisition";
        let contender = client.contend(self.options.clone()).await.context(failed)?;
        let acquired = tokio::select! {
            acquired = contender.acquire() => acquired.context(failed),
            () = expired(self.timeout) => Err(anyhow!(
                "{gave_up}\nTo see who holds the lock, run `consul session list -prefix={path}`."
            )),
            () = signals.stop_signal() => Err(anyhow!(gave_up)),
        };
        let outcome = match acquired {
            Ok(fencing_token) => self.hold(&contender, fencing_token, &mut signals).await,
            Err(error) => Err(error),
        };
        // A release would let the next holder start without the lock-delay.
        if outcome.as_ref().is_err_and(anyhow::Error::is::<StillRunning>) {
            return outcome;
        }
        if let Err(error) = contender.release().await {
            return outcome.and(Err(anyhow!("Lock release failed: {error}")));
        }
        if outcome.is_ok() {
            match contender.clean_up().await {
                Ok(()) => self.print_verbose("Cleanup succeeded"),
                Err(LockError::InUse) => self.print_verbose("Cleanup aborted, lock in use"),
                Err(error) => bail!("Lock cleanup failed: {error}"),
            }
        }
        outcome
    }

    /// Runs the child while the lock is held.
    async fn hold(
        &self,
        contender: &Contender,
        fencing_token: Option<u64>,
        signals: &mut Signals,
    ) -> Outcome {
        self.print_verbose("Starting handler");
        // If the guard is killed, its processes become children of this one.
        let descendants = Descendants::adopt();
        if !descendants.is_complete() {
            eprintln!("Warning: cannot track processes that the child detaches on this system");
        }
        let words = if self.is_shell { shell(&self.child.join(" ")) } else { self.child.clone() };
        let mut valid_until = contender.valid_until();
        let deadline = *valid_until.borrow_and_update();
        let prepare = |program: &mut Program| self.prepare(program, fencing_token);
        let mut child = match Guarded::start(&words, Some(deadline), prepare).await {
            Ok(child) => child,
            Err(error) => return Ok(self.not_run(format!("Error starting handler: {error:#}\n"))),
        };
        let mut lost = std::pin::pin!(contender.lost());
        let ending = loop {
            tokio::select! {
                biased;
                came = signals.next() => {
                    child.signal(came).await;
                    if is_stop(came) {
                        self.print_verbose("Shutdown triggered, killing child");
                        let ending = child.end().await;
                        // The child may have exited on the same signal, and left others running.
                        end_all(contender, &descendants, &mut child).await?;
                        break ending;
                    }
                }
                ending = child.wait() => break ending,
                () = &mut lost => {
                    self.print_verbose("Lock lost, killing child");
                    let ending = child.end().await;
                    break if matches!(ending, Ending::Exited(_)) { Ending::Expired } else { ending };
                }
                Ok(()) = valid_until.changed() => {
                    let deadline = *valid_until.borrow_and_update();
                    child.extend(deadline).await;
                }
            }
        };
        if matches!(ending, Ending::Failed(_)) {
            end_all(contender, &descendants, &mut child).await?;
        }
        self.print_verbose("Child terminated, releasing lock");
        Ok(match ending {
            Ending::Exited(status) => failure_of(status).map_or_else(Report::silent, |failure| {
                self.child_failed(format!("Error running handler: {failure}\n"))
            }),
            Ending::Expired => {
                self.not_run("The lock was lost, so the child was stopped\n".to_owned())
            }
            Ending::NotStarted(cause) => {
                self.not_run(format!("Error starting handler: {}: {cause}\n", words[0]))
            }
            Ending::Failed(cause) => self.not_run(format!("Error running handler: {cause}\n")),
        })
    }

    /// Reports that the child has not run to its end under the lock, which is always a failure.
    fn not_run(&self, err: String) -> Report {
        let report = self.child_failed(err);
        Report { code: report.code.max(1), ..report }
    }

    fn child_failed(&self, err: String) -> Report {
        Report {
            err,
            code: if self.forwards_exit_code { EXIT_CHILD_FAILED } else { 0 },
            ..Report::default()
        }
    }

    fn prepare(&self, program: &mut Program, fencing_token: Option<u64>) {
        program.env("CONSUL_LOCK_HELD", "true");
        match fencing_token {
            Some(token) => program.env("CONSUL_LOCK_FENCING_TOKEN", token.to_string()),
            // An inherited one belongs to another lock.
            None => program.env_remove("CONSUL_LOCK_FENCING_TOKEN"),
        };
        if !self.passes_stdin {
            program.stdin(Stdio::null());
        }
    }
}

/// Error for processes that have outlived the lock.
#[derive(Debug, thiserror::Error)]
#[error("The lock was lost, and processes of the child are still running")]
struct StillRunning;

/// Ends the remaining processes. It keeps the lock while some cannot be killed, such as those that
/// `sudo` has started.
async fn end_all(
    contender: &Contender,
    descendants: &Descendants,
    child: &mut Guarded,
) -> Result<(), StillRunning> {
    let mut lost = std::pin::pin!(contender.lost());
    let mut is_lost = false;
    loop {
        let mut attempt = std::pin::pin!(descendants.end(&mut child.guard));
        let ended = tokio::select! {
            ended = &mut attempt => ended,
            () = &mut lost => {
                is_lost = true;
                attempt.await
            }
        };
        let Err(error) = ended else { return Ok(()) };
        eprintln!("Error stopping handler: {error}");
        if is_lost {
            return Err(StillRunning);
        }
        sleep(MONITOR_RETRY_DELAY).await;
    }
}

fn timeout(text: &str) -> Result<Duration> {
    let nanos = parse_nanos(text)
        .map_err(|_| anyhow!("invalid value {text:?} for flag -timeout: parse error"))?;
    let nanos = u64::try_from(nanos).map_err(|_| anyhow!("Timeout must be positive"))?;
    // Zero is the default and disables the timeout.
    Ok(if nanos == 0 { Duration::MAX } else { Duration::from_nanos(nanos) })
}

async fn expired(timeout: Option<Duration>) {
    match timeout {
        Some(timeout) => sleep(timeout).await,
        None => std::future::pending().await,
    }
}
