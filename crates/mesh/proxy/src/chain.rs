//! The discovery chain of an upstream: from its name to the services that are called for it. Pure.

use std::time::Duration;

use mesh_node::routing::matches_everything;
use model::{ChainResolver, ChainSplit, DiscoveryChain, parse_duration};
use serde::Deserialize;

/// Nodes that are followed from the start of a chain.
const DEPTH_MAX: usize = 16;
/// Default timeout for connecting to an instance.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Targets for one connection.
#[derive(Debug, Default, PartialEq)]
pub struct Route<'a> {
    /// IDs of the targets, the preferred one first.
    pub targets: Vec<&'a str>,
    /// Time to connect to an instance.
    pub connect_timeout: Duration,
}

/// Response of `/v1/discovery-chain/:service`.
#[derive(Deserialize)]
pub(crate) struct ChainResponse {
    #[serde(rename = "Chain")]
    pub chain: DiscoveryChain,
}

/// Chooses the targets of a connection. `chance` is a random number from 0 to 1 for weighted
/// splits. Of a router, the first route that matches each request applies, because a connection has
/// no path. Targets in peered clusters need Envoy, and are omitted.
#[must_use]
pub fn route(chain: &DiscoveryChain, mut chance: f64) -> Option<Route<'_>> {
    let mut node = chain.nodes.get(&chain.start_node)?;
    for _ in 0..DEPTH_MAX {
        if let Some(resolver) = &node.resolver {
            let mut route = route_of(resolver);
            route.targets.retain(|id| chain.targets.get(*id).is_none_or(|it| it.peer.is_empty()));
            return Some(route);
        }
        let next = match (&node.splits, &node.routes) {
            (Some(splits), _) => &choose(splits, &mut chance)?.next_node,
            (None, Some(routes)) => {
                &routes.iter().find(|it| matches_everything(&it.definition))?.next_node
            }
            (None, None) => return None,
        };
        node = chain.nodes.get(next)?;
    }
    None
}

fn route_of(resolver: &ChainResolver) -> Route<'_> {
    let connect_timeout = parse_duration(&resolver.connect_timeout).unwrap_or(CONNECT_TIMEOUT);
    Route { targets: resolver.targets().collect(), connect_timeout }
}

/// Chooses by weight, and leaves in `chance` a random number for the next split.
fn choose<'a>(splits: &'a [ChainSplit], chance: &mut f64) -> Option<&'a ChainSplit> {
    let total: f64 = splits.iter().map(|split| split.weight.0).sum();
    let mut left = *chance * total;
    for split in splits.iter().filter(|split| split.weight.0 > 0.0) {
        if left < split.weight.0 {
            *chance = left / split.weight.0;
            return Some(split);
        }
        left -= split.weight.0;
    }
    splits.iter().rfind(|split| split.weight.0 > 0.0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(response: &model::Json) -> serde_json::Result<DiscoveryChain> {
        ChainResponse::deserialize(response).map(|response| response.chain)
    }

    #[test]
    fn connections_follow_routes_splits_and_failover() {
        let response = json!({"Chain": {
            "StartNode": "router:web",
            "Nodes": {
                "router:web": {"Type": "router", "Routes": [
                    {"Definition": {"Match": {"HTTP": {"PathPrefix": "/admin"}}}, "NextNode": "resolver:admin"},
                    {"NextNode": "splitter:web"},
                ]},
                "splitter:web": {"Type": "splitter", "Splits": [
                    {"Weight": 90, "NextNode": "resolver:v1"}, {"Weight": 10, "NextNode": "resolver:v2"},
                ]},
                "resolver:v1": {"Type": "resolver", "Resolver": {
                    "ConnectTimeout": "2s", "Target": "v1.web.default.dc1", "Failover": {"Targets": ["v1.web.default.dc2"]},
                }},
                "resolver:v2": {"Type": "resolver", "Resolver": {"ConnectTimeout": "5s", "Target": "v2.web.default.dc1"}},
            },
            "Targets": {"v1.web.default.dc1": {
                "Service": "web", "Datacenter": "dc1", "ServiceSubset": "v1", "Subset": {"Filter": "Service.Meta.version == 1"},
            }},
        }});
        let chain = parse(&response).unwrap();
        let mostly = route(&chain, 0.5).unwrap();
        assert_eq!(mostly.targets, ["v1.web.default.dc1", "v1.web.default.dc2"]);
        assert_eq!(mostly.connect_timeout, Duration::from_secs(2));
        assert_eq!(route(&chain, 0.95).unwrap().targets, ["v2.web.default.dc1"]);
        assert_eq!(chain.targets["v1.web.default.dc1"].subset.filter, "Service.Meta.version == 1");
    }

    #[test]
    fn a_route_for_all_requests_applies_and_peers_are_omitted() {
        let response = json!({"Chain": {
            "StartNode": "router",
            "Nodes": {
                "router": {"Routes": [
                    {"Definition": {"Match": {"HTTP": {"PathPrefix": "/", "Methods": ["PUT"]}}}, "NextNode": "put"},
                    {"Definition": {"Match": {"HTTP": {"PathPrefix": "/"}}}, "NextNode": "all"},
                    {"NextNode": "default"},
                ]},
                "all": {"Resolver": {"Target": "a", "Failover": {"Targets": ["peer", "b"]}}},
            },
            "Targets": {"peer": {"Service": "web", "Peer": "west"}},
        }});
        assert_eq!(route(&parse(&response).unwrap(), 0.0).unwrap().targets, ["a", "b"]);
    }

    #[test]
    fn a_chain_that_leads_nowhere_has_no_route() {
        let cycle =
            json!({"Chain": {"StartNode": "a", "Nodes": {"a": {"Routes": [{"NextNode": "a"}]}}}});
        assert_eq!(route(&parse(&cycle).unwrap(), 0.0), None);
        assert_eq!(route(&parse(&json!({"Chain": {}})).unwrap(), 0.0), None);
        assert!(parse(&json!({"Chain": 7})).is_err());
    }
}
