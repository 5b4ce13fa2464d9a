//! Keeps the catalog, the policies of nodes and the tokens of Envoy equal to the pods of the mesh.
//!
//! The work depends on the changes and not on the number of pods. A stream shows what others change
//! in the catalog, the revision shows a restore, and a regular audit compares the ACL objects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::Client;
use futures::future::join_all;
use kube::runtime::events::EventType;
use kubernetes_catalog::catalog_diff::{CatalogDiff, Summary};
use kubernetes_catalog::mesh_index::MeshIndex;
use kubernetes_catalog::pods::{NODE, ids, outages, uid_of};
use kubernetes_catalog::{Instance, Instances, deregistration, is_valid, registration};
use mesh_node::Revision;
use model::mesh_pod;
use operator_api::ConsulCluster;
use operator_api::names::Names;
use operator_api::status::AclStage;
use operator_runtime::ResourceContext;
use operator_runtime::context::REQUEUE_FAILED;
use sidecar_injector::tokens::{AclServers, EnvoyTokens, WITHDRAWN};
use tokio::sync::mpsc;

use super::catalog::{self, Entry, Follower, Report};
use super::error::MeshError;
use super::grants::Grants;
use super::inputs::Inputs;
use super::node_access::{AccessError, NodeAccess};
use super::repair::remove_forgeries;
use super::revision::{Pass, Revisions};
use super::services::{self, PodWarnings};
use crate::sync::is_denial;
use crate::teams::TeamRegistry;

/// Interval for comparing the objects whose changes are not reported.
const AUDIT_INTERVAL: Duration = Duration::from_secs(60);
/// Number of concurrent writes, which the servers store together.
const WRITES_MAX: usize = 32;
/// Statuses for a registration that exceeds a limit of the servers.
const OVER_LIMIT: [u16; 2] = [400, 413];

/// Stage of the mesh of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Enabled,
    /// Node proxies still run. With lists that have no namespace, they free their pods at once.
    Ending,
    Disabled,
}

/// Registration that the servers have refused.
struct Refusal {
    cause: String,
    /// It can succeed later without a change of the pod.
    is_valid: bool,
}

/// Generation of a cluster, whether it has ACLs, and the version of the teams.
type Settings = (Option<i64>, bool, u64);

/// Knowledge about the servers.
#[derive(Default)]
struct Servers {
    /// Client of the last reconciliation, if that succeeded.
    client: Option<Client>,
    follower: Option<Follower>,
    /// The catalog was read, and its changes since are known.
    is_read: bool,
    /// Raft index of the revision in a catalog that was read for a repair, until that is confirmed.
    repairing: Option<u64>,
    /// Revision in the last report.
    revision: Option<Revision>,
    /// IDs of the instances of others on the node.
    foreign: BTreeSet<String>,
    refused: BTreeMap<String, Refusal>,
    /// Time at which refused registrations and tokens are tried again.
    retry_at: Option<Instant>,
    /// Time of the last audit, and the settings of the cluster then.
    audited: Option<(Instant, Settings)>,
}

/// State of the registrations of one cluster in one stage.
pub(super) struct Registrar {
    pub stage: Stage,
    pub revisions: Revisions,
    resources: Arc<ResourceContext>,
    wake: mpsc::Sender<()>,
    inputs: Option<Inputs>,
    index: MeshIndex,
    /// Wanted instances that belong to no pod.
    data: Instances,
    diff: CatalogDiff,
    servers: Servers,
    grants: Grants,
    tokens: EnvoyTokens,
    warnings: PodWarnings,
}

impl Registrar {
    pub(super) fn new(
        resources: Arc<ResourceContext>,
        wake: mpsc::Sender<()>,
        stage: Stage,
        revisions: Revisions,
    ) -> Self {
        let (inputs, index, data, diff, servers, grants, tokens, warnings) = Default::default();
        Self {
            stage,
            revisions,
            resources,
            wake,
            inputs,
            index,
            data,
            diff,
            servers,
            grants,
            tokens,
            warnings,
        }
    }

    /// Applies the changes since the last call, and returns the longest delay until the next one.
    pub(super) async fn synchronize(
        &mut self,
        cluster: &ConsulCluster,
    ) -> Result<Duration, MeshError> {
        let report = self.servers.follower.as_ref().and_then(Follower::take);
        let has_stream = report.is_some();
        self.observe(report.unwrap_or_default());
        let audited = self.audit_if_due(cluster, has_stream);
        Box::pin(self.evaluate(cluster)).await?;
        if self.servers.retry_at.take_if(|time| *time <= Instant::now()).is_some() {
            self.servers.refused.clear();
            self.tokens.retry();
        }
        let known = self.servers.client.take().filter(|_| has_stream);
        let has_work = known.is_none() || self.has_work(cluster);
        let consul = match known {
            Some(consul) => consul,
            None => Box::pin(self.resources.connect(cluster)).await?,
        };
        let result = if has_work { Box::pin(self.apply(&consul, cluster)).await } else { Ok(()) };
        self.warnings.publish(&self.resources, &self.index).await;
        result?;
        self.servers.client = Some(consul);
        let next = self.servers.retry_at.unwrap_or(audited + AUDIT_INTERVAL);
        Ok(next.saturating_duration_since(Instant::now()))
    }

