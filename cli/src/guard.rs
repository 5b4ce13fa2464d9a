//! Guard process, which stands between a command of this program and its child.
//!
//! A process cannot clean up after its own SIGKILL. So the guard, which is this program again, runs
//! the child, and reads orders from a pipe. When that pipe ends, or when the owner has not extended
//! its deadline, the guard ends the child and all processes that the child has started.
//!
//! The child stays in the owner's process group, so that it keeps the terminal. The guard leaves
//! that group, so that it survives a signal to the whole group.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::{AsRawFd as _, OwnedFd, RawFd};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use anyhow::{Context as _, Result};
use client::os_error_text;
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, close, setpgid};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout, timeout_at};

use crate::command::{self, Report};
use crate::connect::wait_for;
use crate::descendants::{Descendants, END_TIME_MAX, pid_of};
use crate::signals::Signals;

/// First argument of a guard. The numbers of its two pipes follow, except for the agent's guard.
pub(crate) const ARGUMENT: &str = "-guard";

/// Message from the owner to the guard.
#[derive(Debug, Serialize, Deserialize)]
enum Order {
    /// Runs a program, with an optional deadline. Its words are no arguments of the guard, so that
    /// `pkill -f` for the program does not match the guard.
    Start(Vec<String>, Option<Duration>),
    /// Moves the deadline to this time from now.
    Extend(Duration),
    /// Passes a signal on to the child.
    Signal(i32),
}

/// End of a guarded child.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Ending {
    /// The child has exited with this status of `wait`.
    Exited(i32),
    /// The deadline has passed, so the guard has ended the child.
    Expired,
    /// The child could not be started, for this reason.
    NotStarted(String),
    /// The guard has failed for this reason, and processes may remain.
    Failed(String),
}

/// Returns the command that starts a guard.
#[must_use]
pub fn command() -> std::process::Command {
    // The link also works after an upgrade has replaced the file.
    let path = if cfg!(target_os = "linux") {
        "/proc/self/exe".into()
    } else {
        std::env::current_exe().unwrap_or_default()
    };
    let mut command = std::process::Command::new(path);
    command.arg0("concord").arg(ARGUMENT);
    command
}

/// Child that runs below a guard. Dropping it ends the child.
pub(crate) struct Guarded {
    /// Guard process, whose standard streams the child inherits.
    pub(crate) guard: Child,
    orders: Option<pipe::Sender>,
    ending: Lines<BufReader<pipe::Receiver>>,
}

impl Guarded {
    /// Starts a program. `prepare` sets its environment and its standard streams.
    pub(crate) async fn start(
        words: &[String],
        deadline: Option<Instant>,
        prepare: impl FnOnce(&mut Command),
    ) -> Result<Self> {
        let (their_orders, orders) = io::pipe()?;
        let (ending, their_ending) = io::pipe()?;
        let mut command = Command::from(command());
        let theirs = [OwnedFd::from(their_orders), OwnedFd::from(their_ending)];
        for end in &theirs {
            fcntl(end, FcntlArg::F_SETFD(FdFlag::empty()))?;
            command.arg(end.as_raw_fd().to_string());
        }
        prepare(&mut command);
        let mut this = Self {
            guard: command.spawn().context("cannot start the guard process, which needs /proc")?,
            orders: Some(pipe::Sender::from_owned_fd(orders.into())?),
            ending: BufReader::new(pipe::Receiver::from_owned_fd(ending.into())?).lines(),
        };
        drop(theirs);
        this.send(&Order::Start(words.to_vec(), deadline.map(time_until))).await;
        Ok(this)
    }

    async fn send(&mut self, order: &Order) {
        if let (Some(pipe), Ok(line)) = (&mut self.orders, serde_json::to_string(order)) {
            // If the guard has exited, `wait` returns the reason.
            let _ = pipe.write_all(format!("{line}\n").as_bytes()).await;
        }
    }

    /// Moves the time at which the guard ends the child, even if this process is paused.
    pub(crate) async fn extend(&mut self, deadline: Instant) {
        self.send(&Order::Extend(time_until(deadline))).await;
    }

    /// Sends a signal to the child.
    pub(crate) async fn signal(&mut self, signal: Signal) {
        self.send(&Order::Signal(signal as i32)).await;
    }

