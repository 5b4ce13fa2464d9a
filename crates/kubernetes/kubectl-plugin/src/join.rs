//! `kubectl consul join-config`: the files with which a machine joins as a client agent.
//!
//! The machine gets no private key and no shared token. Its token is a `ConsulACLToken`, with which
//! it requests a certificate from the servers.

use std::fs::{DirBuilder, File, Permissions};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt as _;
use kube::api::{Api, ListParams, PostParams};
use operator_api::acl::ConsulACLTokenSpec;
use operator_api::cluster_ref::TOKEN_KEY;
use operator_api::machines::node_endpoint;
use operator_api::names::{CATALOG_READ_POLICY, HOST_PORT_SERVER, Names, SECRET_FILE};
use operator_api::{
    ConsulACLToken, ConsulClusterSpec, NodeIdentity, ServiceIdentity, SharedClusterRef, SyncOptions,
};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::cluster::Cluster;

/// File with the settings.
const SETTINGS_FILE: &str = "join.json";
/// File with the CA certificates.
const CA_FILE: &str = "ca.pem";
/// Maximum number of addresses to join. The addresses of client agents lead to servers that have
/// moved.
const ADDRESSES_MAX: usize = 10;
/// Maximum length of the name of a node or service.
const NAME_LENGTH_MAX: usize = 128;
/// Timeout for the operator to create the token.
const TOKEN_MAX: Duration = Duration::from_secs(90);
/// Interval for checking the token.
const TOKEN_INTERVAL: Duration = Duration::from_millis(250);

/// Machine that joins a cluster.
#[derive(Debug, PartialEq, Eq, clap::Args)]
pub(crate) struct Machine {
    /// Node name of the machine.
    #[arg(value_parser = |text: &str| parse_name(text, '.'))]
    node: String,
    /// Service that the machine may register; can be repeated. Default: the services of its
    /// existing token.
    #[arg(long = "service", value_name = "NAME", value_parser = |text: &str| parse_name(text, '_'))]
    services: Vec<String>,
    /// Address to join, such as nodes.example:9301; can be repeated. Default: the current nodes.
    #[arg(long, value_name = "HOST:PORT")]
    join: Vec<String>,
    /// Output directory; default: the node name.
    #[arg(long, short, value_name = "FOLDER")]
    output: Option<PathBuf>,
    /// Directory in which the files will be installed on the machine.
    #[arg(long, value_name = "FOLDER", default_value = "/etc/consul.d")]
    config_dir: String,
}

/// Gossip keys in the settings of the servers. Their tokens are left out.
#[derive(Deserialize)]
struct GossipKeys {
    encrypt: String,
    encrypt_also: Vec<String>,
}

fn parse_name(text: &str, also: char) -> Result<String, String> {
    let is_plain = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit();
    let is_valid = text.len() <= NAME_LENGTH_MAX
        && text.starts_with(is_plain)
        && text.ends_with(is_plain)
        && text.chars().all(|it| is_plain(it) || it == '-' || it == also);
    is_valid.then(|| text.to_owned()).ok_or_else(|| {
        format!("use up to {NAME_LENGTH_MAX} lowercase letters and digits, with - or {also} between them")
    })
}

/// Creates the token of a machine unless it has one, and writes its files. Returns the next steps.
pub(crate) async fn write(cluster: &Cluster, machine: &Machine) -> Result<String> {
    let spec = &cluster.resource.spec;
    let names = Names::of(&cluster.resource);
    let name = &cluster.name;
    ensure!(spec.has_servers(), "{name} has spec.externalServers: do this where the servers run");
    ensure!(
        spec.advertises_nodes(),
        "machines cannot reach the agents of {name}: set spec.server.network to HostPort"
    );
    let api: Api<Pod> = Api::namespaced(cluster.kube.clone(), &cluster.namespace);
    let mut pods = api.list(&ListParams::default().labels(&names.server_query())).await?.items;
    pods.extend(api.list(&ListParams::default().labels(&names.client_query())).await?.items);
    check_unused(&machine.node, &names, &pods)?;
    let current = addresses(&pods)?;
    let join = if machine.join.is_empty() { &current } else { &machine.join };
    let keys = secret(cluster, &names.settings_secret("server"), SECRET_FILE).await?;
    let keys = serde_json::from_str(&keys).context("the servers have no gossip key")?;
    let authorities = secret(cluster, &names.certificate_secret("server"), "ca.crt").await?;
    let folder = machine.output.as_deref().unwrap_or_else(|| Path::new(&machine.node));
    // Before the token exists, so that a wrong folder leaves none behind.
    write_private(folder, CA_FILE, &authorities)?;
    let resource = format!("{name}-node-{}", machine.node);
    let token = Box::pin(ensure_token(cluster, machine, &resource)).await?;
    let settings = settings(spec, machine, join, &keys, &token);
    write_private(folder, SETTINGS_FILE, &format!("{settings:#}\n"))?;
    if spec.acl.dns_token.is_some() && !resolves_all(spec) {
        eprintln!(
            "warning: the machine does not get spec.acl.dnsToken.secretRef; set acl.tokens.dns there"
        );
    }
    Ok(format!(
        "Wrote {SETTINGS_FILE} and {CA_FILE} to {}. They contain secrets.\nCopy them to {} on the machine, and start its agent.\nTo revoke its token: kubectl delete consulacltoken {resource} -n {}\n",
        folder.display(),
        machine.config_dir,
        cluster.namespace,
    ))
}

