//! The task that keeps the records of the local exports in the catalog, and exports them to the
//! peers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use client::{Client, Method, QueryOptions};
use cluster_set::Key;
use cluster_set::export::Export;
use cluster_set::record::{self, Index, NODE, Part};
use futures::StreamExt as _;
use k8s_openapi::jiff::Timestamp;
use model::entry::{self, Consumer, ExportedServices};
use model::{ConfigEntry, EntryKind, PeeringDocument};
use operator_runtime::ResourceContext;
use operator_runtime::context::REQUEUE_FAILED;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::members::Members;

/// Interval for reading all records, which finds the changes of others and of a restore.
const AUDIT_INTERVAL: Duration = Duration::from_secs(30);
/// Time after which unfinished writes continue on a new connection.
const ROUND_MAX: Duration = Duration::from_secs(60);
/// Minimum interval between two changes of the lists of all exports.
const LIST_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of concurrent requests.
const REQUESTS_MAX: usize = 4;

/// Parts by their IDs.
type Parts = BTreeMap<String, Arc<Part>>;

/// Contents that the catalog should have. It is only sent with all local exports.
#[derive(Default)]
pub(super) struct Wanted {
    pub members: Members,
    pub records: BTreeMap<Key, Vec<Arc<Part>>>,
    /// Latest creation of an export, in Unix seconds on the clock of the API server.
    newest: i64,
}

impl Wanted {
    /// Sets or removes the record of a service. Returns whether it has changed.
    pub fn set(&mut self, key: &Key, export: Option<&Export>) -> bool {
        let Some(export) = export else { return self.records.remove(key).is_some() };
        self.newest = self.newest.max(export.properties.created.unwrap_or(0));
        let parts = Vec::from_iter(
            record::encode(&record::export_name(key), export).into_iter().map(Arc::new),
        );
        let is_changed = self.records.get(key) != Some(&parts);
        if is_changed {
            self.records.insert(key.clone(), parts);
        }
        is_changed
    }
}

/// Result of the writes so far.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Published {
    pub exports: Arc<BTreeSet<Key>>,
    pub error: Option<String>,
}

/// Runs until it is dropped.
pub(super) async fn run(
    resources: Arc<ResourceContext>,
    mut wanted: watch::Receiver<Wanted>,
    published: watch::Sender<Published>,
) {
    let mut lists = Lists::default();
    while wanted.wait_for(|it| it.members.home.is_some()).await.is_ok() {
        if let Err(error) = session(&resources, &mut wanted, &published, &mut lists).await {
            published.send_modify(|it| it.error = Some(format!("{error:#}")));
            sleep(REQUEUE_FAILED).await;
        }
    }
}

/// Reads the catalog, and then writes changes until the next audit is due or the members change.
async fn session(
    resources: &ResourceContext,
    wanted: &mut watch::Receiver<Wanted>,
    published: &watch::Sender<Published>,
    lists: &mut Lists,
) -> Result<()> {
    let members = wanted.borrow().members.clone();
    let consul = members.home.as_ref().context("no ConsulCluster")?.connect(resources).await?;
    let mut catalog =
        Catalog::read(consul, &members).await.context("cannot read the exports in Consul")?;
    let end = Instant::now() + AUDIT_INTERVAL;
    let mut is_first = true;
    while Instant::now() < end {
        let (parts, has_new_lists) = {
            let wanted = wanted.borrow_and_update();
            if wanted.members != members {
                break;
            }
            let is_new =
                std::mem::take(&mut is_first) || !wanted.records.keys().eq(lists.exports.iter());
            if is_new {
                lists.update(&wanted, &catalog);
            }
            (Vec::from_iter(wanted.records.values().flatten().chain(&lists.parts).cloned()), is_new)
        };
        let written = catalog.write(&parts, has_new_lists.then_some(&lists.entry));
        timeout(ROUND_MAX, written)
            .await
            .context("Consul is too slow")?
            .context("cannot write the exports to Consul")?;
        let result = Published { exports: Arc::clone(&lists.exports), error: None };
        published.send_if_modified(|old| std::mem::replace(old, result.clone()) != result);
        if has_new_lists {
            sleep(LIST_INTERVAL).await;
        }
        if let Ok(changed) = timeout_at(end, wanted.changed()).await {
            changed?;
        }
    }
    Ok(())
}

/// Data that only changes with the set of exports or the members.
#[derive(Default)]
struct Lists {
    exports: Arc<BTreeSet<Key>>,
    indexes: BTreeMap<String, Index>,
    /// Records of the indexes.
    parts: Vec<Arc<Part>>,
    entry: ExportedServices,
}

