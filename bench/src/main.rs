//! Benchmarks that run the same workloads against Concord and its alternatives, in alternating
//! rounds. See `bench/README.md`.

mod chart;
mod cluster;
mod fleet_page;
mod floor;
mod machine;
mod metric;
mod options;
mod page;
mod results;
mod runner;
mod side;
mod summary;
mod traffic;
mod wide_page;
mod workloads;

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use bench::fleet_results::{self, FleetRun};
use bench::program;
use clap::Parser as _;

use crate::options::Options;
use crate::results::Results;

#[tokio::main]
async fn main() -> Result<()> {
    match &std::env::args().skip(1).collect::<Vec<_>>()[..] {
        [command, ip, dir] if command == floor::COMMAND => {
            return floor::serve(ip.parse()?, Path::new(dir)).await;
        }
        [command, root] if command == "render" => return publish(Path::new(root)),
        words @ [command, ..] if command == "counts" => {
            return workloads::counts::CountOptions::parse_from(words).run().await;
        }
        _ => {}
    }
    let options = Options::parse();
    let results = runner::run(&options).await?;
    println!("{}", page::render(&results, None, &[])?);
    if let Some(root) = &options.publish {
        publish(root)?;
    }
    ensure!(results.failures.is_empty(), "some workloads failed; the results list them");
    Ok(())
}

/// Returns the paths and contents of the files that the stored results of a repository generate.
fn render(root: &Path) -> Result<[(&'static str, String); 4]> {
    let results = Results::load(&root.join(results::FILE))?;
    let wide = root.join(results::WIDE_FILE);
    let wide = wide.exists().then(|| Results::load(&wide)).transpose()?;
    let fleet = FleetRun::load(&root.join(fleet_results::FILE))?;
    Ok([
        ("docs/reference/performance.md", page::render(&results, wide.as_ref(), &fleet)?),
        ("docs/reference/performance-fleet.svg", fleet_page::plot(&fleet)?),
        ("docs/reference/performance.svg", chart::render(&results)?),
        ("docs/reference/performance-summary.svg", chart::render_summary(&results)?),
    ])
}

fn publish(root: &Path) -> Result<()> {
    for (path, text) in render(root)? {
        std::fs::write(root.join(path), text).with_context(|| format!("cannot write {path}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_and_the_chart_show_the_stored_results() {
        let root = Path::new("..");
        if std::env::var_os("UPDATE").is_some() {
            publish(root).unwrap();
        }
        for (path, text) in render(root).unwrap() {
            let stored = std::fs::read_to_string(root.join(path)).unwrap();
            assert!(stored == text, "{path} is out of date; run `cargo xtask bench render`");
        }
    }
}