    /// Regularly forgets what others can change unnoticed. Returns the last time that it did so.
    fn audit_if_due(&mut self, cluster: &ConsulCluster, has_stream: bool) -> Instant {
        let settings = (
            cluster.metadata.generation,
            has_acls(cluster),
            self.resources.shared::<TeamRegistry>().version(),
        );
        if let Some((time, known)) = self.servers.audited
            && known == settings
            && time.elapsed() < AUDIT_INTERVAL
        {
            return time;
        }
        self.index.expire_settings();
        self.grants.forget();
        self.tokens.forget();
        self.servers.client = None;
        if has_stream {
            self.diff.forget_writes();
        } else {
            self.servers.is_read = false;
        }
        self.servers.audited.insert((Instant::now(), settings)).0
    }

    fn has_work(&mut self, cluster: &ConsulCluster) -> bool {
        let has_changed_nodes = self.grants.collect(&mut self.diff);
        self.due().next().is_some()
            || !self.servers.foreign.is_empty()
            || self.revisions.written != self.servers.revision
            || has_acls(cluster) && (has_changed_nodes || self.tokens.has_changes())
    }

    /// Returns the IDs of the instances to write now.
    fn due(&self) -> impl Iterator<Item = &String> {
        self.diff.differing().iter().filter(|id| !self.servers.refused.contains_key(*id))
    }

    fn observe(&mut self, Report { is_complete, entries }: Report) {
        if is_complete {
            self.diff.observe_only(|id| entries.contains_key(id));
            self.servers.foreign.clear();
            self.servers.revision = None;
        }
        for (id, entry) in entries {
            if id == Revision::ID && self.stage != Stage::Disabled {
                self.servers.revision = entry.and_then(|entry| entry.revision());
                continue;
            }
            self.servers.foreign.remove(&id);
            let summary = entry.and_then(|entry| match entry {
                Entry::Pod(summary) => Some(summary),
                Entry::Data(instance) => Some(Summary::of(&instance)),
                Entry::Foreign => {
                    self.servers.foreign.insert(id.clone());
                    None
                }
            });
            self.diff.observe(&id, summary);
        }
    }

    /// Computes the instances that the changes of Kubernetes affect.
    async fn evaluate(&mut self, cluster: &ConsulCluster) -> Result<(), MeshError> {
        if self.stage == Stage::Enabled && self.inputs.is_none() {
            self.inputs = Some(Inputs::subscribe(&self.resources, &self.wake).await?);
        }
        if let Some(inputs) = &mut self.inputs {
            self.index.set_metrics(cluster.spec.metrics.covers_mesh());
            self.index.set_localities(self.resources.caches.localities(cluster, &self.wake).await?);
            inputs.apply(&Names::of(cluster), &mut self.index, &mut self.diff);
            services::assign(&self.resources, cluster, &mut self.index).await?;
        }
        while let Some(update) = self.index.next_update() {
            for id in ids(&update.uid) {
                self.diff.want(&id, update.instances.get(&id));
                self.servers.refused.remove(&id);
            }
            let member = update.member.as_ref().map(|it| (&*it.pod, it.envoy_names()));
            let has_token = self.tokens.set(&update.uid, member, self.index.roster());
            self.warnings.update(&update);
            if !has_token && has_acls(cluster) {
                self.warnings.add(&update.uid, "TeamWithdrawn", WITHDRAWN.to_owned());
            }
            // Other tasks can need this thread.
            tokio::task::coop::consume_budget().await;
        }
        while let Some((id, route)) = self.index.next_route() {
            self.want_data(id, route);
        }
        let outages = outages(self.diff.outages()).filter(|_| self.stage == Stage::Enabled);
        self.want_data(mesh_pod::OUTAGES.to_owned(), outages);
        let Some(lists) = self.index.take_lists(self.resources.trust.own()) else { return Ok(()) };
        // The number of these lists varies.
        let earlier = self.data.iter().filter(|(_, it)| it.name == mesh_pod::MEMBERS);
        for id in Vec::from_iter(earlier.map(|(id, _)| id.clone())) {
            self.want_data(id, None);
        }
        for (id, list) in lists {
            // Without this list, the node proxies remove their CNI plugin.
            let is_used = id != mesh_pod::NAMESPACES || cluster.spec.mesh.cni.enabled;
            self.want_data(id, (is_used && self.stage != Stage::Disabled).then_some(list));
        }
        Ok(())
    }

