//! Observations for the conditions that the status of no object provides.

use std::net::IpAddr;
use std::time::Duration;

use operator_api::ConsulCluster;

use super::context::Context;
use super::fetch::{Observed, Workload};

/// Interval of DNS lookups.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);
/// Timeout of a DNS lookup.
const LOOKUP_MAX: Duration = Duration::from_secs(2);
/// Time after which the cluster no longer waits for a few client agents or node proxies.
const ABSENCE_MIN: Duration = Duration::from_secs(45);
/// One in this many of them can be absent.
const PODS_PER_ABSENT: i32 = 10;

/// Resolves the servers through the DNS server of Kubernetes, as any pod does. Returns the reason
/// if this fails.
pub async fn lookup_failure(
    context: &Context,
    cluster: &ConsulCluster,
    observed: &Observed,
) -> Option<String> {
    const KEY: &str = "lookup";
    if observed.pods.iter().all(|pod| !pod.ready) || cluster.seeding().is_some() {
        return Some("no server answers DNS queries".to_owned());
    }
    if context.is_due(KEY, cluster, LOOKUP_INTERVAL) {
        let name = format!("consul.service.{}.{}.", cluster.spec.datacenter, cluster.spec.domain);
        let servers: Vec<IpAddr> =
            observed.pods.iter().filter_map(|pod| pod.address.as_ref()?.parse().ok()).collect();
        let found = tokio::time::timeout(LOOKUP_MAX, tokio::net::lookup_host((&*name, 0))).await;
        let works = found.into_iter().flatten().flatten().any(|it| servers.contains(&it.ip()));
        let failure = format!(
            "{name} does not resolve to a server. CoreDNS needs up to two minutes for a change; \
             after that, check that the ACLs allow lookups and that CoreDNS reaches the agents"
        );
        context.remember(KEY, cluster, (!works).then_some(failure).into_iter().collect());
    }
    context.stored_messages(KEY, cluster).pop()
}

/// Returns the number of pods of a DaemonSet that the cluster does not wait for, because their nodes
/// are the cause: few are affected, and all others work with the same template. `before` is the last
/// result, which stays during an update.
pub fn absent(
    context: &Context,
    cluster: &ConsulCluster,
    what: &str,
    pods: &Workload,
    before: i32,
) -> i32 {
    let absent = (pods.desired - pods.ready).max(0);
    let is_few = (1..=(pods.desired / PODS_PER_ABSENT).max(1)).contains(&absent);
    // Of two pods, the working one may be the one with the old template.
    let needed = if pods.ready > absent { pods.ready } else { pods.desired };
    let others_work = pods.current && pods.ready > 0 && pods.updated >= needed;
    if context.has_lasted(what, cluster, is_few && others_work, ABSENCE_MIN) {
        return absent;
    }
    before.min(absent)
}
