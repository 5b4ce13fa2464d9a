//! Readiness of the proxy, and its report for the operator and for Prometheus.

use std::sync::Arc;

use mesh_node::{NodeReport, PluginState, ProxyStage};
use model::prometheus::{self, MetricsText};
use proxy::metrics::{Metrics, serve_pages};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Current report of a proxy. Cloning shares it.
#[derive(Clone, Default)]
pub struct Status(watch::Sender<NodeReport>);

impl Status {
    pub(crate) fn report(&self) -> NodeReport {
        self.0.borrow().clone()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut NodeReport)) {
        self.0.send_modify(change);
    }

    /// Removes a pod from the report.
    pub(crate) fn forget(&self, uid: &str) {
        self.update(|report| {
            report.protected.remove(uid);
            report.missed.remove(uid);
            report.started_unprotected.remove(uid);
        });
    }

    /// Serves the report and the metrics until `stop` is canceled. Requests for metrics wait until
    /// the proxy is ready, because Kubernetes stops the previous proxy after the first response.
    pub async fn serve(self, metrics: Arc<Metrics>, socket: TcpListener, stop: CancellationToken) {
        let page = move |path: String| {
            let (status, metrics) = (self.clone(), Arc::clone(&metrics));
            async move {
                if path == NodeReport::PATH {
                    return ("application/json", serde_json::json!(status.report()).to_string());
                }
                // The channel stays open, because this task has a sender.
                let _ = status.0.subscribe().wait_for(|it| it.stage == ProxyStage::Ready).await;
                (prometheus::CONTENT_TYPE, metrics.text() + &to_metrics(&status.report()))
            }
        };
        serve_pages(socket, stop, page).await;
    }
}

fn to_metrics(report: &NodeReport) -> String {
    const NODES: &str = "concord_mesh_nodes";
    const PODS: &str = "concord_mesh_pods";
    const PROBLEM: &str = "concord_mesh_problem";
    let mut text = MetricsText::default();
    if let Some(count) = report.nodes_with_pods {
        text.family(NODES, "gauge", None);
        text.sample(NODES, &[], count);
    }
    text.family(PODS, "gauge", None);
    text.sample(PODS, &[("state", "protected")], report.protected.len());
    text.sample(PODS, &[("state", "missed")], report.missed.len());
    text.family(PROBLEM, "gauge", None);
    for (reason, applies) in [
        ("PluginMissing", matches!(report.plugin, PluginState::Failed(_))),
        ("PodsUnprotected", !report.missed.is_empty()),
        ("ProxyOutdated", report.outdated.is_some()),
    ] {
        text.sample(PROBLEM, &[("reason", reason)], u8::from(applies));
    }
    text.finish()
}
