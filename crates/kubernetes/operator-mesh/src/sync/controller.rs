//! Controller of catalog syncs. It compares complete lists and applies the changes in both
//! directions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use client::{Client, QueryOptions};
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{Namespace, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams};
use kube::runtime::events::EventType;
use kube_support::applied::Applied;
use kube_support::lookup::Lookup as _;
use kube_support::pages::list_projected;
use kubernetes_catalog::services::{Desired, Warning, desired};
use kubernetes_catalog::teams::{Roster, is_qualified, owns};
use kubernetes_catalog::to_kubernetes::{
    ANNOTATIONS, MANAGED_BY, SERVERS, SYNC, ServiceObjects, chosen, is_taken_over, keep_addresses,
    objects,
};
use kubernetes_catalog::{Instances, Step, deregistration, owned, plan, registration};
use model::{CheckServiceNode, HealthCheck, NodeService};
use operator_api::ConsulCluster;
use operator_api::catalog_sync::{ConsulCatalogSync, SyncStatus};
use operator_api::names::MANAGER;
use operator_api::objects::controller_ref;
use operator_runtime::access::{self, AccessError};
use operator_runtime::caches::NoList;
use operator_runtime::conditions::{ConditionUpdate, condition};
use operator_runtime::context::deleted_since;
use operator_runtime::warnings::Warnings;
use operator_runtime::{Controller, Next, ResourceContext};
use parking_lot::Mutex;
use serde_json::json;
use thiserror::Error;

use super::cache::{CatalogCache, Scope};
use super::names::{self, Naming};
use super::watches::Watches;
use crate::teams::{ClusterTeams, TeamRegistry, TeamsError};

/// Finalizer that keeps a sync until its instances are removed from Consul's catalog.
const FINALIZER: &str = "concord.dev/in-catalog";
/// Maximum time for which a deleted sync waits for Consul.
const CLEAN_UP_MAX: SignedDuration = SignedDuration::from_secs(60);
/// Interval for comparing both sides when no change is reported.
const REQUEUE_SETTLED: Duration = Duration::from_secs(60);
/// Maximum number of concurrent requests to Consul.
pub(super) const QUESTIONS_MAX: usize = 16;
/// Maximum number of skipped services in the status.
const SKIPPED_MAX: usize = 20;
/// Number of characters of the cluster's UID in the name of its catalog node.
const UID_PREFIX_LENGTH: usize = 8;

/// Status of a response to a token without the necessary permissions.
const FORBIDDEN: u16 = 403;
/// Statuses with which Kubernetes refuses one object: by a webhook, a quota or its validation.
const REFUSALS: [u16; 3] = [400, FORBIDDEN, 422];

