//! User events: named messages to all agents of a datacenter. They are only sent through gossip,
//! and neither stored nor replicated.

mod format;

use filter::pattern;
use model::NodeName;
use uuid::Uuid;

use crate::Pool;

pub use format::{NAME_PREFIX, decode as decode_payload, encode};

/// Name of the event sent by a new leader. Consul's agents use it to find the leader immediately.
pub const NEW_LEADER: &str = "consul:new-leader";
/// Name of the event that the leader sends after a restore. Consul's agents ignore it.
pub const RESTORED: &str = "concord:restored";

/// Steps with which an agent evaluates the filters of an event; about half a second at most.
const FILTER_STEPS_MAX: u64 = 50_000_000;

/// Error for filters that were not evaluated for all services.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("its filters need too many steps for the names and tags of this agent: use simpler ones")]
pub struct TooExpensive;

/// User event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserEvent {
    /// ID, assigned when the event is fired.
    pub id: Uuid,
    /// Event name.
    pub name: String,
    /// Payload, opaque to Consul.
    pub payload: Vec<u8>,
    /// Filters that select the agents.
    pub filters: Filters,
    /// Format version.
    pub version: u64,
    /// Lamport time of the pool; 0 before it is sent.
    pub ltime: u64,
}

/// Regular expressions that select the agents for an event; empty ones match all agents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filters {
    /// Expression for the node name.
    pub node: String,
    /// Expression for the name of a service registered on the agent.
    pub service: String,
    /// Expression for a tag of that service.
    pub tag: String,
}

/// Reason for rejecting an event, in Consul's wording.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FireError {
    /// A tag filter requires a service filter.
    #[error("Cannot provide tag filter without service filter")]
    TagAlone,
    /// A filter is not a valid regular expression.
    #[error("Invalid {which} filter: {cause}")]
    Filter {
        /// Name of the filter.
        which: &'static str,
        /// Cause of the error.
        cause: pattern::InvalidPattern,
    },
    /// The gossip pool rejected the event.
    #[error("{}", model::multi_error(&[format!("error broadcasting event to segment \"\": {}", .0)]))]
    Refused(String),
}

impl UserEvent {
    /// Creates an event with a new ID.
    #[must_use]
    pub fn new(name: String, payload: Vec<u8>, filters: Filters) -> Self {
        Self { id: Uuid::new_v4(), name, payload, filters, version: format::VERSION, ltime: 0 }
    }

    /// Returns the index of this event for blocking queries: the two halves of its ID, combined
    /// with XOR.
    #[must_use]
    pub fn index(&self) -> u64 {
        let (high, low) = self.id.as_u64_pair();
        high ^ low
    }
}

impl Filters {
    /// Validates the filters.
    ///
    /// # Errors
    /// Returns the invalid filter.
    pub fn check(&self) -> Result<(), FireError> {
        for (which, filter) in
            [("node", &self.node), ("service", &self.service), ("tag", &self.tag)]
        {
            pattern::compile(filter).map_err(|cause| FireError::Filter { which, cause })?;
        }
        if !self.tag.is_empty() && self.service.is_empty() {
            return Err(FireError::TagAlone);
        }
        Ok(())
    }

