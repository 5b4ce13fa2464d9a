//! Joining of client agents that wait for the data of an earlier cluster.
//!
//! Client agents return by themselves to servers that have their data. They wait if the cluster has
//! started empty on purpose, or with the backup of another one. Only the operator knows that no
//! restore is pending, so it runs `consul join` as an administrator would. One agent is enough,
//! because the others follow it.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use kube_support::diagnosis::is_ready;
use kube_support::pages::list_projected;
use operator_api::names::PORT_SERF_LAN;
use operator_runtime::connect::LazyClient;

use super::context::Pass;
use super::fetch::Observed;
use super::memory::Periodic;

/// Interval of the attempts while a client agent is not ready.
const INTERVAL: Duration = Duration::from_secs(20);
/// Timeout of one attempt.
const JOIN_TIMEOUT: Duration = Duration::from_secs(3);

/// State of the attempts.
#[derive(Default)]
pub struct WaitingClients {
    search: Periodic,
    /// Number of attempts, so that an unreachable pod does not get all of them.
    attempts: usize,
}

impl WaitingClients {
    /// Joins a client agent that runs, but is not ready. The cluster must serve requests.
    pub async fn join(&mut self, pass: &Pass<'_>, consul: &LazyClient<'_>, observed: &Observed) {
        if observed.clients.ready >= observed.clients.desired || !self.search.is_due(INTERVAL) {
            return;
        }
        self.attempts += 1;
        if let Err(error) = join_one(pass, consul, self.attempts).await {
            tracing::debug!("cannot join a client agent that is not ready: {error}");
        }
    }
}

async fn join_one(pass: &Pass<'_>, consul: &LazyClient<'_>, attempt: usize) -> anyhow::Result<()> {
    let pods: Api<Pod> = Api::namespaced(pass.context.client.clone(), &pass.names.namespace);
    let query = ListParams::default().labels(&pass.names.client_query());
    let addresses = list_projected(&pods, &query, waiting_address).await?;
    let Some(at) = attempt.checked_rem(addresses.len()) else { return Ok(()) };
    let consul = consul.get().await?.clone().with_timeout(JOIN_TIMEOUT);
    Ok(consul.join(&addresses[at].to_string(), false).await?)
}

/// Returns the advertised gossip address of a pod that runs, but is not ready. The servers only
/// recognize a client agent by that address.
fn waiting_address(pod: Pod) -> Option<SocketAddr> {
    let is_waiting = !is_ready(&pod) && pod.metadata.deletion_timestamp.is_none();
    let status = pod.status.filter(|it| is_waiting && it.phase.as_deref() == Some("Running"))?;
    let ports =
        pod.spec.iter().flat_map(|it| &it.containers).flat_map(|it| it.ports.iter().flatten());
    let mut gossip = ports.filter(|it| it.container_port == i32::from(PORT_SERF_LAN));
    let (ip, port) = match gossip.find_map(|it| it.host_port) {
        Some(port) => (status.host_ip?, u16::try_from(port).ok()?),
        None => (status.pod_ip?, PORT_SERF_LAN),
    };
    Some(SocketAddr::new(ip.parse::<IpAddr>().ok()?, port))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_pods_that_run_without_being_ready_are_joined() {
        let address = |phase, ready| {
            let conditions = json!([{"type": "Ready", "status": ready}]);
            let status = json!({"phase": phase, "podIP": "fd00::1", "conditions": conditions});
            let pod = serde_json::from_value(json!({"metadata": {}, "status": status}));
            waiting_address(pod.expect("a pod")).map(|it| it.to_string())
        };
        assert_eq!(address("Running", "False").as_deref(), Some("[fd00::1]:8301"));
        assert_eq!([address("Running", "True"), address("Failed", "False")], [None, None]);
    }

    #[test]
    fn a_pod_that_advertises_its_node_is_joined_there() {
        let ports = json!([{"containerPort": PORT_SERF_LAN, "hostPort": 9301}]);
        let spec = json!({"containers": [{"name": "consul", "ports": ports}]});
        let status = json!({"phase": "Running", "podIP": "10.1.0.5", "hostIP": "192.0.2.7"});
        let pod = serde_json::from_value(json!({"metadata": {}, "spec": spec, "status": status}));
        assert_eq!(waiting_address(pod.expect("a pod")), "192.0.2.7:9301".parse().ok());
    }
}
