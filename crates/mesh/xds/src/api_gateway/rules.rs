//! Translation of one rule of an `http-route` into routes of Envoy.

use std::rc::Rc;

use model::Json;
use model::entry::precedence::{Rank, Restriction};
use model::entry::{ApiListener, HttpRule, RuleMatch};

use super::access::{Access, require};
use super::actions::Action;
use super::conditions::{Condition, conditions, is_valid, other_spellings};
use super::protections::{Origin, Protection};
use super::{backends, cors};
use crate::snapshot::Snapshot;
use crate::{gateway, meter, routes};

/// A route of Envoy, with the rank of its rule.
pub(super) struct Rule {
    pub rank: Rank,
    pub route: Json,
    /// `None` for a route that only keeps requests away from other routes.
    pub origin: Option<Rc<Origin>>,
}

impl Rule {
    /// Returns the rule that refuses all requests for its host.
    pub(super) fn closed() -> Self {
        Self { rank: Rank::FIRST, route: gateway::closed_route(), origin: None }
    }

    /// Returns its memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        meter::size(&self.route) + self.origin.as_deref().map_or(0, Origin::bytes)
    }
}

/// Returns the routes of a rule: the routes of each of its services, for each way to match it.
pub(super) fn envoy_routes(
    snapshot: &Snapshot<'_>,
    listener: &ApiListener,
    rule: &HttpRule,
    access: &Access<'_>,
) -> Vec<Rule> {
    let tokens = access.permission();
    let actions = actions(rule);
    let everything = [RuleMatch::default()];
    let mut all = Vec::new();
    let matches = if rule.matches.is_empty() { &everything[..] } else { &rule.matches[..] };
    let protection = Protection::new(matches, access);
    for given in matches {
        let origin = Rc::new(Origin { given: given.clone(), protection: protection.clone() });
        let rank = Rank::new(given, access.restriction);
        let refused = access.refused.or((!is_valid(given)).then_some((503, routes::INVALID)));
        for (action, bound) in &actions {
            let cors = action.cors().map(cors::policy);
            for condition in conditions(given, action.prefix_replacement()) {
                let compute = || match refused {
                    Some((status, cause)) => vec![routes::response(&condition.http, status, cause)],
                    None => action.routes(snapshot, listener, &condition),
                };
                for mut route in meter::scope(compute, |found| meter::sizes(found.as_slice())) {
                    if let Some(bound) = bound {
                        route["match"]["runtime_fraction"] = backends::fraction(*bound);
                    }
                    require(&mut route, tokens.as_ref().map(meter::copy), Vec::new());
                    if let Some(settings) = &cors {
                        route["typed_per_filter_config"][cors::FILTER] = meter::copy(settings);
                    }
                    all.push(Rule { rank, route, origin: Some(Rc::clone(&origin)) });
                }
            }
        }
        if access.restriction != Restriction::Open {
            let rank = Rank::new(given, Restriction::OtherSpellings);
            for Condition { http, .. } in conditions(given, "") {
                all.extend(other_spellings(&http).map(|route| Rule { rank, route, origin: None }));
            }
        }
    }
    all
}

/// Returns the action for each service of a rule, with the share of the requests that go to this
/// service or an earlier one. A single action has no share.
fn actions(rule: &HttpRule) -> Vec<(Action<'_>, Option<f64>)> {
    let shares = backends::shares(&rule.services, |it| it.weight);
    if shares.len() <= 1 {
        return vec![(Action { rule, service: shares.first().map(|(it, _)| *it) }, None)];
    }
    let mut sum = 0.0;
    let mut all = Vec::new();
    for (service, share) in shares {
        sum += share;
        all.push((Action { rule, service: Some(service) }, Some(sum)));
    }
    all
}

#[cfg(test)]
mod tests {
    use model::protection::decode;

    use super::*;

    #[test]
    fn the_most_specific_route_comes_first() {
        let exact = json!({"Path": {"Match": "exact", "Value": "/a"}});
        let long = json!({"Path": {"Match": "prefix", "Value": "/abc"}});
        let short = json!({"Path": {"Match": "prefix", "Value": "/"}});
        let with_method = json!({"Method": "GET"});
        let mut all = [&short, &long, &with_method, &exact];
        all.sort_by_key(|it| Rank::new(&decode(it).unwrap(), Restriction::Open));
        assert_eq!(all, [&exact, &long, &with_method, &short]);
    }
}
