//! The stage `operator`: tests the operator's resources with a real API server, but without nodes.

use anyhow::Result;

use crate::fetch::Needs;
use crate::stage::Log;
use crate::{cargo, clients, kubernetes, runner, tools};

/// Programs of the stage.
pub const NEEDS: Needs = Needs {
    tools: &[("ip", "iproute2"), ("unshare", "util-linux")],
    servers: &[],
    downloads: &[
        ("etcd", |_| kubernetes::component("etcd").map(drop)),
        ("Kubernetes", |_| kubernetes::component("kube-apiserver").map(drop)),
        ("versitygw", |_| clients::program("versitygw").map(drop)),
    ],
};

/// Runs a group of tests, or all tests, with a new API server.
///
/// # Errors
/// Fails when a program is not available or a test fails.
pub fn run(log: &Log, group: Option<&str>) -> Result<()> {
    let etcd = kubernetes::component("etcd")?;
    let api_server = kubernetes::component("kube-apiserver")?;
    let store = clients::program("versitygw")?;
    cargo::build([cargo::OPERATOR, cargo::PLUGIN])?;
    let mut command = cargo::suite("operator")?;
    command.env("CONCORD_OPERATOR", tools::target_dir().join("debug/consul-operator"));
    command.env("CONCORD_PLUGIN", tools::target_dir().join("debug/kubectl-consul"));
    command
        .env("CONCORD_ETCD", etcd)
        .env("CONCORD_KUBE_APISERVER", api_server)
        .env("CONCORD_S3", store);
    if group.is_none_or(|group| group == "gateways") {
        command.env("CONCORD_GATEWAY_API", kubernetes::gateway_api::definitions()?);
    }
    log.run(command.arg("--").args(runner::selection(group)))
}
