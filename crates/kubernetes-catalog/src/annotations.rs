//! Annotations of pods that make exceptions from the mesh, and warnings about those without an effect.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use crate::envoy::{self, REQUESTS, RESOURCES, SERVICE_PORT, UPSTREAMS, runs_envoy};
use crate::identity::SERVICE_NAMES;

/// Annotations that keep a pod out of the mesh, with their values. The second one is that of consul-k8s.
const EXCLUSIONS: [(&str, &str); 2] = [(REQUESTS[0].0, "none"), (REQUESTS[1].0, "false")];
/// Annotation with the ports that accept callers from outside of the mesh.
pub const PLAINTEXT_PORTS: &str = "concord.dev/plaintext-ports";
/// Maximum number of these ports.
const PLAINTEXT_PORTS_MAX: usize = 32;
/// Prefix of the annotations of consul-k8s.
const CONSUL_K8S: &str = "consul.hashicorp.com/";

/// Returns whether a pod asks to stay out of the mesh.
#[must_use]
pub fn opts_out(pod: &Pod) -> bool {
    let has = |(name, value): &(&str, &str)| pod.annotations().get(*name).is_some_and(|found| found == value);
    !runs_envoy(pod) && EXCLUSIONS.iter().any(has)
}

/// Returns the ports that accept callers from outside of the mesh.
///
/// # Errors
/// Fails when the annotation is malformed.
pub fn plaintext_ports(pod: &Pod) -> Result<Vec<i32>, String> {
    let entries = pod.annotations().get(PLAINTEXT_PORTS).into_iter().flat_map(|text| text.split(','));
    let read = |entry| envoy::port(pod, PLAINTEXT_PORTS, entry);
    let ports: Vec<i32> =
        entries.map(str::trim).filter(|entry| !entry.is_empty()).map(read).collect::<Result<_, _>>()?;
    if ports.len() > PLAINTEXT_PORTS_MAX {
        return Err(format!("annotation {PLAINTEXT_PORTS}: list at most {PLAINTEXT_PORTS_MAX} ports"));
    }
    Ok(ports)
}

/// Returns a message about the annotations of a pod that have no effect, if there are any.
#[must_use]
pub fn ignored(pod: &Pod) -> Option<String> {
    let invalid = [plaintext_ports(pod).err(), envoy::service_port(pod).err(), envoy::upstreams(pod).err()];
    let mut messages: Vec<String> = invalid.into_iter().flatten().collect();
    for (name, value) in pod.annotations() {
        let name = name.as_str();
        let is_for_envoy = name == UPSTREAMS || RESOURCES.iter().any(|(annotation, ..)| *annotation == name);
        let cause = if is_for_envoy || REQUESTS.contains(&(name, value)) {
            (!runs_envoy(pod)).then_some("the pod was created without Envoy")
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
        assert_eq!(plaintext_ports(&pod(PLAINTEXT_PORTS, "metrics, 8443")), Ok(vec![9090, 8443]));
    }

    #[test]
    fn annotations_without_an_effect_are_named() {
        for (name, value) in [
            ("consul.hashicorp.com/transparent-proxy", "true"),
            ("consul.hashicorp.com/connect-inject", "no"),
            ("consul.hashicorp.com/sidecar-proxy-cpu-limit", "1"),
            ("concord.dev/proxy", "envoy"),
            (PLAINTEXT_PORTS, "80-90"),
            (SERVICE_PORT, "grpc"),
        ] {
            assert!(ignored(&pod(name, value)).is_some_and(|message| message.contains(name)), "{name}");
        }
        for (name, value) in [(SERVICE_PORT, "metrics"), (SERVICE_NAMES[1], "web"), ("example.com/a", "b")] {
            assert_eq!(ignored(&pod(name, value)), None, "{name}");
        }
    }
}
