//! Queries whose results are lists in which each row depends on one stored row, so that they can be
//! evaluated for the changed rows alone.

use std::sync::Arc;

use acl::Level::{Read, Write};
use acl::Resource::{Key, Node, Service};
use filter::Filter;
use model::{TextMap, TimedKvEntry, to_json};
use state::{Instance, RowSource, StoredRow};

use super::health::InstanceSelection;
use super::matching::has_meta;
use super::{catalog, is_sorted_by_distance};
use crate::acl::Caller;
use crate::acl::rows::{can_read, can_read_check, can_read_imports, masked_check};
use crate::acl::visibility::{can_read_instance, hides_subject};
use crate::filter_rows::{CheckRow, NodeRow, ServiceInstanceRow};
use crate::mesh::workers;
use crate::request::{Form, Query, RequestError, failure};

static NO_META: TextMap = TextMap::new();

/// Returns the rows among which a query selects; `None` if its result is not such a list.
pub(crate) fn row_source(query: &Query, form: Form) -> Option<RowSource<'_>> {
    if let Query::Imported { peer, query } = query {
        return match row_source(query, form)? {
            RowSource::Service(name) => Some(RowSource::Imported(peer, name)),
            RowSource::Mesh(name) => Some(RowSource::ImportedMesh(peer, name)),
            _ => None,
        };
    }
    Some(match query {
        _ if is_sorted_by_distance(query) => return None,
        Query::ServiceHealth { service, .. } => RowSource::Service(service),
        Query::MeshHealth { service, .. } => RowSource::Mesh(service),
        Query::IngressHealth { service, .. } => RowSource::Ingress(service),
        Query::AllHealth { .. } => RowSource::Instances,
        _ if form == Form::Rows => return None,
        Query::ServiceNodes { service, .. } => RowSource::Service(service),
        Query::MeshNodes { service, .. } => RowSource::Mesh(service),
        Query::Nodes { .. } => RowSource::Nodes,
        Query::NodeChecks { node } => RowSource::NodeChecks(node),
        Query::ServiceChecks { service, meta, .. } if meta.is_empty() => {
            RowSource::ServiceChecks(service)
        }
        Query::ChecksInState { meta, .. } if meta.is_empty() => RowSource::Checks,
        Query::KvList { prefix, .. } => RowSource::Prefix(prefix),
        Query::KvKeys { prefix, separator } if separator.is_empty() => RowSource::Prefix(prefix),
        _ => return None,
    })
}

/// Evaluation of a query for single rows.
pub(crate) struct Listing<'a> {
    pub(crate) source: RowSource<'a>,
    /// Permissions for the rows; unrestricted if they cannot hide any, so that such callers share
    /// their work.
    pub(crate) caller: Caller,
    query: &'a Query,
    filter: Option<&'a Filter>,
    form: Form,
    instances: InstanceSelection<'a>,
}

impl<'a> Listing<'a> {
    /// Returns `None` if the result is not a list, or is hidden as a whole.
    pub(crate) fn new(
        query: &'a Query,
        filter: Option<&'a Filter>,
        form: Form,
        caller: &Caller,
    ) -> Option<Self> {
        let source = row_source(query, form)?;
        let sees_all = match source {
            RowSource::Imported(..) | RowSource::ImportedMesh(..) => {
                can_read_imports(caller).then_some(true)?
            }
            RowSource::Prefix(prefix) => caller.allows_prefix(Key, prefix, Read),
            _ if hides_subject(caller, query) => return None,
            // Only writers see the secrets in the definitions of checks.
            RowSource::Checks | RowSource::NodeChecks(_) | RowSource::ServiceChecks(_) => {
                caller.allows_all(Node, Write) && caller.allows_all(Service, Read)
            }
            _ => caller.allows_all(Node, Read) && caller.allows_all(Service, Read),
        };
        let caller = if sees_all { Caller::everything() } else { caller.clone() };
        let query = if let Query::Imported { query, .. } = query { &**query } else { query };
        let instances = match query {
            Query::ServiceHealth { tags, passing, meta, .. }
            | Query::MeshHealth { tags, passing, meta, .. }
            | Query::IngressHealth { tags, passing, meta, .. }
            | Query::AllHealth { tags, passing, meta } => {
                InstanceSelection::new(tags, *passing, meta, filter)
            }
            // The filter of these has other fields.
            Query::ServiceNodes { tags, meta, .. } | Query::MeshNodes { tags, meta, .. } => {
                InstanceSelection::new(tags, false, meta, None)
            }
            _ => InstanceSelection::new(&[], false, &NO_META, None),
        };
        Some(Self { source, caller, query, filter, form, instances })
    }

