//! Decides whether network policies keep a pod from connecting to an address without the
//! terminating gateway. In doubt, the pod can connect.

use std::net::SocketAddr;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::{NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt as _;
use kube::core::{Selector, SelectorExt as _};

/// Instance of a service behind the gateway.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// IP address and port.
    pub address: SocketAddr,
    /// The address belongs to a pod or a Service, so rules for other addresses can lead to it.
    pub is_in_cluster: bool,
}

/// Returns whether a pod can open a TCP connection. `policies` are all policies of its namespace.
#[must_use]
pub fn can_connect(pod: &Pod, policies: &[NetworkPolicySpec], target: Target) -> bool {
    let applies = |policy: &&NetworkPolicySpec| {
        let selector: Option<LabelSelector> = policy.pod_selector.clone();
        policy.policy_types.iter().flatten().any(|it| it == "Egress")
            && Selector::try_from(selector.unwrap_or_default())
                .is_ok_and(|it| it.matches(pod.labels()))
    };
    let mut applying = policies.iter().filter(applies).peekable();
    pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true))
        || applying.peek().is_none()
        || applying.flat_map(|policy| policy.egress.iter().flatten()).any(|rule| {
            is_empty_or_any(rule.to.as_deref(), |peer| has_address(peer, target))
                && is_empty_or_any(rule.ports.as_deref(), |ports| has_port(ports, target))
        })
}

fn is_empty_or_any<T>(items: Option<&[T]>, matches: impl Fn(&T) -> bool) -> bool {
    items.is_none_or(|items| items.is_empty() || items.iter().any(matches))
}

fn has_address(peer: &NetworkPolicyPeer, target: Target) -> bool {
    let contains = |cidr: &str| cidr.parse::<IpNet>().map(|it| it.contains(&target.address.ip()));
    target.is_in_cluster
        || peer.ip_block.as_ref().is_some_and(|block| {
            contains(&block.cidr).unwrap_or(true)
                && !block.except.iter().flatten().any(|it| contains(it).unwrap_or(false))
        })
}

fn has_port(ports: &NetworkPolicyPort, target: Target) -> bool {
    ports.protocol.as_deref().is_none_or(|it| it == "TCP")
        && match ports.port {
            Some(IntOrString::Int(first)) => {
                (first..=ports.end_port.unwrap_or(first)).contains(&target.address.port().into())
            }
            Some(IntOrString::String(_)) => target.is_in_cluster,
            None => true,
        }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn connects(spec: &Value, policy: &Value, is_in_cluster: bool) -> bool {
        let pod =
            from_value(json!({"metadata": {"labels": {"app": "api"}}, "spec": spec})).unwrap();
        let target = Target { address: "192.0.2.5:5432".parse().unwrap(), is_in_cluster };
        can_connect(&pod, &[from_value(policy.clone()).unwrap()], target)
    }

    #[test]
    fn only_an_egress_policy_without_a_matching_rule_blocks() {
        let rule = |rule: Value| json!({"policyTypes": ["Egress"], "egress": [rule]});
        let only =
            |app| json!({"policyTypes": ["Egress"], "podSelector": {"matchLabels": {"app": app}}});
        let to_pods = rule(json!({"to": [{"namespaceSelector": {}}]}));
        let except =
            |cidr| rule(json!({"to": [{"ipBlock": {"cidr": "0.0.0.0/0", "except": [cidr]}}]}));
        for (policy, expected) in [
            (json!({"policyTypes": ["Ingress"]}), true),
            (only("web"), true),
            (only("api"), false),
            (rule(json!({})), true),
            (to_pods.clone(), false),
            (except("192.0.2.0/24"), false),
            (except("10.0.0.0/8"), true),
            (rule(json!({"ports": [{"port": 53}, {"protocol": "UDP"}]})), false),
            (rule(json!({"ports": [{"port": 5000, "endPort": 6000}]})), true),
        ] {
            assert_eq!(connects(&json!({}), &policy, false), expected, "{policy}");
        }
        assert!(connects(&json!({}), &to_pods, true));
        assert!(connects(&json!({"hostNetwork": true}), &only("api"), false));
    }
}