impl Lists {
    fn update(&mut self, wanted: &Wanted, catalog: &Catalog) {
        let members = &wanted.members.peers;
        let old = std::mem::take(self);
        let mut consumers = BTreeMap::<String, Vec<Consumer>>::new();
        for (name, id) in &catalog.peerings {
            let service = record::index_name(name);
            let mut index = Index::default();
            match members.get(name) {
                Some(member) if member.id.as_ref() == Some(id) => {
                    let peer = &member.peer;
                    index.exports.extend(
                        wanted.records.keys().filter(|it| peer.shares(&it.namespace)).cloned(),
                    );
                    let others = members
                        .iter()
                        .filter(|(other, it)| *other != name && it.peer.overlaps(peer));
                    index.peers.extend(others.map(|(other, _)| other.clone()));
                }
                // The empty index ends the imports of a former member.
                None if catalog.parts.values().any(|part| part.service == service) => {}
                _ => continue,
            }
            let same = old
                .indexes
                .get(name)
                .filter(|it| (&it.exports, &it.peers) == (&index.exports, &index.peers));
            index.time =
                same.map_or_else(|| Timestamp::now().as_second(), |it| it.time).max(wanted.newest);
            self.parts.extend(record::encode(&service, &index).into_iter().map(Arc::new));
            for service in index.exports.iter().map(record::export_name).chain([service]) {
                consumers
                    .entry(service)
                    .or_default()
                    .push(Consumer { peer: name.clone(), ..Consumer::default() });
            }
            self.indexes.insert(name.clone(), index);
        }
        self.entry.services.extend(
            consumers.into_iter().map(|(name, consumers)| entry::Export { name, consumers }),
        );
        self.exports = Arc::new(wanted.records.keys().cloned().collect());
    }
}

/// Connection to the servers, with what they have.
struct Catalog {
    consul: Client,
    parts: Parts,
    entry_name: String,
    entry: ExportedServices,
    /// IDs of the peerings by name.
    peerings: BTreeMap<String, String>,
}

impl Catalog {
    async fn read(consul: Client, members: &Members) -> Result<Self, client::Error> {
        let options = QueryOptions { consistent: true, ..QueryOptions::default() };
        // Federated datacenters share their config entries.
        let entry_name = format!("{}{}", ExportedServices::CLUSTER_SET_PREFIX, members.datacenter);
        let path = ["config", EntryKind::ExportedServices.as_str(), &entry_name];
        let entry = match consul.document(&path, &[], &options).await {
            Err(error) if error.status() == Some(404) => ExportedServices::default(),
            found => found?,
        };
        let peerings: Vec<PeeringDocument> = consul.document(&["peerings"], &[], &options).await?;
        let peerings = peerings.into_iter().map(|it| (it.name, it.id)).collect();
        let node = consul.node(NODE, &options).await?.rows;
        let parts = node.iter().flat_map(|it| it.services.values()).filter_map(|it| Part::of(it));
        let parts = parts.map(|part| (part.id.clone(), Arc::new(part))).collect();
        Ok(Self { consul, parts, entry_name, entry, peerings })
    }

    /// Writes the differences. A refused write does not keep back the others.
    async fn write(
        &mut self,
        parts: &[Arc<Part>],
        entry: Option<&ExportedServices>,
    ) -> Result<(), client::Error> {
        let mut result = Ok(());
        if let Some(entry) = entry.filter(|it| **it != self.entry) {
            result = self.write_entry(entry).await;
        }
        let ids = BTreeSet::from_iter(parts.iter().map(|part| &part.id));
        let changed = parts.iter().filter(|part| self.parts.get(&part.id) != Some(*part));
        let removed = self.parts.values().filter(|part| !ids.contains(&part.id));
        let mut requests = Vec::new();
        for (part, is_wanted) in changed.map(|it| (it, true)).chain(removed.map(|it| (it, false))) {
            requests.push((self.consul.clone(), Arc::clone(part), is_wanted));
        }
        let mut responses =
            futures::stream::iter(requests).map(write_part).buffer_unordered(REQUESTS_MAX);
        while let Some(response) = responses.next().await {
            match response {
                Ok((part, true)) => drop(self.parts.insert(part.id.clone(), part)),
                Ok((part, false)) => drop(self.parts.remove(&part.id)),
                Err(error) if !error.is_refusal() => return Err(error),
                Err(error) => result = result.and(Err(error)),
            }
        }
        result
    }

    async fn write_entry(&mut self, entry: &ExportedServices) -> Result<(), client::Error> {
        if entry.services.is_empty() {
            let path = ["config", EntryKind::ExportedServices.as_str(), &self.entry_name];
            self.consul.write_document(Method::Delete, &path, &[], &model::Json::Null).await?;
        } else {
            let body = model::to_value(&ConfigEntry::new(&self.entry_name, entry.clone()));
            self.consul.write_document(Method::Put, &["config"], &[], &body).await?;
        }
        self.entry.clone_from(entry);
        Ok(())
    }
}

async fn write_part(
    (consul, part, is_wanted): (Client, Arc<Part>, bool),
) -> Result<(Arc<Part>, bool), client::Error> {
    if is_wanted {
        consul.catalog_register(&part.registration()).await?;
    } else {
        consul.catalog_deregister(&kubernetes_catalog::deregistration(NODE, &part.id)).await?;
    }
    Ok((part, is_wanted))
}
