//! Instances that the client of a stream has, and the events that it lacks.

use std::borrow::Cow;
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::{Arc, Weak};

use backend::instances::Update;
use bytes::Bytes;
use model::{CheckServiceNode, HealthCheck, Node, NodeService};
use serde_json::json;
use server::request::RequestError;
use server::views::{VersionedRows, decode_instance};

use super::{End, Frames, RowPermit, frame};
use crate::limits::STREAM_ROW_BYTES;

/// Service, node and ID of an instance.
type InstanceName = (String, String, String);

/// Key of a row in the view, with its hash and name unless it was removed.
type ViewChange = (Bytes, Option<(u128, Arc<InstanceName>)>);

fn name_of(row: &CheckServiceNode) -> InstanceName {
    (row.service.service.to_string(), row.node.node.to_string(), row.service.id.to_string())
}

/// Returns the memory for remembering an instance, in bytes. Its key repeats the names.
fn bytes_of((service, node, id): &InstanceName) -> usize {
    STREAM_ROW_BYTES + 2 * (service.len() + node.len() + id.len())
}

/// Returns the number of rows and removals in an update.
fn len_of(update: &Update) -> usize {
    match update {
        Update::Whole(rows) => rows.len(),
        Update::Delta(changes, _) => changes.len(),
    }
}

/// Returns the row of an update at a position; `None` for a removal.
fn row_of(update: &Update, at: usize) -> Result<Option<Cow<'_, CheckServiceNode>>, RequestError> {
    Ok(match update {
        Update::Whole(rows) => Some(Cow::Borrowed(&rows[at])),
        Update::Delta(changes, _) => {
            changes[at].1.as_ref().map(decode_instance).transpose()?.map(Cow::Owned)
        }
    })
}

/// Means to recognize an unchanged row.
struct Fingerprint {
    hash: u64,
    /// Set if the state shares the row, so that the next result can have the same parts.
    parts: Option<Parts>,
    /// The row is in the result that is being compared.
    is_seen: bool,
}

/// Addresses of the parts of a row. Weak references keep them from being reused.
struct Parts(Weak<Node>, Weak<NodeService>, [Weak<[Arc<HealthCheck>]>; 2]);

impl Fingerprint {
    fn of(row: &CheckServiceNode, event: &[u8]) -> Self {
        let mut hasher = DefaultHasher::new();
        event.hash(&mut hasher);
        let parts = (Arc::strong_count(&row.service) > 1).then(|| {
            let checks = [row.checks.shared(), row.checks.own()].map(Arc::downgrade);
            Parts(Arc::downgrade(&row.node), Arc::downgrade(&row.service), checks)
        });
        Self { hash: hasher.finish(), parts, is_seen: true }
    }

    /// Returns whether a row has the same parts, so that it need not be encoded for a comparison.
    fn has_parts_of(&self, row: &CheckServiceNode) -> bool {
        self.parts.as_ref().is_some_and(|Parts(node, service, [shared, own])| {
            node.as_ptr() == Arc::as_ptr(&row.node)
                && service.as_ptr() == Arc::as_ptr(&row.service)
                && std::ptr::addr_eq(shared.as_ptr(), Arc::as_ptr(row.checks.shared()))
                && std::ptr::addr_eq(own.as_ptr(), Arc::as_ptr(row.checks.own()))
        })
    }
}

/// Part of a result that a client lacks.
#[derive(Default)]
pub(super) struct Batch {
    /// New and changed instances, with their events.
    changed: Vec<(Arc<InstanceName>, Fingerprint, Bytes)>,
    /// Memory of these events.
    pub bytes: usize,
    /// Memory for remembering the new instances.
    pub added_bytes: usize,
    /// Instances that are gone.
    gone: Vec<Arc<InstanceName>>,
    /// Position of the first change that did not fit.
    rest: Option<usize>,
    view_changes: Vec<ViewChange>,
    /// Index of the delta; `None` for a whole result.
    view_index: Option<u64>,
}

/// Instances that a client has.
#[derive(Default)]
pub(super) struct KnownInstances {
    rows: HashMap<Arc<InstanceName>, Fingerprint>,
    /// The same instances as the base of deltas. It is empty after a whole result, and while the
    /// client has only a part of a result.
    pub view: VersionedRows<Arc<InstanceName>>,
    /// Memory of both maps.
    pub bytes: usize,
    /// Position at which the next comparison begins, so that early rows cannot keep later ones from
    /// being sent.
    start: usize,
}

impl KnownInstances {
    pub fn count(&self) -> usize {
        self.rows.len()
    }

    fn insert(&mut self, name: Arc<InstanceName>, fingerprint: Fingerprint) {
        let bytes = bytes_of(&name);
        if self.rows.insert(name, fingerprint).is_none() {
            self.bytes += bytes;
        }
    }

