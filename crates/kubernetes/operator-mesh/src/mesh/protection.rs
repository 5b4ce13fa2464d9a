//! Compares the reports of the node proxies with the pods in Kubernetes. Pure functions.

use std::collections::BTreeMap;
use std::sync::Arc;

use kubernetes_catalog::cached_pod::CachedPod;
use mesh_node::{NodeReport, PluginState, ProxyStage};
use model::mesh_pod::METRICS_PORT;
use operator_api::status::{MeshProtection, NodeProblem, NodeProblemReason as Reason};

/// Entries of each list in the status.
const LISTED_MAX: usize = 20;
/// Characters of a message, which comes partly from the node.
const MESSAGE_MAX: usize = 400;

/// Protections that the spec asks for.
#[derive(Clone, Copy)]
pub(super) struct Expected {
    /// The nodes have the CNI plugin.
    pub plugin: bool,
    /// Calls without an intention are denied.
    pub denial: bool,
}

/// Observations of one node.
#[derive(Default)]
pub(super) struct ObservedNode {
    /// Report of each proxy, the newest first; `None` if it does not respond. An update runs two.
    pub reports: Vec<Option<NodeReport>>,
    /// Running pods of the mesh.
    pub pods: Vec<Arc<CachedPod>>,
}

impl ObservedNode {
    fn reports(&self) -> impl Iterator<Item = &NodeReport> {
        self.reports.iter().flatten()
    }

    fn protects(&self, pod: &CachedPod) -> bool {
        self.reports().any(|report| report.protected.contains(&*pod.uid))
    }

    /// Returns the reason why new pods would not be protected on this node.
    pub(super) fn obstacle(&self, needs_plugin: bool) -> Option<(Reason, String)> {
        if self.reports.is_empty() {
            let text = "no node proxy runs there; check spec.client.nodeSelector, spec.client.tolerations and the events of the DaemonSet";
            return Some((Reason::NoProxy, text.to_owned()));
        }
        if let Some(blocked) = self.reports().find(|it| it.stage == ProxyStage::Blocked) {
            let cause = blocked.missed.values().next().map_or("", String::as_str);
            let text = format!("a node proxy is not ready, because no pod can join: {cause}");
            return Some((Reason::ProxyBlocked, text));
        }
        let ready = || self.reports().filter(|it| it.stage == ProxyStage::Ready);
        let Some(newest) = ready().next() else {
            let text = format!(
                "no ready node proxy reports; check its pod and log, and that the operator reaches its port {METRICS_PORT}"
            );
            return Some((Reason::NodeSilent, text));
        };
        if let PluginState::Failed(cause) = &newest.plugin {
            return Some((Reason::PluginMissing, format!("new pods start unprotected: {cause}")));
        }
        if needs_plugin && ready().all(|it| it.plugin != PluginState::Installed) {
            let text = "the CNI plugin is not installed yet; see the log of the node proxy";
            return Some((Reason::PluginMissing, text.to_owned()));
        }
        newest.outdated.clone().map(|cause| (Reason::ProxyOutdated, cause))
    }

    fn missed_pod(&self) -> Option<(Reason, String)> {
        let pod = self.pods.iter().find(|pod| !self.protects(pod))?;
        let cause = self.reports().find_map(|report| report.missed.get(&*pod.uid));
        let cause = cause.map_or("the proxy does not know it; see its events", String::as_str);
        Some((Reason::PodsUnprotected, format!("the pod {} has not joined: {cause}", name(pod))))
    }

    fn open_default(&self) -> Option<(Reason, String)> {
        let text = "the node proxy allows calls without an intention; wait until all servers have restarted, and remove default_intention_policy from extraConfig";
        let allows = self.reports().any(|it| it.allows_by_default);
        allows.then(|| (Reason::DefaultAllow, text.to_owned()))
    }

    /// Returns the most serious problem. Neither the default nor the risk of a reboot is an
    /// obstacle for new pods.
    fn problem(&self, Expected { plugin, denial }: Expected) -> Option<(Reason, String)> {
        let problem = self.obstacle(plugin).or_else(|| self.missed_pod());
        problem.or_else(|| self.open_default().filter(|_| denial)).or_else(|| {
            let installed = self.reports().find(|it| it.plugin == PluginState::Installed)?;
            let cause = installed.reboot_risk.as_ref()?;
            let text = format!(
                "pods can start unprotected after a reboot, if another program writes the network configuration again: {cause}"
            );
            Some((Reason::OpenAfterReboot, text))
        })
    }
}

fn name(pod: &CachedPod) -> String {
    format!("{}/{}", pod.namespace, pod.name)
}

/// Returns the status for all nodes with a proxy or with pods of the mesh.
pub(super) fn summarize(
    nodes: &BTreeMap<String, ObservedNode>,
    expected: Expected,
) -> MeshProtection {
    let mut status = MeshProtection::default();
    for (node, observed) in nodes {
        status.nodes += 1;
        match observed.problem(expected) {
            Some((reason, message)) => {
                let message = message.chars().take(MESSAGE_MAX).collect();
                status.problems.push(NodeProblem { node: node.clone(), reason, message });
            }
            None => status.protected_nodes += 1,
        }
        for pod in &observed.pods {
            status.pods += 1;
            status.protected_pods += i64::from(observed.protects(pod));
            if observed.reports().any(|report| report.started_unprotected.contains(&*pod.uid)) {
                status.started_unprotected_count += 1;
                status.started_unprotected.push(name(pod));
            }
        }
    }
    status.problems.sort_by_key(|problem| problem.reason);
    status.problems.truncate(LISTED_MAX);
    status.started_unprotected.sort();
    status.started_unprotected.truncate(LISTED_MAX);
    status
}

