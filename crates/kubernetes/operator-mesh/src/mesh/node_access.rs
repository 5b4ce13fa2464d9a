//! Access of the node proxies to Consul: keeps the objects of `kubernetes_catalog::node_access` in
//! a cluster with ACLs.

use std::time::{Duration, Instant};

use client::QueryOptions;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::api::{Api, ListParams};
use kubernetes_catalog::node_access::{
    AclChange, AclObject, AclObjects, METHOD, NodeServices, ProxyAccount, auth_method, changes,
    desired, present_policies, present_rules,
};
use model::{AclAuthMethod, AclBindingRule, AclPolicy, Json, List};
use operator_api::ConsulCluster;
use operator_api::names::Names;
use operator_cluster::secrets::acl;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::sync::Mutex;

/// Interval for reading the keys of the API server.
const KEYS_INTERVAL: Duration = Duration::from_secs(60);

/// Error of a change to the access of the node proxies.
#[derive(Debug, Error)]
pub enum AccessError {
    /// The API server refused the request.
    #[error("Kubernetes API: {0}")]
    Kube(#[from] kube::Error),
    /// The API server does not publish the keys with which it signs the tokens of ServiceAccounts.
    #[error(
        "cannot read the keys for tokens of ServiceAccounts from the Kubernetes API (/openid/v1/jwks): {0}"
    )]
    Keys(String),
    /// The tokens are still needed.
    #[error("node proxies are still running")]
    InUse,
    /// Consul refused the request.
    #[error(transparent)]
    Consul(#[from] client::Error),
}

/// Issuer of ServiceAccount tokens, with its public keys in PEM format.
#[derive(Clone)]
pub(crate) struct Issuer {
    pub name: String,
    pub keys: Vec<String>,
}

/// Issuer with the time at which it was read.
#[derive(Default)]
pub struct IssuerCache(Mutex<Option<(Instant, Issuer)>>);

impl IssuerCache {
    pub(crate) async fn get(&self, kube: &Client) -> Result<Issuer, AccessError> {
        let mut cached = self.0.lock().await;
        if let Some((_, issuer)) =
            cached.as_ref().filter(|(read, _)| read.elapsed() < KEYS_INTERVAL)
        {
            return Ok(issuer.clone());
        }
        let issuer = read_issuer(kube).await?;
        *cached = Some((Instant::now(), issuer.clone()));
        Ok(issuer)
    }
}

async fn read_issuer(kube: &Client) -> Result<Issuer, AccessError> {
    let read = async |path: &str| {
        let request = http::Request::get(path).body(Vec::new());
        let request = request.map_err(|error| AccessError::Keys(error.to_string()))?;
        kube.request_text(request).await.map_err(|error| AccessError::Keys(error.to_string()))
    };
    let about: Json = serde_json::from_str(&read("/.well-known/openid-configuration").await?)
        .map_err(|error| AccessError::Keys(error.to_string()))?;
    let keys = jwt::Keys::from_jwks(read("/openid/v1/jwks").await?.as_bytes());
    let mut keys = keys.map_err(|error| AccessError::Keys(error.to_string()))?.to_pem();
    keys.sort();
    Ok(Issuer { name: about["issuer"].as_str().unwrap_or_default().to_owned(), keys })
}

/// Access of the node proxies of one cluster.
pub struct NodeAccess<'a> {
    /// Kubernetes client.
    pub kube: &'a Client,
    /// Client of a server, with all permissions.
    pub consul: &'a client::Client,
    /// The cluster.
    pub cluster: &'a ConsulCluster,
}