    /// Returns whether hidden rows are reported even if there are none.
    pub(crate) fn may_hide_rows(&self) -> bool {
        hides_subject(&self.caller, self.query)
    }

    /// Returns whether the caller can read a row.
    pub(crate) fn is_visible(&self, row: StoredRow<'_>) -> bool {
        match row {
            StoredRow::Instance(instance) => can_read_instance(&self.caller, instance),
            StoredRow::Node(node) => can_read(&self.caller, &node.node, ""),
            StoredRow::Check(check) => can_read_check(&self.caller, check),
            StoredRow::Kv(entry) => self.caller.allows(Key, &entry.key, Read),
        }
    }

    /// Returns whether the parameters of the query select a visible row.
    pub(crate) fn selects(&self, row: StoredRow<'_>) -> bool {
        match (row, self.query) {
            (StoredRow::Instance(it), Query::ServiceNodes { .. } | Query::MeshNodes { .. }) => {
                self.instances.wants(it) && self.matches(&ServiceInstanceRow(&catalog::flat(it)))
            }
            (StoredRow::Instance(it), Query::MeshHealth { .. })
                if matches!(self.source, RowSource::Mesh(_)) =>
            {
                self.instances.wants(it) && workers::is_listed(it, self.filter)
            }
            (StoredRow::Instance(it), _) => self.instances.wants(it),
            (StoredRow::Node(it), Query::Nodes { meta, .. })
                if !has_meta(it.meta.as_ref(), meta) =>
            {
                false
            }
            (StoredRow::Node(it), _) => self.matches(&NodeRow(it)),
            (StoredRow::Check(it), Query::ChecksInState { state, .. })
                if state != "any" && it.status.as_str() != state =>
            {
                false
            }
            (StoredRow::Check(it), _) => {
                self.matches(&CheckRow(masked_check(&self.caller, it).as_ref().unwrap_or(it)))
            }
            (StoredRow::Kv(_), _) => true,
        }
    }

    fn matches(&self, row: &impl filter::Row) -> bool {
        self.filter.is_none_or(|filter| filter.matches(row))
    }

    /// Encodes a row in the requested format.
    pub(crate) fn encode(&self, row: StoredRow<'_>) -> Result<Vec<u8>, RequestError> {
        let json = match (row, self.query) {
            (StoredRow::Instance(it), _) if self.form == Form::Rows => {
                return rmp_serde::to_vec_named(&it.row())
                    .map_err(|error| failure!("failed to encode a row: {error}"));
            }
            (StoredRow::Instance(it), Query::ServiceNodes { .. } | Query::MeshNodes { .. }) => {
                to_json(&catalog::flat(it))
            }
            (StoredRow::Instance(it), _) => Ok(it.json().into_owned()),
            (StoredRow::Node(it), _) => to_json(it),
            (StoredRow::Check(it), _) => {
                to_json(masked_check(&self.caller, it).as_ref().unwrap_or(it))
            }
            (StoredRow::Kv(it), Query::KvKeys { .. }) => to_json(&it.key),
            (StoredRow::Kv(it), Query::KvList { times: true, .. }) => {
                to_json(&TimedKvEntry::from(it))
            }
            (StoredRow::Kv(it), _) => to_json(it),
        };
        json.map_err(|error| failure!("failed to encode a row: {error}"))
    }

    /// Returns the memory that an agent needs for the data of a row, in bytes.
    pub(crate) fn size(&self, row: StoredRow<'_>, encoded: &[u8]) -> usize {
        match row {
            StoredRow::Instance(it) if self.form == Form::Rows => decoded_size(it),
            // The row, and its copy in the body.
            _ => 2 * encoded.len(),
        }
    }
}

fn decoded_size(instance: &Arc<Instance>) -> usize {
    size_of_val(&*instance.node)
        + size_of_val(&*instance.service)
        + state::weight(&instance.row()) as usize
}