    /// Records that the client already has the first result.
    pub fn assume(&mut self, update: &Update) -> Result<(), RequestError> {
        for at in 0..len_of(update) {
            if let Some(row) = row_of(update, at)? {
                let fingerprint = Fingerprint::of(&row, &frame("put", None, &*row));
                self.insert(Arc::new(name_of(&row)), fingerprint);
            }
        }
        Ok(())
    }

    /// Returns the instances that are gone unless an update has them, and marks them as not seen.
    fn mark_replaced(&mut self, update: &Update) -> Vec<Arc<InstanceName>> {
        let names: Vec<_> = match update {
            Update::Delta(changes, _) if self.view.version().rows > 0 => {
                changes.iter().filter_map(|(key, _)| self.view.get(key)).cloned().collect()
            }
            _ => self.rows.keys().cloned().collect(),
        };
        for name in &names {
            if let Some(row) = self.rows.get_mut(name) {
                row.is_seen = false;
            }
        }
        names
    }

    /// Selects changes up to `bytes_max` of memory, and at least one.
    pub fn compare(&mut self, update: &Update, bytes_max: usize) -> Result<Batch, RequestError> {
        let mut replaced = self.mark_replaced(update);
        let mut batch = Batch::default();
        for at in (0..len_of(update)).cycle().skip(self.start).take(len_of(update)) {
            let before = batch.bytes;
            let name = row_of(update, at)?.map(|row| self.compare_row(&row, &mut batch));
            if batch.bytes > bytes_max.max(before) && before > 0 {
                batch.changed.pop();
                return Ok(Batch { bytes: before, rest: Some(at), ..batch });
            }
            if let Some((key, row)) = update.changes().get(at) {
                batch.view_changes.push((key.clone(), row.as_ref().map(|it| it.hash).zip(name)));
            }
        }
        replaced.retain(|name| self.rows.get(name).is_some_and(|it| !it.is_seen));
        if let Update::Delta(_, version) = update {
            batch.view_index = Some(version.index);
        }
        Ok(Batch { gone: replaced, ..batch })
    }

    /// Adds a row to a batch if the client lacks it, and returns its name.
    fn compare_row(&mut self, row: &CheckServiceNode, batch: &mut Batch) -> Arc<InstanceName> {
        let name = name_of(row);
        let shared = self.rows.get_key_value(&name).map(|(name, _)| Arc::clone(name));
        let name = shared.unwrap_or_else(|| Arc::new(name));
        let mut old = self.rows.get_mut(&name);
        if let Some(old) = &mut old {
            old.is_seen = true;
            if old.has_parts_of(row) {
                return name;
            }
        } else {
            batch.added_bytes += bytes_of(&name);
        }
        let event = frame("put", None, row);
        let new = Fingerprint::of(row, &event);
        if let Some(old) = old.filter(|old| old.hash == new.hash) {
            *old = new;
        } else {
            batch.bytes += event.len();
            batch.changed.push((Arc::clone(&name), new, event));
        }
        name
    }

    /// Sends a batch. Returns false if changes remain.
    pub async fn send(
        &mut self,
        batch: Batch,
        frames: &Frames,
        permit: RowPermit,
    ) -> Result<bool, End> {
        let mut view = std::mem::take(&mut self.view);
        self.start = batch.rest.unwrap_or(0);
        for (name, fingerprint, event) in batch.changed {
            if !frames.offer(event, &permit).await? {
                return Ok(false);
            }
            self.insert(name, fingerprint);
        }
        drop(permit);
        for name in batch.gone {
            if self.rows.remove(&name).is_some() {
                self.bytes -= bytes_of(&name);
            }
            let (service, node, id) = &*name;
            let data = json!({"Service": service, "Node": node, "ServiceID": id});
            frames.event("delete", None, &data).await?;
        }
        if let Some(index) = batch.view_index {
            for (key, row) in batch.view_changes {
                view.set(key, row);
            }
            view.set_index(index);
            self.view = view;
        }
        Ok(batch.rest.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rows_with_new_parts_are_encoded() {
        let row = |id: &str| CheckServiceNode {
            node: Arc::default(),
            service: Arc::new(NodeService { id: id.into(), ..NodeService::default() }),
            checks: Vec::new().into(),
        };
        let stored = ["same", "node", "service", "checks", "gone"].map(row);
        let mut rows = stored.to_vec();
        // With a wrong hash, each row that is encoded counts as changed.
        let mut known = KnownInstances::default();
        for row in &rows {
            known.insert(Arc::new(name_of(row)), Fingerprint::of(row, b""));
        }
        rows[1].node = Arc::default();
        rows[2].service = row("service").service;
        rows[3].checks = vec![Arc::default()].into();
        rows.pop();
        let batch = known.compare(&Update::Whole(Arc::new(rows)), usize::MAX).expect("rows");
        let changed = Vec::from_iter(batch.changed.iter().map(|(name, ..)| name.2.as_str()));
        assert_eq!(changed, ["node", "service", "checks"]);
        assert_eq!(batch.gone, [Arc::new(name_of(&stored[4]))]);
    }
}
