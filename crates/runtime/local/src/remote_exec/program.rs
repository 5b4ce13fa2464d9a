//! Program of a remote execution: parsing, start and output in chunks.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use serde::Deserialize;
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout, timeout_at};

use crate::process_group::Group;
use crate::watch::handler::shell;

/// Maximum size of an output chunk in bytes.
const PIECE_MAX: usize = 4 * 1024;
/// Maximum time to wait until a chunk is full.
const PIECE_TIME: Duration = Duration::from_millis(500);
/// Maximum time to wait for remaining output after the program has exited, if child processes keep
/// it open.
const DRAIN_TIME: Duration = Duration::from_secs(1);
/// Minimum interval between heartbeats.
const WAIT_MIN: Duration = Duration::from_millis(100);
/// Default interval between heartbeats.
const WAIT_DEFAULT: Duration = Duration::from_secs(2);

/// Program to run: a shell command line, a list of arguments, or a script.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Program {
    command: String,
    args: Vec<String>,
    /// Script, base64-encoded.
    script: String,
    /// Wait time in nanoseconds.
    wait: u64,
}

/// Reason why the value of the key cannot be run.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidProgram {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("it contains nothing to run")]
    Empty,
}

impl Program {
    /// Parses the value of the key.
    pub(super) fn parse(json: &[u8]) -> Result<Self, InvalidProgram> {
        let program: Self = serde_json::from_slice(json)?;
        if program.command.is_empty() && program.args.is_empty() && program.script.is_empty() {
            return Err(InvalidProgram::Empty);
        }
        Ok(program)
    }

    /// Returns the program for the log, without its arguments, which can be secrets.
    pub(super) fn describe(&self) -> &str {
        match (&self.script[..], self.args.first()) {
            ("", first) => model::program_of(first.unwrap_or(&self.command)),
            _ => "a script",
        }
    }

    /// Returns the heartbeat interval: half of the time after which the client stops waiting.
    pub(super) fn wait(&self) -> Duration {
        if self.wait == 0 {
            WAIT_DEFAULT
        } else {
            Duration::from_nanos(self.wait / 2).max(WAIT_MIN)
        }
    }

    /// Starts the program. A script is written to a file first.
    pub(super) fn start(self) -> io::Result<RunningProgram> {
        let script =
            if self.script.is_empty() { None } else { Some(ScriptFile::write(&self.script)?) };
        let words = match (&script, self.args.is_empty()) {
            (Some(file), _) => shell(&file.0.display().to_string()),
            (None, true) => shell(&self.command),
            (None, false) => self.args,
        };
        let (reader, writer) = io::pipe()?;
        let output = pipe::Receiver::from_owned_fd(OwnedFd::from(reader))?;
        let (program, rest) = words.split_first().ok_or_else(|| io::Error::other("no program"))?;
        // Drop the command, which holds the write ends of the pipe; otherwise the output would
        // never end.
        let child = {
            let mut command = Command::new(program);
            command.args(rest).stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
            command
                .process_group(0)
                .spawn()
                .map_err(|error| io::Error::other(format!("cannot start {program}: {error}")))?
        };
        Ok(RunningProgram {
            group: Group::of(&child),
            child,
            output: Some(output),
            pending: Vec::new(),
            ended: None,
            _script: script,
        })
    }
}

/// Temporary script file, removed when dropped.
struct ScriptFile(PathBuf);

impl ScriptFile {
    fn write(base64: &str) -> io::Result<Self> {
        let bytes = model::decode_base64(base64).map_err(io::Error::other)?;
        let path = std::env::temp_dir().join(format!("rexec{}", uuid::Uuid::new_v4().simple()));
        let mut file =
            std::fs::File::options().write(true).create_new(true).mode(0o700).open(&path)?;
        let script = Self(path);
        io::Write::write_all(&mut file, &bytes)?;
        Ok(script)
    }
}

