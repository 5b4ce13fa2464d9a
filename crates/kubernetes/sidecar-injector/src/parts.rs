//! Containers and volumes that run Envoy, in injected pods and in gateways. Pure.

use k8s_openapi::api::core::v1::{
    Container, DownwardAPIVolumeFile, DownwardAPIVolumeSource, EnvVar, ObjectFieldSelector, Probe,
    SecretVolumeSource, SecurityContext, Volume,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kubernetes_catalog::envoy_metrics;
use operator_api::Resources;
use operator_api::objects::{
    USER, container_port, default_seccomp, empty_dir, env, env_from_field, http_probe, mount,
    read_only_mount, some, strings, unprivileged, volume,
};

use crate::tokens;

/// Text in the ID of a proxy that Kubernetes replaces with the UID of the pod.
pub const POD_UID: &str = "$(POD_UID)";
/// Name of the sidecar container.
pub const ENVOY: &str = "envoy";
/// Name of the volume with Envoy's configuration.
const VOLUME: &str = "concord-envoy";
const DIR: &str = "/run/concord-envoy";
/// Name of the volume with the ACL token.
const TOKEN_VOLUME: &str = "concord-envoy-token";
const TOKEN_DIR: &str = "/run/concord-envoy-token";
/// Annotation with the CA certificates of the agents. Pods cannot mount objects of other
/// namespaces.
pub const CA_ANNOTATION: &str = "concord.dev/agent-ca";
const CA_VOLUME: &str = "concord-envoy-ca";
const CA_DIR: &str = "/run/concord-envoy-ca";
/// Port that answers `/ready`.
pub const PORT_READY: u16 = 21_000;
/// Longest time for the operator to register the pod.
const REGISTERED_MAX: &str = "5m";
/// Longest time in seconds for Envoy to get its configuration. Kubernetes restarts it afterwards.
const STARTED_MAX: i32 = 300;

/// Settings of the cluster whose mesh the pods join.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InjectorSettings {
    /// Image with the program `consul`.
    pub agent_image: String,
    /// Image with Envoy.
    pub envoy_image: String,
    /// Pull policy of both images.
    pub pull_policy: String,
    /// URL of the agent on the node of the pod.
    pub agent: String,
    /// Address where this agent serves the configuration of Envoy.
    pub agent_grpc: String,
    /// Servers that Envoy uses while this agent is down.
    pub fallback: Option<Fallback>,
    /// Envoy needs an ACL token.
    pub has_acl: bool,
    /// CA certificates of the agent in PEM format, if it requires TLS.
    pub agent_ca: Option<String>,
    /// Names of Secrets with registry credentials.
    pub pull_secrets: Vec<String>,
    /// The platform assigns the user of each container.
    pub has_assigned_users: bool,
    /// Envoy serves metrics for Prometheus.
    pub has_metrics: bool,
}

/// Servers that serve the configuration of Envoy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fallback {
    /// Host and port.
    pub address: String,
    /// Name in their certificates, and the CA certificates in PEM format; `None` without TLS.
    pub tls: Option<(String, String)>,
}

impl Fallback {
    fn variables(&self) -> Vec<EnvVar> {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let mut all =
            vec![env("CONCORD_FALLBACK_GRPC_ADDR", format!("{scheme}://{}", self.address))];
        if let Some((name, ca)) = &self.tls {
            all.push(env("CONCORD_FALLBACK_TLS_SERVER_NAME", name));
            all.push(env("CONCORD_FALLBACK_CA_PEM", ca));
        }
        all
    }
}

/// Returns the volumes of both containers. With ACLs, `token_secret` has the token.
#[must_use]
pub fn volumes(settings: &InjectorSettings, token_secret: &str) -> Vec<Volume> {
    // The configuration may contain a token.
    let mut all = vec![empty_dir(VOLUME, Some("Memory"))];
    if settings.has_acl {
        let source = SecretVolumeSource { secret_name: some(token_secret), ..Default::default() };
        all.push(Volume { secret: Some(source), ..volume(TOKEN_VOLUME) });
    }
    all.extend(settings.agent_ca.is_some().then(ca_volume));
    all
}

fn ca_volume() -> Volume {
    let field_path = format!("metadata.annotations['{CA_ANNOTATION}']");
    let file = DownwardAPIVolumeFile {
        path: "ca.crt".into(),
        field_ref: Some(ObjectFieldSelector { field_path, api_version: None }),
        ..Default::default()
    };
    let source = DownwardAPIVolumeSource { items: Some(vec![file]), default_mode: None };
    Volume { downward_api: Some(source), ..volume(CA_VOLUME) }
}

