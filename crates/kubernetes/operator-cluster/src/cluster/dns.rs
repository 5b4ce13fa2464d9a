//! Updates of the clusters' server blocks in CoreDNS's configuration, for
//! `spec.dns.coreDNS.mode: Patch`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{ConfigMap, ConfigMapVolumeSource, Pod, PodSpec};
use kube::api::{Api, ListParams, PostParams};
use kube::{Client, ResourceExt};
use kube_support::api_error::error_message;
use kube_support::lookup::Lookup as _;
use operator_api::{ConsulCluster, CoreDns, CoreDnsMode};
use operator_runtime::{Clusters, Feature, Next, Outcome, ResourceContext};
use thiserror::Error;
use tokio::sync::mpsc;

use crate::access::coredns::{self, CorefileError};
use crate::cluster::build::display_name;

/// Key of CoreDNS's configuration in its ConfigMap.
const COREFILE: &str = "Corefile";
/// Key of the server blocks in a ConfigMap for custom configuration, such as `coredns-custom` in
/// AKS and k3s.
const ADDITION: &str = "concord.server";
/// Labels of the pods of CoreDNS.
pub const PODS: &str = "k8s-app in (kube-dns, coredns)";
/// Number of retries after concurrent changes.
const CONFLICTS_MAX: usize = 5;
/// Interval for removing blocks of deleted clusters.
const CLEAN_INTERVAL: Duration = Duration::from_secs(60);
/// Time after a deletion at which blocks are removed again: a reconciliation in progress can add
/// one after the first time.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);

