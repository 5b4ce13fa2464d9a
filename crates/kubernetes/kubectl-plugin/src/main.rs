//! The program `kubectl-consul`, which `kubectl consul` starts.

use std::io::Write as _;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::Parser as _;
use kubectl_plugin::Arguments;

fn main() -> ExitCode {
    match run_plugin() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the command in the arguments and prints its output.
#[tokio::main]
async fn run_plugin() -> Result<()> {
    let output = Box::pin(kubectl_plugin::run(&Arguments::parse())).await?;
    std::io::stdout().write_all(output.as_bytes()).context("cannot print")
}
