//! Failover of a prepared query to other targets if the local result is empty.

use model::{QueryFailover, QueryTarget, Token};
use state::View;

use super::{own_token, resolve};
use crate::mesh::sameness;
use crate::request::{ExecuteQuery, ServeQuery};

/// Failover of a query to other datacenters and cluster peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailOver {
    /// Query for the target.
    pub wanted: ServeQuery,
    /// Token of the query, which replaces the caller's token, if it has one.
    pub token: Option<Token>,
    /// Targets in order.
    pub destinations: Vec<FailoverDestination>,
}

/// Failover target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailoverDestination {
    /// Another datacenter.
    Datacenter(String),
    /// Services imported from a cluster peer; an empty name selects local services.
    Peer(String),
}

/// Returns the failover of a query; `None` if the query has no failover or no longer exists.
/// `nearest` contains all other known datacenters, sorted by distance.
#[must_use]
pub fn fail_over(view: &View, executed: &ExecuteQuery, nearest: &[String]) -> Option<FailOver> {
    let mut service = resolve(view, &executed.id_or_name).ok()?.service;
    let destinations = match service.sameness_group.as_str() {
        "" => destinations(&service.failover, nearest),
        // The query was already executed for the first member.
        group => sameness::members(view, group)
            .into_iter()
            .skip(1)
            .map(FailoverDestination::Peer)
            .collect(),
    };
    service.connect |= executed.connect;
    service.peer.clear();
    let wanted = ServeQuery { service, limit: executed.limit, seed: executed.seed };
    let token = own_token(view, &executed.id_or_name).cloned();
    (!destinations.is_empty()).then_some(FailOver { wanted, token, destinations })
}

/// Returns the targets: either the nearest datacenters followed by the other configured ones that
/// are known, or the configured targets without unknown datacenters.
fn destinations(failover: &QueryFailover, nearest: &[String]) -> Vec<FailoverDestination> {
    if let Some(targets) = &failover.targets {
        let destination = |target: &QueryTarget| match (target.peer.as_str(), &target.datacenter) {
            ("", datacenter) => nearest
                .contains(datacenter)
                .then(|| FailoverDestination::Datacenter(datacenter.clone())),
            (peer, _) => Some(FailoverDestination::Peer(peer.to_owned())),
        };
        return targets.iter().filter_map(destination).collect();
    }
    let count = usize::try_from(failover.nearest_n).unwrap_or(0).min(nearest.len());
    let (near, others) = nearest.split_at(count);
    let named = failover.datacenters.iter().flatten().filter(|name| others.contains(name));
    near.iter().chain(named).cloned().map(FailoverDestination::Datacenter).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_targets_come_first_and_unknown_ones_are_skipped() {
        let nearest = ["dc3", "dc2", "dc4"].map(str::to_owned);
        let names = |destinations: Vec<FailoverDestination>| {
            let name = |destination| match destination {
                FailoverDestination::Datacenter(name) => name,
                FailoverDestination::Peer(name) => format!("{name}.peer"),
            };
            destinations.into_iter().map(name).collect::<Vec<_>>().join(" ")
        };
        let chosen = |nearest_n, named: &[&str]| {
            let named = named.iter().map(|name| (*name).to_owned()).collect();
            let failover = QueryFailover { nearest_n, datacenters: Some(named), targets: None };
            names(destinations(&failover, &nearest))
        };
        assert_eq!(chosen(0, &["dc1", "dc4", "dc9", "dc2"]), "dc4 dc2");
        assert_eq!(chosen(1, &["dc2", "dc3"]), "dc3 dc2");
        assert_eq!(chosen(9, &["dc2"]), "dc3 dc2 dc4");
        assert_eq!(chosen(0, &[]), "");
        let targets = [("dc4", ""), ("", ""), ("dc9", ""), ("", "west"), ("dc3", "")];
        let targets = targets.map(|(datacenter, peer)| QueryTarget {
            datacenter: datacenter.into(),
            peer: peer.into(),
        });
        let failover =
            QueryFailover { targets: Some(targets.to_vec()), ..QueryFailover::default() };
        assert_eq!(names(destinations(&failover, &nearest)), "dc4 west.peer dc3");
    }
}
