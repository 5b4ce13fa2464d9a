//! The containers of a pod with Envoy. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Container, DownwardAPIVolumeFile, DownwardAPIVolumeSource, ObjectFieldSelector, Pod, Probe,
    SecretVolumeSource, SecurityContext, Volume,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt as _;
use kubernetes_catalog::annotation_error::AnnotationError;
use kubernetes_catalog::envoy::{RESOURCES, RUNS_ENVOY, service_port, upstreams};
use kubernetes_catalog::envoy_metrics;
use kubernetes_catalog::identity::requested;
use kubernetes_catalog::pods::{NODE, proxy_id};
use operator_api::objects::{
    USER, container_port, default_seccomp, empty_dir, env, env_from_field, http_probe, mount,
    read_only_mount, some, strings, to_json, unprivileged, volume,
};
use operator_api::{Quantity, Resources};
use serde_json::{Value as Json, json};

use crate::tokens;

/// Name of the sidecar container.
const ENVOY: &str = "envoy";
/// Name of the volume with Envoy's configuration.
const VOLUME: &str = "concord-envoy";
const DIR: &str = "/run/concord-envoy";
/// Name of the volume with the ACL token.
const TOKEN_VOLUME: &str = "concord-envoy-token";
const TOKEN_DIR: &str = "/run/concord-envoy-token";
/// Annotation with the CA certificates of the agents. Pods cannot mount objects of other namespaces.
const CA_ANNOTATION: &str = "concord.dev/agent-ca";
const CA_VOLUME: &str = "concord-envoy-ca";
const CA_DIR: &str = "/run/concord-envoy-ca";
/// Port that answers `/ready`.
const PORT_READY: u16 = 21_000;
/// Longest time for the operator to register the pod.
const REGISTERED_MAX: &str = "5m";
/// Longest time in seconds for Envoy to get its configuration. Kubernetes restarts it afterwards.
const STARTED_MAX: i32 = 300;
/// Annotation of consul-k8s that has no effect there either.
const PROTOCOL: &str = "consul.hashicorp.com/connect-service-protocol";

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

/// Reason why a pod cannot run Envoy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PodError {
    #[error("cannot read the pod: {0}")]
    Unreadable(#[from] serde_json::Error),
    #[error("the pod has no spec")]
    NoSpec,
    #[error("pods with hostNetwork cannot run Envoy: remove the annotation")]
    HostNetwork,
    #[error("the pod names several services ({0:?}): with Envoy, name only one")]
    SeveralServices(String),
    #[error(
        "annotation {PROTOCOL} has no effect: write a service-defaults entry with the protocol"
    )]
    Protocol,
    #[error("the pod already has a container {0:?}: remove it or the annotation")]
    ContainerExists(String),
    #[error("Envoy serves metrics on port {}: use another port in the pod", envoy_metrics::PORT)]
    MetricsPort,
    #[error(transparent)]
    Annotation(#[from] AnnotationError),
}

/// Returns the changes to a new pod, as a JSON patch. `object` is the pod as the API server has
/// sent it, and `id` differs for each pod.
///
/// # Errors
/// Fails when the pod cannot run Envoy; the error names the cause and the fix.
pub(crate) fn patch(
    object: &Json,
    id: &str,
    settings: &InjectorSettings,
) -> Result<Json, PodError> {
    let pod: Pod = serde_json::from_value(object.clone())?;
    check(&pod)?;
    // The containers and volumes of the pod stay JSON, which keeps the fields of newer versions.
    let mut init = vec![to_json(&bootstrap(&pod, settings)), to_json(&envoy(&pod, settings))];
    init.extend(object["spec"]["initContainers"].as_array().into_iter().flatten().cloned());
    let mut volumes = object["spec"]["volumes"].as_array().cloned().unwrap_or_default();
    // The configuration may contain a token.
    volumes.push(to_json(&empty_dir(VOLUME, Some("Memory"))));
    let mut annotations = object["metadata"]["annotations"].clone();
    annotations[RUNS_ENVOY.0] = RUNS_ENVOY.1.into();
    if settings.has_acl {
        let secret = format!("concord-envoy-{id}");
        let source = SecretVolumeSource { secret_name: some(&secret), ..Default::default() };
        volumes.push(to_json(&Volume { secret: Some(source), ..volume(TOKEN_VOLUME) }));
        annotations[tokens::SECRET] = secret.into();
    }
    if let Some(ca) = &settings.agent_ca {
        annotations[CA_ANNOTATION] = ca.clone().into();
        volumes.push(to_json(&ca_volume()));
    }
    let mut pull_secrets =
        object["spec"]["imagePullSecrets"].as_array().cloned().unwrap_or_default();
    for name in &settings.pull_secrets {
        if pull_secrets.iter().all(|secret| secret["name"] != *name) {
            pull_secrets.push(json!({"name": name}));
        }
    }
    let mut labels = pod.labels().clone();
    // The label opens a port, so a copy from another pod must not stay.
    labels.remove(envoy_metrics::LABEL.0);
    if settings.has_metrics {
        check_metrics_port(&pod)?;
        labels.insert(envoy_metrics::LABEL.0.to_owned(), envoy_metrics::LABEL.1.to_owned());
        // These annotations name only one port, and the application's metrics must not be lost.
        if !pod.annotations().keys().any(|name| name.starts_with("prometheus.io/")) {
            for (name, value) in envoy_metrics::scrape_annotations(envoy_metrics::PORT) {
                annotations[name] = value.into();
            }
        }
    }
    // `add` replaces a field that exists.
    Ok(json!([
        {"op": "add", "path": "/metadata/annotations", "value": annotations},
        {"op": "add", "path": "/spec/volumes", "value": volumes},
        {"op": "add", "path": "/spec/initContainers", "value": init},
        {"op": "add", "path": "/spec/imagePullSecrets", "value": pull_secrets},
        {"op": "add", "path": "/metadata/labels", "value": labels},
    ]))
}

