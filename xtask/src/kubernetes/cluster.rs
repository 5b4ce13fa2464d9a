//! Handle of a cluster, which runs programs on its nodes.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::layout::{Layout, Node};
use super::network::enter;
use super::{components, mounts};
use crate::processes;
use crate::shell::command;

/// A running test cluster.
#[derive(Debug, Clone)]
pub struct Cluster {
    /// Paths and names of the cluster.
    pub layout: Layout,
}

impl Cluster {
    /// Returns a kubectl command with administrator permissions, in the cluster's network.
    pub fn kubectl(&self) -> Command {
        command(self.layout.kubectl(), [] as [&str; 0])
    }

    /// Returns the node with the control plane.
    pub(super) fn first(&self) -> Node {
        self.layout.nodes().remove(0)
    }

    /// Starts a component on a node. On a node that joins late, the process waits until then.
    pub(super) fn start(
        &self,
        node: &Node,
        name: &str,
        component: &str,
        args: impl FnOnce(&mut Command),
    ) -> Result<()> {
        let program = components::of_cluster(&self.layout, component)?;
        if !self.layout.joins_late(node) {
            return self.start_program(node, name, &program, args);
        }
        self.start_program(node, name, Path::new("sh"), |shell| {
            shell.args(["-c", r#"until [ -e "$0" ]; do sleep 1; done; exec "$@""#]);
            args(shell.arg(self.layout.join_file()).arg(program));
        })
    }

    /// Starts a program on a node and records its process ID for `down`.
    pub fn start_program(
        &self,
        node: &Node,
        name: &str,
        program: &Path,
        args: impl FnOnce(&mut Command),
    ) -> Result<()> {
        let mut command = enter(&node.namespace(), "nsenter");
        command
            .arg(format!("--mount={}", mounts::namespace(node).display()))
            .arg("--")
            .arg(program);
        // Fewer garbage collections leave more CPU time for the tests.
        args(command.env("GOGC", "300"));
        processes::start(&mut command, &self.layout.log(), name)
    }
}
