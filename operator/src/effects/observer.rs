//! Task that follows the mesh of one cluster and assesses its registered objects.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use client::{Client, InstanceName, QueryOptions};
use futures::future::{BoxFuture, select_all};
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt as _;
use kubernetes_catalog::teams::qualify;
use mesh_effects::{Assessment, Member, Observation, Settings, SubsetQuery, assess};
use model::{CheckServiceNode, ConfigEntry, EntryKind, Json, Status};
use operator_api::ConsulCluster;
use operator_api::mesh::Plaintext;
use operator_api::security::Anonymous;
use serde::Deserialize;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::ingresses::Ingresses;
use super::view::{Update, View};
use super::{ClusterName, Subject, Verdict};
use crate::connect::{ConnectError, connect};
use crate::kubernetes::projection::NoList;
use crate::resources::ResourceContext;

/// Time for which changes are collected before an assessment.
const PAUSE: Duration = Duration::from_secs(1);
/// Interval for reading what no watch reports, such as datacenters.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// Wait time of blocking queries.
const WAIT: Duration = Duration::from_secs(120);
/// Timeout of other requests.
const CALL_MAX: Duration = Duration::from_secs(20);
/// Delay before a failed observation starts again.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Age at which verdicts become unknown. An election or a restarted server changes no status.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
/// Maximum number of subsets of one entry that a pass reads, so that it cannot hold up the others.
const QUERIES_MAX: usize = 50;
/// Service that no intention names.
const UNNAMED: &str = "concord-unnamed-service";

#[derive(Debug, thiserror::Error)]
enum ObserveError {
    #[error("the operator does not manage the servers of this cluster")]
    NoServers,
    #[error(transparent)]
    List(#[from] NoList),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Consul(#[from] client::Error),
}

struct Observer<'a> {
    resources: &'a ResourceContext,
    name: &'a ClusterName,
    ingresses: Option<Ingresses>,
    /// End of the last complete pass.
    observed_at: Instant,
}

/// Runs until the cluster has no registered object.
pub(super) fn run(resources: Arc<ResourceContext>, name: ClusterName) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut observer = Observer {
            resources: &resources,
            name: &name,
            ingresses: None,
            observed_at: Instant::now(),
        };
        let unneeded = async {
            while resources.effects.prune(&name) {
                sleep(REFRESH_INTERVAL).await;
            }
        };
        tokio::select! {
            () = unneeded => {}
            () = Box::pin(observer.observe()) => {}
        }
    })
}