    fn want_data(&mut self, id: String, instance: Option<Instance>) {
        self.diff.want(&id, instance.as_ref());
        match instance {
            Some(instance) => self.data.insert(id, instance),
            None => self.data.remove(&id),
        };
    }

    async fn read(&mut self, consul: &Client) -> Result<(), MeshError> {
        // Its reports can be older than the result.
        self.servers.follower = None;
        self.observe(catalog::read(consul).await?);
        Ok(())
    }

    /// Writes the differences. With ACLs, the proxy of a node can get the certificate of a service
    /// before the first pod of this service is registered there, and until the last one is
    /// deregistered.
    async fn apply(&mut self, consul: &Client, cluster: &ConsulCluster) -> Result<(), MeshError> {
        let pass = match self.stage {
            Stage::Disabled => None,
            Stage::Enabled | Stage::Ending => Some(self.revisions.begin(consul).await?),
        };
        let index = pass.as_ref().map_or(0, |pass| pass.index);
        let is_continuous = pass.as_ref().is_some_and(|pass| pass.is_continuous);
        let repairing = (!is_continuous).then_some(index);
        let must_read = !self.servers.is_read || self.servers.repairing != repairing;
        if must_read {
            self.read(consul).await?;
            (self.servers.is_read, self.servers.repairing) = (true, repairing);
        }
        if !is_continuous {
            self.grants.forget();
            self.tokens.forget();
        }
        let kube = self.resources.client.clone();
        let access = NodeAccess { kube: &kube, consul, cluster };
        let is_enabled = self.stage == Stage::Enabled;
        let has_logins = is_enabled && has_acls(cluster);
        let extended =
            if has_logins { self.grants.ensure(&access, &mut self.diff).await } else { Ok(()) };
        let is_verified = must_read && self.due().next().is_none();
        self.write(consul, extended.is_ok()).await?;
        if is_enabled {
            self.repair(consul, cluster).await?;
        }
        let confirmed = match &pass {
            Some(pass) => Box::pin(self.confirm(consul, pass, is_verified)).await,
            None => Ok(()),
        };
        if is_enabled && self.servers.follower.as_ref().is_none_or(|it| !it.follows(consul)) {
            self.servers.follower = Some(Follower::start(consul, &self.wake));
        }
        if has_logins && extended.is_ok() {
            self.grants.ensure(&access, &mut self.diff).await?;
        }
        if has_acls(cluster) {
            Box::pin(self.write_tokens(consul, cluster)).await?;
        }
        if let (Err(MeshError::Incomplete { count, .. }), Err(error)) = (&confirmed, &extended) {
            let cause = format!("cannot change their access: {error}");
            return Err(MeshError::Incomplete { count: *count, cause });
        }
        extended?;
        confirmed?;
        match self.stage {
            Stage::Ending => Err(AccessError::InUse.into()),
            Stage::Disabled if has_acls(cluster) => Ok(access.remove().await?),
            Stage::Enabled | Stage::Disabled => Ok(()),
        }
    }

    /// Registers pods and other data, and then deregisters, so that a service that moves always has
    /// instances. Without `has_grants`, new pods wait, because they would have no certificate.
    async fn write(&mut self, consul: &Client, has_grants: bool) -> Result<(), client::Error> {
        let [mut pods, mut data, mut gone] = <[Vec<String>; 3]>::default();
        for id in self.due() {
            let keeps_name = self.diff.keeps_name(id);
            if keeps_name == Some(true) || has_grants && self.diff.is_wanted(id) {
                if self.data.contains_key(id) { &mut data } else { &mut pods }.push(id.clone());
            } else if keeps_name.is_some() {
                gone.push(id.clone());
            }
        }
        let [ready, unready] = self.diff.in_order(pods);
        for group in [ready, unready, data] {
            for ids in group.chunks(WRITES_MAX) {
                self.revisions.expect_changes();
                self.register(consul, ids).await?;
            }
        }
        for ids in gone.chunks(WRITES_MAX) {
            self.revisions.expect_changes();
            let requests = Vec::from_iter(ids.iter().map(|id| deregistration(NODE, id)));
            let sent = Vec::from_iter(requests.iter().map(|it| consul.catalog_deregister(it)));
            for (id, result) in ids.iter().zip(join_all(sent).await) {
                result?;
                self.diff.note_removal(id);
            }
        }
        Ok(())
    }

