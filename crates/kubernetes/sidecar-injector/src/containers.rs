//! The containers of a pod with Envoy. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use kube::ResourceExt as _;
use kubernetes_catalog::annotation_error::AnnotationError;
use kubernetes_catalog::envoy::{RESOURCES, RUNS_ENVOY, service_port, upstreams};
use kubernetes_catalog::envoy_metrics;
use kubernetes_catalog::identity::requested;
use kubernetes_catalog::pods::{NODE, proxy_id};
use operator_api::objects::to_json;
use operator_api::{Quantity, Resources};
use serde_json::{Value as Json, json};

use crate::parts::{self, CA_ANNOTATION, ENVOY, InjectorSettings, POD_UID, bootstrap, envoy};
use crate::tokens;

/// Annotation of consul-k8s that has no effect there either.
const PROTOCOL: &str = "consul.hashicorp.com/connect-service-protocol";
/// Maximum length of a quantity in an annotation, which the patch repeats.
const QUANTITY_MAX: usize = 64;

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
    #[error("annotation {0} is not a quantity, such as 100m or 64Mi")]
    Quantity(&'static str),
    #[error(transparent)]
    Annotation(#[from] AnnotationError),
}

/// Returns the changes to a new pod, as a JSON patch. `id` differs for each pod.
///
/// The patch only adds single items. So its size does not depend on the pod, and the fields of
/// newer versions of Kubernetes stay.
///
/// # Errors
/// Fails when the pod cannot run Envoy; the error names the cause and the fix.
pub(crate) fn patch(pod: &Pod, id: &str, settings: &InjectorSettings) -> Result<Json, PodError> {
    let spec = check(pod)?;
    let mut changes = Vec::new();
    let mut add = |path: String, value: Json| {
        changes.push(json!({"op": "add", "path": path, "value": value}));
    };
    let parents = [
        ("/metadata/annotations", pod.metadata.annotations.is_some(), json!({})),
        ("/metadata/labels", pod.metadata.labels.is_some(), json!({})),
        ("/spec/initContainers", spec.init_containers.is_some(), json!([])),
        ("/spec/volumes", spec.volumes.is_some(), json!([])),
        ("/spec/imagePullSecrets", spec.image_pull_secrets.is_some(), json!([])),
    ];
    for (path, _, empty) in parents.into_iter().filter(|(_, exists, _)| !exists) {
        add(path.to_owned(), empty);
    }
    let mut first = bootstrap(settings, NODE, &proxy_id(POD_UID), resources(pod, "16Mi"));
    let mut second = envoy(settings, resources(pod, "64Mi"));
    parts::shorten_drain(&mut first, &mut second);
    add("/spec/initContainers/0".to_owned(), to_json(&first));
    add("/spec/initContainers/1".to_owned(), to_json(&second));
    let secret = format!("concord-envoy-{id}");
    for volume in &parts::volumes(settings, &secret) {
        add("/spec/volumes/-".to_owned(), to_json(volume));
    }
    for name in &settings.pull_secrets {
        if spec.image_pull_secrets.iter().flatten().all(|secret| secret.name != *name) {
            add("/spec/imagePullSecrets/-".to_owned(), json!({"name": name}));
        }
    }
    add(pointer("annotations", RUNS_ENVOY.0), RUNS_ENVOY.1.into());
    if settings.has_acl {
        add(pointer("annotations", tokens::SECRET), secret.into());
    }
    if let Some(ca) = &settings.agent_ca {
        add(pointer("annotations", CA_ANNOTATION), ca.clone().into());
    }
    let (label, enabled) = envoy_metrics::LABEL;
    if settings.has_metrics {
        check_metrics_port(pod)?;
        add(pointer("labels", label), enabled.into());
        // These annotations name only one port, and the application's metrics must not be lost.
        if !pod.annotations().keys().any(|name| name.starts_with("prometheus.io/")) {
            for (name, value) in envoy_metrics::scrape_annotations(envoy_metrics::PORT) {
                add(pointer("annotations", &name), value.into());
            }
        }
    } else if pod.labels().contains_key(label) {
        // The label opens a port, so a copy from another pod must not stay.
        changes.push(json!({"op": "remove", "path": pointer("labels", label)}));
    }
    Ok(changes.into())
}

/// Returns the JSON pointer to an annotation or a label.
fn pointer(map: &str, name: &str) -> String {
    format!("/metadata/{map}/{}", name.replace('~', "~0").replace('/', "~1"))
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

fn check(pod: &Pod) -> Result<&PodSpec, PodError> {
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
    let is_long =
        |name: &&str| pod.annotations().get(*name).is_some_and(|it| it.len() > QUANTITY_MAX);
    match RESOURCES.into_iter().map(|(name, ..)| name).find(is_long) {
        Some(name) => Err(PodError::Quantity(name)),
        None => Ok(spec),
    }
}

#[cfg(test)]
mod tests {
    use kubernetes_catalog::envoy::UPSTREAMS;
    use operator_api::objects::strings;

    use super::*;
    use crate::new_pod::NewPod;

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

    /// Returns a pod after the API server has applied the patch.
    fn patched(pod: &Json, settings: &InjectorSettings) -> Result<Json, PodError> {
        let new: NewPod = serde_json::from_value(pod.clone())?;
        let mut pod = pod.clone();
        for change in patch(&new.0, "7", settings)?.as_array().expect("a list") {
            let path = change["path"].as_str().expect("a path");
            let (parent, last) = path.rsplit_once('/').expect("a parent");
            let (name, value) = (last.replace("~1", "/"), change["value"].clone());
            match pod.pointer_mut(parent).expect(path) {
                Json::Array(list) => list.insert(last.parse().unwrap_or(list.len()), value),
                Json::Object(map) if change["op"] == "add" => drop(map.insert(name, value)),
                map => drop(map.as_object_mut().and_then(|it| it.remove(&name)).expect(path)),
            }
        }
        Ok(pod)
    }

    #[test]
    fn envoy_starts_before_all_other_containers() {
        let result = patched(&pod(), &settings()).expect("a patch");
        let containers = &result["spec"]["initContainers"];
        let names: Vec<&Json> =
            containers.as_array().expect("a list").iter().map(|it| &it["name"]).collect();
        assert_eq!(names, ["envoy-bootstrap", "envoy", "migrate"]);
        assert_eq!(containers[1]["restartPolicy"], "Always");
        assert_eq!(containers[2]["futureField"], 2, "unknown fields are kept");
        assert_eq!(result["spec"]["volumes"][1]["secret"]["secretName"], "concord-envoy-7");
        assert_eq!(result["spec"]["imagePullSecrets"], json!([{"name": "login"}]));
        let without_acl =
            patched(&pod(), &InjectorSettings { has_acl: false, ..settings() }).expect("a patch");
        assert!(!without_acl.to_string().contains("token"), "{without_acl}");
        let annotations = &result["metadata"]["annotations"];
        assert_eq!(
            (&annotations[UPSTREAMS], &annotations[RUNS_ENVOY.0]),
            (&json!("api:1234"), &json!("envoy"))
        );
    }

    #[test]
    fn the_lists_of_the_pod_stay_but_not_a_copied_label_for_metrics() {
        let mut pod = pod();
        pod["spec"]["volumes"] = json!([{"name": "own"}]);
        pod["spec"]["imagePullSecrets"] = json!([{"name": "own"}, {"name": "login"}]);
        pod["metadata"]["labels"] = json!({"app": "web", envoy_metrics::LABEL.0: "true"});
        let result = patched(&pod, &settings()).expect("a patch");
        assert_eq!(result["spec"]["volumes"][0]["name"], "own");
        assert_eq!(result["spec"]["imagePullSecrets"], pod["spec"]["imagePullSecrets"]);
        assert_eq!(result["metadata"]["labels"], json!({"app": "web"}));
    }

    #[test]
    fn metrics_take_neither_the_annotations_nor_a_port_of_the_application() {
        let settings = InjectorSettings { has_metrics: true, ..settings() };
        let port = |pod: &Json| {
            let result = patched(pod, &settings);
            result.map(|it| it["metadata"]["annotations"]["prometheus.io/port"].clone())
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
        let result = patched(&pod, &settings()).expect("a patch");
        let expected =
            json!({"requests": {"cpu": "50m"}, "limits": {"cpu": "1", "memory": "32Mi"}});
        assert_eq!(result["spec"]["initContainers"][1]["resources"], expected);
    }

    #[test]
    fn a_pod_at_all_limits_gets_envoy() {
        let mut pod = pod();
        let names = Json::from_iter((0..2000).map(|number| json!({"name": format!("n{number}")})));
        for list in ["containers", "initContainers", "imagePullSecrets"] {
            pod["spec"][list] = names.clone();
        }
        // Kubernetes keeps 19 digits before the point, and nine after it.
        let longest = format!("+{}.{}Ki", i64::MAX, "9".repeat(9));
        pod["metadata"]["annotations"]["consul.hashicorp.com/sidecar-proxy-memory-limit"] =
            longest.clone().into();
        let result = patched(&pod, &settings()).expect("a patch");
        assert_eq!(result["spec"]["initContainers"][1]["resources"]["limits"]["memory"], longest);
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
            ("/spec/containers", json!(vec![json!({}); 2001]), "more than 2000 containers"),
            (
                "/metadata/annotations/consul.hashicorp.com~1sidecar-proxy-cpu-limit",
                json!("1".repeat(QUANTITY_MAX + 1)),
                "not a quantity",
            ),
            ("/metadata/labels", json!({"a": "a".repeat(256 << 10)}), "exceed 256 KiB"),
        ] {
            let mut pod = pod();
            let (parent, field) = pointer.rsplit_once('/').expect("a pointer");
            pod.pointer_mut(parent).expect("a parent")[field.replace("~1", "/")] = value;
            let error = patched(&pod, &settings()).expect_err(pointer).to_string();
            assert!(error.contains(part), "{error}");
        }
    }
}