impl Observer<'_> {
    /// Never ends.
    async fn observe(&mut self) {
        loop {
            let Err(error) = Box::pin(self.follow()).await;
            let cause = if matches!(error, ObserveError::NoServers) {
                Some(error.to_string())
            } else {
                tracing::warn!(
                    "cannot observe the mesh of {}/{}: {error}",
                    self.name.0,
                    self.name.1
                );
                (self.observed_at.elapsed() > OUTAGE_MAX)
                    .then(|| "the operator cannot read the mesh; see its log".to_owned())
            };
            if let Some(cause) = cause {
                let effects = &self.resources.effects;
                for (uid, subject) in effects.due(self.name, true) {
                    effects
                        .publish(&uid, &subject, Verdict::unobserved(&subject.entry, &cause))
                        .await;
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn cluster(&self) -> Result<Arc<ConsulCluster>, ObserveError> {
        let clusters = self.resources.caches.clusters();
        clusters.ready().await?;
        clusters
            .get(&self.name.0, &self.name.1)
            .filter(|it| it.spec.has_servers())
            .ok_or(ObserveError::NoServers)
    }

    /// Follows one server until a request fails.
    async fn follow(&mut self) -> Result<Infallible, ObserveError> {
        let cluster = self.cluster().await?;
        // Only clusters in trusted namespaces are observed.
        let consul = connect(&self.resources.client, &cluster)
            .await?
            .with_response_limit(None)
            .with_timeout(CALL_MAX);
        // Each pass empties it, and the requests of a pass have timeouts.
        let (sender, updates) = mpsc::unbounded_channel();
        let filter = Member::filter();
        let instances = consul.follow_changes(
            &filter,
            |row| Member::of(&row),
            |changes| drop(sender.send(Update::Instances(changes))),
        );
        let entries = Observation::KINDS.map(|kind| {
            let sender = sender.clone();
            let send = move |entries| drop(sender.send(Update::Entries(kind, entries)));
            Box::pin(follow_entries(&consul, kind, send))
        });
        tokio::select! {
            result = Box::pin(instances) => result.map_err(Into::into),
            (result, ..) = select_all(entries) => result.map_err(Into::into),
            result = Box::pin(self.assess_changes(&consul, updates)) => result,
        }
    }

    async fn assess_changes(
        &mut self,
        consul: &Client,
        mut updates: mpsc::UnboundedReceiver<Update>,
    ) -> Result<Infallible, ObserveError> {
        let mut view = View::default();
        let (mut refreshed_at, mut generation) = (Instant::now(), None);
        loop {
            sleep(PAUSE).await;
            while let Ok(update) = updates.try_recv() {
                if matches!(update, Update::Entries(EntryKind::ServiceIntentions, _)) {
                    // An intention for all services hides the default policy.
                    generation = None;
                }
                view.apply(update);
            }
            if !view.is_complete() {
                continue;
            }
            let cluster = self.cluster().await?;
            if generation != cluster.metadata.generation
                || refreshed_at.elapsed() > REFRESH_INTERVAL
            {
                (refreshed_at, generation) = (Instant::now(), cluster.metadata.generation);
                view.mesh.settings = settings(consul, &cluster).await?;
                if cluster.spec.mesh.enabled {
                    let services = self.resources.caches.services();
                    services.ready().await?;
                    view.mesh.namesakes = namesakes(&services.all());
                }
                view.forget_uncertain();
                // This also repeats the queries that have failed.
                view.has_changed = true;
            }
            if cluster.spec.mesh.enabled {
                let resources = self.resources;
                let direct = self
                    .ingresses
                    .get_or_insert_with(|| Ingresses::watch(resources))
                    .direct(resources)
                    .await?;
                view.has_changed |= view.mesh.direct_ingresses != direct;
                view.mesh.direct_ingresses = direct;
            }
            self.pass(consul, &mut view).await;
            self.observed_at = Instant::now();
        }
    }

    async fn pass(&self, consul: &Client, view: &mut View) {
        let (effects, has_changed) =
            (&self.resources.effects, std::mem::take(&mut view.has_changed));
        let mut used = BTreeSet::new();
        for (uid, subject) in effects.due(self.name, has_changed) {
            let verdict = match assess_with_subsets(consul, view, &subject).await {
                Ok(mut assessment) => {
                    used.extend(std::mem::take(&mut assessment.subsets));
                    (!assessment.is_incomplete).then(|| Verdict::of(&assessment))
                }
                Err(error) => {
                    tracing::warn!("cannot read a subset of {}: {error}", subject.entry.name);
                    Some(Verdict::unobserved(
                        &subject.entry,
                        "the operator cannot read a subset; check its filter",
                    ))
                }
            };
            if let Some(verdict) = verdict {
                effects.publish(&uid, &subject, verdict).await;
            }
            tokio::task::yield_now().await;
        }
        if has_changed {
            view.keep_subsets(&used);
        }
    }
}

/// Returns [`Observation::namesakes`].
fn namesakes(services: &[Arc<Service>]) -> BTreeMap<String, BTreeSet<(String, String)>> {
    let mut all = BTreeMap::<_, BTreeSet<_>>::new();
    for service in services {
        let address = service.spec.as_ref().and_then(|spec| spec.cluster_ip.as_ref());
        if address.is_some_and(|it| it.parse::<IpAddr>().is_ok()) {
            let (namespace, name) = (service.namespace().unwrap_or_default(), service.name_any());
            for key in [qualify(&namespace, &name), name.clone()] {
                all.entry(key).or_default().insert((namespace.clone(), name.clone()));
            }
        }
    }
    all
}

async fn assess_with_subsets(
    consul: &Client,
    view: &mut View,
    subject: &Subject,
) -> Result<Assessment, client::Error> {
    let mut first = assess(&subject.entry, &view.mesh, &subject.reader);
    if !first.is_incomplete {
        return Ok(first);
    }
    first.subsets.retain(|query| !view.mesh.subsets.contains_key(query));
    for query in first.subsets.into_iter().take(QUERIES_MAX) {
        let example = healthy_instance(consul, &query).await?;
        view.set_subset(query, example);
    }
    Ok(assess(&subject.entry, &view.mesh, &subject.reader))
}

/// Returns the newest healthy instance of a subset, which a rollout replaces last.
async fn healthy_instance(
    consul: &Client,
    query: &SubsetQuery,
) -> Result<Option<InstanceName>, client::Error> {
    let options = QueryOptions { filter: query.filter.clone(), ..QueryOptions::default() };
    let mut rows: Vec<CheckServiceNode> =
        consul.document(&["health", "connect", &query.service], &[], &options).await?;
    rows.retain(|row| {
        row.checks.iter().all(|it| {
            it.status != Status::Critical && (!query.only_passing || it.status == Status::Passing)
        })
    });
    Ok(rows.iter().max_by_key(|row| row.service.create_index).map(|row| InstanceName {
        service: row.service.service.to_string(),
        node: row.node.node.to_string(),
        id: row.service.id.to_string(),
    }))
}

/// Passes all entries of a kind to `handle`, at first and after each change.
pub(crate) async fn follow_entries(
    consul: &Client,
    kind: EntryKind,
    handle: impl Fn(Vec<ConfigEntry>),
) -> Result<Infallible, client::Error> {
    let (mut index, mut known) = (0, None);
    loop {
        let options = QueryOptions::blocking(index, WAIT);
        let response = consul.read_text("/v1/config", kind.as_str(), &[], &options).await?;
        index = response.index.max(1);
        if known.as_ref() != Some(&response.rows) {
            // An entry of a newer server that cannot be decoded costs no other.
            let decode = |json: &[u8]| {
                ConfigEntry::from_document(&serde_json::from_slice::<Json>(json).ok()?).ok()
            };
            let entries = model::json_items(&response.rows)
                .into_iter()
                .flatten()
                .filter_map(decode)
                .collect();
            handle(entries);
            known = Some(response.rows);
        }
        sleep(PAUSE).await;
    }
}

/// Reads the settings on which the effect of entries depends.
pub(crate) async fn settings(
    consul: &Client,
    cluster: &ConsulCluster,
) -> Result<Settings, client::Error> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Peer {
        name: String,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Decision {
        allowed: bool,
    }
    let (spec, options) = (&cluster.spec, QueryOptions::default());
    let ends = [("source", UNNAMED), ("destination", UNNAMED)];
    let default: Decision =
        consul.document(&["connect", "intentions", "check"], &ends, &options).await?;
    // This fails if peering is disabled.
    let peers: Option<Vec<Peer>> = consul.document(&["peerings"], &[], &options).await.ok();
    Ok(Settings {
        datacenter: spec.datacenter.clone(),
        datacenters: consul.datacenters().await?.into_iter().collect(),
        peers: peers.map(|all| all.into_iter().map(|peer| peer.name).collect()),
        allows_by_default: default.allowed,
        allows_plaintext: spec.mesh.plaintext == Plaintext::Allowed,
        is_public: !spec.acl.enabled || spec.acl.anonymous != Anonymous::None,
    })
}
