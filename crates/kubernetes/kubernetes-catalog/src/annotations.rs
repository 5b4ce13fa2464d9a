//! Annotations of pods that make exceptions from the mesh, and warnings about those without an
//! effect.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::ResourceExt as _;
use model::mesh_pod;

use crate::annotation_error::{AnnotationError, Problem};
use crate::envoy::{self, REQUESTS, RESOURCES, SERVICE_PORT, UPSTREAMS, runs_envoy};
use crate::identity::SERVICE_NAMES;
use crate::metadata::Metadata;

/// Annotations that keep a pod out of the mesh, with their values. The second one comes from
/// consul-k8s.
const EXCLUSIONS: [(&str, &str); 2] = [(REQUESTS[0].0, "none"), (REQUESTS[1].0, "false")];
/// Annotation with the ports that accept callers from outside of the mesh.
pub const PLAINTEXT_PORTS: &str = "concord.dev/plaintext-ports";
/// Annotation with the ports that stay outside of the mesh.
pub const EXCLUDED_PORTS: &str = "concord.dev/excluded-ports";
/// Annotation of consul-k8s with more ports that accept callers from outside of the mesh.
const INBOUND_EXCEPTIONS: &str = "consul.hashicorp.com/transparent-proxy-exclude-inbound-ports";
/// Annotations of consul-k8s that request what the mesh always does.
const IMPLIED: [(&str, &str); 2] = [
    ("consul.hashicorp.com/transparent-proxy", "true"),
    ("consul.hashicorp.com/transparent-proxy-overwrite-probes", "true"),
];
/// Maximum number of ports in each of these annotations.
const PORTS_MAX: usize = 32;
/// Prefix of the annotations of consul-k8s.
const CONSUL_K8S: &str = "consul.hashicorp.com/";

/// Returns whether a pod asks to stay out of the mesh.
#[must_use]
pub fn opts_out(pod: &Pod) -> bool {
    let has = |(name, value): &(&str, &str)| {
        pod.annotations().get(*name).is_some_and(|found| found == value)
    };
    !runs_envoy(pod) && EXCLUSIONS.iter().any(has)
}

/// Ports of a pod that accept callers from outside of the mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlaintextPorts {
    /// All ports.
    All,
    /// These ports.
    Listed(Vec<i32>),
}

/// Gives a pod those exceptions of its namespace for which it has no annotation itself.
pub fn inherit(pod: &mut Arc<Pod>, namespace: &Namespace) {
    for name in [PLAINTEXT_PORTS, EXCLUDED_PORTS] {
        if let Some(value) =
            namespace.annotations().get(name).filter(|_| !pod.annotations().contains_key(name))
        {
            Arc::make_mut(pod).annotations_mut().insert(name.to_owned(), value.clone());
        }
    }
}

/// Returns the ports that accept callers from outside of the mesh.
///
/// # Errors
/// Fails when the annotation is malformed.
pub fn plaintext_ports(pod: &Pod) -> Result<PlaintextPorts, AnnotationError> {
    if pod.annotations().get(PLAINTEXT_PORTS).is_some_and(|text| text.trim() == mesh_pod::ALL_PORTS)
    {
        return Ok(PlaintextPorts::All);
    }
    // A malformed annotation of consul-k8s gets a warning, and closes no other port.
    let more = ports(pod, INBOUND_EXCEPTIONS).unwrap_or_default();
    let mut all = ports(pod, PLAINTEXT_PORTS)?;
    all.retain(|port| !more.contains(port));
    Ok(PlaintextPorts::Listed([all, more].concat()))
}

/// Returns the ports that stay outside of the mesh.
///
/// # Errors
/// Fails when the annotation is malformed.
pub fn excluded_ports(pod: &Pod) -> Result<Vec<i32>, AnnotationError> {
    ports(pod, EXCLUDED_PORTS)
}

fn ports(pod: &Pod, annotation: &'static str) -> Result<Vec<i32>, AnnotationError> {
    let entries = pod.annotations().get(annotation).into_iter().flat_map(|text| text.split(','));
    let read = |entry| envoy::port(pod, annotation, entry);
    let ports: Vec<i32> = entries
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
        .map(read)
        .collect::<Result<_, _>>()?;
    if ports.len() > PORTS_MAX {
        return Err(AnnotationError { annotation, problem: Problem::TooManyPorts(PORTS_MAX) });
    }
    Ok(ports)
}