    async fn register(&mut self, consul: &Client, ids: &[String]) -> Result<(), client::Error> {
        let (mut requests, mut of_pod) = (Vec::new(), Instances::new());
        for id in ids {
            if !of_pod.contains_key(id) {
                of_pod = self.index.instances(uid_of(id));
            }
            let instance = of_pod.get(id).or_else(|| self.data.get(id));
            requests.extend(instance.map(|instance| (id, registration(NODE, id, instance))));
        }
        let sent = Vec::from_iter(requests.iter().map(|(_, it)| consul.catalog_register(it)));
        for (&(id, ref request), result) in requests.iter().zip(join_all(sent).await) {
            match result {
                Ok(_) => self.diff.note_registration(id),
                Err(error) if !error.is_refusal() || is_denial(&error) => return Err(error),
                // Consul has the same status for invalid instances and for its own failures.
                Err(error) => {
                    if self.data.contains_key(id) {
                        tracing::warn!("cannot register {id} for the node proxies: {error}");
                    }
                    self.note_failure(uid_of(id), format!("cannot register the pod: {error}"));
                    // Lists must never be missing, whatever the cause.
                    let is_own_fault = !self.data.contains_key(id)
                        && (error.status().is_some_and(|it| OVER_LIMIT.contains(&it))
                            || error.reason() == model::ErrorReason::TeamShare);
                    let is_valid = is_valid(request) && !is_own_fault;
                    let refusal = Refusal { cause: error.to_string(), is_valid };
                    self.servers.refused.insert(id.clone(), refusal);
                }
            }
        }
        Ok(())
    }

    fn note_failure(&mut self, uid: &str, message: String) {
        self.warnings.add(uid, "MeshNotCurrent", message);
        self.servers.retry_at.get_or_insert_with(|| Instant::now() + REQUEUE_FAILED);
    }

    async fn repair(&mut self, consul: &Client, cluster: &ConsulCluster) -> Result<(), MeshError> {
        let mut surplus = self.servers.foreign.clone();
        if !surplus.is_empty() {
            self.revisions.expect_changes();
        }
        // The node belongs to the operator, so it replaces instances of others that have a wanted
        // ID.
        surplus.retain(|id| {
            !model::same_name(id, Revision::ID) && !self.diff.is_wanted(&id.to_lowercase())
        });
        let removed = remove_forgeries(consul, &surplus).await?;
        self.servers.foreign.clear();
        if !removed.is_empty() {
            let note = format!(
                "removed catalog entries with a name or node that is reserved for the mesh: {}",
                removed.join(", ")
            );
            self.resources.event(cluster, EventType::Warning, "MeshRepaired", &note).await;
        }
        Ok(())
    }

    /// Writes the revision. A catalog that may have been restored must first be seen complete,
    /// however long that takes. `is_verified` says that this pass has read it and written nothing.
    async fn confirm(
        &mut self,
        consul: &Client,
        pass: &Pass,
        is_verified: bool,
    ) -> Result<(), MeshError> {
        if !pass.is_continuous {
            self.check_complete()?;
            if !is_verified {
                // The revision does not show a second restore of the same snapshot.
                self.read(consul).await?;
                self.check_complete()?;
            }
        }
        self.revisions.confirm(consul, pass).await?;
        (self.servers.revision, self.servers.repairing) = (self.revisions.written, None);
        Ok(())
    }

    /// Fails if the catalog lacks a pod or a list. Invalid registrations do not count: otherwise
    /// the author of one pod could stop the changes of all others.
    fn check_complete(&self) -> Result<(), MeshError> {
        let refusal = |id: &String| self.servers.refused.get(id);
        let missing = Vec::from_iter(self.diff.differing().iter().filter(|id| {
            (self.diff.lacks_pod(id) || self.data.contains_key(*id))
                && refusal(id).is_none_or(|refusal| refusal.is_valid)
        }));
        let Some(first) = missing.first() else { return Ok(()) };
        let cause = refusal(first).map_or("it has changed during the repair", |it| &it.cause);
        Err(MeshError::Incomplete { count: missing.len(), cause: cause.to_owned() })
    }

    async fn write_tokens(
        &mut self,
        consul: &Client,
        cluster: &ConsulCluster,
    ) -> Result<(), MeshError> {
        let servers = AclServers::of(consul, &cluster.spec);
        let kube = &self.resources.client;
        for (uid, message) in self.tokens.synchronize(kube, &servers, &self.index).await? {
            self.note_failure(&uid, message);
        }
        Ok(())
    }
}

/// Returns whether the servers of a cluster accept new ACL objects.
pub(crate) fn has_acls(cluster: &ConsulCluster) -> bool {
    // New pods must not wait for the leader to enable ACLs.
    cluster.spec.acl.enabled && cluster.acl_stage() != Some(AclStage::Servers)
}