/// Reason why CoreDNS's configuration was not changed.
#[derive(Debug, Error)]
pub enum DnsError {
    /// The ConfigMap does not exist or does not belong to CoreDNS.
    #[error(
        "ConfigMap {namespace}/{name} has no {COREFILE}; set spec.dns.coreDNS, or its mode to Manual"
    )]
    NoCorefile {
        /// Namespace of the ConfigMap.
        namespace: String,
        /// Name of the ConfigMap.
        name: String,
    },
    /// The Corefile cannot be edited.
    #[error(transparent)]
    Corefile(#[from] CorefileError),
    /// Concurrent changes exhausted the retries.
    #[error("CoreDNS's ConfigMap was changed concurrently during each of {CONFLICTS_MAX} attempts")]
    Conflicts,
    /// The API server refused the request.
    #[error("cannot change CoreDNS's ConfigMap: {}", error_message(.0))]
    Kube(#[from] kube::Error),
}

/// Properties of the pods of CoreDNS that mount its ConfigMap.
pub struct CoreDnsPods {
    /// Images of their containers.
    pub images: BTreeSet<String>,
    /// Names of their ServiceAccounts.
    pub accounts: BTreeSet<String>,
    /// Volumes with the ConfigMap.
    pub volumes: Vec<ConfigMapVolumeSource>,
}

impl CoreDnsPods {
    /// Reads the pods that have not ended.
    pub async fn find(kube: &Client, target: &CoreDns) -> kube::Result<Self> {
        let pods: Api<Pod> = Api::namespaced(kube.clone(), &target.namespace);
        let mut images = BTreeSet::new();
        let mut accounts = BTreeSet::new();
        let mut volumes: Vec<ConfigMapVolumeSource> = Vec::new();
        for pod in pods
            .list(
                &ListParams::default()
                    .labels(PODS)
                    .fields("status.phase!=Failed,status.phase!=Succeeded"),
            )
            .await?
        {
            let Some(spec) = pod.spec else { continue };
            for image in readers(&spec, &target.config_map) {
                images.insert(image);
                accounts.insert(
                    spec.service_account_name.clone().unwrap_or_else(|| "default".to_owned()),
                );
                for volume in spec.volumes.iter().flatten().filter_map(|it| it.config_map.as_ref())
                {
                    if !volumes.contains(volume) {
                        volumes.push(volume.clone());
                    }
                }
            }
        }
        Ok(Self { images, accounts, volumes })
    }
}

/// Returns the images of the containers that mount a ConfigMap.
fn readers(pod: &PodSpec, config_map: &str) -> Vec<String> {
    let volumes = pod
        .volumes
        .iter()
        .flatten()
        .filter(|it| it.config_map.as_ref().is_some_and(|it| it.name == config_map));
    let volumes = Vec::from_iter(volumes.map(|it| &it.name));
    let containers = pod
        .containers
        .iter()
        .filter(|it| it.volume_mounts.iter().flatten().any(|it| volumes.contains(&&it.name)));
    containers.filter_map(|it| it.image.clone()).collect()
}

/// Returns the files from which CoreDNS can import server blocks, without the block being edited.
pub async fn mounted_files(
    kube: &Client,
    target: &CoreDns,
    name: &str,
    volumes: &[ConfigMapVolumeSource],
) -> Result<Vec<String>, DnsError> {
    let api: Api<ConfigMap> = Api::namespaced(kube.clone(), &target.namespace);
    let mut files = Vec::new();
    for volume in volumes {
        let Some(data) = api.find(&volume.name).await?.and_then(|it| it.data) else { continue };
        for (key, text) in data {
            let is_mounted =
                volume.items.as_ref().is_none_or(|all| all.iter().any(|it| it.key == key));
            // AKS and k3s import `*.override` inside of a server block. A hosts file has no braces.
            if !is_mounted || key.rsplit('.').next() == Some("override") || !text.contains('{') {
                continue;
            }
            let is_edited = volume.name == target.config_map;
            files.push(if is_edited { coredns::without_block(&text, name)? } else { text });
        }
    }
    Ok(files)
}

/// Returns the instructions for forwarding a domain where the operator cannot do so.
pub fn recipe(domain: &str, address: &str) -> String {
    format!(
        "With kube-dns, as on GKE, add {{\"{domain}\": [\"{address}\"]}} to stubDomains in the ConfigMap kube-system/kube-dns. \
         With CoreDNS, add a server block for {domain}:53 with the line `forward . {address}`"
    )
}

/// Adds or updates the block of a cluster. Returns whether something changed.
///
/// # Errors
/// If another block has the domain, ours is removed, because CoreDNS does not start with both.
pub async fn insert(
    client: &Client,
    cluster: &ConsulCluster,
    address: &str,
) -> Result<bool, DnsError> {
    let name = display_name(cluster);
    let domain = &cluster.spec.domain;
    let target = &cluster.spec.dns.core_dns;
    let volumes = match Box::pin(CoreDnsPods::find(client, target)).await {
        // An operator for one namespace may only read the ConfigMap that it edits.
        Err(kube::Error::Api(status)) if status.code == 403 => Vec::new(),
        pods => pods?.volumes,
    };
    let files = Box::pin(mounted_files(client, target, &name, &volumes)).await?;
    let mut is_taken = false;
    let is_changed = edit(client, target, |corefile| {
        let rest = coredns::without_block(corefile, &name)?;
        is_taken = files.iter().chain([&rest]).any(|it| coredns::has_server_block(it, domain));
        if is_taken { Ok(rest) } else { coredns::with_block(corefile, &name, domain, address) }
    })
    .await?;
    if is_taken {
        return Err(CorefileError::DomainTaken { domain: domain.clone() }.into());
    }
    Ok(is_changed)
}

/// Removal of the blocks of clusters that were deleted, disabled them or may not have them. The
/// deletion of a cluster does not wait for it.
pub struct StaleBlocks {
    targets: Vec<CoreDns>,
    /// Clusters that can have a block.
    known: BTreeSet<String>,
    due: Instant,
}

impl Feature<Clusters> for StaleBlocks {
    const NAME: &'static str = "coredns";

    fn start(_: &Arc<ResourceContext>, _: &mpsc::Sender<()>) -> Self {
        Self { targets: vec![CoreDns::default()], known: BTreeSet::new(), due: Instant::now() }
    }

    async fn reconcile(
        &mut self,
        resources: &Arc<ResourceContext>,
        clusters: &Clusters,
    ) -> Outcome {
        for cluster in clusters {
            let target = &cluster.spec.dns.core_dns;
            if resources.trust.includes(&cluster.namespace().unwrap_or_default())
                && !self.targets.iter().any(|known| is_same_map(known, target))
            {
                self.targets.push(target.clone());
            }
        }
        let desired = desired(resources);
        let is_gone = !self.known.is_subset(&desired);
        self.known = desired;
        if is_gone || Instant::now() >= self.due {
            self.due = Instant::now() + if is_gone { REPEAT_INTERVAL } else { CLEAN_INTERVAL };
            for target in &self.targets {
                if let Err(error) = remove_stale(resources, target).await {
                    let (namespace, name) = (&target.namespace, &target.config_map);
                    tracing::debug!(
                        "cannot search for old blocks in ConfigMap {namespace}/{name}: {error}"
                    );
                }
            }
        }
        Ok(Next::After(self.due.saturating_duration_since(Instant::now())))
    }
}

fn is_same_map(left: &CoreDns, right: &CoreDns) -> bool {
    (&left.namespace, &left.config_map) == (&right.namespace, &right.config_map)
}

/// Returns the names of the clusters that have a block.
fn desired(resources: &ResourceContext) -> BTreeSet<String> {
    let has_block = |cluster: &ConsulCluster| {
        let dns = &cluster.spec.dns;
        resources.trust.includes(&cluster.namespace().unwrap_or_default())
            && dns.service.enabled
            && dns.core_dns.mode == CoreDnsMode::Patch
            && cluster.metadata.deletion_timestamp.is_none()
    };
    resources
        .caches
        .clusters()
        .all()
        .iter()
        .filter(|cluster| has_block(cluster))
        .map(|cluster| display_name(cluster))
        .collect()
}

async fn remove_stale(resources: &ResourceContext, target: &CoreDns) -> Result<(), DnsError> {
    let is_ours = |name: &str| {
        resources.namespace.as_deref().is_none_or(|own| name.split('/').next() == Some(own))
    };
    let change = |corefile: &str| {
        // Computed after the text was read, because a cluster is known before its block is written.
        let desired = desired(resources);
        let names = coredns::blocks(corefile);
        let stale = names.iter().filter(|name| {
            is_ours(name) && !desired.contains(name.trim_end_matches(coredns::CLUSTER_SET_BLOCK))
        });
        stale
            .into_iter()
            .try_fold(corefile.to_owned(), |text, name| coredns::without_block(&text, name))
    };
    match edit(&resources.client, target, change).await {
        Ok(true) => {
            tracing::info!("removed blocks of deleted clusters from CoreDNS's configuration");
        }
        Ok(false) | Err(DnsError::NoCorefile { .. }) => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Reads, edits and writes the configuration. Returns whether it was changed.
pub async fn edit(
    client: &Client,
    target: &CoreDns,
    mut change: impl FnMut(&str) -> Result<String, CorefileError>,
) -> Result<bool, DnsError> {
    let api: Api<ConfigMap> = Api::namespaced(client.clone(), &target.namespace);
    let is_addition = target.config_map.contains("custom");
    for _ in 0..CONFLICTS_MAX {
        let missing = || DnsError::NoCorefile {
            namespace: target.namespace.clone(),
            name: target.config_map.clone(),
        };
        let found = api.find(&target.config_map).await?;
        let is_new = found.is_none();
        let mut map = found.or_else(|| is_addition.then(ConfigMap::default)).ok_or_else(missing)?;
        let data = map.data.get_or_insert_default();
        let key = if data.contains_key(COREFILE) { COREFILE } else { ADDITION };
        if key == ADDITION && !is_addition {
            return Err(missing());
        }
        let old = data.get(key).cloned().unwrap_or_default();
        let new = change(&old)?;
        if new == old {
            return Ok(false);
        }
        if new.is_empty() {
            data.remove(key)
        } else {
            data.insert(key.to_owned(), new)
        };
        let written = if is_new {
            map.metadata.name = Some(target.config_map.clone());
            api.create(&PostParams::default(), &map).await
        } else {
            // The resource version makes this request fail after a concurrent change.
            api.replace(&map.name_any(), &PostParams::default(), &map).await
        };
        match written {
            Ok(_) => return Ok(true),
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(DnsError::Conflicts)
}
