//! The stage `fetch`: lists the programs that other stages need, and then fetches them.

use anyhow::Result;

use crate::debian::{self, Server, Tool};
use crate::stage::Log;
use crate::tools;

/// Description of a download, and a function that stores it in a cache unless it is there.
pub type Download = (&'static str, fn(&Log) -> Result<()>);

/// Programs that a stage needs besides Rust and a C compiler.
pub struct Needs {
    /// Command-line tools, which are installed on the system.
    pub tools: &'static [Tool<'static>],
    /// Servers, which are unpacked into the cache.
    pub servers: &'static [Server],
    /// All other programs.
    pub downloads: &'static [Download],
}

impl Needs {
    /// No programs.
    pub const NOTHING: Self = Self { tools: &[], servers: &[], downloads: &[] };
}

/// Prints the programs, without changing the system.
pub fn list(needs: &[&Needs]) -> Result<()> {
    let servers = needs.iter().flat_map(|needs| needs.servers).filter(|it| !it.is_usable());
    let downloads = needs.iter().flat_map(|needs| needs.downloads);
    let unpack = format!("Debian packages to unpack into {}", tools::cache()?.display());
    for (heading, mut names) in [
        ("Debian packages to install, with dependencies", debian::missing(&all_tools(needs))),
        (&unpack, servers.map(|server| server.package).collect()),
        ("To download or build, unless cached", downloads.map(|(name, _)| *name).collect()),
    ] {
        names.sort_unstable();
        names.dedup();
        println!("{heading}: {}", if names.is_empty() { "none".into() } else { names.join(", ") });
    }
    Ok(())
}

/// Runs the stage.
pub fn run(log: &Log, needs: &[&Needs]) -> Result<()> {
    list(needs)?;
    debian::install(&all_tools(needs))?;
    needs.iter().flat_map(|needs| needs.servers).try_for_each(Server::unpack)?;
    needs.iter().flat_map(|needs| needs.downloads).try_for_each(|(name, download)| {
        download(log).map_err(|error| error.context(format!("cannot fetch {name}")))
    })
}

fn all_tools(needs: &[&Needs]) -> Vec<Tool<'static>> {
    needs.iter().flat_map(|needs| needs.tools).copied().collect()
}