/// Returns the container that writes Envoy's configuration once the proxy `id` is registered on
/// the catalog node `node`.
#[must_use]
pub fn bootstrap(
    settings: &InjectorSettings,
    node: &str,
    id: &str,
    resources: Resources,
) -> Container {
    let mut arguments = strings(&[
        "connect",
        "envoy",
        "-bootstrap",
        "-omit-deprecated-tags",
        &format!("-output={DIR}/bootstrap.json"),
        &format!("-node-name={node}"),
        &format!("-proxy-id={id}"),
        &format!("-wait={REGISTERED_MAX}"),
        "-envoy-ready-bind-address=$(POD_IP)",
        &format!("-envoy-ready-bind-port={PORT_READY}"),
    ]);
    arguments
        .extend(older_version(&settings.envoy_image).map(|it| format!("-envoy-version=1.{it}")));
    if settings.has_metrics {
        arguments.push(format!("-prometheus-bind-port={}", envoy_metrics::PORT));
    }
    let mut mounts = vec![mount(VOLUME, DIR)];
    if settings.has_acl {
        mounts.push(read_only_mount(TOKEN_VOLUME, TOKEN_DIR));
        arguments.push(format!("-token-file={TOKEN_DIR}/{}", tokens::KEY));
    }
    if settings.agent_ca.is_some() {
        mounts.push(read_only_mount(CA_VOLUME, CA_DIR));
        arguments
            .extend(["ca-file", "grpc-ca-file"].map(|flag| format!("-{flag}={CA_DIR}/ca.crt")));
    }
    let mut variables = vec![
        env_from_field("POD_UID", "metadata.uid"),
        env_from_field("POD_IP", "status.podIP"),
        env("CONSUL_HTTP_ADDR", &settings.agent),
        env("CONSUL_GRPC_ADDR", &settings.agent_grpc),
    ];
    variables.extend(settings.fallback.iter().flat_map(Fallback::variables));
    Container {
        args: Some(arguments),
        env: Some(variables),
        volume_mounts: Some(mounts),
        resources: some(resources),
        ..container("envoy-bootstrap", &settings.agent_image, settings)
    }
}

/// Returns the minor version in the tag of an image, such as `distroless-v1.30.2`, if that is older
/// than the default. Numbers below the oldest served Envoy are the versions of a custom image.
fn older_version(image: &str) -> Option<u32> {
    const OLDEST: u32 = 23;
    let minor = |word: &str| {
        word.trim_start_matches('v').strip_prefix("1.")?.split('.').next()?.parse::<u32>().ok()
    };
    let (_, tag) = image.split('@').next()?.rsplit('/').next()?.split_once(':')?;
    let older = OLDEST..minor(model::ENVOY_VERSION)?;
    tag.split(['-', '_']).filter_map(minor).find(|it| older.contains(it))
}

/// Returns a probe that succeeds once Envoy has its configuration.
#[must_use]
pub fn ready_probe() -> Probe {
    http_probe("/ready", IntOrString::Int(PORT_READY.into()))
}

/// Returns the sidecar container with Envoy.
#[must_use]
pub fn envoy(settings: &InjectorSettings, resources: Resources) -> Container {
    Container {
        args: Some(strings(&[
            "--config-path",
            &format!("{DIR}/bootstrap.json"),
            "--disable-hot-restart",
            "--concurrency",
            "2",
            "--log-level",
            "warning",
        ])),
        ports: settings.has_metrics.then(|| {
            vec![container_port(envoy_metrics::PORT_NAME, envoy_metrics::PORT, Some("TCP"))]
        }),
        // It starts before the application and ends after it.
        restart_policy: some("Always"),
        startup_probe: Some(Probe {
            period_seconds: Some(1),
            failure_threshold: Some(STARTED_MAX),
            ..ready_probe()
        }),
        volume_mounts: Some(vec![mount(VOLUME, DIR)]),
        resources: some(resources),
        ..container(ENVOY, &settings.envoy_image, settings)
    }
}

/// Shortens the time for which an Envoy that enforces intentions keeps the connections of a caller
/// that has lost access. The containers are those of [`bootstrap`] and [`envoy`].
pub fn shorten_drain(bootstrap: &mut Container, envoy: &mut Container) {
    const SECONDS: &str = "30";
    bootstrap.env.get_or_insert_default().push(env("CONCORD_ENVOY_DRAIN_SECONDS", SECONDS));
    let arguments = strings(&["--drain-time-s", SECONDS, "--drain-strategy", "immediate"]);
    envoy.args.get_or_insert_default().extend(arguments);
}

/// Returns a container that meets the Pod Security Standard `restricted`.
#[must_use]
pub fn container(name: &str, image: &str, settings: &InjectorSettings) -> Container {
    let user = (!settings.has_assigned_users).then_some(USER);
    Container {
        name: name.into(),
        image: some(image),
        image_pull_policy: some(&settings.pull_policy),
        termination_message_policy: some("FallbackToLogsOnError"),
        security_context: Some(SecurityContext {
            run_as_non_root: Some(true),
            run_as_user: user,
            run_as_group: user,
            seccomp_profile: Some(default_seccomp()),
            ..unprivileged()
        }),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bootstrap_is_written_for_the_version_of_an_older_image() {
        for (image, expected) in [
            ("envoyproxy/envoy:v1.30.2", Some("1.30")),
            ("registry:5000/envoy:distroless-v1.25-latest@sha256:00", Some("1.25")),
            ("envoy:1.28.7-debian-12", Some("1.28")),
            (&format!("envoy:v{}", model::ENVOY_VERSION), None),
            ("registry:5000/envoy", None),
            ("own/envoy:1.2.0", None),
        ] {
            let settings = InjectorSettings { envoy_image: image.into(), ..Default::default() };
            let resources = Resources::new("1m", "1Mi", "1Mi");
            let arguments = bootstrap(&settings, "node", "id", resources).args.unwrap();
            let version = arguments.iter().find_map(|it| it.strip_prefix("-envoy-version="));
            assert_eq!(version, expected, "{image}");
        }
    }
}
