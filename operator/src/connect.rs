//! Client for a cluster's HTTP API, for changes inside Consul.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::{Api, ListParams};
use model::Token;
use operator_access::Trust;
use operator_api::names::{Names, PORT_HTTP};
use thiserror::Error;
use tokio::sync::OnceCell;

use crate::kubernetes::lookup::Lookup as _;

pub use operator_api::cluster_ref::TOKEN_KEY;

/// Timeout for responses of a server.
const RESPONSE_MAX: Duration = Duration::from_secs(10);

/// Error when connecting to a cluster.
#[derive(Debug, Error)]
pub enum ConnectError {
    /// No server is ready.
    #[error("no server of the cluster {0} is ready")]
    NoServer(String),
    /// The API server refused the request.
    #[error("Kubernetes API: {0}")]
    Kube(#[from] kube::Error),
    /// The address or the token is invalid.
    #[error("cannot connect to the cluster: {0}")]
    Address(#[from] client::AddressError),
}

/// Client for one reconciliation, which connects when it is first needed.
pub struct LazyClient<'a> {
    kube: &'a kube::Client,
    names: &'a Names,
    response_limit: Option<usize>,
    client: OnceCell<client::Client>,
}

impl<'a> LazyClient<'a> {
    /// Creates a client without sending requests.
    pub fn new(kube: &'a kube::Client, names: &'a Names, trust: &Trust) -> Self {
        Self {
            kube,
            names,
            response_limit: response_limit(trust, &names.namespace),
            client: OnceCell::new(),
        }
    }

    /// Returns the client.
    ///
    /// # Errors
    /// See [`connect`]. The next call tries again.
    pub async fn get(&self) -> Result<&client::Client, ConnectError> {
        let connected = async || {
            Ok(connect(self.kube, self.names).await?.with_response_limit(self.response_limit))
        };
        self.client.get_or_try_init(connected).await
    }
}

/// Returns a client for a ready server of the cluster. It uses the management token, if there is
/// one.
///
/// # Errors
/// Fails when no server is ready, or when the API server refuses access.
pub async fn connect(kube: &kube::Client, names: &Names) -> Result<client::Client, ConnectError> {
    let pods: Api<Pod> = Api::namespaced(kube.clone(), &names.namespace);
    let pods = pods.list(&ListParams::default().labels(&names.server_query())).await?;
    let address = pods
        .items
        .iter()
        .filter(|pod| is_ready(pod))
        .find_map(|pod| pod.status.as_ref()?.pod_ip.clone());
    let address = address.ok_or_else(|| ConnectError::NoServer(names.cluster.clone()))?;
    Ok(client_of(&address, &management_token(kube, names).await?)?)
}

/// Maximum size of a response, except for the data of clusters in trusted namespaces. The author of
/// a cluster chooses the program that responds, and parsed JSON can need 40 times its size in
/// memory.
pub const RESPONSE_BYTES_MAX: usize = 1024 * 1024;

/// Returns the maximum size of a response from a cluster in a namespace; `None` if the namespace is
/// trusted.
#[must_use]
pub fn response_limit(trust: &Trust, namespace: &str) -> Option<usize> {
    (!trust.includes(namespace)).then_some(RESPONSE_BYTES_MAX)
}

/// Returns a client for the agent at an IP address, with a limit of [`RESPONSE_BYTES_MAX`].
///
/// # Errors
/// Fails when the token contains characters that are invalid in a header.
pub fn client_of(address: &str, token: &Token) -> Result<client::Client, client::AddressError> {
    let address = model::host_and_port(address, PORT_HTTP);
    let client = client::Client::new(&format!("http://{address}"))?
        .with_response_limit(Some(RESPONSE_BYTES_MAX));
    client.with_timeout(RESPONSE_MAX).with_token(token)
}

/// Returns the management token; empty if ACLs are disabled.
///
/// # Errors
/// Fails when the API server refuses access.
pub async fn management_token(kube: &kube::Client, names: &Names) -> kube::Result<Token> {
    let secrets: Api<Secret> = Api::namespaced(kube.clone(), &names.namespace);
    let secret = secrets.find(&names.management_token()).await?;
    let bytes = secret.and_then(|secret| secret.data?.remove(TOKEN_KEY)).unwrap_or_default();
    Ok(Token::new(String::from_utf8_lossy(&bytes.0).trim().to_owned()))
}

fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_ref());
    pod.metadata.deletion_timestamp.is_none()
        && conditions
            .is_some_and(|all| all.iter().any(|one| one.type_ == "Ready" && one.status == "True"))
}
