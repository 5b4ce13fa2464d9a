//! Shares of the calls to a service, and whether they reach a healthy instance.

use mesh_node::routing::matches_everything;
use model::entry::HttpMatch;
use model::{ChainResolver, ChainTarget, DiscoveryChain};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Severity;

/// Ability of a target to take calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    /// The target has a healthy instance.
    Available,
    /// The target has no healthy instance.
    Unavailable,
    /// The instances of the target are hidden, or cannot be read.
    Unknown,
}

/// Share of the calls that goes to one target.
#[derive(Clone, Debug)]
pub struct Branch<'a> {
    /// Description of the route, if only some requests take it.
    pub route: Option<String>,
    /// Share of the calls of the route.
    pub percent: f64,
    /// The preferred target, followed by the targets for failover.
    pub targets: Vec<&'a ChainTarget>,
    datacenter: &'a str,
}

/// Outcome of the calls of one branch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RoutingProblem {
    /// Severity. A route that only some requests take causes at most a warning.
    pub status: Severity,
    /// Sentence that names the share and the target.
    pub cause: String,
}

/// Returns the shares of a chain that do not reach their preferred target.
pub fn problems(
    chain: &DiscoveryChain,
    availability: impl Fn(&ChainTarget) -> Availability,
) -> Vec<RoutingProblem> {
    branches(chain).iter().filter_map(|branch| branch.problem(&availability)).collect()
}

/// Returns the branches that get calls. It omits splits of 0%, and routes that follow a route for
/// all requests.
#[must_use]
pub fn branches(chain: &DiscoveryChain) -> Vec<Branch<'_>> {
    let routes = chain.nodes.get(&chain.start_node).and_then(|node| node.routes.as_ref());
    let Some(routes) = routes else { return shares(chain, &chain.start_node) };
    let mut all = Vec::new();
    for (route, number) in routes.iter().zip(1..) {
        let condition = route.definition.http().filter(|_| !matches_everything(&route.definition));
        let name = condition.map(|http| format!("route {number} ({})", conditions(http)));
        let named = |branch| Branch { route: name.clone(), ..branch };
        all.extend(shares(chain, &route.next_node).into_iter().map(named));
        if condition.is_none() {
            break;
        }
    }
    all
}

/// Returns the branches of a splitter or resolver. The servers have flattened nested splitters.
fn shares<'a>(chain: &'a DiscoveryChain, node: &str) -> Vec<Branch<'a>> {
    let branch = |node: &str, percent| {
        Some(Branch::new(chain, chain.nodes.get(node)?.resolver.as_ref()?, percent))
    };
    let Some(splits) = chain.nodes.get(node).and_then(|node| node.splits.as_ref()) else {
        return Vec::from_iter(branch(node, 100.0));
    };
    let used = splits.iter().filter(|split| split.weight.0 > 0.0);
    used.filter_map(|split| branch(&split.next_node, split.weight.0)).collect()
}

/// Returns the conditions of a route, without the values of headers and parameters.
fn conditions(http: &HttpMatch) -> String {
    let paths =
        [("path", &http.path_exact), ("prefix", &http.path_prefix), ("pattern", &http.path_regex)];
    let paths = paths.into_iter().filter(|(_, path)| !path.is_empty());
    let headers = http.header.iter().map(|it| ("header", &it.name));
    let parameters = http.query_param.iter().map(|it| ("parameter", &it.name));
    let named = paths.chain(headers).chain(parameters).map(|(kind, it)| format!("{kind} {it}"));
    Vec::from_iter(http.methods.iter().cloned().chain(named)).join(", ")
}

/// Returns the name of a target for a reader in `datacenter`, such as `subset v2 of api in dc2`.
#[must_use]
pub fn target_name(target: &ChainTarget, datacenter: &str) -> String {
    let name = match target.service_subset.as_str() {
        "" => target.service.clone(),
        subset => format!("subset {subset} of {}", target.service),
    };
    match target.peer.as_str() {
        "" if target.datacenter == datacenter => name,
        "" => format!("{name} in {}", target.datacenter),
        peer => format!("{name} of the peer {peer}"),
    }
}

