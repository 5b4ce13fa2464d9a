//! Knowledge about the instances in another cluster, and its meaning for a failover.
//!
//! Silent servers say nothing about their instances, so these are never dropped for that reason.
//! The proxy finds out itself whether they work.

use model::Json;

/// Time for which an endpoint is left out after failed connections. It is short and does not grow,
/// so that traffic returns soon.
const EJECTION_TIME: &str = "10s";
/// Interval of probes, and of Envoy's search for ejections that have ended.
const INTERVAL: &str = "2s";

/// State of the knowledge about instances in a peer or in another datacenter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Knowledge {
    /// Changes arrive, or their absence has not been noticed yet.
    Current,
    /// Changes no longer arrive. The last known instances stay in use.
    Old,
    /// Nothing has arrived. Only mesh gateways can be called.
    Unknown,
}

impl Knowledge {
    /// Makes Envoy pass over the cluster of a failover target while its endpoints are unreachable.
    pub(crate) fn detect_failures(self, cluster: &mut Json, has_passive_check: bool) {
        if !has_passive_check {
            // Errors of the application must not eject a whole cluster.
            cluster["outlier_detection"] = json!({
                "split_external_local_origin_errors": true,
                "enforcing_consecutive_5xx": 0,
                "enforcing_success_rate": 0,
                "max_ejection_percent": 100,
                "interval": INTERVAL,
                "base_ejection_time": EJECTION_TIME,
                "max_ejection_time": EJECTION_TIME,
            });
            // Timeouts of requests count too, so ejected endpoints may work. With a threshold
            // above 0, Envoy calls them if no target has others.
            cluster["common_lb_config"] = json!({"healthy_panic_threshold": {"value": 1.0}});
        }
        match self {
            // The other cluster checks its instances, which is cheaper than probes of all callers.
            Self::Current => {}
            // A probe includes the TLS handshake, so it reaches through mesh gateways.
            Self::Old | Self::Unknown => {
                let probe = json!({
                    "tcp_health_check": {},
                    "timeout": cluster["connect_timeout"],
                    "interval": INTERVAL,
                    "no_traffic_interval": INTERVAL,
                    "unhealthy_threshold": 2,
                    "healthy_threshold": 1,
                });
                cluster["health_checks"] = vec![probe].into();
                cluster["ignore_health_on_host_removal"] = true.into();
            }
        }
    }
}
