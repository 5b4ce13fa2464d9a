//! Service instances joined with their node and checks, as needed for health queries.
//!
//! The join is stored instead of being computed for each query, so a query for thousands of
//! instances only iterates over them. Each instance also caches its JSON after the first use, so
//! after a change only the changed instance is encoded again.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use model::{CheckList, CheckServiceNode, HealthCheck, InstanceChecks, Node, NodeService};

use crate::radix::Stamp;
use crate::size::{self, ROW, Row};

/// Service instance.
#[derive(Debug)]
pub struct Instance {
    /// Node of the instance.
    pub node: Arc<Node>,
    /// Definition of the instance.
    pub service: Arc<NodeService>,
    /// Checks of the node, followed by the checks of the instance, each sorted by ID.
    pub checks: InstanceChecks,
    json: OnceLock<Box<[u8]>>,
}

impl Instance {
    pub(crate) fn new(node: Arc<Node>, service: Arc<NodeService>, checks: InstanceChecks) -> Self {
        Self { node, service, checks, json: OnceLock::new() }
    }

    /// Returns whether all checks are passing.
    #[must_use]
    pub fn is_passing(&self) -> bool {
        self.checks.iter().all(|check| check.is_passing())
    }

    /// Returns the row for a health query. All callers share it, so its checks have no secrets.
    #[must_use]
    pub fn row(&self) -> CheckServiceNode {
        let mut row = self.stored_row();
        if self.checks.iter().any(|check| check.without_secrets().is_some()) {
            let shown = |it: &Arc<HealthCheck>| {
                it.without_secrets().map_or_else(|| Arc::clone(it), Arc::new)
            };
            let list =
                |checks: &CheckList| CheckList::from(Vec::from_iter(checks.iter().map(shown)));
            row.checks = InstanceChecks::new(list(self.checks.shared()), list(self.checks.own()));
        }
        row
    }

    /// Like [`Self::row`], with the complete definitions of its checks.
    #[must_use]
    pub fn stored_row(&self) -> CheckServiceNode {
        CheckServiceNode {
            node: Arc::clone(&self.node),
            service: Arc::clone(&self.service),
            checks: self.checks.clone(),
        }
    }

    /// Returns the row for a health query as minified JSON. It is cached unless it is larger than
    /// the instance and its own checks, because all instances of a node repeat the data of that
    /// node.
    #[must_use]
    pub fn json(&self) -> Cow<'_, [u8]> {
        if let Some(json) = self.json.get() {
            return Cow::Borrowed(json);
        }
        let json =
            model::to_json(&self.row()).expect("the model serializes into memory without failing");
        let own = self.checks.iter().filter(|check| !check.service_id.is_empty());
        let size = ROW + self.size() + own.map(|check| check.size()).sum::<u64>();
        if json.len() as u64 > size.min(crate::limits::CACHED_ROW_BYTES_MAX) {
            return Cow::Owned(json);
        }
        Cow::Borrowed(self.json.get_or_init(|| json.into()))
    }
}

impl Row for Instance {
    fn size(&self) -> u64 {
        size::of_service(&self.node.node, &self.service)
    }

    fn team(&self) -> Option<String> {
        model::teams::team_of(&self.service.service)
    }

    fn has_size_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.service, &other.service) && self.node.node.len() == other.node.node.len()
    }
}

impl Stamp for Arc<Instance> {
    fn stamp(&self) -> u64 {
        self.service.modify_index
    }
}