    /// Waits until the child has ended. Cancel-safe.
    pub(crate) async fn wait(&mut self) -> Ending {
        let line = self.ending.next_line().await.ok().flatten();
        let ending = line.and_then(|line| serde_json::from_str(&line).ok());
        ending.unwrap_or_else(|| Ending::Failed("the guard process has ended".to_owned()))
    }

    /// Ends the child and all processes that it has started.
    pub(crate) async fn end(&mut self) -> Ending {
        self.orders = None;
        let ending = timeout(END_TIME_MAX + Duration::from_secs(1), self.wait()).await;
        ending.unwrap_or_else(|_| Ending::Failed("the guard process does not respond".to_owned()))
    }
}

fn time_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

/// Describes the status of [`Ending::Exited`]. Returns `None` for success.
pub(crate) fn failure_of(status: i32) -> Option<String> {
    let status = ExitStatus::from_raw(status);
    Some(match (status.code(), status.signal()) {
        (Some(0), _) => return None,
        (Some(code), _) => format!("exit status {code}"),
        (None, Some(number)) => match Signal::try_from(number) {
            Ok(signal) => format!("signal: {signal}"),
            Err(_) => format!("signal: {number}"),
        },
        (None, None) => status.to_string(),
    })
}

/// Runs this process as a guard, with the arguments after [`ARGUMENT`].
pub(crate) fn run(arguments: &[String]) -> ExitCode {
    let [orders, ending] = arguments else {
        local::process_group::guard();
        return ExitCode::SUCCESS;
    };
    command::end(wait_for(Box::pin(async {
        let orders = pipe::Receiver::from_file(take_pipe(orders, false)?)?;
        let mut report = take_pipe(ending, true)?;
        let ending = supervise(BufReader::new(orders).lines()).await;
        let ending = ending.unwrap_or_else(|error| Ending::Failed(error.to_string()));
        // The owner may be gone.
        let _ = writeln!(report, "{}", serde_json::to_string(&ending)?);
        Ok(Report::silent())
    })))
}

/// Opens an inherited pipe again, so that the child does not inherit it.
fn take_pipe(number: &str, is_written: bool) -> Result<File> {
    let number: RawFd = number.parse()?;
    let directory = if cfg!(target_os = "linux") { "/proc/self/fd" } else { "/dev/fd" };
    let path = format!("{directory}/{number}");
    let file = File::options().read(!is_written).write(is_written).open(path)?;
    close(number)?;
    Ok(file)
}

async fn next_order(orders: &mut Lines<BufReader<pipe::Receiver>>) -> Option<Order> {
    serde_json::from_str(&orders.next_line().await.ok()??).ok()
}

async fn supervise(mut orders: Lines<BufReader<pipe::Receiver>>) -> io::Result<Ending> {
    // No signal may end the guard before the child.
    let _ignored = Signals::listen()?;
    let Some(Order::Start(words, time)) = next_order(&mut orders).await else {
        return Err(io::ErrorKind::UnexpectedEof.into());
    };
    let mut deadline = time.map(|time| Instant::now() + time);
    let (program, arguments) = words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let descendants = Descendants::adopt();
    let mut child = match Command::new(program).args(arguments).kill_on_drop(true).spawn() {
        Ok(child) => child,
        Err(error) => return Ok(Ending::NotStarted(os_error_text(&error))),
    };
    setpgid(Pid::this(), Pid::this())?;
    let pid = pid_of(&child);
    // Returns true if the deadline has passed.
    let obey = async {
        loop {
            let order = next_order(&mut orders);
            let order = match deadline {
                Some(deadline) => timeout_at(deadline, order).await,
                None => Ok(order.await),
            };
            match (order, pid) {
                (Ok(Some(Order::Extend(time))), _) => deadline = Some(Instant::now() + time),
                (Ok(Some(Order::Signal(number))), Some(pid)) => {
                    // It may have exited in the meantime.
                    let _ = kill(pid, Signal::try_from(number).ok());
                }
                (order, _) => return order.is_err(),
            }
        }
    };
    let is_expired = tokio::select! {
        biased;
        is_expired = obey => is_expired,
        status = descendants.wait(&mut child) => match status {
            Ok(status) if status.code().is_some() => return Ok(Ending::Exited(status.into_raw())),
            // A shell that a signal has killed leaves its command running.
            _ => false,
        },
    };
    let status = descendants.end(&mut child).await?;
    Ok(if is_expired { Ending::Expired } else { Ending::Exited(status.into_raw()) })
}