fn check_metrics_port(pod: &Pod) -> Result<(), PodError> {
    let containers =
        pod.spec.iter().flat_map(|it| it.init_containers.iter().flatten().chain(&it.containers));
    let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
    if ports.any(|port| port.container_port == i32::from(envoy_metrics::PORT)) {
        return Err(PodError::MetricsPort);
    }
    Ok(())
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

/// Returns the default requests, changed by the pod's annotations. Quotas require limits for all
/// containers.
fn resources(pod: &Pod, memory: &str) -> Resources {
    let mut requests = Resources::new("10m", memory, "").requests;
    let mut limits = BTreeMap::new();
    // Limits come first: they remove the default request, which can be higher.
    for (annotation, field, resource) in RESOURCES.into_iter().rev() {
        let Some(quantity) = pod.annotations().get(annotation) else { continue };
        requests.remove(resource);
        let values = if field == "limits" { &mut limits } else { &mut requests };
        values.insert(resource.to_owned(), Quantity(quantity.clone()));
    }
    Resources { requests, limits }
}

fn check(pod: &Pod) -> Result<(), PodError> {
    let spec = pod.spec.as_ref().ok_or(PodError::NoSpec)?;
    let service = requested(pod).unwrap_or_default();
    if spec.host_network == Some(true) {
        return Err(PodError::HostNetwork);
    }
    if service.contains(',') {
        return Err(PodError::SeveralServices(service.to_owned()));
    }
    if pod.annotations().contains_key(PROTOCOL) {
        return Err(PodError::Protocol);
    }
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let names = ["envoy-bootstrap", ENVOY];
    if let Some(taken) =
        containers.map(|container| &*container.name).find(|name| names.contains(name))
    {
        return Err(PodError::ContainerExists(taken.to_owned()));
    }
    upstreams(pod)?;
    service_port(pod)?;
    Ok(())
}

/// Returns the container that writes Envoy's configuration once the pod is registered.
fn bootstrap(pod: &Pod, settings: &InjectorSettings) -> Container {
    let mut arguments = strings(&[
        "connect",
        "envoy",
        "-bootstrap",
        &format!("-output={DIR}/bootstrap.json"),
        &format!("-node-name={NODE}"),
        &format!("-proxy-id={}", proxy_id("$(POD_UID)")),
        &format!("-wait={REGISTERED_MAX}"),
        "-envoy-ready-bind-address=$(POD_IP)",
        &format!("-envoy-ready-bind-port={PORT_READY}"),
    ]);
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
    Container {
        args: Some(arguments),
        env: Some(vec![
            env_from_field("POD_UID", "metadata.uid"),
            env_from_field("POD_IP", "status.podIP"),
            env("CONSUL_HTTP_ADDR", &settings.agent),
            env("CONSUL_GRPC_ADDR", &settings.agent_grpc),
        ]),
        volume_mounts: Some(mounts),
        resources: some(resources(pod, "16Mi")),
        ..container("envoy-bootstrap", &settings.agent_image, settings)
    }
}

fn envoy(pod: &Pod, settings: &InjectorSettings) -> Container {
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
            ..http_probe("/ready", IntOrString::Int(PORT_READY.into()))
        }),
        volume_mounts: Some(vec![mount(VOLUME, DIR)]),
        resources: some(resources(pod, "64Mi")),
        ..container(ENVOY, &settings.envoy_image, settings)
    }
}