#[cfg(test)]
mod tests {
    use kubernetes_catalog::cached_pod::SlimPod;
    use serde_json::json;

    use super::*;

    const ALL: Expected = Expected { plugin: true, denial: true };

    fn status(reports: &[Option<&NodeReport>]) -> MeshProtection {
        let pod = json!({"metadata": {"name": "api", "namespace": "shop", "uid": "a"}});
        let node = ObservedNode {
            reports: reports.iter().map(|report| report.cloned()).collect(),
            pods: vec![Arc::new(serde_json::from_value::<SlimPod>(pod).expect("a Pod").into())],
        };
        summarize(&[("n1".to_owned(), node)].into(), ALL)
    }

    fn healthy() -> NodeReport {
        NodeReport {
            stage: ProxyStage::Ready,
            plugin: PluginState::Installed,
            protected: ["a".to_owned()].into(),
            ..NodeReport::default()
        }
    }

    #[test]
    fn each_gap_of_a_node_has_a_reason() {
        assert_eq!(status(&[]).problems[0].reason, Reason::NoProxy);
        assert_eq!(status(&[None]).problems[0].reason, Reason::NodeSilent);
        let failed = PluginState::Failed("x".repeat(9000));
        for (report, reason) in [
            (NodeReport::default(), Reason::NodeSilent),
            (NodeReport { stage: ProxyStage::Blocked, ..healthy() }, Reason::ProxyBlocked),
            (NodeReport { plugin: failed, ..healthy() }, Reason::PluginMissing),
            (NodeReport { plugin: PluginState::Unused, ..healthy() }, Reason::PluginMissing),
            (NodeReport { outdated: Some(String::new()), ..healthy() }, Reason::ProxyOutdated),
            (NodeReport { protected: [].into(), ..healthy() }, Reason::PodsUnprotected),
        ] {
            let found = status(&[Some(&report)]);
            assert_eq!((found.protected_nodes, found.problems[0].reason), (0, reason));
            assert!(found.problems[0].message.len() <= MESSAGE_MAX);
        }
    }

    #[test]
    fn the_risk_of_a_reboot_is_named_on_its_node_and_keeps_no_pod_away() {
        let node = |reboot_risk| ObservedNode {
            reports: vec![Some(NodeReport { reboot_risk, ..healthy() })],
            pods: Vec::new(),
        };
        let risky = node(Some("no copy".to_owned()));
        assert_eq!(risky.obstacle(true), None);
        let found = summarize(&[("n1".into(), node(None)), ("n2".into(), risky)].into(), ALL);
        let problems = Vec::from_iter(found.problems.iter().map(|it| (&*it.node, it.reason)));
        assert_eq!(problems, [("n2", Reason::OpenAfterReboot)]);
    }

    #[test]
    fn a_proxy_that_allows_by_default_is_a_problem_if_the_spec_denies() {
        let allowing = NodeReport { allows_by_default: true, ..healthy() };
        // The older proxy of an update still serves connections.
        let found = status(&[Some(&healthy()), Some(&allowing)]);
        assert_eq!((found.protected_nodes, found.problems[0].reason), (0, Reason::DefaultAllow));
        let node = ObservedNode { reports: vec![Some(allowing)], pods: Vec::new() };
        assert_eq!(node.obstacle(true), None);
        assert_eq!(node.problem(Expected { denial: false, ..ALL }), None);
    }

    #[test]
    fn an_unchanged_status_is_written_once_a_minute() {
        let at = |seconds| k8s_openapi::jiff::Timestamp::from_second(seconds).expect("a time");
        let same = operator_api::status::MeshStatus::default;
        let first = same().observed(None, at(0));
        assert_eq!(same().observed(Some(&first), at(59)), first);
        let mut changed = same();
        changed.outside_callers_count = 1;
        for (new, now) in [(same(), at(60)), (same(), at(-600)), (changed, at(1))] {
            assert!(new.observed(Some(&first), now).age(now).is_some_and(|age| age.is_zero()));
        }
    }

    #[test]
    fn no_step_of_a_rollout_is_a_problem() {
        let (old, starting) = (healthy(), NodeReport::default());
        let ready = NodeReport { plugin: PluginState::Pending, ..healthy() };
        for new in [None, Some(&starting), Some(&ready), Some(&old)] {
            assert_eq!(status(&[new, Some(&old)]).problems, []);
        }
        assert_eq!(status(&[Some(&old), None]).protected_pods, 1);
    }

    #[test]
    fn a_node_only_reports_its_own_pods() {
        let started_unprotected = ["a".to_owned(), "elsewhere".to_owned()].into();
        let found = status(&[Some(&NodeReport { started_unprotected, ..healthy() })]);
        assert_eq!(found.started_unprotected, ["shop/api"]);
    }
}
