//! Access to the target cluster through the Kubernetes API.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use http::{Method, Request};
use http_body_util::BodyExt as _;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ListParams, PostParams};
use kube::client::Body;
use kube::config::KubeConfigOptions;
use kube::runtime::wait::await_condition;
use kube::{Client, Config, ResourceExt};
use model::RaftConfiguration;
use operator_api::operation::ConsulOperation;
use operator_api::{ClusterRef, ConsulCluster};
use serde_json::json;
use tokio::io::AsyncWriteExt as _;

use crate::arguments::Arguments;

/// Timeout for the start of a response.
const RESPONSE_MAX: Duration = Duration::from_secs(20);
/// Lowest rate at which the upload of a snapshot succeeds, in bytes per second.
const UPLOAD_RATE_MIN: u32 = 16 * 1024;
/// Timeout for a restore, besides the upload.
const RESTORE_MAX: Duration = Duration::from_secs(600);
/// Timeout for an operation. The operation continues after it.
const OPERATION_MAX: Duration = Duration::from_secs(900);
/// Time in seconds for which a finished operation is kept, as a record of who did what.
const RECORD_SECONDS: u32 = 7 * 24 * 3600;

/// The target ConsulCluster.
pub(crate) struct Cluster {
    pub(crate) kube: Client,
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) resource: ConsulCluster,
    token: Option<String>,
}

impl Cluster {
    /// Finds the cluster named by the arguments, or the only one in the namespace.
    pub(crate) async fn find(arguments: &Arguments) -> Result<Self> {
        Self::find_nth(arguments, usize::MAX).await
    }

    /// Like [`Self::find`]. Of a repeated option, uses the value with this index, or else the last.
    pub(crate) async fn find_nth(arguments: &Arguments, index: usize) -> Result<Self> {
        let nth = |values: &[String]| values.get(index).or(values.last()).cloned();
        let options =
            KubeConfigOptions { context: nth(&arguments.context), ..KubeConfigOptions::default() };
        let config =
            Config::from_kubeconfig(&options).await.context("cannot read the kubeconfig")?;
        let namespace =
            nth(&arguments.namespace).unwrap_or_else(|| config.default_namespace.clone());
        let kube = Client::try_from(config)?;
        let api: Api<ConsulCluster> = Api::namespaced(kube.clone(), &namespace);
        let resource = match &nth(&arguments.cluster) {
            Some(name) => api
                .get_opt(name)
                .await?
                .with_context(|| format!("there is no ConsulCluster {name} in {namespace}"))?,
            None => {
                let mut all = api
                    .list(&ListParams::default())
                    .await
                    .context("cannot list ConsulClusters")?
                    .items;
                let names: Vec<String> = all.iter().map(ResourceExt::name_any).collect();
                match all.pop() {
                    Some(only) if all.is_empty() => only,
                    Some(_) => {
                        bail!(
                            "{namespace} has several ConsulClusters; add --cluster={}",
                            names.join(" or --cluster=")
                        )
                    }
                    None => bail!("there is no ConsulCluster in {namespace}; add --namespace=NAME"),
                }
            }
        };
        let name = resource.name_any();
        let token = match std::env::var("CONSUL_HTTP_TOKEN") {
            Ok(token) if !token.is_empty() => Some(token),
            _ => management_token(&kube, &namespace, &name).await,
        };
        Ok(Self { kube, namespace, name, resource, token })
    }

