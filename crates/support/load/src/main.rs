//! `load`: command-line interface of the load generator.

use std::fmt::Write as _;
use std::io::Write as _;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use load::{Dns, Http, HttpCall, Outcome, closed_loop, open_loop};

const USAGE: &str = "\
Usage: load http ADDRESS:PORT PATH [OPTIONS]      asks for a path
       load put ADDRESS:PORT PATH SIZE [OPTIONS]  puts values of SIZE bytes; {n} in the path becomes a number
       load dns ADDRESS:PORT NAME [OPTIONS]       asks for the addresses of a name

Options:
  --clients=N   requests under way at once (default 64)
  --seconds=N   how long (default 10)
  --rate=N      send that many requests a second at fixed times, and count from those times;
                without it every client asks again when it was answered
";

struct Options {
    clients: usize,
    time: Duration,
    rate: Option<f64>,
}

#[tokio::main]
async fn main() -> Result<()> {
    let (flags, words): (Vec<String>, Vec<String>) =
        std::env::args().skip(1).partition(|word| word.starts_with("--"));
    if flags.iter().any(|flag| flag == "--help") {
        print!("{USAGE}");
        return Ok(());
    }
    let options = read_options(&flags)?;
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let outcome = match words.as_slice() {
        ["http", address, path] => http(address.parse()?, path, "GET", 0, &options).await?,
        ["put", address, path, size] => {
            http(
                address.parse()?,
                path,
                "PUT",
                size.parse().context("SIZE is a number of bytes")?,
                &options,
            )
            .await?
        }
        ["dns", address, name] => {
            let address: SocketAddr = address.parse()?;
            let mut clients = Vec::new();
            for _ in 0..options.clients {
                clients.push(Dns::open(address, name, 1).await?);
            }
            run(clients, &options).await?
        }
        _ => bail!("{USAGE}"),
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

fn read_options(flags: &[String]) -> Result<Options> {
    let mut options = Options { clients: 64, time: Duration::from_secs(10), rate: None };
    for flag in flags {
        let (name, value) = flag.split_once('=').unwrap_or((flag, ""));
        let number =
            || value.parse::<f64>().ok().filter(|number| *number > 0.0 && number.is_finite());
        let number =
            || number().with_context(|| format!("{flag} must be a number above 0\n\n{USAGE}"));
        match name {
            "--clients" => options.clients = number()? as usize,
            "--seconds" => options.time = Duration::from_secs_f64(number()?),
            "--rate" => options.rate = Some(number()?),
            _ => bail!("{USAGE}"),
        }
    }
    Ok(options)
}

async fn http(
    address: SocketAddr,
    path: &str,
    method: &'static str,
    size: usize,
    options: &Options,
) -> Result<Outcome> {
    let mut clients = Vec::new();
    for client in 0..options.clients {
        let (path, mut number, step) = (path.to_owned(), client, options.clients);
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
    match options.rate {
        Some(rate) => open_loop(clients, rate, options.time).await,
        None => closed_loop(clients, options.time).await,
    }
}
