//! End of a resource: its object passes to another resource that declares it, or is deleted.

use client::Client;
use kube::ResourceExt as _;
use kube::runtime::events::EventType;
use model::ErrorReason;
use operator_objects::objects::{self, LiveObject, ObjectLocation, teams};
use operator_runtime::context::deleted_since;

use super::desired::DesiredObject;
use super::error::SyncError;
use super::ownership::{self, connect_for, id, is_owner, location, rivals, team, transfer};
use super::secrets::{self, Prerequisite};
use super::teams::ClusterContext;
use super::{overlap, recording};

/// Status with which Consul refuses to delete a config entry that others depend on.
const DEPENDED_ON: u16 = 500;

/// Passes the object of a deleted resource on, or deletes it in Consul.
pub(super) async fn release<K: DesiredObject>(
    resources: &ClusterContext,
    object: &K,
) -> Result<(), SyncError> {
    team(object).map_or(Ok(()), |team| resources.check_known(&team))?;
    for successor in rivals(resources, object).await? {
        if deleted_since(&successor).is_none()
            && prepare_transfer(resources, object, &successor).await?
        {
            let index = object.status().map_or(0, |status| status.modify_index);
            transfer(resources, &successor, id(object), index).await?;
            let note = "took over the object in Consul from a deleted resource";
            resources.event(&successor, EventType::Normal, "Inherited", note).await;
            return Ok(());
        }
    }
    let location = location(resources, object)?;
    let consul = connect_for(resources, object).await?;
    recording::prepare_change(resources, object, &location).await;
    match ownership::read(&consul, resources.caches.of(), object, &location).await? {
        Some(live) if may_change(object, &live) => {
            remove(resources, &consul, object, &location, &live).await
        }
        Some(_) => Ok(()),
        // Somebody else, or an interrupted attempt, has deleted it. A snapshot can still have it.
        None => {
            let objects = recording::last_known(resources, object)?;
            Ok(Box::pin(recording::writer(resources, object).deleted(&objects)).await?)
        }
    }
}

/// Returns false if a team's object was replaced by somebody else.
fn may_change<K: DesiredObject>(object: &K, live: &LiveObject) -> bool {
    team(object).is_none_or(|team| teams::belongs_to(live, &team))
}

/// Moves the other proofs of ownership to a successor: the Secret of a token, or the mark of a
/// team. Returns false if the successor cannot have the object.
async fn prepare_transfer<K: DesiredObject>(
    resources: &ClusterContext,
    object: &K,
    successor: &K,
) -> Result<bool, SyncError> {
    if let Prerequisite::Pair(name) = object.need() {
        return Ok(secrets::transfer(resources, successor, &name, id(object)).await?);
    }
    let Some(team) = team(successor).filter(|_| successor.namespace() != object.namespace()) else {
        return Ok(true);
    };
    // A team must not keep content that it could not have written, so its own replaces it.
    let input = match secrets::resolve(resources, successor, successor.need(), None).await {
        Err(secrets::PrerequisiteError::Missing(..)) => return Ok(false),
        input => input?,
    };
    let mut desired = ownership::desired(resources, successor, &input)?;
    teams::mark(&mut desired, &team);
    let consul = connect_for(resources, successor).await?;
    let live = objects::read(&consul, &desired.location).await?;
    let Some(live) = live.filter(|live| may_change(object, live)) else { return Ok(false) };
    overlap::keep_intentions(resources, successor, &mut desired, &live).await?;
    match objects::write(&consul, &desired, Some(&live)).await {
        Err(error) if !error.is_refusal() => Err(error.into()),
        written => Ok(written.is_ok()),
    }
}

/// Deletes an object, except for the intentions that a resource of another kind declares.
async fn remove<K: DesiredObject>(
    resources: &ClusterContext,
    consul: &Client,
    object: &K,
    location: &ObjectLocation,
    live: &LiveObject,
) -> Result<(), SyncError> {
    match overlap::declaring_entry(resources, object, location).await? {
        Some(entry) if is_owner(&entry) => return Ok(()),
        Some(_) => return Err(SyncError::InUse("a new ConsulConfigEntry declares it".to_owned())),
        None => {}
    }
    if let Some(remainder) = overlap::remainder(resources, object, location, live).await? {
        objects::write(consul, &remainder, Some(live)).await?;
        let new = Some(&remainder.body);
        return Ok(recording::deleted(resources, object, (location, live), new).await?);
    }
    objects::remove(consul, location, live).await.map_err(|error| match location {
        ObjectLocation::Entry { .. } if error.status() == Some(DEPENDED_ON) => {
            SyncError::InUse(error.to_string())
        }
        ObjectLocation::Intention { .. } if error.reason() == ErrorReason::InUse => {
            SyncError::InUse(error.to_string())
        }
        _ => error.into(),
    })?;
    // Only now: the author can still retain an object that is in use.
    Ok(recording::deleted(resources, object, (location, live), None).await?)
}
