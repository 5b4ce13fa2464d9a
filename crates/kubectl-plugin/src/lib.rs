//! `kubectl consul`: the kubectl plug-in, which is the operator's program under another name.
//!
//! It only uses the Kubernetes API: requests to Consul go through the API server's proxy to the cluster's Service, so
//! neither a port nor a pod has to be reachable from outside.

mod arguments;
mod calls;
mod cluster;
mod report;
mod show;

use anyhow::{Context as _, Result, bail};

pub use arguments::{Command, USAGE, parse};
use cluster::Cluster;

/// Prefix of the file names under which `kubectl` finds the plug-in.
pub const NAME: &str = "kubectl-consul";

/// Runs one command and returns its output.
///
/// # Errors
/// Returns a message for the user, with instructions.
pub async fn run(words: &[String]) -> Result<String> {
    let arguments = parse(words)?;
    if arguments.command == Command::Help {
        return Ok(USAGE.to_owned());
    }
    let cluster = Cluster::find(&arguments).await?;
    match &arguments.command {
        Command::Help => Ok(USAGE.to_owned()),
        Command::Status => Ok(show::status(&cluster.resource)),
        Command::Peers => Ok(show::peers(&cluster.raft().await?)),
        Command::Calls => calls::show(&cluster).await,
        Command::Snapshot(file) => {
            let bytes = cluster.save(file).await?;
            Ok(format!("Saved {bytes} bytes to {}\n", file.display()))
        }
        Command::Restore(file, confirm) => {
            if *confirm != cluster.name {
                bail!("this replaces the complete state of {0}; to continue, add --confirm={0}", cluster.name);
            }
            let archive = tokio::fs::read(file).await.with_context(|| format!("cannot read {}", file.display()))?;
            cluster.restore(archive).await?;
            Ok(format!("Restored {} from {}\n", cluster.name, file.display()))
        }
        Command::Restart(target) => cluster.operate("Restart", target.as_deref()).await,
        Command::TransferLeader(target) => cluster.operate("TransferLeader", target.as_deref()).await,
        Command::Report(dir) => report::write(&cluster, dir).await,
    }
}