    /// Sends a request to the servers.
    async fn send_request(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<http::Response<Body>> {
        if !self.resource.spec.has_servers() {
            bail!("{} has spec.externalServers: do this where the servers run", self.name);
        }
        let (scheme, _) = self.resource.spec.tls.http.safest();
        self.send_to_target(
            &format!("services/{scheme}:{}:{scheme}", self.name),
            method,
            path,
            body,
        )
        .await
    }

    /// Sends a request to a Service or pod in the namespace of the cluster, through the API
    /// server's proxy.
    async fn send_to_target(
        &self,
        target: &str,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<http::Response<Body>> {
        let uri = format!("/api/v1/namespaces/{}/{target}/proxy{path}", self.namespace);
        let is_read = method == Method::GET;
        let mut request = Request::builder().method(method).uri(uri);
        if let Some(token) = &self.token {
            request = request.header("X-Consul-Token", token);
        }
        let upload = Duration::from_secs(body.len() as u64) / UPLOAD_RATE_MIN;
        let limit = if is_read { RESPONSE_MAX } else { RESTORE_MAX + upload };
        // The client would retry for a long time when the API server cannot forward the request.
        let reply =
            tokio::time::timeout(limit, self.kube.send(request.body(Body::from(body))?)).await;
        let reply = reply
            .with_context(|| format!("{target} did not respond within {} s", limit.as_secs()))?;
        let response = reply.context("the API server did not respond")?;
        if response.status().is_success() {
            return Ok(response);
        }
        let status = response.status();
        let text = response.into_body().collect_bytes().await?;
        bail!("{path}: {status}: {}", String::from_utf8_lossy(&text).trim());
    }

    /// Returns a response of the servers as text.
    pub(crate) async fn read(&self, path: &str) -> Result<String> {
        text(self.send_request(Method::GET, path, Vec::new()).await?).await
    }

    /// Returns a response of a pod as text; `pod` is `pods/NAME:PORT`.
    pub(crate) async fn read_from(&self, pod: &str, path: &str) -> Result<String> {
        text(self.send_to_target(pod, Method::GET, path, Vec::new()).await?).await
    }

    /// Returns the Raft configuration.
    pub(crate) async fn raft(&self) -> Result<RaftConfiguration> {
        let text = self.read("/v1/operator/raft/configuration").await?;
        serde_json::from_str(&text).context("invalid response from the servers")
    }

    /// Saves a snapshot and returns its length. The file only appears when it is complete.
    pub(crate) async fn save(&self, path: &Path) -> Result<u64> {
        let mut body =
            self.send_request(Method::GET, "/v1/snapshot", Vec::new()).await?.into_body();
        let partial = path.with_extension("partial");
        let writing = || format!("cannot write {}", partial.display());
        let mut file = tokio::fs::File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&partial)
            .await
            .with_context(writing)?;
        let mut length = 0;
        while let Some(frame) = body.frame().await {
            let frame = frame.context("the snapshot is truncated")?;
            if let Some(bytes) = frame.data_ref() {
                file.write_all(bytes).await.with_context(writing)?;
                length += bytes.len() as u64;
            }
        }
        file.sync_all().await.with_context(writing)?;
        tokio::fs::rename(&partial, path)
            .await
            .with_context(|| format!("cannot write {}", path.display()))?;
        Ok(length)
    }

    /// Restores a snapshot. A damaged archive changes nothing.
    pub(crate) async fn restore(&self, archive: Vec<u8>) -> Result<()> {
        self.send_request(Method::PUT, "/v1/snapshot", archive).await.map(drop)
    }

    /// Creates a ConsulOperation and waits for its end. The operation is recorded and continues if
    /// this program is stopped.
    pub(crate) async fn operate(&self, action: &str, target: Option<&str>) -> Result<String> {
        let cluster = ClusterRef { name: Some(self.name.clone()), ..ClusterRef::default() };
        let spec = json!({
            "cluster": cluster,
            "action": action,
            "target": target,
            "ttlSecondsAfterFinished": RECORD_SECONDS,
        });
        let mut operation = ConsulOperation::new("", serde_json::from_value(spec)?);
        operation.metadata.name = None;
        operation.metadata.generate_name =
            Some(format!("{}-{}-", self.name, action.to_lowercase()));
        let api: Api<ConsulOperation> = Api::namespaced(self.kube.clone(), &self.namespace);
        let name = api.create(&PostParams::default(), &operation).await?.name_any();
        eprintln!("created consuloperation/{name}; it continues if you stop waiting");
        let is_over = |operation: Option<&ConsulOperation>| {
            operation.is_none_or(|it| {
                it.status.as_ref().is_some_and(|status| !status.finished_at.is_empty())
            })
        };
        let waiting = await_condition(api, &name, is_over);
        let ended = tokio::time::timeout(OPERATION_MAX, waiting).await;
        let ended = ended.with_context(|| {
            format!("consuloperation/{name} has not ended yet; is the operator running?")
        })?;
        let Some(status) = ended?.and_then(|operation| operation.status) else {
            bail!("{name} was deleted")
        };
        let mut text: String =
            status.steps.iter().map(|step| format!("{} {}\n", step.time, step.what)).collect();
        let message = status.conditions.first().map(|it| it.message.clone()).unwrap_or_default();
        if status.phase != "Succeeded" {
            bail!("{text}{message}");
        }
        text.push_str(&format!("{message}\n"));
        Ok(text)
    }
}

async fn text(response: http::Response<Body>) -> Result<String> {
    Ok(String::from_utf8_lossy(&response.into_body().collect_bytes().await?).into_owned())
}

/// Returns the management token, if it exists and is readable.
async fn management_token(kube: &Client, namespace: &str, name: &str) -> Option<String> {
    let cluster = ClusterRef { name: Some(name.to_owned()), ..ClusterRef::default() };
    let (source, _) = cluster.token_source()?;
    let secrets: Api<Secret> = Api::namespaced(kube.clone(), namespace);
    let bytes = secrets.get_opt(&source.name).await.ok()??.data?.remove(&source.key)?;
    Some(text_file::decode(&bytes.0).ok()?.trim().to_owned())
}
