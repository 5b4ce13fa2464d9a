//! CA certificates in pods: the CA certificates of the agents, and the user's additions to the
//! public ones.

use k8s_openapi::api::core::v1::{ConfigMap, KeyToPath, PodSpec, SecretVolumeSource, Volume};
use operator_api::names::{Names, PORT_HTTP, PORT_HTTPS};
use operator_api::objects::{env, metadata, read_only_mount, some, volume};
use operator_api::{ConsulClusterSpec, TlsMode};

/// Key of the CA certificates in the Secret of a certificate.
pub const CA_KEY: &str = "ca.crt";
/// Component label of the ConfigMap with the CA certificates, and of its copies.
pub const CA_COMPONENT: &str = "public-ca";
/// Directory of the public CA certificates in the image.
const PUBLIC_DIR: &str = "/etc/ssl/certs";

/// Returns the ConfigMap with which applications verify the agents.
pub fn public_ca(names: &Names, certificates: &str) -> ConfigMap {
    ConfigMap {
        metadata: metadata(names.public_ca(), names.labels(CA_COMPONENT)),
        data: some([(CA_KEY.to_owned(), certificates.to_owned())]),
        ..Default::default()
    }
}

/// Lets the command line in a pod verify the agents of a component. The pod gets no private key.
pub fn verify_agents(pod: &mut PodSpec, names: &Names, spec: &ConsulClusterSpec, component: &str) {
    let dir = mount(pod, "agent-ca", &names.certificate_secret(component), CA_KEY, None);
    let name = if component == "server" { spec.server_name() } else { names.agent_host() };
    set(pod, "CONSUL_CACERT", &format!("{dir}/{CA_KEY}"));
    set(pod, "CONSUL_TLS_SERVER_NAME", &name);
}

/// Returns the scheme and the port at which node proxies reach the servers. Tokens and private keys
/// then leave the node, so that is HTTPS whenever the servers have certificates.
pub fn fallback_port(spec: &ConsulClusterSpec) -> (&'static str, u16) {
    if spec.tls.mode == TlsMode::None { ("http", PORT_HTTP) } else { ("https", PORT_HTTPS) }
}

/// Lets a node proxy verify its agent, and fall back to the servers.
pub fn reach_agent_or_servers(pod: &mut PodSpec, names: &Names, spec: &ConsulClusterSpec) {
    if spec.tls.mode != TlsMode::None {
        verify_agents(pod, names, spec, "client");
        set(pod, "CONCORD_FALLBACK_TLS_SERVER_NAME", &spec.server_name());
    }
    let (scheme, port) = fallback_port(spec);
    let address = format!("{scheme}://{}.{}.svc:{port}", names.fallback_service(), names.namespace);
    set(pod, "CONCORD_FALLBACK_HTTP_ADDR", &address);
}

/// Adds `spec.tls.extraAuthorities` to the CA certificates of the system.
pub fn add_authorities(pod: &mut PodSpec, spec: &ConsulClusterSpec) {
    if let Some(source) = &spec.tls.extra_authorities {
        // If the user deletes the Secret, pods must still start.
        let dir = mount(pod, "authorities", &source.name, &source.key, Some(true));
        set(pod, "SSL_CERT_DIR", &format!("{PUBLIC_DIR}:{dir}"));
    }
}

/// Mounts one key of a Secret in all containers. Returns the directory.
fn mount(pod: &mut PodSpec, name: &str, secret: &str, key: &str, optional: Option<bool>) -> String {
    let dir = format!("/consul/{name}");
    let source = SecretVolumeSource {
        secret_name: some(secret),
        optional,
        items: Some(vec![KeyToPath { key: key.into(), path: CA_KEY.into(), mode: None }]),
        ..Default::default()
    };
    pod.volumes.get_or_insert_default().push(Volume { secret: Some(source), ..volume(name) });
    for container in pod.init_containers.iter_mut().flatten().chain(&mut pod.containers) {
        container.volume_mounts.get_or_insert_default().push(read_only_mount(name, &dir));
    }
    dir
}

/// Sets an environment variable in all containers.
pub fn set(pod: &mut PodSpec, name: &str, value: &str) {
    for container in pod.init_containers.iter_mut().flatten().chain(&mut pod.containers) {
        container.env.get_or_insert_default().push(env(name, value));
    }
}