/// Refuses the name of an agent in Kubernetes, whose registrations the token could change.
fn check_unused(node: &str, names: &Names, pods: &[Pod]) -> Result<()> {
    let ordinal = node.strip_prefix(&format!("{}-", names.server()));
    let mut nodes = pods.iter().filter_map(|pod| pod.spec.as_ref()?.node_name.as_deref());
    if ordinal.is_some_and(|it| it.parse::<u8>().is_ok()) || nodes.any(|it| it == node) {
        bail!("{node} is the name of a server or of a node of Kubernetes: choose another one");
    }
    Ok(())
}

/// Returns gossip addresses of the agents. Fails while a working one advertises its pod, because
/// the machine would report it as failed.
fn addresses(pods: &[Pod]) -> Result<Vec<String>> {
    let is_ready = |pod: &&Pod| {
        let mut conditions = pod.status.iter().flat_map(|it| it.conditions.iter().flatten());
        conditions.any(|it| it.type_ == "Ready" && it.status == "True")
    };
    let mut all = Vec::new();
    for pod in pods.iter().filter(is_ready) {
        all.push(node_endpoint(pod).with_context(|| {
            format!(
                "{} does not use host ports yet: wait until the cluster is ready",
                pod.name_any()
            )
        })?);
    }
    ensure!(
        all.iter().any(|(_, port)| *port == HOST_PORT_SERVER),
        "no server is ready: see `kubectl consul status`"
    );
    Ok(all
        .into_iter()
        .take(ADDRESSES_MAX)
        .map(|(ip, port)| model::host_and_port(ip, port))
        .collect())
}

/// Returns whether the agents of a cluster have a token that finds all nodes and services in DNS.
fn resolves_all(spec: &ConsulClusterSpec) -> bool {
    spec.acl.dns_token.as_ref().is_some_and(|it| it.secret_ref.is_none())
}

/// Creates or updates the resource of a token, and returns its secret once the servers know it.
async fn ensure_token(cluster: &Cluster, machine: &Machine, name: &str) -> Result<String> {
    let spec = &cluster.resource.spec;
    let service = |name: &String| ServiceIdentity {
        service_name: name.clone(),
        datacenters: vec![spec.datacenter.clone()],
    };
    let mut desired = ConsulACLTokenSpec {
        cluster: SharedClusterRef {
            name: Some(cluster.name.clone()),
            ..SharedClusterRef::default()
        },
        secret_name: None,
        description: format!("Machine {}", machine.node),
        policies: Vec::from_iter(resolves_all(spec).then(|| CATALOG_READ_POLICY.to_owned())),
        roles: Vec::new(),
        service_identities: machine.services.iter().map(service).collect(),
        node_identities: vec![NodeIdentity {
            node_name: machine.node.clone(),
            datacenter: spec.datacenter.clone(),
        }],
        local: false,
        sync_options: SyncOptions::default(),
    };
    let api: Api<ConsulACLToken> = Api::namespaced(cluster.kube.clone(), &cluster.namespace);
    let params = PostParams::default();
    let mut token = match api.get_opt(name).await? {
        None => api.create(&params, &ConsulACLToken::new(name, desired)).await?,
        Some(old) => {
            let is_plain = old.spec.cluster == desired.cluster
                && old.spec.node_identities == desired.node_identities
                && old.spec.roles.is_empty()
                && old.spec.policies.iter().all(|it| it == CATALOG_READ_POLICY);
            ensure!(
                is_plain,
                "the ConsulACLToken {name} has other permissions than this machine needs: delete it, or choose another name"
            );
            ensure!(
                old.metadata.deletion_timestamp.is_none(),
                "the ConsulACLToken {name} is being deleted: try again later"
            );
            if machine.services.is_empty() {
                desired.service_identities.clone_from(&old.spec.service_identities);
            }
            if desired == old.spec {
                old
            } else {
                api.replace(name, &params, &ConsulACLToken { spec: desired, ..old }).await?
            }
        }
    };
    let deadline = Instant::now() + TOKEN_MAX;
    while let Some(obstacle) = obstacle(&token) {
        ensure!(Instant::now() < deadline, "the ConsulACLToken {name} is not ready: {obstacle}");
        tokio::time::sleep(TOKEN_INTERVAL).await;
        token = api.get(name).await?;
    }
    secret(cluster, name, TOKEN_KEY).await
}

