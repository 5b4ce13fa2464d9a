//! The containers of a pod with Envoy. Pure.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kubernetes_catalog::envoy::{RESOURCES, RUNS_ENVOY, service_port, upstreams};
use kubernetes_catalog::identity::requested;
use kubernetes_catalog::pods::{NODE, proxy_id};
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
/// Port that answers `/ready`.
const PORT_READY: u16 = 21_000;
/// Longest time for the operator to register the pod.
const REGISTERED_MAX: &str = "5m";
/// Longest time in seconds for Envoy to get its configuration. Kubernetes restarts it afterwards.
const STARTED_MAX: u32 = 300;
/// User of the containers.
const USER: i64 = 65_532;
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
}

/// Returns the changes to a new pod, as a JSON patch. `object` is the pod as the API server has
/// sent it, and `id` differs for each pod.
///
/// # Errors
/// Fails when the pod cannot run Envoy; the error names the cause and the fix.
pub(crate) fn patch(object: &Json, id: &str, settings: &InjectorSettings) -> Result<Json, String> {
    let pod: Pod = serde_json::from_value(object.clone())
        .map_err(|error| format!("cannot read the pod: {error}"))?;
    check(&pod)?;
    let mut init = vec![bootstrap(settings), envoy(settings)];
    for container in &mut init {
        set_resources(container, &pod);
    }
    init.extend(object["spec"]["initContainers"].as_array().into_iter().flatten().cloned());
    let mut volumes = object["spec"]["volumes"].as_array().cloned().unwrap_or_default();
    // The configuration may contain a token.
    volumes.push(json!({"name": VOLUME, "emptyDir": {"medium": "Memory"}}));
    let mut annotations = object["metadata"]["annotations"].clone();
    annotations[RUNS_ENVOY.0] = RUNS_ENVOY.1.into();
    if settings.has_acl {
        let secret = format!("concord-envoy-{id}");
        volumes.push(json!({"name": TOKEN_VOLUME, "secret": {"secretName": secret}}));
        annotations[tokens::SECRET] = secret.into();
    }
    // `add` replaces a field that exists.
    Ok(json!([
        {"op": "add", "path": "/metadata/annotations", "value": annotations},
        {"op": "add", "path": "/spec/volumes", "value": volumes},
        {"op": "add", "path": "/spec/initContainers", "value": init},
    ]))
}

/// Applies the pod's annotations for resources. Quotas require limits for all containers.
fn set_resources(container: &mut Json, pod: &Pod) {
    // Limits come first: they remove the default request, which can be higher.
    for (annotation, field, resource) in RESOURCES.iter().rev() {
        let Some(quantity) = pod.annotations().get(*annotation) else { continue };
        if let Some(requests) = container["resources"]["requests"].as_object_mut() {
            requests.remove(*resource);
        }
        container["resources"][*field][*resource] = quantity.as_str().into();
    }
}

fn check(pod: &Pod) -> Result<(), String> {
    let spec = pod.spec.as_ref().ok_or("the pod has no spec")?;
    let service = requested(pod).unwrap_or_default();
    if spec.host_network == Some(true) {
        return Err("pods with hostNetwork cannot run Envoy: remove the annotation".to_owned());
    }
    if service.contains(',') {
        return Err(format!(
            "the pod names several services ({service:?}): with Envoy, name only one"
        ));
    }
    if pod.annotations().contains_key(PROTOCOL) {
        return Err(format!(
            "annotation {PROTOCOL} has no effect: write a service-defaults entry with the protocol"
        ));
    }
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let names = ["envoy-bootstrap", ENVOY];
    if let Some(taken) =
        containers.map(|container| &*container.name).find(|name| names.contains(name))
    {
        return Err(format!(
            "the pod already has a container {taken:?}: remove it or the annotation"
        ));
    }
    upstreams(pod)?;
    service_port(pod).map(drop)
}

/// Returns the container that writes Envoy's configuration once the pod is registered.
fn bootstrap(settings: &InjectorSettings) -> Json {
    let mut container = container("envoy-bootstrap", &settings.agent_image, settings);
    container["args"] = json!([
        "connect",
        "envoy",
        "-bootstrap",
        format!("-output={DIR}/bootstrap.json"),
        format!("-node-name={NODE}"),
        format!("-proxy-id={}", proxy_id("$(POD_UID)")),
        format!("-wait={REGISTERED_MAX}"),
        "-envoy-ready-bind-address=$(POD_IP)",
        format!("-envoy-ready-bind-port={PORT_READY}"),
    ]);
    let field = |name: &str, path: &str| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}});
    container["env"] = json!([
        field("POD_UID", "metadata.uid"),
        field("POD_IP", "status.podIP"),
        {"name": "CONSUL_HTTP_ADDR", "value": settings.agent},
        {"name": "CONSUL_GRPC_ADDR", "value": settings.agent_grpc},
    ]);
    container["resources"] = json!({"requests": {"cpu": "10m", "memory": "16Mi"}});
    if settings.has_acl {
        let mount = json!({"name": TOKEN_VOLUME, "mountPath": TOKEN_DIR, "readOnly": true});
        container["volumeMounts"]
            .as_array_mut()
            .into_iter()
            .for_each(|mounts| mounts.push(mount.clone()));
        let flag = format!("-token-file={TOKEN_DIR}/{}", tokens::KEY);
        container["args"]
            .as_array_mut()
            .into_iter()
            .for_each(|arguments| arguments.push(flag.clone().into()));
    }
    container
}

fn envoy(settings: &InjectorSettings) -> Json {
    let mut container = container(ENVOY, &settings.envoy_image, settings);
    container["args"] = json!([
        "--config-path",
        format!("{DIR}/bootstrap.json"),
        "--disable-hot-restart",
        "--concurrency",
        "2",
        "--log-level",
        "warning",
    ]);
    // It starts before the application and ends after it.
    container["restartPolicy"] = "Always".into();
    container["startupProbe"] = json!({
        "httpGet": {"path": "/ready", "port": PORT_READY}, "periodSeconds": 1, "failureThreshold": STARTED_MAX,
    });
    container["resources"] = json!({"requests": {"cpu": "10m", "memory": "64Mi"}});
    container
}

fn container(name: &str, image: &str, settings: &InjectorSettings) -> Json {
    json!({
        "name": name,
        "image": image,
        "imagePullPolicy": settings.pull_policy,
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "volumeMounts": [{"name": VOLUME, "mountPath": DIR}],
        "securityContext": {
            "runAsNonRoot": true,
            "runAsUser": USER,
            "runAsGroup": USER,
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": {"drop": ["ALL"]},
            "seccompProfile": {"type": "RuntimeDefault"},
        },
    })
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
        InjectorSettings { agent_image, envoy_image, pull_policy, agent, agent_grpc, has_acl: true }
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

    /// Checks that each field exists in the typed object, which would silently drop a misspelled
    /// one.
    #[test]
    fn kubernetes_knows_every_field() {
        for built in [bootstrap(&settings()), envoy(&settings())] {
            let typed: k8s_openapi::api::core::v1::Container =
                serde_json::from_value(built.clone()).expect("a container");
            assert_eq!(serde_json::to_value(typed).expect("JSON"), built);
        }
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
            let error = patch(&pod, "7", &settings()).expect_err(pointer);
            assert!(error.contains(part), "{error}");
        }
    }
}