/// Error of a reconciliation.
#[derive(Debug, Error)]
pub(super) enum SyncError {
    #[error("the list of Services and EndpointSlices is not complete yet")]
    NoFullList,
    #[error("the catalog does not list Consul's own servers, so it is considered incomplete")]
    NoWholeCatalog,
    #[error("spec.toConsul.addresses: {0}")]
    NoEntryPoints(#[from] NoList),
    #[error("cannot read the teams: {0}")]
    Teams(#[from] TeamsError),
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error(transparent)]
    Consul(#[from] client::Error),
    #[error("Kubernetes API: {0}")]
    Kube(#[from] kube::Error),
}

/// IDs of instances that are not registered, with the reasons.
type Skipped = Vec<(String, String)>;

struct Context {
    resources: Arc<ResourceContext>,
    watches: Watches,
    /// Published warnings about Services, by the UID of the sync.
    warnings: Mutex<BTreeMap<String, Arc<Warnings>>>,
}

impl Context {
    /// Releases the watch and the state of a sync.
    fn forget(&self, sync: &ConsulCatalogSync) {
        let uid = sync.uid().unwrap_or_default();
        self.watches.forget(&uid);
        self.warnings.lock().remove(&uid);
    }
}

/// Runs the controller until the program is stopped.
pub async fn run(resources: Arc<ResourceContext>) {
    let mut controller = Controller::new(&resources).owns(resources.caches.services());
    let wake = controller.waker();
    resources.caches.namespaces().notify(&wake);
    resources.shared::<TeamRegistry>().changed.notify(&wake);
    let watches = Watches::new(Arc::clone(&resources), wake);
    let context = Context { resources, watches, warnings: Mutex::default() };
    controller.run(reconcile, Arc::new(context)).await;
}

async fn reconcile(sync: Arc<ConsulCatalogSync>, context: Arc<Context>) -> kube::Result<Next> {
    let resources = &context.resources;
    let Some(sync) = resources.fresh(&*sync).await? else { return Ok(Next::Change) };
    if let Some(since) = deleted_since(&sync) {
        return finalize(&context, &sync, since).await;
    }
    let permitted = resources.trust.check_sync(&sync);
    if permitted.is_ok() {
        resources.set_finalizer(&sync, FINALIZER, true).await?;
    }
    let old = sync.status.clone().unwrap_or_default();
    let mut new = SyncStatus { skipped: Vec::new(), ..old.clone() };
    let outcome = match permitted {
        Ok(()) => synchronize(&context, &sync, &mut new).await,
        Err(error) => Err(AccessError::from(error).into()),
    };
    if matches!(outcome, Err(SyncError::Access(AccessError::NotPermitted(_)))) {
        context.forget(&sync);
    }
    new.skipped.sort();
    new.skipped.dedup();
    new.skipped.truncate(SKIPPED_MAX);
    let verdict = match &outcome {
        Ok(()) if new.skipped.is_empty() => {
            ConditionUpdate::yes("Synced", "both sides are synchronized")
        }
        Ok(()) => ConditionUpdate::yes(
            "Synced",
            "some services or annotations are left out: see status.skipped",
        ),
        Err(SyncError::Access(AccessError::NotPermitted(error))) => {
            ConditionUpdate::no("NotPermitted", error.to_string())
        }
        Err(error) => ConditionUpdate::no("Incomplete", error.to_string()),
    };
    let generation = sync.metadata.generation.unwrap_or_default();
    new.conditions = vec![condition(
        "Ready",
        &verdict,
        &old.conditions,
        generation,
        &Timestamp::now().to_string(),
    )];
    if new != old {
        resources.write_status(&sync, &new).await?;
    }
    if !verdict.state && old.conditions.iter().all(|it| it.message != verdict.message) {
        resources.event(&sync, EventType::Warning, verdict.reason, &verdict.message).await;
    }
    let is_settled = outcome.is_ok() || verdict.reason == "NotPermitted";
    Ok(if is_settled { Next::After(REQUEUE_SETTLED) } else { Next::Retry })
}

/// Synchronizes both directions once.
async fn synchronize(
    context: &Context,
    sync: &ConsulCatalogSync,
    status: &mut SyncStatus,
) -> Result<(), SyncError> {
    let namespace = sync.namespace().unwrap_or_default();
    let consul = access::connect(&sync.spec.cluster, &context.resources, &namespace).await?;
    let (node, owner) = identity(&context.resources, sync).await?;
    let has_services = sync.spec.to_kubernetes.enabled;
    let scope = Scope { node, owner, has_services };
    let cache = context.watches.watch_consul(&sync.uid().unwrap_or_default(), &consul, scope);
    let catalog = consul.services(&QueryOptions::default()).await?.rows;
    if !catalog.contains_key(SERVERS) {
        return Err(SyncError::NoWholeCatalog);
    }
    let known = BTreeSet::from_iter(catalog.keys().map(|name| name.to_lowercase()));
    let denial = Box::pin(to_consul(context, sync, &consul, &cache, &known, status)).await?;
    let listed = catalog.keys().filter(|name| !name.ends_with(cluster_set::record::SUFFIX));
    let names = chosen(listed, &sync.spec.to_kubernetes);
    let created = read_services(&consul, &cache, &names, sync, status).await?;
    Box::pin(ensure_services(&context.resources, sync, created, status)).await?;
    denial.map_or(Ok(()), |error| Err(error.into()))
}

/// Instances that a sync declares, and the cluster that decides about their names.
#[derive(Default)]
struct Declared {
    desired: Desired,
    cluster: Option<ConsulCluster>,
    roster: Roster,
}

/// Returns the instances that a sync declares, with its owner mark.
async fn declared(
    context: &Context,
    sync: &ConsulCatalogSync,
    owner: &str,
) -> Result<Declared, SyncError> {
    let options = &sync.spec.to_consul;
    if !options.enabled {
        return Ok(Declared::default());
    }
    let mut list = context.watches.full_list().await.ok_or(SyncError::NoFullList)?;
    let (teams, cluster) = match &sync.spec.cluster.name {
        Some(name) => {
            let api: Api<ConsulCluster> = context.resources.api_in_namespace_of(sync);
            let cluster =
                api.find(name).await?.ok_or_else(|| AccessError::NoCluster(name.clone()))?;
            (ClusterTeams::complete(&context.resources, &cluster).await?, Some(cluster))
        }
        None => (ClusterTeams::default(), None),
    };
    let entry_points = context.watches.entry_points(options.addresses, cluster.as_ref()).await?;
    // A Service can arrive before its namespace, which may be a team.
    list.services.retain(|it| it.metadata.namespace.as_deref().is_some_and(|it| teams.knows(it)));
    let home = sync.namespace().unwrap_or_default();
    let listed = cluster.iter().flat_map(|it| it.spec.mesh.services.clone()).collect();
    let roster = Roster { listed, ..teams.roster };
    let desired = desired(&list, &entry_points, options, &home, owner, &roster);
    Ok(Declared { desired, cluster, roster })
}

/// Returns the IDs for Services of one namespace that a team has used for its own instances. Its
/// tokens can choose any free ID, which must not keep the Services of others out of the catalog.
async fn taken_by_teams(consul: &Client, node: &str) -> Result<BTreeSet<String>, client::Error> {
    let mut taken = BTreeSet::new();
    let add = |service: &NodeService, _: &[&HealthCheck]| {
        taken.extend(is_misplaced(&service.id, &service.service).then(|| service.id.to_string()));
    };
    consul.for_each_instance(node, "", add).await?;
    Ok(taken)
}

/// Returns whether a service belongs to another team than the namespace in the ID of its instance.
fn is_misplaced(id: &str, service: &str) -> bool {
    is_qualified(service) && !owns(id.split('/').next().unwrap_or_default(), service)
}

/// Returns the instances of a deleted sync that another one in its namespace declares too, as after
/// a rename. They have the owner mark of that sync, so registering them passes them on without a
/// gap.
async fn inherited(
    context: &Context,
    sync: &ConsulCatalogSync,
    owned: &Instances,
) -> Result<Instances, SyncError> {
    let resources = &context.resources;
    let api: Api<ConsulCatalogSync> = resources.api_in_namespace_of(sync);
    let mut inherited = Instances::new();
    for other in api.list(&ListParams::default()).await?.items {
        if deleted_since(&other).is_some()
            || other.spec.cluster.display_name() != sync.spec.cluster.display_name()
            || resources.trust.check_sync(&other).is_err()
        {
            continue;
        }
        resources.set_finalizer(&other, FINALIZER, true).await?;
        let (_, owner) = identity(resources, &other).await?;
        let instances = Box::pin(declared(context, &other, &owner)).await?.desired.instances;
        inherited.extend(instances.into_iter().filter(|(id, _)| owned.contains_key(id)));
    }
    Ok(inherited)
}

/// Registers the Services, and reports their problems in events and in the status. Returns the
/// first error for a registration that the token does not permit, if any.
async fn to_consul(
    context: &Context,
    sync: &ConsulCatalogSync,
    consul: &Client,
    cache: &CatalogCache,
    catalog: &BTreeSet<String>,
    status: &mut SyncStatus,
) -> Result<Option<client::Error>, SyncError> {
    let (resources, scope @ Scope { node, owner, .. }) = (&*context.resources, &cache.scope);
    let Declared { mut desired, cluster, roster } =
        Box::pin(declared(context, sync, owner)).await?;
    let unstored = if sync.spec.to_consul.enabled {
        let (cluster, roster) = (cluster.as_ref(), &roster);
        let naming = Naming { resources, sync, cluster, roster, consul, scope, catalog };
        Box::pin(naming.apply(&mut desired)).await?
    } else {
        Box::pin(names::release(resources, sync)).await.err()
    };
    status.skipped.extend(unstored.map(|it| format!("cannot store the owners of names: {it}")));
    let Desired { instances, sources, mut warnings, .. } = desired;
    let instances = Arc::new(instances);
    let mut registered = match cache.registered(&instances) {
        Some(registered) => registered,
        None => read_instances(consul, node, owner).await?,
    };
    let is_wanted = |id: &String| instances.get(id).is_some_and(|it| !is_misplaced(id, &it.name));
    if registered.1.iter().any(is_wanted) {
        let taken = taken_by_teams(consul, node).await?;
        registered.1.retain(|id| !(is_wanted(id) && taken.contains(id)));
    }
    let refused = apply_changes(consul, node, &instances, &registered).await?;
    for (id, error) in &refused {
        let warning = Warning::Refused(error.to_string());
        warnings.extend(sources.get(id).map(|service| (Arc::clone(service), warning)));
    }
    let taken = instances.keys().filter(|id| registered.1.contains(*id));
    status.skipped.extend(taken.map(|id| format!("{id}: registered by another client")));
    status.instances = u32::try_from(instances.len()).unwrap_or(u32::MAX);
    let mut events = Vec::new();
    for (service, warning) in &warnings {
        let namespace = service.namespace().unwrap_or_default();
        status.skipped.push(format!("{namespace}/{}: {}", service.name_any(), warning.in_status()));
        events.push((&**service, warning.reason(), warning.to_string()));
    }
    let published =
        Arc::clone(context.warnings.lock().entry(sync.uid().unwrap_or_default()).or_default());
    published.publish(&context.resources, events).await;
    Ok(refused.into_iter().map(|(_, error)| error).find(is_denial))
}

/// Returns the name of the catalog node for this Kubernetes cluster, and the owner mark of the
/// sync's instances. Both survive the deletion of the resource, so that a recreated sync recognizes
/// its instances.
async fn identity(
    resources: &ResourceContext,
    sync: &ConsulCatalogSync,
) -> kube::Result<(String, String)> {
    let (node, uid) = catalog_node(resources).await?;
    Ok((node, format!("{uid}/{}/{}", sync.namespace().unwrap_or_default(), sync.name_any())))
}

/// Returns the name of that node, and the UID that identifies this Kubernetes cluster.
pub(crate) async fn catalog_node(resources: &ResourceContext) -> kube::Result<(String, String)> {
    let namespaces: Api<Namespace> = Api::all(resources.client.clone());
    let home = resources.namespace.as_deref().unwrap_or("kube-system");
    let uid = namespaces.get(home).await?.uid().unwrap_or_default();
    let short: String = uid.chars().take(UID_PREFIX_LENGTH).collect();
    Ok((format!("kubernetes-{short}"), uid))
}

/// Returns the instances of an owner on the node, and the IDs of other instances there.
///
/// # Errors
/// Returns the servers' error.
pub async fn read_instances(
    consul: &Client,
    node: &str,
    owner: &str,
) -> Result<(Instances, BTreeSet<String>), client::Error> {
    let (mut ours, mut others) = (Instances::new(), BTreeSet::new());
    let add = |service: &NodeService, checks: &[&HealthCheck]| {
        let id = service.id.to_string();
        match owned(service, checks.iter().copied(), owner) {
            Some(instance) => drop(ours.insert(id, instance)),
            None => others.extend([id]),
        }
    };
    consul.for_each_instance(node, "", add).await?;
    Ok((ours, others))
}

/// Registers and deregisters instances on the node, so that it has the wanted ones. Returns the
/// instances that the servers refuse; they do not delay the others.
///
/// # Errors
/// Returns the servers' error.
async fn change_instances(
    consul: &Client,
    node: &str,
    desired: &Instances,
    registered: &(Instances, BTreeSet<String>),
) -> Result<Skipped, client::Error> {
    let refused = apply_changes(consul, node, desired, registered).await?.into_iter();
    refused
        .map(|(id, error)| if is_denial(&error) { Err(error) } else { Ok((id, error.to_string())) })
        .collect()
}

pub(crate) fn is_denial(error: &client::Error) -> bool {
    error.status() == Some(FORBIDDEN)
}

/// Applies the changes, and returns the errors of refused registrations by the ID of the instance.
/// A name that the token may not write is tried once, and does not block other names.
async fn apply_changes(
    consul: &Client,
    node: &str,
    desired: &Instances,
    (ours, others): &(Instances, BTreeSet<String>),
) -> Result<Vec<(String, client::Error)>, client::Error> {
    let mut refused = Vec::new();
    let mut denied = BTreeSet::new();
    for step in plan(desired, ours, others) {
        match step {
            Step::Register(_, instance) if denied.contains(&instance.name) => {}
            Step::Register(id, instance) => {
                if let Err(error) =
                    consul.catalog_register(&registration(node, &id, &instance)).await
                {
                    // Consul has the same status for invalid instances and for its own failures.
                    if !error.is_refusal() {
                        return Err(error);
                    }
                    denied.extend(is_denial(&error).then_some(instance.name));
                    refused.push((id, error));
                }
            }
            Step::Deregister(id) => {
                consul.catalog_deregister(&deregistration(node, &id)).await?;
            }
        }
    }
    Ok(refused)
}

/// Returns the Kubernetes objects for all services. Any failed request aborts the reconciliation,
/// so that nothing is deleted because of missing data.
async fn read_services(
    consul: &Client,
    cache: &CatalogCache,
    names: &[String],
    sync: &ConsulCatalogSync,
    status: &mut SyncStatus,
) -> Result<Vec<ServiceObjects>, client::Error> {
    let cached = &cache.services();
    let send_request = |name: String| async move {
        let rows = match cached.get(&name.to_lowercase()) {
            Some(rows) => rows.clone(),
            None => consul.health_service(&name, None, false, &QueryOptions::default()).await?.rows,
        };
        Ok::<(String, Vec<CheckServiceNode>), client::Error>((name, rows))
    };
    let mut responses =
        futures::stream::iter(names.iter().cloned().map(send_request)).buffered(QUESTIONS_MAX);
    let mut all = Vec::new();
    while let Some(response) = responses.next().await {
        let (name, rows) = response?;
        match objects(&name, &rows, &sync.spec.to_kubernetes, &sync.name_any()) {
            Ok(created) => all.extend(created),
            Err(reason) => status.skipped.push(format!("{name}: {reason}")),
        }
    }
    Ok(all)
}

/// Applies the Services and EndpointSlices, and deletes those that are no longer wanted. Anyone who
/// registers a service can cause a refusal, so it is only returned after all other changes.
async fn ensure_services(
    resources: &ResourceContext,
    sync: &ConsulCatalogSync,
    mut created: Vec<ServiceObjects>,
    status: &mut SyncStatus,
) -> kube::Result<()> {
    let services: Api<Service> = resources.api_in_namespace_of(sync);
    let slices: Api<EndpointSlice> = resources.api_in_namespace_of(sync);
    let query = ListParams::default().labels(&format!("{SYNC}={}", sync.name_any()));
    let mut own_services = list_projected(&services, &query, Some).await?;
    let is_left = |live: &mut Service| {
        is_taken_over(live)
            && created.iter().all(|it| it.service.metadata.name != live.metadata.name)
    };
    for service in Vec::from_iter(own_services.extract_if(.., is_left)) {
        disown(&services, sync, &service).await?;
    }
    let (options, now) = (&sync.spec.to_kubernetes, Timestamp::now());
    keep_addresses(&mut created, &own_services, options, &sync.name_any(), now);
    status.services = u32::try_from(created.len()).unwrap_or(u32::MAX);
    let own_slices = list_projected(&slices, &query, Some).await?;
    let live_services = BTreeMap::from_iter(own_services.iter().map(|it| (it.name_any(), it)));
    let live_slices = BTreeMap::from_iter(own_slices.iter().map(|it| (it.name_any(), it)));
    let mut retained = BTreeSet::new();
    let mut first_refusal = None;
    for ServiceObjects { service, slices: parts } in &created {
        let name = service.name_any();
        let live = live_services.get(&name).copied();
        // Names that differ only in their case have the same Service.
        if retained.contains(&name) || live.is_none() && services.find(&name).await?.is_some() {
            status.skipped.push(format!("{name}: a Service with this name already exists"));
            continue;
        }
        let mut outcome = ensure(&services, &resources.applied, sync, service, live).await;
        for slice in parts {
            if outcome.is_ok() {
                let live = live_slices.get(&slice.name_any()).copied();
                outcome = ensure(&slices, &resources.applied, sync, slice, live).await;
            }
            retained.insert(slice.name_any());
        }
        match outcome {
            Err(kube::Error::Api(refusal)) if REFUSALS.contains(&refusal.code) => {
                status.skipped.push(format!("{name}: {:.300}", refusal.message));
                first_refusal.get_or_insert(kube::Error::Api(refusal));
            }
            other => other?,
        }
        retained.insert(name);
    }
    // EndpointSlices are deleted first: a Service without endpoints rejects connections
    // immediately.
    for slice in own_slices.iter().filter(|slice| !retained.contains(&slice.name_any())) {
        delete(&slices, &slice.name_any()).await?;
    }
    for service in own_services.iter().filter(|service| !retained.contains(&service.name_any())) {
        delete(&services, &service.name_any()).await?;
    }
    first_refusal.map_or(Ok(()), Err)
}

/// Leaves a Service to its new author. It keeps its address, and is no longer deleted with the sync.
async fn disown(api: &Api<Service>, sync: &ConsulCatalogSync, live: &Service) -> kube::Result<()> {
    let mut parents = live.owner_references().to_vec();
    parents.retain(|it| Some(&it.uid) != sync.metadata.uid.as_ref());
    let mut labels = BTreeMap::from([(SYNC, None::<String>)]);
    let is_marked = live.labels().get(MANAGED_BY).is_some_and(|it| it == MANAGER);
    labels.extend(is_marked.then_some((MANAGED_BY, None)));
    let annotations = BTreeMap::from(ANNOTATIONS.map(|key| (key, None::<String>)));
    let metadata =
        json!({"labels": labels, "annotations": annotations, "ownerReferences": parents});
    let patch = Patch::Merge(json!({"metadata": metadata}));
    api.patch(&live.name_any(), &PatchParams::default(), &patch).await.map(drop)
}

/// Applies an object if it is not up to date.
async fn ensure<K>(
    api: &Api<K>,
    applied: &Applied,
    sync: &ConsulCatalogSync,
    desired: &K,
    live: Option<&K>,
) -> kube::Result<()>
where
    K: kube::Resource + serde::Serialize + serde::de::DeserializeOwned + Clone + std::fmt::Debug,
{
    let mut desired = desired.clone();
    desired.meta_mut().owner_references = controller_ref(sync).map(|owner| vec![owner]);
    let name = desired.name_any();
    let desired = operator_api::objects::to_json(&desired);
    if live.is_some_and(|live| applied.is_current(&desired, live)) {
        return Ok(());
    }
    let params = PatchParams::apply(MANAGER).force();
    let returned = api.patch(&name, &params, &Patch::Apply(&desired)).await?;
    applied.note(&desired, &returned);
    Ok(())
}

async fn delete<K>(api: &Api<K>, name: &str) -> kube::Result<()>
where
    K: serde::de::DeserializeOwned + Clone + std::fmt::Debug,
{
    match api.delete(name, &DeleteParams::default()).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        other => other.map(drop),
    }
}

/// Removes the sync's instances from the catalog. Kubernetes deletes the objects that the sync
/// owns. Gives up after [`CLEAN_UP_MAX`].
async fn finalize(
    context: &Context,
    sync: &ConsulCatalogSync,
    since: SignedDuration,
) -> kube::Result<Next> {
    let resources = &context.resources;
    if sync.finalizers().iter().any(|it| it == FINALIZER) {
        let (node, owner) = identity(resources, sync).await?;
        let removed = async {
            let consul = access::connect(
                &sync.spec.cluster,
                resources,
                &sync.namespace().unwrap_or_default(),
            )
            .await?;
            let registered = read_instances(&consul, &node, &owner).await?;
            let kept = Box::pin(inherited(context, sync, &registered.0)).await?;
            change_instances(&consul, &node, &kept, &registered).await.map_err(SyncError::from)
        };
        if let Err(error) = removed.await {
            if since < CLEAN_UP_MAX && !resources.is_ending(sync, &sync.spec.cluster).await {
                return Ok(Next::Retry);
            }
            let note = format!("could not remove its instances from Consul: {error}");
            resources.event(sync, EventType::Warning, "LeftBehind", &note).await;
        }
        Box::pin(names::release(resources, sync)).await?;
        resources.set_finalizer(sync, FINALIZER, false).await?;
    }
    context.forget(sync);
    Ok(Next::Change)
}
