//! Tests of the Gateway API with real traffic. `cargo xtask gateway-conformance` covers the meaning
//! of its fields; these tests cover the kinds of backends, and changes under load.

pub mod backends;
pub mod benchmark;
mod caller;
pub mod changes;
mod edge;
pub mod egress;

use std::net::IpAddr;

use anyhow::{Result, ensure};

use crate::cluster::{READY_MAX, condition};
use crate::environment::Environment;
use crate::kubectl::{Kubectl, text, wait_for};
use crate::site::Site;

/// Creates the cluster of the group, and waits for its GatewayClass.
pub fn cluster(environment: &Environment) -> Result<()> {
    crate::matrix::cluster(environment)?;
    Site { environment, namespace: "default" }.prepare()?;
    wait_for("an accepted GatewayClass", READY_MAX, || {
        let class = environment.kubectl.get(&["gatewayclass/concord"])?;
        Ok(condition(&class, "Accepted").then_some(()))
    })
}

/// Waits until a Gateway is programmed, and returns its address.
pub fn address(kubectl: &Kubectl, namespace: &str, name: &str) -> Result<IpAddr> {
    wait_for("a programmed Gateway", READY_MAX, || {
        let gateway = kubectl.get(&["-n", namespace, "gateway", name])?;
        ensure!(condition(&gateway, "Programmed"), "{}", gateway["status"]);
        Ok(Some(text(&gateway, "/status/addresses/0/value").parse()?))
    })
}