    /// Returns whether an agent with these services (name and tags) matches. Invalid filters match
    /// no agent.
    ///
    /// # Errors
    /// Returns an error if the steps are used up without a match. Cheap services are tested first,
    /// so that the tags of one cannot hide the others.
    pub fn accept<'a>(
        &self,
        node: &str,
        services: impl IntoIterator<Item = (&'a str, &'a [String])>,
    ) -> Result<bool, TooExpensive> {
        let compile = |filter: &str| pattern::compile(filter).ok();
        let (Some(by_node), Some(by_service), Some(by_tag)) =
            (compile(&self.node), compile(&self.service), compile(&self.tag))
        else {
            return Ok(false);
        };
        let mut steps = FILTER_STEPS_MAX;
        let mut matches = |pattern: &pattern::Pattern, text: &str| {
            steps = steps.checked_sub(pattern.steps(text)).ok_or(TooExpensive)?;
            Ok(pattern.is_match(text))
        };
        let is_for_node = matches(&by_node, node)?;
        if !is_for_node || self.service.is_empty() {
            return Ok(is_for_node);
        }
        let mut services = Vec::from_iter(services);
        services.sort_by_cached_key(|(name, tags)| {
            tags.iter()
                .map(|tag| by_tag.steps(tag))
                .fold(by_service.steps(name), u64::saturating_add)
        });
        for (name, tags) in services {
            if !matches(&by_service, name)? {
                continue;
            }
            if self.tag.is_empty() {
                return Ok(true);
            }
            for tag in tags {
                if matches(&by_tag, tag)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

/// Sends an event to all members of a pool.
///
/// # Errors
/// See [`Events::fire`].
pub async fn fire(
    lan: &Pool,
    admission: &budget::AdmissionController,
    event: &UserEvent,
) -> Result<(), FireError> {
    if event.filters != Filters::default() {
        let check = async { event.filters.check() };
        admission.account(budget::Principal::Internal("fired events")).run_expensive(check).await?;
    }
    let refused = |error: &dyn std::fmt::Display| FireError::Refused(error.to_string());
    let payload = encode(event).map_err(|error| refused(&error))?;
    let name = format!("{NAME_PREFIX}{}", event.name);
    lan.user_event(&name, &payload, false).await.map_err(|error| refused(&error))
}

/// Decodes an event from an agent of another datacenter. Returns `None` if it is malformed.
#[must_use]
pub fn decode(event: &[u8]) -> Option<UserEvent> {
    decode_payload(event, 0)
}

/// Notifies all agents that this server is the leader.
pub async fn announce_leader(lan: &Pool, node: &NodeName) {
    if let Err(error) = lan.user_event(NEW_LEADER, node.as_bytes(), false).await {
        tracing::debug!(target: "agent::events", %error, "cannot announce the new leader");
    }
}

/// Notifies all agents that a snapshot has replaced their records in the catalog.
pub async fn announce_restore(lan: &Pool) {
    if let Err(error) = lan.user_event(RESTORED, &[], false).await {
        tracing::debug!(target: "agent::events", %error, "cannot announce the restore");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filters(node: &str, service: &str, tag: &str) -> Filters {
        Filters { node: node.to_owned(), service: service.to_owned(), tag: tag.to_owned() }
    }

    #[test]
    fn filters_choose_agents() {
        let tags = ["blue".to_owned(), "v1".to_owned()];
        let services = || [("web", &tags[..]), ("db", &[][..])];
        for (filter, wanted) in [
            (filters("", "", ""), true),
            (filters("^n1$", "", ""), true),
            (filters("^n2$", "", ""), false),
            (filters("", "we", ""), true),
            (filters("", "cache", ""), false),
            (filters("", "web", "^v\\d$"), true),
            (filters("", "db", "v1"), false),
            (filters("[", "", ""), false),
        ] {
            assert_eq!(filter.accept("n1", services()), Ok(wanted), "{filter:?}");
        }
    }

    #[test]
    fn the_steps_of_filters_are_limited_without_hiding_small_services() {
        let large = vec!["ab".repeat(5000); 100];
        let small = ["c".to_owned()];
        let filter = filters("", ".", "a(?:[ab]{1000}){10}c|^c");
        assert_eq!(filter.accept("n1", [("a", &large[..])]), Err(TooExpensive));
        assert_eq!(filter.accept("n1", [("a", &large[..]), ("b", &small[..])]), Ok(true));
    }

    #[test]
    fn the_index_is_that_of_consul() {
        let id = Uuid::parse_str("67f7241d-b746-0b6d-76c2-f788e0f7eb88").expect("a UUID");
        let event =
            UserEvent { id, ..UserEvent::new("z".to_owned(), Vec::new(), Filters::default()) };
        assert_eq!(event.index(), 1_240_129_910_785_302_757);
    }
}
