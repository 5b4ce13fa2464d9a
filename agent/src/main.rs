//! The program `consul`: passes the command line on and returns the exit code.
#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    // No command, flag or key contains invalid UTF-8, so a lossy conversion is sufficient.
    let words: Vec<String> =
        std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    cli::run(&words, agent::command::start)
}