/// Returns the reason why the servers do not have the current spec of a token, if any.
fn obstacle(token: &ConsulACLToken) -> Option<String> {
    let mut conditions = token.status.iter().flat_map(|status| &status.conditions);
    let generation = token.metadata.generation;
    match conditions.find(|it| it.type_ == "Ready" && Some(it.observed_generation) == generation) {
        Some(ready) => (ready.status != "True").then(|| ready.message.clone()),
        None => Some("the operator has not reconciled it".to_owned()),
    }
}

async fn secret(cluster: &Cluster, name: &str, key: &str) -> Result<String> {
    let api: Api<Secret> = Api::namespaced(cluster.kube.clone(), &cluster.namespace);
    let secret = api.get(name).await.with_context(|| format!("cannot read the Secret {name}"))?;
    let bytes = secret.data.and_then(|mut data| data.remove(key));
    let bytes = bytes.with_context(|| format!("the Secret {name} has no {key}"))?;
    text_file::decode(&bytes.0).with_context(|| format!("{key} of the Secret {name}"))
}

fn settings(
    spec: &ConsulClusterSpec,
    machine: &Machine,
    join: &[String],
    keys: &GossipKeys,
    token: &str,
) -> Value {
    // Not the default token, which each process on the machine could use.
    let mut tokens = json!({"agent": token, "config_file_service_registration": token});
    if resolves_all(spec) {
        tokens["dns"] = token.into();
    }
    json!({
        "node_name": machine.node,
        "datacenter": spec.datacenter,
        "primary_datacenter": spec.federation.primary_datacenter.as_ref().unwrap_or(&spec.datacenter),
        "domain": spec.domain,
        "retry_join": join,
        "encrypt": keys.encrypt,
        "encrypt_also": keys.encrypt_also,
        "auto_encrypt": {"tls": true},
        "tls": {
            "defaults": {
                "ca_file": format!("{}/{CA_FILE}", machine.config_dir),
                "verify_outgoing": true,
                "tls_min_version": spec.tls.min_version,
            },
            "internal_rpc": {"verify_server_hostname": true},
        },
        "acl": {"enabled": true, "default_policy": "deny", "down_policy": "extend-cache", "tokens": tokens},
    })
}

/// Writes a file that only its owner can read.
fn write_private(folder: &Path, name: &str, text: &str) -> Result<()> {
    let path = folder.join(name);
    let write = || {
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        let mut file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(&path)?;
        // The file may have existed.
        file.set_permissions(Permissions::from_mode(0o600))?;
        file.write_all(text.as_bytes())
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(host_port: Option<u16>, ready: &str) -> Pod {
        let agent =
            json!({"name": "consul", "ports": [{"containerPort": 8301, "hostPort": host_port}]});
        let status =
            json!({"hostIP": "fd00::1", "conditions": [{"type": "Ready", "status": ready}]});
        let spec = json!({"nodeName": "worker", "containers": [agent]});
        serde_json::from_value(json!({"metadata": {"name": "p"}, "spec": spec, "status": status}))
            .unwrap()
    }

    #[test]
    fn all_working_agents_must_advertise_their_nodes() {
        let server = pod(Some(9301), "True");
        let client = pod(Some(9311), "True");
        let found = addresses(&[server.clone(), client.clone(), pod(None, "False")]).unwrap();
        assert_eq!(found, ["[fd00::1]:9301", "[fd00::1]:9311"]);
        assert!(addresses(&[server, pod(None, "True")]).is_err());
        assert!(addresses(&[client]).is_err());
    }

    #[test]
    fn names_of_others_and_paths_are_refused() {
        let names = Names { cluster: "c".to_owned(), namespace: "n".to_owned() };
        let is_free = |node| check_unused(node, &names, &[pod(None, "False")]).is_ok();
        assert_eq!(["vm", "worker", "c-server-6"].map(is_free), [true, false, false]);
        assert!(parse_name("vm-1.example", '.').is_ok());
        for name in ["", "..", "a/b", "Worker", "*", "a\"b"] {
            assert!(parse_name(name, '.').is_err(), "{name}");
        }
    }
}