/// Returns a message about the annotations of a pod that have no effect, if there are any.
#[must_use]
pub fn ignored(pod: &Pod) -> Option<String> {
    let invalid = [
        plaintext_ports(pod).err(),
        ports(pod, INBOUND_EXCEPTIONS).err(),
        excluded_ports(pod).err(),
        envoy::service_port(pod).err(),
        envoy::upstreams(pod).err(),
    ];
    let mut messages: Vec<String> = invalid.iter().flatten().map(ToString::to_string).collect();
    messages.extend(Metadata::of(pod).ignored);
    for (name, value) in pod.annotations().iter().filter(|(name, _)| !Metadata::reads(name)) {
        let name = name.as_str();
        if name == INBOUND_EXCEPTIONS || IMPLIED.contains(&(name, value)) {
            continue;
        }
        let is_for_envoy =
            name == UPSTREAMS || RESOURCES.iter().any(|(annotation, ..)| *annotation == name);
        let cause = if is_for_envoy || REQUESTS.contains(&(name, value)) {
            (!runs_envoy(pod)).then_some("the pod was created without Envoy")
        } else if (name, value.as_str()) == envoy::NODE_PROXY {
            runs_envoy(pod).then_some("the pod was created with Envoy")
        } else if REQUESTS.iter().any(|(request, _)| *request == name) {
            (!opts_out(pod)).then_some("its value is not supported")
        } else {
            (name.starts_with(CONSUL_K8S) && name != SERVICE_PORT && !SERVICE_NAMES.contains(&name))
                .then_some("it is not supported")
        };
        messages.extend(cause.map(|cause| format!("annotation {name} has no effect: {cause}")));
    }
    (!messages.is_empty()).then(|| messages.join("; "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(name: &str, value: &str) -> Pod {
        let container = json!({"name": "c", "ports": [{"name": "metrics", "containerPort": 9090}]});
        let object = json!({"metadata": {"annotations": {name: value}}, "spec": {"containers": [container]}});
        serde_json::from_value(object).expect("a Pod")
    }

    #[test]
    fn exceptions_name_pods_and_ports() {
        assert!(
            opts_out(&pod("consul.hashicorp.com/connect-inject", "false"))
                && opts_out(&pod("concord.dev/proxy", "none"))
        );
        assert_eq!(
            plaintext_ports(&pod(PLAINTEXT_PORTS, "metrics, 8443")),
            Ok(PlaintextPorts::Listed(vec![9090, 8443]))
        );
        assert_eq!(plaintext_ports(&pod(PLAINTEXT_PORTS, "*")), Ok(PlaintextPorts::All));
        assert_eq!(excluded_ports(&pod(EXCLUDED_PORTS, "metrics")), Ok(vec![9090]));
    }

    #[test]
    fn annotations_for_transparent_proxies_apply() {
        let open = pod(INBOUND_EXCEPTIONS, "9090");
        assert_eq!(plaintext_ports(&open), Ok(PlaintextPorts::Listed(vec![9090])));
        assert_eq!([ignored(&open), ignored(&pod(IMPLIED[0].0, "true"))], [None, None]);
    }

    #[test]
    fn a_namespace_has_the_defaults_of_its_pods() {
        let annotations =
            json!({PLAINTEXT_PORTS: "*", EXCLUDED_PORTS: "81", SERVICE_NAMES[0]: "other"});
        let namespace = serde_json::from_value(json!({"metadata": {"annotations": annotations}}))
            .expect("a Namespace");
        let mut pod = Arc::new(pod(PLAINTEXT_PORTS, ""));
        inherit(&mut pod, &namespace);
        assert_eq!(json!(pod.annotations()), json!({PLAINTEXT_PORTS: "", EXCLUDED_PORTS: "81"}));
    }

    #[test]
    fn annotations_without_an_effect_are_named() {
        for (name, value) in [
            ("consul.hashicorp.com/transparent-proxy", "false"),
            (INBOUND_EXCEPTIONS, "80-90"),
            ("consul.hashicorp.com/service-meta-concord-owner", "a"),
            ("consul.hashicorp.com/connect-inject", "no"),
            ("consul.hashicorp.com/sidecar-proxy-cpu-limit", "1"),
            ("concord.dev/proxy", "envoy"),
            (PLAINTEXT_PORTS, "80-90"),
            (PLAINTEXT_PORTS, "80,*"),
            (EXCLUDED_PORTS, "*"),
            (SERVICE_PORT, "grpc"),
        ] {
            assert!(
                ignored(&pod(name, value)).is_some_and(|message| message.contains(name)),
                "{name}"
            );
        }
        for (name, value) in [
            (SERVICE_PORT, "metrics"),
            (SERVICE_NAMES[1], "web"),
            ("example.com/a", "b"),
            envoy::NODE_PROXY,
        ] {
            assert_eq!(ignored(&pod(name, value)), None, "{name}");
        }
    }
}
