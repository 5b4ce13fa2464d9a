//! Command line of `kubectl consul`. Pure functions.

use std::path::PathBuf;

use anyhow::{Result, bail, ensure};

/// Help text.
pub const USAGE: &str = "\
Usage: kubectl consul COMMAND [OPTION...] [ARGUMENT]

Manages a ConsulCluster.

Commands:
  status                    Show the state of the cluster and its servers
  peers                     List the servers in the Raft configuration
  calls                     List calls between services of the mesh, and why some are denied
  snapshot FILE             Save the whole state to a file
  restore FILE              Replace the whole state by that of a file; needs --confirm=CLUSTER
  restart [SERVER]          Restart one server, or all, one at a time and the leader last
  transfer-leader [SERVER]  Transfer leadership to a server, or to the most suitable one
  report FOLDER             Write diagnostics without secrets into a new folder
  convert FILE...           Print resources for the Helm values and resources of consul-k8s; - reads stdin

Options:
  --cluster=NAME            The ConsulCluster; needed when there are several
  --confirm=NAME            The cluster's name once more, for restore
  --context=NAME            Context of the kubeconfig
  --namespace=NAME, -n NAME Default: the context's
  --partial                 Let convert continue without the security settings that it cannot convert

CONSUL_HTTP_TOKEN is the access token; default: the cluster's management token, if you may read its Secret.
";

/// Command of the plug-in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Print the help text.
    Help,
    /// Print the status of the cluster.
    Status,
    /// List the servers in the Raft configuration.
    Peers,
    /// List the connections between the services of the mesh.
    Calls,
    /// Save a snapshot to a file.
    Snapshot(PathBuf),
    /// Restore a snapshot from a file. The second value is the name of the cluster, as a
    /// confirmation.
    Restore(PathBuf, String),
    /// Restart one server or all of them.
    Restart(Option<String>),
    /// Transfer leadership.
    TransferLeader(Option<String>),
    /// Write a diagnostic report to a directory.
    Report(PathBuf),
    /// Convert files of consul-k8s.
    Convert {
        /// Paths; `-` is stdin.
        files: Vec<String>,
        /// Continues if a setting that protects the cluster is lost.
        is_partial: bool,
    },
}

/// A command and its target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arguments {
    /// Command to run.
    pub command: Command,
    /// Name of the cluster.
    pub cluster: Option<String>,
    /// Context of the kubeconfig.
    pub context: Option<String>,
    /// Namespace.
    pub namespace: Option<String>,
}

/// Parses the arguments after `kubectl consul`; options can be anywhere.
///
/// # Errors
/// Fails when an argument is invalid.
pub fn parse(words: &[String]) -> Result<Arguments> {
    let (mut cluster, mut context, mut namespace, mut confirm) = (None, None, None, None);
    let (mut plain, mut is_partial) = (Vec::new(), false);
    let mut words = words.iter();
    while let Some(word) = words.next() {
        if !word.starts_with('-') || word == "-" {
            plain.push(word.clone());
            continue;
        }
        let (name, value) = match word.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (word.as_str(), None),
        };
        let target = match name {
            "--help" | "-h" => {
                return Ok(Arguments { command: Command::Help, cluster, context, namespace });
            }
            "--partial" if value.is_none() => {
                is_partial = true;
                continue;
            }
            "--cluster" => &mut cluster,
            "--confirm" => &mut confirm,
            "--context" => &mut context,
            "--namespace" | "-n" => &mut namespace,
            _ => bail!("unknown option {name}\n\n{USAGE}"),
        };
        let Some(value) = value.or_else(|| words.next().cloned()) else {
            bail!("{name} needs a value")
        };
        *target = Some(value);
    }
    let mut plain = plain.into_iter();
    let name = plain.next().unwrap_or_else(|| "help".to_owned());
    if name == "convert" {
        ensure!(plain.len() > 0, "convert needs a FILE\n\n{USAGE}");
        let command = Command::Convert { files: plain.collect(), is_partial };
        return Ok(Arguments { command, cluster, context, namespace });
    }
    ensure!(!is_partial, "only convert has the option --partial");
    let argument = plain.next();
    if let Some(more) = plain.next() {
        bail!("unexpected argument {more:?}\n\n{USAGE}");
    }
    let needed = |what: &str| match &argument {
        Some(argument) => Ok(PathBuf::from(argument)),
        None => bail!("{name} needs a {what}\n\n{USAGE}"),
    };
    let command = match name.as_str() {
        "help" => Command::Help,
        "status" | "peers" | "calls" if argument.is_some() => {
            bail!("{name} takes no argument; --cluster=NAME chooses a cluster")
        }
        "status" => Command::Status,
        "peers" => Command::Peers,
        "calls" => Command::Calls,
        "snapshot" => Command::Snapshot(needed("FILE")?),
        "restore" => Command::Restore(needed("FILE")?, confirm.unwrap_or_default()),
        "restart" => Command::Restart(argument),
        "transfer-leader" => Command::TransferLeader(argument),
        "report" => Command::Report(needed("FOLDER")?),
        other => bail!("unknown command {other:?}\n\n{USAGE}"),
    };
    Ok(Arguments { command, cluster, context, namespace })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Arguments> {
        parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn options_may_stand_anywhere() {
        let found =
            read("-n prod restart --cluster=main main-server-1 --context lab").expect("it is read");
        assert_eq!(found.command, Command::Restart(Some("main-server-1".to_owned())));
        let text = |option: &Option<String>| option.clone().unwrap_or_default();
        assert_eq!(
            [text(&found.cluster), text(&found.context), text(&found.namespace)],
            ["main", "lab", "prod"]
        );
        assert_eq!(read("").expect("help").command, Command::Help);
        assert_eq!(read("status --help").expect("help").command, Command::Help);
    }

    #[test]
    fn invalid_arguments_are_reported() {
        let problem = |line: &str| read(line).expect_err("refused").to_string();
        assert!(problem("snapshot").contains("needs a FILE"));
        assert!(problem("explode").contains("explode"));
        assert!(problem("status --force").contains("--force"));
        assert!(problem("status x").contains("--cluster=NAME"));
        assert!(problem("restart a b").contains("unexpected argument"));
        assert!(problem("peers -n").contains("needs a value"));
    }
}
