//! Discovery of pods to join through the Kubernetes API (`retry_join = ["provider=k8s ..."]`). It
//! lists the pods over HTTPS with the service account of this agent's pod or with a kubeconfig in
//! JSON format. It neither changes nor watches resources.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::dial::dial_http;
use client::http1::send_once;
use client::proxy::Proxies;
use client::tls::provider;
use config::Provider;
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt as _, Empty, Limited};
use model::Json;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::TlsConnector;

/// Timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Number of pods per page.
const PAGE: usize = 500;
/// Maximum number of pages.
const PAGES_MAX: usize = 20;
/// Maximum size of a response in bytes.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// Directory of the pod's service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Pod annotation with the port to join: a number, or the name of a port.
const PORT_ANNOTATION: &str = "consul.hashicorp.com/auto-join-port";

/// Selection of the pods to join.
#[derive(Clone, Debug, Default)]
pub struct KubernetesPods {
    /// Namespace of the pods; empty for all.
    pub namespace: String,
    /// Label selector in the syntax of Kubernetes.
    pub label_selector: String,
    /// Field selector in the syntax of Kubernetes.
    pub field_selector: String,
    /// Join the address of the pod's host instead of the pod's own address.
    pub host_network: bool,
    /// Kubeconfig file; if empty, the service account of this agent's pod is used.
    pub kubeconfig: String,
}

impl From<Provider> for KubernetesPods {
    fn from(provider: Provider) -> Self {
        let get = |argument| provider.get(argument).to_owned();
        Self {
            namespace: get("namespace"),
            label_selector: get("label_selector"),
            field_selector: get("field_selector"),
            host_network: config::parse_bool(provider.get("host_network")).unwrap_or_default(),
            kubeconfig: get("kubeconfig"),
        }
    }
}

/// Address and credentials of the Kubernetes API.
struct Api {
    server: Uri,
    authorities: Vec<u8>,
    token: String,
    /// Client certificate and key in PEM format.
    identity: Option<(Vec<u8>, Vec<u8>)>,
}

