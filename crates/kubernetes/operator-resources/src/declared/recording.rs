//! Keeps the [record](operator_objects::records) of the objects that can outlive their resources.

use kube::ResourceExt as _;
use model::Json;
use operator_api::Deletion;
use operator_objects::objects::{Body, DesiredState, LiveObject, ObjectLocation};
use operator_objects::records::{Objects, RecordWriter};

use super::desired::DesiredObject;
use super::error::SyncError;
use super::ownership::{self, home, id};
use super::teams::ClusterContext;
use crate::leftovers::{self, parts};

/// Returns the writer of the entries of a resource.
pub(super) fn writer<'a>(
    resources: &'a ClusterContext,
    object: &impl DesiredObject,
) -> RecordWriter<'a> {
    let namespace = object.namespace().unwrap_or_default();
    RecordWriter { resources, cluster: object.cluster(), home: home(object), namespace }
}

/// Returns the stored objects that a resource declares.
pub(super) fn declared_parts(desired: &DesiredState, live: Option<&LiveObject>) -> Objects {
    live.map(|live| parts(&desired.location, &desired.body, live)).unwrap_or_default()
}

/// Records that a resource owns objects.
pub(super) async fn claim<K: DesiredObject>(resources: &ClusterContext, object: &K, own: &Objects) {
    let is_retained = object.sync_options().deletion == Deletion::Retain;
    Box::pin(writer(resources, object).declared(object, own, is_retained)).await;
}

/// Must precede each change of an object; see [`leftovers::correct_destination`].
pub(super) async fn prepare_change<K: DesiredObject>(
    resources: &ClusterContext,
    object: &K,
    location: &ObjectLocation,
) {
    // The write of a whole entry replaces the other intentions anyway.
    if let ObjectLocation::Intention { destination, .. } = location {
        Box::pin(leftovers::correct_destination(&writer(resources, object), destination)).await;
    }
}

/// Records what the operator has deleted of a stored object: all of it, or the sources that its new
/// content lacks.
pub(super) async fn deleted<K: DesiredObject>(
    resources: &ClusterContext,
    object: &K,
    (location, live): (&ObjectLocation, &LiveObject),
    new: Option<&Body>,
) -> kube::Result<()> {
    let kept = new.map(|new| parts(location, new, live)).unwrap_or_default();
    let mut gone = parts(location, &live.body, live);
    gone.retain(|(name, _)| !kept.iter().any(|(other, _)| other.is(name)));
    Box::pin(writer(resources, object).deleted(&gone)).await
}

/// Returns the objects of a resource as its status knows them.
pub(super) fn last_known<K: DesiredObject>(
    resources: &ClusterContext,
    object: &K,
) -> Result<Objects, SyncError> {
    let desired = ownership::desired(resources, object, &ownership::empty_input(object))?;
    let index = object.status().map_or(0, |status| status.modify_index);
    let live = LiveObject { id: id(object).to_owned(), index, body: Body::Document(Json::Null) };
    Ok(declared_parts(&desired, Some(&live)))
}

/// Records that a deleted resource leaves its objects in Consul. An event says so too, so a failure
/// does not delay the deletion any further.
pub(super) async fn left_behind<K: DesiredObject>(resources: &ClusterContext, object: &K) {
    let Ok(objects) = last_known(resources, object) else { return };
    if let Err(error) = Box::pin(writer(resources, object).left_behind(object, &objects)).await {
        tracing::warn!(name = object.name_any(), "cannot record what stays in Consul: {error}");
    }
}
