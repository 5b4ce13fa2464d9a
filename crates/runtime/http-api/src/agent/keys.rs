//! Keys in the lists of services and checks. Several shared instances can have the same ID.
//!
//! An entry has its ID as its key if a request with that ID reaches it. Otherwise, it has the key
//! `ID@NODE`, which all requests accept in place of the ID.

use std::collections::{BTreeSet, HashMap};

use model::agentless::is_shared_node;

use super::tail_text;
use crate::extract::Call;

/// Node that a key names.
pub enum Place {
    /// The key is only an ID.
    Any,
    /// The node of this server.
    Local,
    /// A shared node.
    Shared(String),
}

/// Key at the end of the path of a request.
pub struct Key {
    pub id: String,
    pub place: Place,
}

impl Key {
    /// Reads the key of a request. An ID can contain `@` too, as in `rabbit@host`.
    pub fn of(call: &Call<'_>) -> Self {
        let text = tail_text(call);
        let agent = &call.state.agent;
        let is_local = |id: &str| {
            agent
                .local
                .with_registry(|it| it.services().contains_key(id) || it.checks().contains_key(id))
        };
        let (id, place) = match text.rsplit_once('@').filter(|_| agent.sharing.is_some()) {
            Some((id, node)) if is_shared_node(node) => (id, Place::Shared(node.to_owned())),
            Some((id, node))
                if node == call.state.node_name.as_str() && is_local(id) && !is_local(&text) =>
            {
                (id, Place::Local)
            }
            _ => (text.as_str(), Place::Any),
        };
        Self { id: id.to_owned(), place }
    }
}

/// Relation of an entry to the caller, the closest first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// A local entry that takes precedence over shared entries.
    Local,
    /// A shared entry on the host of the caller.
    Own,
    /// A shared entry that the caller has registered for another host, as a proxy does.
    Forwarded,
    /// Any other entry.
    Other,
    /// Another entry whose ID alone can reach an entry that is not in the list.
    Distant,
}

/// Returns the key of each entry, given its relation, its ID and its node. `unusable` has the
/// IDs that the leader would not resolve, in lower case.
pub fn assign<'a>(
    call: &Call<'_>,
    unusable: &BTreeSet<String>,
    entries: impl Iterator<Item = (Relation, &'a str, &'a str)> + Clone,
) -> Vec<String> {
    if call.state.agent.sharing.is_none() {
        return entries.map(|(_, id, _)| id.to_owned()).collect();
    }
    #[derive(Default)]
    struct Count {
        all: usize,
        related: usize,
    }
    let mut counts: HashMap<String, Count> = HashMap::new();
    for (relation, id, _) in entries.clone() {
        let count = counts.entry(id.to_lowercase()).or_default();
        count.all += 1;
        count.related += usize::from(!matches!(relation, Relation::Other | Relation::Distant));
    }
    let key = |(relation, id, node): (Relation, &str, &str)| {
        let lower = id.to_lowercase();
        let count = &counts[&lower];
        let is_reached = match relation {
            Relation::Local => true,
            Relation::Distant => false,
            _ if unusable.contains(&lower) => false,
            Relation::Own => count.related == 1,
            Relation::Forwarded | Relation::Other => count.all == 1,
        };
        let resembles_key = id.rsplit_once('@').is_some_and(|(_, end)| is_shared_node(end));
        if is_reached && !resembles_key { id.to_owned() } else { format!("{id}@{node}") }
    };
    entries.map(key).collect()
}
