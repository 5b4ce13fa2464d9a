//! `load`: command-line interface of the load generator.

use std::fmt::Write as _;
use std::io::Write as _;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Parser, Subcommand};
use load::{Dns, Http, HttpCall, Outcome, closed_loop, open_loop};

/// Sends requests to a server, and prints their rate and latency.
#[derive(Parser)]
#[command(args_override_self = true)]
struct Options {
    #[command(subcommand)]
    request: Request,
    /// Number of concurrent requests.
    #[arg(long, global = true, value_name = "N", default_value = "64")]
    clients: NonZeroUsize,
    /// Duration of the load.
    #[arg(long, global = true, value_name = "N", default_value = "10", value_parser = positive)]
    seconds: f64,
    /// Send this many requests per second at fixed times, and measure from those times. Without
    /// it, each client sends its next request after the response.
    #[arg(long, global = true, value_name = "N", value_parser = positive)]
    rate: Option<f64>,
}

#[derive(Subcommand)]
enum Request {
    /// Get a path.
    Http { address: SocketAddr, path: String },
    /// Put values of SIZE bytes; an n in braces in the path becomes a number.
    Put { address: SocketAddr, path: String, size: usize },
    /// Look up the addresses of a name.
    Dns { address: SocketAddr, name: String },
}

#[tokio::main]
async fn main() -> Result<()> {
    let options = Options::parse();
    let outcome = match &options.request {
        Request::Http { address, path } => http(*address, path, "GET", 0, &options).await?,
        Request::Put { address, path, size } => {
            http(*address, path, "PUT", *size, &options).await?
        }
        Request::Dns { address, name } => {
            let mut clients = Vec::new();
            for _ in 0..options.clients.get() {
                clients.push(Dns::open(*address, name, 1).await?);
            }
            run(clients, &options).await?
        }
    };
    let mut text = format!("{:.0} answers/s, {} in all\n", outcome.rate(), outcome.count());
    for percent in [50.0, 90.0, 99.0, 99.9] {
        writeln!(text, "p{percent:<5} {:>10.3} ms", outcome.percentile_ms(percent))?;
    }
    writeln!(text, "max    {:>10.3} ms", outcome.max_ms())?;
    // Write everything at once, so that `head -1` does not cause a broken-pipe error.
    std::io::stdout().write_all(text.as_bytes())?;
    Ok(())
}

fn positive(text: &str) -> Result<f64> {
    let number: f64 = text.parse()?;
    ensure!(number > 0.0 && number.is_finite(), "must be a number above 0");
    Ok(number)
}

async fn http(
    address: SocketAddr,
    path: &str,
    method: &'static str,
    size: usize,
    options: &Options,
) -> Result<Outcome> {
    let mut clients = Vec::new();
    for client in 0..options.clients.get() {
        let (path, mut number, step) = (path.to_owned(), client, options.clients.get());
        clients.push(
            Http::open(address, move || {
                number += step;
                HttpCall {
                    method,
                    path: path.replace("{n}", &number.to_string()),
                    body: vec![b'v'; size],
                }
            })
            .await?,
        );
    }
    run(clients, options).await
}

async fn run<C: load::Client>(clients: Vec<C>, options: &Options) -> Result<Outcome> {
    let time = Duration::try_from_secs_f64(options.seconds)?;
    match options.rate {
        Some(rate) => open_loop(clients, rate, time).await,
        None => closed_loop(clients, time).await,
    }
}
