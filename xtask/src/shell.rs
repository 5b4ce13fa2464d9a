//! Execution of other programs. Errors contain the command and its output. No shell is involved:
//! arguments are never split or expanded.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use anyhow::{Context, Result, bail};

/// Maximum number of bytes of a failed program's output in an error, counted from the end.
const ERROR_OUTPUT_BYTES_MAX: usize = 4000;

/// Creates a command from a program and its arguments.
pub fn command<S: AsRef<OsStr>>(
    program: impl AsRef<OsStr>,
    args: impl IntoIterator<Item = S>,
) -> Command {
    let mut command = Command::new(program);
    command.args(args);
    command
}

/// Runs a command without printing its output, and returns its stdout.
///
/// Fails when the command cannot be started or returns a nonzero exit status; the error contains
/// its output.
pub fn run(command: &mut Command) -> Result<String> {
    let output = command
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot start {}", name(command)))?;
    checked(command, &output)
}

/// Like [`run`], but also passes text to the command's stdin.
pub fn run_with_input(command: &mut Command, input: &str) -> Result<String> {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot start {}", name(command)))?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(input.as_bytes())?;
    }
    let output = child.wait_with_output()?;
    checked(command, &output)
}

/// Starts a command that outlives this program, with its output in `log`. Returns its process ID.
///
/// The process has its own process group, so that Ctrl-C does not reach it.
pub fn spawn_detached(command: &mut Command, log: &Path) -> Result<u32> {
    let file = File::create(log).with_context(|| format!("cannot write {}", log.display()))?;
    let child = command
        .stdin(Stdio::null())
        .stdout(file.try_clone()?)
        .stderr(file)
        .process_group(0)
        .spawn()
        .with_context(|| format!("cannot start {}", name(command)))?;
    Ok(child.id())
}

fn checked(command: &Command, output: &Output) -> Result<String> {
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(stdout);
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let printed = format!("{stdout}{stderr}");
    let mut start = printed.len().saturating_sub(ERROR_OUTPUT_BYTES_MAX);
    while !printed.is_char_boundary(start) {
        start += 1;
    }
    bail!("{} failed: {}\n{}", name(command), output.status, printed[start..].trim_end())
}

fn name(command: &Command) -> String {
    let mut words = vec![command.get_program().to_string_lossy().into_owned()];
    words.extend(command.get_args().map(|arg| arg.to_string_lossy().into_owned()));
    words.join(" ")
}