impl<'a> Branch<'a> {
    /// Creates the branch to a resolver of a chain.
    #[must_use]
    pub fn new(chain: &'a DiscoveryChain, resolver: &ChainResolver, percent: f64) -> Self {
        let targets = resolver.targets().filter_map(|id| chain.targets.get(id)).collect();
        Self { route: None, percent, targets, datacenter: &chain.datacenter }
    }

    /// Returns a sentence such as `30% of the calls go to subset v2 of api`.
    #[must_use]
    pub fn summary(&self) -> String {
        let share = match (self.percent * 100.0).round() / 100.0 {
            100.0.. => "the calls".to_owned(),
            percent => format!("{percent}% of the calls"),
        };
        let route = self.route.as_ref().map(|it| format!(" on {it}")).unwrap_or_default();
        let target = self.targets.first().map(|it| target_name(it, self.datacenter));
        format!("{share}{route} go to {}", target.as_deref().unwrap_or("no target"))
    }

    /// Returns the severity if the calls of this branch fail. A route may have no requests.
    #[must_use]
    pub fn severity_of_failure(&self) -> Severity {
        if self.route.is_some() { Severity::Warning } else { Severity::Critical }
    }

    /// Returns `None` if the preferred target takes the calls. `availability` is called for each
    /// target in order, up to the first one that may take them.
    pub fn problem(
        &self,
        mut availability: impl FnMut(&ChainTarget) -> Availability,
    ) -> Option<RoutingProblem> {
        const EMPTY: &str = "which has no healthy instance";
        let mut states = self.targets.iter().map(|target| availability(target)).enumerate();
        let (status, outcome) = match states.find(|(_, it)| *it != Availability::Unavailable) {
            Some((0, Availability::Available)) => return None,
            Some((0, _)) => (Severity::Unknown, "whose health is unknown".to_owned()),
            Some((at, state)) => {
                let name = target_name(self.targets[at], self.datacenter);
                let doubt =
                    if state == Availability::Unknown { ", whose health is unknown" } else { "" };
                (Severity::Warning, format!("{EMPTY}; they fail over to {name}{doubt}"))
            }
            None if self.targets.len() > 1 => {
                (self.severity_of_failure(), format!("{EMPTY}, and neither has its failover"))
            }
            None => (self.severity_of_failure(), EMPTY.to_owned()),
        };
        Some(RoutingProblem { status, cause: format!("{}, {outcome}", self.summary()) })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_shares_that_get_calls_can_have_a_problem() {
        let route = |prefix, next| json!({"Definition": {"Match": {"HTTP": {"PathPrefix": prefix}}}, "NextNode": next});
        let split = |weight, next| json!({"Weight": weight, "NextNode": next});
        let chain = json!({
            "StartNode": "router",
            "Nodes": {
                "router": {"Routes": [route("/new", "v2"), route("/", "split"), route("/late", "v2")]},
                "split": {"Splits": [split(70, "failover"), split(30, "v2"), split(0, "v2")]},
                "failover": {"Resolver": {"Target": "v2", "Failover": {"Targets": ["all"]}}},
                "v2": {"Resolver": {"Target": "v2"}},
            },
            "Targets": {"all": {"Service": "api"}, "v2": {"Service": "api", "ServiceSubset": "v2"}},
        });
        let chain = serde_json::from_value(chain).unwrap();
        let with_subset = |state| {
            problems(&chain, |target| match target.service_subset.as_str() {
                "" => Availability::Available,
                _ => state,
            })
        };
        assert_eq!(with_subset(Availability::Available), []);
        assert_eq!(with_subset(Availability::Unknown)[2].status, Severity::Unknown);
        let found = with_subset(Availability::Unavailable).into_iter();
        let empty = "go to subset v2 of api, which has no healthy instance";
        assert_eq!(
            Vec::from_iter(found.map(|it| (it.status, it.cause))),
            [
                (Severity::Warning, format!("the calls on route 1 (prefix /new) {empty}")),
                (Severity::Warning, format!("70% of the calls {empty}; they fail over to api")),
                (Severity::Critical, format!("30% of the calls {empty}")),
            ]
        );
    }
}
