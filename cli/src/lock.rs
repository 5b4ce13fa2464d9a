//! `consul lock`: runs a program while a lock or a place in a semaphore is held.
//!
//! The child and the processes that it has started receive SIGTERM when the lock is lost or this
//! command stops, and are killed if they do not exit in time.

use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use client::{Client, Contender, LockError, LockOptions, os_error_text};
use model::parse_nanos;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::{Child, Command as Program};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::command::{Command, DATACENTER, Outcome, Report, Run, SharedFlags};
use crate::connect::with_agent;
use crate::descendants::Descendants;
use crate::flags::{Flag, Parsed, ValueKind};

/// Time for the program to exit after SIGTERM.
const GRACE: Duration = Duration::from_secs(5);

/// Interval for checking whether the processes have exited after a signal.
const EXIT_INTERVAL: Duration = Duration::from_millis(50);

/// Minimum time between two searches for orphans that have exited.
const REAP_INTERVAL: Duration = Duration::from_secs(1);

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
            If the lock is lost or this command is interrupted, CHILD receives SIGTERM and has \
            five seconds to exit. CHILD runs with CONSUL_LOCK_HELD=true in its environment. The \
            exit status is 1 if the lock is lost or CHILD cannot be started.\n\n\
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

/// Why waiting ended.
enum WaitOutcome {
    Child(std::io::Result<ExitStatus>),
    Lost,
    Stop,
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
        let name = parsed.text(NAME).map_or_else(
            || format!("Consul lock for '{}' at '{prefix}'", child.join(" ")),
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
            Ok(()) => self.hold(&contender, &mut signals).await,
            Err(error) => Err(error),
        };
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
    async fn hold(&self, contender: &Contender, signals: &mut Signals) -> Outcome {
        self.print_verbose("Starting handler");
        let descendants = Descendants::adopt();
        let mut child = match self.program().spawn() {
            Ok(child) => child,
            Err(error) => {
                let name = if self.is_shell { shell() } else { self.child[0].clone() };
                let text = format!("Error starting handler: {name}: {}\n", os_error_text(&error));
                return Ok(self.not_run(text));
            }
        };
        let pid = pid_of(&child);
        let ended = tokio::select! {
            status = wait(&mut child, &descendants) => WaitOutcome::Child(status),
            () = contender.lost() => WaitOutcome::Lost,
            () = signals.forward_until_stop(pid) => WaitOutcome::Stop,
        };
        let is_lost = matches!(ended, WaitOutcome::Lost);
        let status = match ended {
            WaitOutcome::Child(Ok(status)) if status.code().is_some() => Ok(status),
            // A shell that a signal has killed leaves its command running.
            WaitOutcome::Child(_) => end(&mut child, &descendants).await,
            WaitOutcome::Lost => {
                self.print_verbose("Lock lost, killing child");
                end(&mut child, &descendants).await
            }
            WaitOutcome::Stop => {
                self.print_verbose("Shutdown triggered, killing child");
                end(&mut child, &descendants).await
            }
        };
        self.print_verbose("Child terminated, releasing lock");
        match status {
            Ok(_) if is_lost => {
                Ok(self.not_run("The lock was lost, so the child was stopped\n".to_owned()))
            }
            Ok(status) if status.success() => Ok(Report::silent()),
            Ok(status) => {
                Ok(self.child_failed(format!("Error running handler: {}\n", describe(status))))
            }
            Err(error) => Ok(self.not_run(format!("Error running handler: {error}\n"))),
        }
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

    fn program(&self) -> Program {
        let mut program = if self.is_shell {
            let mut program = Program::new(shell());
            program.arg("-c").arg(self.child.join(" "));
            program
        } else {
            let mut program = Program::new(&self.child[0]);
            program.args(&self.child[1..]);
            program
        };
        program.env("CONSUL_LOCK_HELD", "true").kill_on_drop(true);
        if !self.passes_stdin {
            program.stdin(Stdio::null());
        }
        program
    }
}

fn shell() -> String {
    std::env::var("SHELL")
        .ok()
        .filter(|shell| !shell.is_empty())
        .unwrap_or_else(|| "/bin/sh".to_owned())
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

/// Ends the child and all processes that it has started: with SIGTERM, and later with SIGKILL.
pub(crate) async fn end(
    child: &mut Child,
    descendants: &Descendants,
) -> std::io::Result<ExitStatus> {
    let started = Instant::now();
    let mut signal = Some(Signal::SIGTERM);
    let mut left = Vec::new();
    loop {
        let status = child.try_wait()?;
        left = descendants.reap_and_list(pid_of(child), &left);
        if let Some(status) = status.filter(|_| left.is_empty()) {
            return Ok(status);
        }
        for pid in &left {
            // It may have exited in the meantime.
            let _ = kill(*pid, signal);
        }
        if signal == Some(Signal::SIGKILL) && started.elapsed() >= GRACE * 2 {
            let left: Vec<String> = left.iter().map(Pid::to_string).collect();
            let text = format!("cannot kill the processes {}; stop them by hand", left.join(", "));
            return Err(std::io::Error::other(text));
        }
        sleep(EXIT_INTERVAL).await;
        signal = (started.elapsed() >= GRACE).then_some(Signal::SIGKILL);
    }
}

/// Waits for the child, and removes the orphans that exit before it.
async fn wait(child: &mut Child, descendants: &Descendants) -> std::io::Result<ExitStatus> {
    let mut exits = signal(SignalKind::child())?;
    loop {
        descendants.reap_and_list(pid_of(child), &[]);
        tokio::select! {
            status = child.wait() => return status,
            _ = async { tokio::join!(exits.recv(), sleep(REAP_INTERVAL)) } => {}
        }
    }
}

/// Returns the process ID of the child, unless it has ended and was waited for.
fn pid_of(child: &Child) -> Option<Pid> {
    child.id().and_then(|pid| i32::try_from(pid).ok()).map(Pid::from_raw)
}

fn describe(status: ExitStatus) -> String {
    use std::os::unix::process::ExitStatusExt as _;
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit status {code}"),
        (None, Some(number)) => match Signal::try_from(number) {
            Ok(signal) => format!("signal: {signal}"),
            Err(_) => format!("signal: {number}"),
        },
        (None, None) => status.to_string(),
    }
}

/// Signals to this command, in the order in which they came.
struct Signals(mpsc::UnboundedReceiver<Signal>);

impl Signals {
    fn listen() -> std::io::Result<Self> {
        const ALL: [Signal; 16] = [
            Signal::SIGABRT,
            Signal::SIGALRM,
            Signal::SIGIO,
            Signal::SIGPROF,
            Signal::SIGSYS,
            Signal::SIGTRAP,
            Signal::SIGVTALRM,
            Signal::SIGXCPU,
            Signal::SIGXFSZ,
            Signal::SIGHUP,
            Signal::SIGINT,
            Signal::SIGQUIT,
            Signal::SIGTERM,
            Signal::SIGUSR1,
            Signal::SIGUSR2,
            Signal::SIGWINCH,
        ];
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut streams = Vec::new();
        for &kind in ALL.iter().chain(platform::OTHER_FATAL_SIGNALS) {
            streams.push((signal(SignalKind::from_raw(kind as i32))?, kind));
        }
        // Real-time signals would end this process too. Emulators reserve some of them.
        for number in platform::real_time_signals() {
            streams.extend(signal(SignalKind::from_raw(number)).map(|it| (it, Signal::SIGTERM)));
        }
        for (mut stream, kind) in streams {
            let sender = sender.clone();
            tokio::spawn(async move {
                while stream.recv().await.is_some() && sender.send(kind).is_ok() {}
            });
        }
        Ok(Self(receiver))
    }

    /// Waits for a termination signal. Other signals are ignored until the child has started.
    async fn stop_signal(&mut self) {
        self.forward_until_stop(None).await;
    }

    /// Passes signals on to the child until one means the end.
    async fn forward_until_stop(&mut self, pid: Option<Pid>) {
        while let Some(came) = self.0.recv().await {
            if let Some(pid) = pid {
                // It may have exited in the meantime.
                let _ = kill(pid, came);
            }
            if matches!(came, Signal::SIGINT | Signal::SIGTERM) {
                return;
            }
        }
        std::future::pending::<()>().await;
    }
}
