//! Script checks: exit status 0 is passing, 1 is warning, all others are critical. The output is
//! what the program prints.
//!
//! The program runs in its own process group, which is killed after the timeout or when the check
//! is removed.

use std::io;
use std::os::fd::OwnedFd;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use client::os_error_text;
use model::{Status, format_duration};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};

use super::outcome::Outcome;
use super::output::Tail;
use crate::limits::SCRIPT_LINGER;
use crate::process_group::Group;

/// Result of a program that exited in time.
pub struct ProgramResult {
    /// Exit status; `None` if it was killed by a signal.
    pub code: Option<i32>,
    /// End of its output.
    pub output: Tail,
}

/// Runs the program once.
pub async fn run(args: &[String], timeout: Duration, limit: usize) -> Outcome {
    match execute(args, timeout, limit).await {
        Ok(ended) => Outcome::new(status_of(ended.code), ended.output.into_noted_text())
            .with_exit_code(ended.code),
        Err(error) => {
            let mut outcome = Outcome::of_error(error.to_string());
            if let ProgramError::Timeout(_, printed) = error
                && printed.total() > 0
            {
                outcome.output = format!("{}\n\n{}", outcome.output, printed.into_noted_text());
            }
            outcome
        }
    }
}

/// Returns the check status for an exit status.
#[must_use]
pub fn status_of(code: Option<i32>) -> Status {
    match code {
        Some(0) => Status::Passing,
        Some(1) => Status::Warning,
        _ => Status::Critical,
    }
}

/// Runs a program until it exits.
///
/// # Errors
/// If the program cannot be started or does not exit in time. The message is used as the check
/// output.
pub async fn execute(
    args: &[String],
    timeout: Duration,
    limit: usize,
) -> Result<ProgramResult, ProgramError> {
    // By mistake, the first argument can be a whole command line with a password.
    let name = args.first().map_or("", |line| model::program_of(line));
    let failed = |error| ProgramError::Io(name.to_owned(), error);
    let (mut child, mut printed) = start(args).map_err(failed)?;
    let mut group = Group::of(&child);
    let mut output = Tail::new(limit);
    let finished =
        tokio::time::timeout(timeout, collect_output(&mut child, &mut printed, &mut output)).await;
    let Ok(ended) = finished else {
        drop(group);
        // The process was killed by the timeout, so this only reaps it.
        let _ = child.wait().await;
        return Err(ProgramError::Timeout(timeout, output));
    };
    // Do not kill processes that the program left running on purpose. The ID of its group may also
    // have been reused.
    group.release();
    Ok(ProgramResult { code: ended.map_err(failed)?.code(), output })
}

/// Reason why a program has no result.
#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    /// The program cannot be started, or its output cannot be read.
    #[error("fork/exec {0}: {cause}", cause = os_error_text(.1))]
    Io(String, io::Error),
    /// The program exceeded its timeout and was killed. Has the end of its output until then.
    #[error("Timed out ({}) running check", format_duration(*.0))]
    Timeout(Duration, Tail),
}

fn start(args: &[String]) -> io::Result<(Child, pipe::Receiver)> {
    let (program, rest) = args
        .split_first()
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "no program is given"))?;
    let mut command = Command::new(program);
    command.args(rest).stdin(Stdio::null()).process_group(0).kill_on_drop(true);
    let printed = capture(&mut command)?;
    // Drop the command, which holds the write ends of the pipe; otherwise the output would never
    // end.
    Ok((command.spawn()?, printed))
}

/// Leads both outputs of a command into one pipe, which ends only after the command is dropped.
pub(crate) fn capture(command: &mut Command) -> io::Result<pipe::Receiver> {
    let (reader, writer) = io::pipe()?;
    command.stdout(writer.try_clone()?).stderr(writer);
    pipe::Receiver::from_owned_fd(OwnedFd::from(reader))
}

/// Reads until the program has exited and its output has ended. If a remaining child process keeps
/// the output open, reading stops shortly after the program exits.
async fn collect_output(
    child: &mut Child,
    printed: &mut pipe::Receiver,
    output: &mut Tail,
) -> io::Result<ExitStatus> {
    let ended = tokio::select! {
        biased;
        all = drain(printed, output) => {
            all?;
            return child.wait().await;
        }
        ended = child.wait() => ended?,
    };
    if let Ok(all) = tokio::time::timeout(SCRIPT_LINGER, drain(printed, output)).await {
        all?;
    }
    Ok(ended)
}

/// Reads until the output has ended.
pub(crate) async fn drain(printed: &mut pipe::Receiver, output: &mut Tail) -> io::Result<()> {
    // On the heap, to keep the futures of waiting checks small.
    let mut buffer = vec![0; 4096];
    loop {
        match printed.read(&mut buffer).await? {
            0 => return Ok(()),
            read => output.push(&buffer[..read]),
        }
    }
}
