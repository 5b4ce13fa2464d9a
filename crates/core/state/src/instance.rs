//! Service instances joined with their node and checks, as needed for health queries.
//!
//! The join is stored instead of being computed for each query, so a query for thousands of
//! instances only iterates over them. Each instance also caches its JSON after the first use, so
//! after a change only the changed instance is encoded again.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use model::{CheckServiceNode, HealthCheck, Node, NodeService};

use crate::radix::Stamp;

/// Service instance.
#[derive(Debug)]
pub struct Instance {
    /// Node of the instance.
    pub node: Arc<Node>,
    /// Definition of the instance.
    pub service: Arc<NodeService>,
    /// Checks of the node, followed by those of the instance, each sorted by ID.
    pub checks: Arc<[Arc<HealthCheck>]>,
    json: OnceLock<Bytes>,
}

impl Instance {
    pub(crate) fn new(
        node: Arc<Node>,
        service: Arc<NodeService>,
        checks: Arc<[Arc<HealthCheck>]>,
    ) -> Self {
        Self { node, service, checks, json: OnceLock::new() }
    }

    /// Returns whether all checks are passing.
    #[must_use]
    pub fn is_passing(&self) -> bool {
        self.checks.iter().all(|check| check.is_passing())
    }

    /// Returns the row for a health query.
    #[must_use]
    pub fn row(&self) -> CheckServiceNode {
        CheckServiceNode {
            node: Arc::clone(&self.node),
            service: Arc::clone(&self.service),
            checks: self.checks.to_vec(),
        }
    }

    /// Returns the row for a health query as minified JSON. It is encoded on the first call and
    /// then cached.
    #[must_use]
    pub fn json(&self) -> &Bytes {
        self.json.get_or_init(|| {
            let json = model::to_json(&self.row())
                .expect("the model serializes into memory without failing");
            Bytes::from(json)
        })
    }
}

impl Stamp for Arc<Instance> {
    fn stamp(&self) -> u64 {
        self.service.modify_index
    }
}
