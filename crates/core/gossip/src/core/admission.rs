//! Rules for accepting members. Nodes of another datacenter, or with the ID of another node, would
//! corrupt the catalog, so they are rejected before they become members.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use super::{GossipCore, ProblemKind};
use crate::member::Status;
use crate::wire::stream::{NodeState, PushPull};
use crate::wire::swim::Alive;
use crate::wire::tags::Tags;

/// Rule that selects the nodes a pool accepts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Admission {
    /// Accept all nodes.
    #[default]
    Any,
    /// Accept nodes of this datacenter whose node ID is unique.
    Datacenter(String),
    /// Like `Datacenter`, for a client agent that was a member before. It does not join while its
    /// original is running.
    ReturningClient(String),
    /// Like `ReturningClient`, for a server. It also rejects the servers of HashiCorp's Consul,
    /// which would add it to their Raft configuration and to DNS.
    Server(String),
    /// Like `Server`, in the pool of the Consul that it follows or has replaced.
    MigratingServer(String),
    /// Accept servers of any datacenter.
    Servers,
}

/// Returns whether a `build` tag comes from Concord, which reports version 2 or later without a
/// revision. Consul has a revision after the colon, except in some packages of old versions.
#[must_use]
pub fn is_concord(build: &str) -> bool {
    let major =
        build.strip_suffix(':').and_then(|version| version.split('.').next()?.parse::<u32>().ok());
    major.is_some_and(|major| major >= 2)
}

impl GossipCore {
    /// Accepts only nodes with addresses in these networks; an empty list accepts all.
    pub fn allow_only(&mut self, networks: Vec<RangeInclusive<IpAddr>>) {
        self.networks = networks;
    }

    /// Makes a server accept the servers of Consul as members.
    pub fn admit_consul_servers(&mut self) {
        if let Admission::Server(datacenter) = &self.admission {
            self.admission = Admission::MigratingServer(datacenter.clone());
        }
    }

    /// Returns whether nodes with this address are accepted.
    #[must_use]
    pub fn allows(&self, ip: IpAddr) -> bool {
        let ip = ip.to_canonical();
        self.networks.is_empty() || self.networks.iter().any(|network| network.contains(&ip))
    }

    /// Returns the reason for rejecting a node, in Consul's wording.
    pub(super) fn rejection_reason(&self, node: &str, tags: &Tags) -> Option<String> {
        let tag = |key: &str| tags.get(key).unwrap_or_default();
        match &self.admission {
            Admission::Any => None,
            Admission::Servers if tag("role") != "consul" => {
                Some(format!("Member '{node}' is not a server"))
            }
            Admission::Servers => None,
            Admission::Datacenter(ours)
            | Admission::ReturningClient(ours)
            | Admission::Server(ours)
            | Admission::MigratingServer(ours)
                if tag("dc") != ours =>
            {
                Some(format!("Member '{node}' part of wrong datacenter '{}'", tag("dc")))
            }
            Admission::Server(_) if tag("role") == "consul" && !is_concord(tag("build")) => {
                Some(format!(
                    "Member '{node}' is a server of Consul {}, which cannot share a datacenter with servers of Concord: \
                 see docs/operations/migrating.md",
                    tag("build")
                ))
            }
            Admission::Datacenter(_)
            | Admission::ReturningClient(_)
            | Admission::Server(_)
            | Admission::MigratingServer(_) => self.conflicting_id(node, tag("id")),
        }
    }

    fn conflicting_id(&self, node: &str, id: &str) -> Option<String> {
        if id.is_empty() {
            return None;
        }
        if node != &*self.name && self.me().tags.get("id") == Some(id) {
            return Some(format!(
                "Member '{node}' has conflicting node ID '{id}' with this agent's ID"
            ));
        }
        let other = self.peers.get(self.ids.owner(id)?)?;
        let is_there = other.swim.is_up() && other.status != Status::Left && *other.name != *node;
        is_there.then(|| {
            format!("Member '{node}' has conflicting node ID '{id}' with member '{}'", other.name)
        })
    }

    /// Returns whether an identical message was accepted before.
    fn has_admitted(&self, alive: &Alive) -> bool {
        let known = self.peers.get(alive.node.as_str());
        known.is_some_and(|peer| peer.swim.is_up() && *peer.tags.as_bytes() == *alive.meta)
    }

    /// Returns whether to accept an `alive` message.
    pub(super) fn admits(&mut self, alive: &Alive, tags: &Tags) -> bool {
        if self.has_admitted(alive) {
            return true;
        }
        if !self.allows(alive.addr.ip()) {
            let node = &alive.node;
            let ip = alive.addr.ip();
            self.note_refusal(
                ProblemKind::Membership,
                alive.addr,
                &format!(
                    "Member '{node}' has address {ip}, which is in none of the allowed networks"
                ),
            );
            return false;
        }
        match self.rejection_reason(&alive.node, tags) {
            Some(rejection_reason) => {
                self.note_refusal(ProblemKind::Membership, alive.addr, &rejection_reason);
                false
            }
            None => true,
        }
    }

    /// Returns the reason for rejecting a push/pull state: one of its members is not accepted.
    /// The address is the one that the state gives for that member.
    pub(super) fn state_rejection_reason(&self, state: &PushPull) -> Option<(SocketAddr, String)> {
        if self.admission == Admission::Any {
            return None;
        }
        let there = state
            .nodes
            .iter()
            .filter(|report| matches!(report.state, NodeState::Alive | NodeState::Suspect));
        let is_new = |alive: &Alive| *alive.node != *self.name && !self.has_admitted(alive);
        there.filter(|report| is_new(&report.alive)).find_map(|report| {
            let tags = Tags::read(&report.alive.meta).ok()?;
            Some((report.alive.addr, self.rejection_reason(&report.alive.node, &tags)?))
        })
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn builds_of_consul_are_recognized() {
        assert!(super::is_concord("2.0.0:"));
        for build in ["1.8.7:", "1.16.1:e0ab4d29", "2.0.0:1a2b3c4d", ""] {
            assert!(!super::is_concord(build), "{build}");
        }
    }
}