fn container(name: &str, image: &str, settings: &InjectorSettings) -> Container {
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
    use kubernetes_catalog::envoy::UPSTREAMS;

    use super::*;

    fn pod() -> Json {
        json!({
            "metadata": {"generateName": "web-", "annotations": {"concord.dev/proxy": "envoy", UPSTREAMS: "api:1234"}},
            "spec": {
                "futureField": 1,
                "initContainers": [{"name": "migrate", "futureField": 2}],
                "containers": [{"name": "web"}],
            },
        })
    }

    fn settings() -> InjectorSettings {
        let [agent_image, envoy_image, pull_policy] =
            ["concord:1", "envoy:1", "IfNotPresent"].map(str::to_owned);
        let [agent, agent_grpc] =
            ["http://consul-agent:8500", "consul-agent:8502"].map(str::to_owned);
        InjectorSettings {
            agent_image,
            envoy_image,
            pull_policy,
            agent,
            agent_grpc,
            has_acl: true,
            pull_secrets: strings(&["login"]),
            ..Default::default()
        }
    }

    #[test]
    fn envoy_starts_before_all_other_containers() {
        let patch = patch(&pod(), "7", &settings()).expect("a patch");
        let value = |path: &str| {
            let operations = patch.as_array().expect("a list");
            operations.iter().find(|operation| operation["path"] == path).expect(path)["value"]
                .clone()
        };
        let containers = value("/spec/initContainers");
        let names: Vec<&Json> =
            containers.as_array().expect("a list").iter().map(|it| &it["name"]).collect();
        assert_eq!(names, ["envoy-bootstrap", "envoy", "migrate"]);
        assert_eq!(containers[1]["restartPolicy"], "Always");
        assert_eq!(containers[2]["futureField"], 2, "unknown fields are kept");
        assert_eq!(value("/spec/volumes")[1]["secret"]["secretName"], "concord-envoy-7");
        assert_eq!(value("/spec/imagePullSecrets"), json!([{"name": "login"}]));
        let without_acl =
            super::patch(&pod(), "7", &InjectorSettings { has_acl: false, ..settings() })
                .expect("a patch");
        assert!(!without_acl.to_string().contains("token"), "{without_acl}");
        let annotations = value("/metadata/annotations");
        assert_eq!(
            (&annotations[UPSTREAMS], &annotations[RUNS_ENVOY.0]),
            (&json!("api:1234"), &json!("envoy"))
        );
    }

    #[test]
    fn metrics_take_neither_the_annotations_nor_a_port_of_the_application() {
        let settings = InjectorSettings { has_metrics: true, ..settings() };
        let port = |pod: &Json| {
            patch(pod, "7", &settings).map(|it| it[0]["value"]["prometheus.io/port"].clone())
        };
        let mut pod = pod();
        assert_eq!(port(&pod).expect("a patch"), "20200");
        pod["metadata"]["annotations"]["prometheus.io/port"] = "9090".into();
        assert_eq!(port(&pod).expect("a patch"), "9090");
        pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": 20200}]);
        assert!(matches!(port(&pod), Err(PodError::MetricsPort)));
    }

    #[test]
    fn annotations_set_the_resources() {
        let mut pod = pod();
        for (name, value) in [("cpu-request", "50m"), ("cpu-limit", "1"), ("memory-limit", "32Mi")]
        {
            pod["metadata"]["annotations"][format!("consul.hashicorp.com/sidecar-proxy-{name}")] =
                value.into();
        }
        let patch = patch(&pod, "7", &settings()).expect("a patch");
        let expected =
            json!({"requests": {"cpu": "50m"}, "limits": {"cpu": "1", "memory": "32Mi"}});
        assert_eq!(patch[2]["value"][1]["resources"], expected);
    }

    #[test]
    fn pods_that_cannot_run_envoy_are_refused() {
        for (pointer, value, part) in [
            ("/spec/hostNetwork", json!(true), "hostNetwork"),
            (
                "/metadata/annotations/consul.hashicorp.com~1connect-service",
                json!("web,admin"),
                "several services",
            ),
            (
                "/metadata/annotations/consul.hashicorp.com~1connect-service-protocol",
                json!("http"),
                "service-defaults",
            ),
            (
                "/metadata/annotations/consul.hashicorp.com~1connect-service-port",
                json!("http"),
                "port",
            ),
            (
                "/metadata/annotations/consul.hashicorp.com~1connect-service-upstreams",
                json!("api"),
                "SERVICE:PORT",
            ),
            ("/spec/containers", json!([{"name": "envoy"}]), "already has a container"),
        ] {
            let mut pod = pod();
            let (parent, field) = pointer.rsplit_once('/').expect("a pointer");
            pod.pointer_mut(parent).expect("a parent")[field.replace("~1", "/")] = value;
            let error = patch(&pod, "7", &settings()).expect_err(pointer).to_string();
            assert!(error.contains(part), "{error}");
        }
    }
}