impl Drop for ScriptFile {
    fn drop(&mut self) {
        // The script may have removed its own file.
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Output or exit status of a program.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ProgramEvent {
    /// Standard output and standard error, in the order in which they were written.
    Output(Vec<u8>),
    /// Exit status; -1 if it was killed by a signal.
    Ended(i32),
}

/// Running program.
pub(super) struct RunningProgram {
    child: Child,
    group: Group,
    output: Option<pipe::Receiver>,
    /// Output that was read but not returned yet.
    pending: Vec<u8>,
    ended: Option<io::Result<ExitStatus>>,
    _script: Option<ScriptFile>,
}

impl RunningProgram {
    /// Returns the next chunk or the exit status. Cancel-safe.
    pub(super) async fn next(&mut self) -> ProgramEvent {
        let Some(output) = &mut self.output else {
            let ended = match self.ended.take() {
                Some(ended) => ended,
                None => self.child.wait().await,
            };
            self.group.release();
            let code = |status: ExitStatus| {
                status.code().unwrap_or(if status.signal().is_some() { -1 } else { 255 })
            };
            return ProgramEvent::Ended(ended.map_or(255, code));
        };
        if self.pending.is_empty() {
            let first = if self.ended.is_some() {
                timeout(DRAIN_TIME, output.read_buf(&mut self.pending)).await.unwrap_or(Ok(0))
            } else {
                tokio::select! {
                    biased;
                    read = output.read_buf(&mut self.pending) => read,
                    ended = self.child.wait() => {
                        self.group.release();
                        self.ended = Some(ended);
                        return Box::pin(self.next()).await;
                    }
                }
            };
            if !matches!(first, Ok(1..)) {
                self.output = None;
                return Box::pin(self.next()).await;
            }
        }
        let full = Instant::now() + PIECE_TIME;
        while self.pending.len() < PIECE_MAX {
            match timeout_at(full, output.read_buf(&mut self.pending)).await {
                Ok(Ok(1..)) => {}
                // The next call reads the end again and returns it.
                _ => break,
            }
        }
        let rest = self.pending.split_off(self.pending.len().min(PIECE_MAX));
        ProgramEvent::Output(std::mem::replace(&mut self.pending, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn all(json: &str) -> (String, i32) {
        let mut running = Program::parse(json.as_bytes()).unwrap().start().unwrap();
        let mut text = Vec::new();
        loop {
            match running.next().await {
                ProgramEvent::Output(bytes) => text.extend(bytes),
                ProgramEvent::Ended(code) => return (String::from_utf8(text).unwrap(), code),
            }
        }
    }

    #[tokio::test]
    async fn lines_words_and_scripts_are_run() {
        let script = model::encode_base64(b"#!/bin/sh\necho script\nexit 4\n");
        for (json, printed, code) in [
            ("{\"Command\": \"echo a; echo b >&2; exit 3\"}".to_owned(), "a\nb\n".to_owned(), 3),
            (
                "{\"Args\": [\"echo\", \"a  b\", \"$HOME\"]}".to_owned(),
                "a  b $HOME\n".to_owned(),
                0,
            ),
            (format!("{{\"Script\": \"{script}\"}}"), "script\n".to_owned(), 4),
            ("{\"Command\": \"kill -9 $$\"}".to_owned(), String::new(), -1),
            (
                "{\"Command\": \"seq 1 3000\"}".to_owned(),
                (1..=3000).map(|n| format!("{n}\n")).collect(),
                0,
            ),
        ] {
            assert_eq!(all(&json).await, (printed, code), "{json}");
        }
    }

    #[test]
    fn invalid_programs_are_rejected() {
        assert!(Program::parse(b"{}").is_err() && Program::parse(b"x").is_err());
        let program = Program::parse(b"{\"Args\": [\"/nonexistent\"]}").unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let _entered = runtime.enter();
        let error = program.start().err().map(|error| error.to_string()).unwrap_or_default();
        assert!(error.starts_with("cannot start /nonexistent: "), "{error}");
        assert_eq!(Program::parse(b"{\"Command\": \"x\", \"Wait\": 1}").unwrap().wait(), WAIT_MIN);
    }
}
