//! Decisions about tokens. A new token invalidates the previous one, and each works only once.

use std::collections::BTreeSet;

use kube::ResourceExt as _;
use model::{PeeringDocument, PeeringState, TextMap};
use operator_api::{ConsulPeering, PeeringRole};
use serde::{Deserialize, Serialize};

use super::addresses::Addresses;
use super::error::PeeringError;

/// Key in the metadata of a peering that marks it as owned by a resource.
const OWNER: &str = "concord-owner";
/// Key in the metadata of a peering that identifies its token: a random ID on the accepting side,
/// where the metadata precedes the token, and its digest on the dialing side.
const TOKEN: &str = "concord-token";

/// Record of a token, in an annotation of its Secret.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(super) struct IssuedToken {
    /// Name of the resource.
    pub(super) peering: String,
    /// Random ID, which the peering in Consul has too.
    pub(super) id: String,
    /// Digest of the token.
    pub(super) digest: String,
    /// Addresses in the token.
    pub(super) addresses: BTreeSet<String>,
}

/// Returns the mark of a resource. A `ConsulCluster` can be restored into another namespace, while
/// several namespaces can use one address.
fn owner(resource: &ConsulPeering) -> String {
    match resource.namespace().filter(|_| resource.spec.cluster.name.is_none()) {
        Some(namespace) => format!("ConsulPeering in {namespace}"),
        None => "ConsulPeering".to_owned(),
    }
}

/// Returns the metadata of a peering whose token has this ID or digest.
pub(super) fn meta(resource: &ConsulPeering, token: &str) -> TextMap {
    let mut meta = resource.spec.meta.clone();
    meta.extend([(OWNER.to_owned(), owner(resource)), (TOKEN.to_owned(), token.to_owned())]);
    meta
}

/// Reports whether a peering is in a state.
pub(super) fn is_in(live: &PeeringDocument, state: PeeringState) -> bool {
    live.state == state.as_str()
}

/// Reports whether a peering in Consul belongs to a resource.
pub(super) fn is_own(resource: &ConsulPeering, live: &PeeringDocument) -> bool {
    live.meta.get(OWNER) == Some(&owner(resource))
        && live.peer_id.is_empty() == (resource.spec.role == PeeringRole::Accept)
}

/// Checks that a resource may change the peering with its name.
pub(super) fn check(resource: &ConsulPeering, live: &PeeringDocument) -> Result<(), PeeringError> {
    if is_in(live, PeeringState::Deleting) {
        Err(PeeringError::Deleting)
    } else if is_own(resource, live) || is_in(live, PeeringState::Terminated) {
        Ok(())
    } else {
        Err(PeeringError::Foreign)
    }
}

/// Returns the token of the accepting side if it is still the right one, or else the reason for a
/// new one.
pub(super) fn keep_token(
    resource: &ConsulPeering,
    live: Option<&PeeringDocument>,
    issued: Option<IssuedToken>,
    addresses: &Addresses,
) -> Result<IssuedToken, &'static str> {
    let issued = issued.ok_or("the Secret had none")?;
    let live = live.ok_or("Consul did not have the peering")?;
    if is_in(live, PeeringState::Terminated) {
        Err("the peer has deleted the peering")
    } else if live.meta != meta(resource, &issued.id) {
        Err("the previous one did not match the peering in Consul")
    } else if addresses.fit(&issued.addresses) {
        Ok(issued)
    } else {
        Err("the addresses have changed")
    }
}

/// Reports whether the dialing side has yet to use the token with this digest.
pub(super) fn is_new_token(
    resource: &ConsulPeering,
    live: Option<&PeeringDocument>,
    digest: &str,
) -> Result<bool, PeeringError> {
    match live.filter(|live| live.meta.get(TOKEN).is_some_and(|used| used == digest)) {
        None => Ok(true),
        Some(live) if live.meta == meta(resource, digest) => Ok(false),
        Some(_) => Err(PeeringError::OtherMeta),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn resource(role: &str) -> ConsulPeering {
        let spec =
            json!({"cluster": {"name": "c"}, "role": role, "token": {"name": "t", "key": "k"}});
        ConsulPeering::new("west", serde_json::from_value(spec).unwrap())
    }

    fn live(state: &str, token: &str) -> PeeringDocument {
        let meta = meta(&resource("Accept"), token);
        PeeringDocument { state: state.to_owned(), meta, ..PeeringDocument::default() }
    }

    #[test]
    fn a_token_is_only_replaced_if_it_cannot_work() {
        let at = |address: &str| Addresses { all: [address.to_owned()].into(), are_nodes: false };
        let issued = IssuedToken {
            peering: "west".to_owned(),
            id: "2".to_owned(),
            digest: String::new(),
            addresses: at("lb:1").all,
        };
        let is_kept = |live: Option<&PeeringDocument>, address| {
            keep_token(&resource("Accept"), live, Some(issued.clone()), &at(address)).is_ok()
        };
        for state in ["PENDING", "ACTIVE", "FAILING"] {
            assert!(is_kept(Some(&live(state, "2")), "lb:1"), "{state}");
            assert!(!is_kept(Some(&live(state, "2")), "lb:2"), "{state}");
            assert!(!is_kept(Some(&live(state, "1")), "lb:1"), "{state} after a restore");
        }
        assert!(!is_kept(Some(&live("TERMINATED", "2")), "lb:1") && !is_kept(None, "lb:1"));
    }

    #[test]
    fn each_token_is_used_once() {
        let mut dial = resource("Dial");
        for state in ["ESTABLISHING", "ACTIVE", "FAILING", "TERMINATED"] {
            assert!(!is_new_token(&dial, Some(&live(state, "a")), "a").unwrap());
            assert!(is_new_token(&dial, Some(&live(state, "a")), "b").unwrap());
        }
        dial.spec.meta.insert("allowed-host-names".to_owned(), "a.example".to_owned());
        assert!(is_new_token(&dial, Some(&live("ACTIVE", "a")), "a").is_err());
    }

    #[test]
    fn peerings_of_others_are_left_alone() {
        let manual = |state| PeeringDocument { meta: TextMap::new(), ..live(state, "") };
        let mut accept = resource("Accept");
        assert!(check(&accept, &live("ACTIVE", "1")).is_ok());
        assert!(check(&accept, &manual("TERMINATED")).is_ok());
        assert!(check(&accept, &manual("ACTIVE")).is_err());
        assert!(check(&resource("Dial"), &live("ACTIVE", "1")).is_err());
        accept.metadata.namespace = Some("other".to_owned());
        assert!(is_own(&accept, &live("ACTIVE", "1")));
        accept.spec.cluster.name = None;
        assert!(!is_own(&accept, &live("ACTIVE", "1")));
    }
}
