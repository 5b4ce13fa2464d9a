//! Services without an agent: shared registrations, and checks that the cluster runs.
//!
//! A shared registration is stored on a catalog node for its address, which has no agent. The names
//! of these nodes start with [`NODE_PREFIX`]. See docs/guides/agentless.md.

mod messages;
mod probe;
mod targets;

use std::net::{IpAddr, Ipv4Addr};

pub use messages::{
    CheckRun, Job, JobResult, List, Origin, Reply, Report, Request, SharedChange,
    SharedRegistration, Work,
};
pub use probe::{Counts, HttpRequest, NetworkProbe, ProbeKind};
pub use targets::{Forbidden, TargetRules};

use serde::{Deserialize, Serialize};

use crate::{HealthCheck, Node, NodeName, NodeService};

/// Start of the names of all shared nodes.
pub const NODE_PREFIX: &str = "shared-services--";
/// Node of the sessions that belong to no server.
pub const SESSION_NODE: &str = "shared-services--sessions";
/// Start of the names of further nodes for such sessions, which policies choose.
pub const SESSION_NODE_PREFIX: &str = "shared-services--sessions--";
/// Metadata key that shared nodes have, with the value `true`.
pub const NODE_META_KEY: &str = "shared-node";
/// Tagged address of an instance with the address of the caller that has registered it, if the two
/// differ.
pub const CALLER_ADDRESS_TAG: &str = "registered-from";
/// Maximum part of a host name in the name of its node, so that the whole is a DNS label.
const HOST_CHARS_MAX: usize = 36;

/// Returns whether a node holds shared registrations.
#[must_use]
pub fn is_shared_node(name: &str) -> bool {
    name.get(..NODE_PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(NODE_PREFIX))
}

/// Returns whether a node has the metadata with which consul-esm selects nodes.
#[must_use]
pub fn is_external_node(node: &Node) -> bool {
    has_external_meta(node.meta.as_ref())
}

/// Like [`is_external_node`], for the metadata of a node.
#[must_use]
pub fn has_external_meta(meta: Option<&crate::TextMap>) -> bool {
    meta.and_then(|meta| meta.get("external-node")).is_some_and(|value| value == "true")
}

/// Returns the shared node for an address.
#[must_use]
pub fn node_for(address: &str) -> NodeName {
    if address.parse::<Ipv4Addr>().is_ok() {
        return format!("{NODE_PREFIX}{}", address.replace('.', "-")).into();
    }
    let address = address.parse::<IpAddr>().map_or(address.to_lowercase(), |ip| ip.to_string());
    let plain = |it: char| if it.is_ascii_alphanumeric() { it } else { '-' };
    let start: String = address.chars().take(HOST_CHARS_MAX).map(plain).collect();
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, address.as_bytes());
    format!("{NODE_PREFIX}{start}-{}", crate::hex(&digest.as_ref()[..4])).into()
}

/// Returns the address of the caller that has registered a shared instance.
#[must_use]
pub fn caller_of(service: &NodeService) -> &str {
    service.tagged_addresses.get(CALLER_ADDRESS_TAG).map_or(&service.address, |it| &it.address)
}

/// Returns whether a caller is certainly not at an address. One host can use both families, and a
/// name says nothing.
#[must_use]
pub fn is_other_host(caller: &str, address: &str) -> bool {
    let parse = |text: &str| text.parse::<IpAddr>().ok();
    let both = parse(caller).zip(parse(address));
    both.is_some_and(|(one, other)| one.is_ipv4() == other.is_ipv4() && one != other)
}

/// Check together with its private probe. This is the only form in which the probe is encoded, so
/// no result of a query can contain it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProbedCheck {
    /// Check as readers see it.
    pub check: HealthCheck,
    /// Probe; `None` for a check with a TTL or a fixed status.
    pub probe: Option<NetworkProbe>,
}

impl From<&HealthCheck> for ProbedCheck {
    fn from(check: &HealthCheck) -> Self {
        let probe = check.probe.as_deref().cloned();
        Self { check: HealthCheck { probe: None, ..check.clone() }, probe }
    }
}

impl From<ProbedCheck> for HealthCheck {
    fn from(ProbedCheck { check, probe }: ProbedCheck) -> Self {
        Self { probe: probe.map(Into::into), ..check }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_has_its_own_node_with_a_name_for_dns() {
        assert_eq!(node_for("10.0.0.1").as_str(), "shared-services--10-0-0-1");
        assert_eq!(node_for("FD00:0::1"), node_for("fd00::1"));
        let long = "a".repeat(200);
        let addresses = ["10.0.0.1", "10-0-0-1", "a.b", "a-b", "sessions", &long, &long[1..]];
        let nodes = std::collections::BTreeSet::from_iter(addresses.map(node_for));
        assert_eq!(nodes.len(), addresses.len());
        for node in nodes {
            assert!(is_shared_node(&node) && crate::valid::is_label(&node) && node.len() < 64);
            assert_ne!(node.as_str(), SESSION_NODE);
        }
    }

    #[test]
    fn a_check_is_encoded_without_its_probe() {
        let probe = NetworkProbe { target: "secret".to_owned(), ..NetworkProbe::default() };
        let probed = ProbedCheck { check: HealthCheck::default(), probe: Some(probe) };
        let check = HealthCheck::from(probed.clone());
        assert!(!serde_json::to_string(&check).unwrap().contains("secret"));
        assert_eq!(ProbedCheck::from(&check), probed);
    }
}