/// Returns the addresses of running and ready pods, with a port if the pod specifies one.
///
/// # Errors
/// If the request fails or is denied. The message contains the cause and what to check.
pub async fn addresses(pods: &KubernetesPods) -> Result<Vec<String>, String> {
    let api = if pods.kubeconfig.is_empty() {
        in_cluster()?
    } else {
        of_file(Path::new(&pods.kubeconfig))?
    };
    let (mut found, mut more) = (Vec::new(), String::new());
    for _ in 0..PAGES_MAX {
        let path = path(pods, &more);
        let response = tokio::time::timeout(TIMEOUT, send_query(&api, &path)).await;
        let list = response
            .map_err(|_| format!("timed out waiting for the Kubernetes API at {}", api.server))??;
        found.extend(
            list["items"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|pod| address(pod, pods.host_network)),
        );
        list["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut more);
        if more.is_empty() {
            break;
        }
    }
    Ok(found)
}

fn path(pods: &KubernetesPods, more: &str) -> String {
    let dir = match pods.namespace.as_str() {
        "" => "/api/v1/pods".to_owned(),
        namespace => format!("/api/v1/namespaces/{}/pods", encoded(namespace)),
    };
    let mut path = format!("{dir}?limit={PAGE}");
    for (key, value) in [
        ("labelSelector", pods.label_selector.as_str()),
        ("fieldSelector", &pods.field_selector),
        ("continue", more),
    ] {
        if !value.is_empty() {
            path = format!("{path}&{key}={}", encoded(value));
        }
    }
    path
}

fn encoded(text: &str) -> String {
    let plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.~".contains(byte);
    text.bytes()
        .map(
            |byte| if plain(&byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") },
        )
        .collect()
}

/// Returns `ip` or `ip:port` of a pod if it is running and ready.
fn address(pod: &Json, host_network: bool) -> Option<String> {
    let status = &pod["status"];
    let is_ready = |condition: &Json| condition["type"] == "Ready" && condition["status"] == "True";
    if status["phase"] != "Running" || !status["conditions"].as_array()?.iter().any(is_ready) {
        return None;
    }
    let ip: IpAddr =
        status[if host_network { "hostIP" } else { "podIP" }].as_str()?.parse().ok()?;
    let Some(wanted) = pod["metadata"]["annotations"][PORT_ANNOTATION].as_str() else {
        return Some(ip.to_string());
    };
    let port = wanted.parse::<u16>().ok().or_else(|| named_port(pod, wanted, host_network))?;
    Some(std::net::SocketAddr::new(ip, port).to_string())
}

fn named_port(pod: &Json, wanted: &str, host_network: bool) -> Option<u16> {
    let containers = pod["spec"]["containers"].as_array()?;
    let port = containers
        .iter()
        .filter_map(|found| found["ports"].as_array())
        .flatten()
        .find(|port| port["name"] == wanted)?;
    u16::try_from(port[if host_network { "hostPort" } else { "containerPort" }].as_u64()?).ok()
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

/// Returns the API access of the service account of this agent's pod.
fn in_cluster() -> Result<Api, String> {
    let setting = |name: &str| {
        std::env::var(name).map_err(|_| {
            format!("{name} is not set: this agent does not run in a pod; set kubeconfig=FILE (JSON) as well")
        })
    };
    let (host, port) = (setting("KUBERNETES_SERVICE_HOST")?, setting("KUBERNETES_SERVICE_PORT")?);
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    let account = PathBuf::from(ACCOUNT);
    let token = String::from_utf8_lossy(&read(&account.join("token"))?).trim().to_owned();
    let server = format!("https://{host}:{port}");
    let server = server.parse().map_err(|_| format!("{server} is no address"))?;
    Ok(Api { server, authorities: read(&account.join("ca.crt"))?, token, identity: None })
}

/// Parses the current context of a kubeconfig.
fn of_file(path: &Path) -> Result<Api, String> {
    let wrong = |what: &str| format!("kubeconfig {}: {what}", path.display());
    let file: Json = serde_json::from_slice(&read(path)?)
        .map_err(|_| wrong("it must be JSON: write it with `kubectl config view --raw -o json`"))?;
    let entry = |list: &str, name: &Json, inner: &str| {
        let found =
            file[list].as_array().into_iter().flatten().find(|entry| entry["name"] == *name);
        found
            .map(|entry| entry[inner].clone())
            .ok_or_else(|| wrong(&format!("there is no {inner} {name}")))
    };
    let context = entry("contexts", &file["current-context"], "context")?;
    let (cluster, user) = (
        entry("clusters", &context["cluster"], "cluster")?,
        entry("users", &context["user"], "user")?,
    );
    // The value is either inline (`...-data`) or the path of a file.
    let bytes = |section: &Json, name: &str| -> Result<Option<Vec<u8>>, String> {
        if let Some(data) = section[format!("{name}-data")].as_str() {
            return model::decode_base64(data)
                .map(Some)
                .map_err(|_| wrong(&format!("{name}-data is not base64")));
        }
        let dir = path.parent().unwrap_or(Path::new("."));
        section[name].as_str().map(|file| read(&dir.join(file))).transpose()
    };
    let server = cluster["server"].as_str().unwrap_or_default();
    let token = match (user["token"].as_str(), user["tokenFile"].as_str()) {
        (Some(token), _) => token.to_owned(),
        (None, Some(file)) => String::from_utf8_lossy(&read(Path::new(file))?).trim().to_owned(),
        _ => String::new(),
    };
    let identity = bytes(&user, "client-certificate")?.zip(bytes(&user, "client-key")?);
    if token.is_empty() && identity.is_none() {
        return Err(wrong("the user has neither a token nor a client certificate"));
    }
    Ok(Api {
        server: server.parse().map_err(|_| wrong(&format!("{server:?} is no address")))?,
        authorities: bytes(&cluster, "certificate-authority")?.unwrap_or_default(),
        token,
        identity,
    })
}

fn tls(api: &Api) -> Result<ClientConfig, String> {
    let refused =
        |error: &dyn std::fmt::Display| format!("the Kubernetes API at {}: {error}", api.server);
    let mut authorities = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&api.authorities) {
        authorities
            .add(certificate.map_err(|error| refused(&error))?)
            .map_err(|error| refused(&error))?;
    }
    let builder =
        ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| refused(&error))?.with_root_certificates(authorities);
    match &api.identity {
        None => Ok(builder.with_no_client_auth()),
        Some((certificate, key)) => {
            let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(certificate).collect();
            let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| refused(&error))?;
            let chain = chain.map_err(|error| refused(&error))?;
            builder.with_client_auth_cert(chain, key).map_err(|error| refused(&error))
        }
    }
}

async fn send_query(api: &Api, path: &str) -> Result<Json, String> {
    let failed =
        |error: &dyn std::fmt::Display| format!("the Kubernetes API at {}: {error}", api.server);
    let host = api.server.host().ok_or_else(|| failed(&"it has no host name"))?.to_owned();
    if api.server.scheme_str() != Some("https") {
        return Err(failed(&"it must be https"));
    }
    let bare = host.trim_matches(['[', ']']).to_owned();
    let dialed =
        dial_http(Proxies::from_env(), &bare, api.server.port_u16().unwrap_or(443), true).await;
    let (stream, _) = dialed.map_err(|error| failed(&error))?;
    let name = ServerName::try_from(bare).map_err(|error| failed(&error))?;
    let stream = TlsConnector::from(Arc::new(tls(api)?))
        .connect(name, stream)
        .await
        .map_err(|error| failed(&error))?;
    let mut request = Request::get(path).header("host", host).header("accept", "application/json");
    if !api.token.is_empty() {
        request = request.header("authorization", format!("Bearer {}", api.token));
    }
    let request = request.body(Empty::<Bytes>::new()).map_err(|error| failed(&error))?;
    let (response, _driver) =
        send_once(stream, request, None).await.map_err(|error| failed(&error))?;
    let status = response.status();
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX)
        .collect()
        .await
        .map_err(|error| failed(&error))?;
    let json: Json = serde_json::from_slice(&body.to_bytes()).unwrap_or_default();
    if status == StatusCode::OK {
        return Ok(json);
    }
    let reason = json["message"].as_str().unwrap_or_default();
    let hint = match status {
        StatusCode::FORBIDDEN => "; the account needs a role that may list pods",
        StatusCode::UNAUTHORIZED => "; the token is not valid there",
        _ => "",
    };
    Err(failed(&format!("{status}: {reason}{hint}")))
}

#[cfg(test)]
mod tests;