impl NodeAccess<'_> {
    /// Lets the proxy of each node get certificates for the services of this node, and for no
    /// others.
    ///
    /// # Errors
    /// Fails when a server or the API server refuses a request.
    pub async fn ensure(
        &self,
        services: &NodeServices,
        issuers: &IssuerCache,
    ) -> Result<(), AccessError> {
        let issuer = issuers.get(self.kube).await?;
        let account = self.account();
        self.ensure_method(&auth_method(&account, &issuer.name, &issuer.keys)).await?;
        let (policies, rules) = desired(&account, &self.cluster.spec.datacenter, services);
        self.ensure_policies(&policies).await?;
        self.ensure_rules(METHOD, &rules).await
    }

    /// Creates an auth method, or updates its configuration.
    pub(crate) async fn ensure_method(&self, method: &AclAuthMethod) -> Result<(), AccessError> {
        let path = ["auth-method", method.name.as_str()];
        match acl::read::<AclAuthMethod>(self.consul, &path).await? {
            Some(old)
                if old.config == method.config
                    && old.token_name_format == method.token_name_format => {}
            Some(_) => drop(self.consul.acl_put(&path, method, "").await?),
            None => drop(self.consul.acl_put(&["auth-method"], method, "").await?),
        }
        Ok(())
    }

    /// Gives an auth method exactly these binding rules.
    pub(crate) async fn ensure_rules(
        &self,
        method: &str,
        rules: &AclObjects<AclBindingRule>,
    ) -> Result<(), AccessError> {
        let present: List<AclBindingRule> = self
            .consul
            .acl_read(&["binding-rules"], &[("authmethod", method)], &consistent(""))
            .await?;
        self.apply("binding-rule", changes(rules, &present_rules(&present)), "").await
    }

    /// Deletes an auth method, with the tokens that it has created.
    pub(crate) async fn remove_method(&self, name: &str) -> Result<(), AccessError> {
        if acl::read::<AclAuthMethod>(self.consul, &["auth-method", name]).await?.is_some() {
            self.consul.acl_delete(&["auth-method", name], "").await?;
        }
        Ok(())
    }

    /// Updates the existing policies of these nodes, and reads no others.
    pub(super) async fn update_policies(&self, services: &NodeServices) -> Result<(), AccessError> {
        let (policies, _) = desired(&self.account(), &self.cluster.spec.datacenter, services);
        let options = consistent(self.primary());
        let mut present = AclObjects::<AclPolicy>::new();
        for name in policies.keys() {
            let policy = self.consul.acl_read(&["policy", "name", name], &[], &options).await?;
            present.insert(name.clone(), policy);
        }
        self.apply("policy", changes(&policies, &present), self.primary()).await
    }

    fn account(&self) -> ProxyAccount {
        let names = Names::of(self.cluster);
        ProxyAccount {
            name: names.mesh(),
            audience: names.mesh_audience(),
            namespace: names.namespace,
        }
    }

    /// Returns the datacenter that owns the policies; empty for the cluster's own.
    pub(crate) fn primary(&self) -> &str {
        let federation = &self.cluster.spec.federation;
        federation
            .primary_datacenter
            .as_deref()
            .filter(|_| federation.follows())
            .unwrap_or_default()
    }

    /// Deletes the auth method, with the tokens that it has created, and the policies.
    ///
    /// # Errors
    /// Fails when a server refuses a request, and while node proxies still run: they need their
    /// tokens until the end.
    pub async fn remove(&self) -> Result<(), AccessError> {
        if has_proxies(self.kube, self.cluster).await? {
            return Err(AccessError::InUse);
        }
        self.remove_method(METHOD).await?;
        self.ensure_policies(&AclObjects::new()).await
    }

    /// Policies belong to the primary datacenter. It is only asked if something must change,
    /// because it can be unreachable.
    async fn ensure_policies(&self, desired: &AclObjects<AclPolicy>) -> Result<(), AccessError> {
        let primary = self.primary();
        let mut found = changes(desired, &self.policies("").await?);
        if !found.is_empty() && !primary.is_empty() {
            found = changes(desired, &self.policies(primary).await?);
        }
        self.apply("policy", found, primary).await
    }

    async fn policies(&self, datacenter: &str) -> Result<AclObjects<AclPolicy>, AccessError> {
        let list: List<AclPolicy> =
            self.consul.acl_read(&["policies"], &[], &consistent(datacenter)).await?;
        Ok(present_policies(&list, &self.cluster.spec.datacenter))
    }

    /// Makes the changes. One that the servers refuse does not delay the others.
    pub(crate) async fn apply<T: AclObject + Serialize + DeserializeOwned>(
        &self,
        kind: &str,
        changes: Vec<AclChange<T>>,
        datacenter: &str,
    ) -> Result<(), AccessError> {
        let mut outcome = Ok(());
        for change in changes {
            let result = match change {
                AclChange::Create(object) => {
                    self.consul.acl_put(&[kind], &object, datacenter).await.map(drop)
                }
                AclChange::Update(object) => {
                    self.consul.acl_put(&[kind, object.id()], &object, datacenter).await.map(drop)
                }
                AclChange::Delete(id) => self.consul.acl_delete(&[kind, &id], datacenter).await,
            };
            match result {
                Err(error) if !error.is_refusal() => return Err(error.into()),
                result => outcome = outcome.and(result),
            }
        }
        Ok(outcome?)
    }
}

/// Returns whether any pod of a node proxy exists.
pub(super) async fn has_proxies(kube: &Client, cluster: &ConsulCluster) -> kube::Result<bool> {
    let names = Names::of(cluster);
    let pods: Api<Pod> = Api::namespaced(kube.clone(), &names.namespace);
    let page = pods.list(&ListParams::default().labels(&names.mesh_query()).limit(1)).await?;
    Ok(!page.items.is_empty() || page.metadata.continue_.is_some_and(|it| !it.is_empty()))
}

pub(crate) fn consistent(datacenter: &str) -> QueryOptions {
    QueryOptions { consistent: true, datacenter: datacenter.to_owned(), ..QueryOptions::default() }
}
