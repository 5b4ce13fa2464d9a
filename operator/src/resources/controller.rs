//! Controller of declared objects. It compares them with Consul at regular intervals and writes
//! missing or changed ones.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use kube::runtime::controller::Action as Requeue;
use kube::runtime::events::EventType;
use kube::runtime::reflector::Store;
use kube::runtime::{Controller, watcher};
use operator_api::{ClusterRef, DeclaredStatus, Deletion};
use thiserror::Error;

use super::access::{AccessError, connect};
use super::conditions::{ConditionUpdate, condition};
use super::context::{REQUEUE_FAILED, ResourceContext, deleted_since, run_controller};
use super::desired::{DesiredObject, SpecError};
use super::revocation::Issuance;
use super::secrets::{Input, Prerequisite, PrerequisiteError, resolve};
use crate::kubernetes::lookup::Lookup as _;
use crate::objects::{self, Decision, LiveObject, ObjectLocation, decide, teams};

/// Finalizer that keeps an object until it is deleted in Consul.
const FINALIZER: &str = "concord.dev/in-consul";
/// Maximum time for which a deleted object waits for Consul.
const CLEAN_UP_MAX: SignedDuration = SignedDuration::from_secs(60);

/// Error of a reconciliation.
#[derive(Debug, Error)]
enum SyncError {
    /// The spec is invalid; a retry does not help.
    #[error("{0}")]
    Spec(SpecError),
    /// Another resource manages the same object.
    #[error("{0} already manages this object in Consul; delete one of the two resources")]
    Conflict(String),
    #[error(transparent)]
    Prerequisite(#[from] PrerequisiteError),
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error(transparent)]
    Consul(#[from] client::Error),
    #[error("Kubernetes API: {0}")]
    Kube(#[from] kube::Error),
}

impl SyncError {
    fn verdict(&self) -> ConditionUpdate {
        let reason = match self {
            Self::Spec(_) => "InvalidSpec",
            Self::Conflict(_) => "Conflict",
            Self::Access(AccessError::NotPermitted(_) | AccessError::NotDelegated(_)) => {
                "NotPermitted"
            }
            Self::Prerequisite(_) => "MissingInput",
            Self::Consul(error) if error.status().is_some() => "Refused",
            Self::Access(_) | Self::Consul(_) => "Unreachable",
            Self::Kube(_) => "KubernetesAPI",
        };
        ConditionUpdate::no(reason, self.to_string())
    }
}

/// Shared state of the controller for one kind.
struct Context<K: DesiredObject> {
    resources: Arc<ResourceContext>,
    all: Store<K>,
}

/// Runs the controller for one kind until the program is stopped.
pub(super) async fn run<K: DesiredObject>(resources: Arc<ResourceContext>) {
    let controller = Controller::new(resources.watched::<K>(), watcher::Config::default());
    let context = Context { resources, all: controller.store() };
    run_controller(controller, reconcile::<K>, Arc::new(context)).await;
}

async fn reconcile<K: DesiredObject>(
    object: Arc<K>,
    context: Arc<Context<K>>,
) -> kube::Result<Requeue> {
    let resources = &*context.resources;
    let Some(object) = resources.fresh(&*object).await? else { return Ok(Requeue::await_change()) };
    if let Some(since) = deleted_since(&object) {
        return finalize(resources, &object, since).await;
    }
    // The finalizer is set before the first write to Consul, so that a deletion cannot leave the
    // object behind.
    resources
        .set_finalizer(&object, FINALIZER, object.sync_options().deletion == Deletion::Delete)
        .await?;
    let old = object.status().cloned().unwrap_or_default();
    let mut new = old.clone();
    let outcome = synchronize(&context, &object, &mut new).await;
    let verdict = outcome.as_ref().map_or_else(SyncError::verdict, Clone::clone);
    let generation = object.meta().generation.unwrap_or_default();
    let now = Timestamp::now().to_string();
    new.conditions = vec![condition("Ready", &verdict, &old.conditions, generation, &now)];
    if new != old {
        resources.write_status(&object, &new).await?;
    }
    let repeats = old
        .conditions
        .iter()
        .any(|it| it.reason == verdict.reason && it.message == verdict.message);
    if !verdict.state && !repeats {
        resources.event(&object, EventType::Warning, verdict.reason, &verdict.message).await;
    }
    let settled = Duration::from_secs(object.sync_options().repair_seconds.into());
    Ok(Requeue::requeue(if outcome.is_ok() { settled } else { REQUEUE_FAILED }))
}

/// Returns the namespace in which the operator looks for the cluster and its token.
fn home<K: DesiredObject>(object: &K) -> String {
    object.cluster_namespace().map(str::to_owned).or_else(|| object.namespace()).unwrap_or_default()
}

/// Returns the namespace of a resource whose cluster is in another one.
fn team<K: DesiredObject>(object: &K) -> Option<String> {
    object.namespace().filter(|own| *own != home(object))
}

/// Connects to the cluster of a resource.
async fn connect_for<K: DesiredObject>(
    resources: &ResourceContext,
    object: &K,
) -> Result<client::Client, AccessError> {
    let cluster = object.cluster();
    // The API server checks this too. An address or a token would be used with the permissions of
    // the other namespace.
    if team(object).is_some() && (cluster.address.is_some() || cluster.token.is_some()) {
        return Err(AccessError::NotDelegated(
            "spec.cluster.namespace cannot be set with address or token".to_owned(),
        ));
    }
    connect(&cluster, resources, &home(object)).await
}

/// Returns the name of another resource that manages the same object in Consul. If both have
/// written it, the older one keeps it. Resources of teams never displace one in the namespace of
/// the cluster.
fn manager<K: DesiredObject>(all: &Store<K>, object: &K) -> Option<String> {
    let has_written = |it: &K| it.status().is_some_and(|status| status.modify_index > 0);
    let cluster =
        |it: &K| (it.cluster().name.map(|_| home(it)), it.cluster().display_name().to_owned());
    let rank = |it: &K| (team(it).is_some(), !has_written(it), it.creation_timestamp(), it.uid());
    // Each token has a random ID.
    let own = location(object).ok().filter(|_| !matches!(object.need(), Prerequisite::Pair(_)))?;
    let other = all.state().into_iter().find(|other| {
        other.uid() != object.uid()
            && has_written(other)
            && rank(other) < rank(object)
            && cluster(other) == cluster(object)
            && location(&**other).is_ok_and(|theirs| theirs == own)
    })?;
    if team(object).is_some() && other.namespace() != object.namespace() {
        return Some("a resource in another namespace".to_owned());
    }
    Some(format!("{}/{}", other.namespace().unwrap_or_default(), other.name_any()))
}

/// Compares the object with Consul and writes it at most once.
async fn synchronize<K: DesiredObject>(
    context: &Context<K>,
    object: &K,
    status: &mut DeclaredStatus,
) -> Result<ConditionUpdate, SyncError> {
    let (resources, cluster, team) = (&*context.resources, object.cluster(), team(object));
    resources
        .trust
        .check_reference(&object.namespace().unwrap_or_default(), &cluster)
        .map_err(AccessError::from)?;
    if let Some(team) = &team {
        let desired = object.desired(&Input::Nothing).map_err(SyncError::Spec)?;
        super::teams::check(resources, team, (&home(object), cluster.display_name()), &desired)
            .await?;
    }
    if let Some(other) = manager(&context.all, object) {
        // The deletion of this resource must not delete the object of the other one.
        status.modify_index = 0;
        return Err(SyncError::Conflict(other));
    }
    let input = resolve(resources, object, object.need()).await?;
    let mut desired = object.desired(&input).map_err(SyncError::Spec)?;
    let consul = connect_for(resources, object).await?;
    let mut live = objects::read(&consul, &desired.location).await?;
    if let Some(team) = &team {
        if live.as_ref().is_some_and(|live| !teams::belongs_to(live, team)) {
            status.modify_index = 0;
            let text = "Consul has an object with this name that another namespace has written; have an administrator delete it";
            return Ok(ConditionUpdate::no("Exists", text));
        }
        teams::mark(&mut desired, team);
    }
    let issuance = issuance(resources, object, &consul).await?;
    if let (Some(issuance), None, Input::Pair { accessor, .. }) = (&issuance, &live, &input)
        && issuance.is_revoked(status.id == *accessor).await?
    {
        return Ok(ConditionUpdate::no("Revoked", issuance.advice()));
    }
    let generation = object.meta().generation.unwrap_or_default();
    let decision = decide(&desired, live.as_ref(), status, generation, object.sync_options());
    match decision {
        Decision::Refuse => {
            let text = "Consul has another object with this name; set spec.management.takeOver to replace it";
            return Ok(ConditionUpdate::no("Exists", text));
        }
        Decision::Nothing | Decision::Adopt => {}
        Decision::Create | Decision::Update | Decision::Repair => {
            objects::write(&consul, &desired, live.as_ref()).await?;
            live = objects::read(&consul, &desired.location).await?;
        }
    }
    if let Some(issuance) = issuance.filter(|_| live.is_some()) {
        issuance.confirm().await?;
    }
    if decision == Decision::Repair {
        let note = "restored the object after it was changed or deleted in Consul";
        resources.event(object, EventType::Normal, "Repaired", note).await;
    }
    note(status, live.as_ref(), generation);
    if let Some(problem) = objects::external::unchecked(&consul, &desired).await? {
        return Ok(ConditionUpdate::no("NotChecked", problem));
    }
    Ok(ConditionUpdate::yes("Synced", "Consul has it as declared"))
}

/// Returns the history of a token; `None` for other objects.
async fn issuance<K: DesiredObject>(
    resources: &ResourceContext,
    object: &K,
    consul: &client::Client,
) -> Result<Option<Issuance>, SyncError> {
    let Prerequisite::Pair(name) = object.need() else { return Ok(None) };
    let api = resources.api_in_namespace_of(object);
    let secret = api.find(&name).await?;
    let secret =
        secret.ok_or_else(|| PrerequisiteError::Missing("Secret", name, "token".to_owned()))?;
    Ok(Some(Issuance::read(consul, api, secret).await?))
}

fn note(status: &mut DeclaredStatus, live: Option<&LiveObject>, generation: i64) {
    status.observed_generation = generation;
    status.id = live.map(|live| live.id.clone()).unwrap_or_default();
    status.modify_index = live.map_or(0, |live| live.index);
}

/// Deletes the object in Consul. Gives up after [`CLEAN_UP_MAX`], so that an unreachable Consul
/// does not block the deletion.
async fn finalize<K: DesiredObject>(
    resources: &ResourceContext,
    object: &K,
    since: SignedDuration,
) -> kube::Result<Requeue> {
    let is_held = object.finalizers().iter().any(|it| it == FINALIZER);
    // A cluster in another namespace does not end with this one.
    let own_cluster = if team(object).is_some() { ClusterRef::default() } else { object.cluster() };
    let is_ours = object.status().is_some_and(|status| status.modify_index > 0);
    if is_held
        && is_ours
        && object.sync_options().deletion == Deletion::Delete
        && let Err(error) = remove(resources, object).await
    {
        if since < CLEAN_UP_MAX && !resources.is_ending(object, &own_cluster).await {
            tracing::info!(kind = %K::kind(&()), name = object.name_any(), "not deleted in Consul yet: {error}");
            return Ok(Requeue::requeue(REQUEUE_FAILED));
        }
        let note = format!("could not delete the object in Consul: {error}");
        resources.event(object, EventType::Warning, "LeftBehind", &note).await;
    }
    resources.set_finalizer(object, FINALIZER, false).await?;
    Ok(Requeue::await_change())
}

/// Returns the location of the object in Consul, without reading or creating its input.
fn location<K: DesiredObject>(object: &K) -> Result<ObjectLocation, SyncError> {
    let id = object.status().map(|status| status.id.clone()).unwrap_or_default();
    let input = match object.need() {
        Prerequisite::Nothing => Input::Nothing,
        Prerequisite::Value(_) => Input::Value(Vec::new()),
        Prerequisite::Pair(_) => Input::Pair { accessor: id, secret: String::new() },
    };
    object.desired(&input).map(|desired| desired.location).map_err(SyncError::Spec)
}

async fn remove<K: DesiredObject>(
    resources: &ResourceContext,
    object: &K,
) -> Result<(), SyncError> {
    let location = location(object)?;
    let consul = connect_for(resources, object).await?;
    let is_own = |live: &LiveObject| team(object).is_none_or(|team| teams::belongs_to(live, &team));
    match objects::read(&consul, &location).await?.filter(is_own) {
        Some(live) => Ok(objects::remove(&consul, &location, &live).await?),
        None => Ok(()),
    }
}
