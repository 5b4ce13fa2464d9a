//! Pods that run Envoy as a sidecar container, and their annotations.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use crate::annotation_error::{AnnotationError, Problem};
use crate::teams::Roster;

/// Annotations that request Envoy, with their values. The second one comes from consul-k8s.
pub const REQUESTS: [(&str, &str); 2] =
    [("concord.dev/proxy", "envoy"), ("consul.hashicorp.com/connect-inject", "true")];
/// Label of a namespace whose pods run Envoy unless they have one of these annotations.
pub const NAMESPACE_DEFAULT: (&str, &str) = REQUESTS[0];
/// Annotation of a pod in such a namespace that only uses the node proxy.
pub const NODE_PROXY: (&str, &str) = (REQUESTS[0].0, "node");
/// Annotation of pods in which Envoy runs. The operator adds it together with the containers.
pub const RUNS_ENVOY: (&str, &str) = ("concord.dev/proxy-status", "envoy");
/// Annotation with services that the pod reaches through local ports.
pub const UPSTREAMS: &str = "consul.hashicorp.com/connect-service-upstreams";
/// Annotation with the number or name of the container port that callers in the mesh reach.
pub const SERVICE_PORT: &str = "consul.hashicorp.com/connect-service-port";
/// Annotations with the resources of Envoy, and their fields in a container's `resources`.
pub const RESOURCES: [(&str, &str, &str); 4] = [
    ("consul.hashicorp.com/sidecar-proxy-cpu-request", "requests", "cpu"),
    ("consul.hashicorp.com/sidecar-proxy-cpu-limit", "limits", "cpu"),
    ("consul.hashicorp.com/sidecar-proxy-memory-request", "requests", "memory"),
    ("consul.hashicorp.com/sidecar-proxy-memory-limit", "limits", "memory"),
];
/// Port of Envoy for connections of other proxies.
pub const PORT: u16 = 20_000;
/// Limits of the upstreams of a pod. The servers must accept its registration, and send it to each
/// node proxy.
const UPSTREAMS_MAX: usize = 500;
const UPSTREAMS_BYTES_MAX: usize = 64 << 10;

/// A service that a pod reaches through a local port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Upstream {
    /// `service` or `prepared_query`.
    pub kind: String,
    /// Name of the service or query.
    pub name: String,
    /// Datacenter; empty for the datacenter of the pod.
    pub datacenter: String,
    /// Port on 127.0.0.1.
    pub port: i64,
}

impl Upstream {
    /// Returns the upstream in the format of a proxy's registration.
    pub(crate) fn settings(&self) -> model::Upstream {
        let Self { kind, name, datacenter, port } = self.clone();
        model::Upstream {
            destination_type: kind,
            destination_name: name,
            datacenter,
            local_bind_port: port,
            ..Default::default()
        }
    }

    pub(crate) fn of(upstream: &model::Upstream) -> Self {
        let model::Upstream {
            destination_type, destination_name, datacenter, local_bind_port, ..
        } = upstream.clone();
        Self { kind: destination_type, name: destination_name, datacenter, port: local_bind_port }
    }
}

/// Returns whether Envoy runs in the pod.
#[must_use]
pub fn runs_envoy(pod: &Pod) -> bool {
    pod.annotations().get(RUNS_ENVOY.0).is_some_and(|status| status == RUNS_ENVOY.1)
}

/// Returns the upstreams in the pod's annotation, such as
/// `api:1234, db:5432:dc2, prepared_query:near:9000`.
///
/// # Errors
/// Fails when the annotation is malformed or too large.
pub fn upstreams(pod: &Pod) -> Result<Vec<Upstream>, AnnotationError> {
    let Some(text) = pod.annotations().get(UPSTREAMS) else { return Ok(Vec::new()) };
    let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    if text.len() > UPSTREAMS_BYTES_MAX || entries.clone().count() > UPSTREAMS_MAX {
        let problem =
            Problem::TooManyUpstreams { count: UPSTREAMS_MAX, bytes: UPSTREAMS_BYTES_MAX };
        return Err(AnnotationError { annotation: UPSTREAMS, problem });
    }
    let read = |entry: &str| {
        upstream(entry).ok_or_else(|| AnnotationError {
            annotation: UPSTREAMS,
            problem: Problem::Upstream(entry.to_owned()),
        })
    };
    entries.map(read).collect()
}

/// Replaces the services in the pod's annotation with their names in the catalog.
pub fn resolve_upstreams(pod: &mut Arc<Pod>, roster: &Roster) {
    let Some(text) = pod.annotations().get(UPSTREAMS) else { return };
    let namespace = pod.namespace().unwrap_or_default();
    let resolved = |entry: &str| {
        let name = upstream(entry).filter(|it| it.kind == "service")?.name;
        Some(entry.replacen(&name, &roster.resolve(&namespace, &name).ok()?, 1))
    };
    let entries = text.split(',').map(|entry| resolved(entry).unwrap_or_else(|| entry.to_owned()));
    let text = Vec::from_iter(entries).join(",");
    Arc::make_mut(pod).annotations_mut().insert(UPSTREAMS.to_owned(), text);
}

fn upstream(entry: &str) -> Option<Upstream> {
    let parts: Vec<&str> = entry.split(':').map(str::trim).collect();
    let (kind, name, port, datacenter) = match parts.as_slice() {
        ["prepared_query", name, port] => ("prepared_query", name, port, ""),
        [name, port] => ("service", name, port, ""),
        [name, port, datacenter] if !datacenter.is_empty() => ("service", name, port, *datacenter),
        _ => return None,
    };
    // A dot belongs to the other form of consul-k8s, with partitions and peers: NAME.svc.PEER.peer.
    let (team, short) = name.split_once('/').filter(|_| kind == "service").unwrap_or(("", name));
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
    let is_name = !short.is_empty() && team.chars().chain(short.chars()).all(is_allowed);
    let port = port.parse::<u16>().ok().filter(|port| *port > 0 && is_name)?;
    Some(Upstream {
        kind: kind.to_owned(),
        name: (*name).to_owned(),
        datacenter: datacenter.to_owned(),
        port: port.into(),
    })
}

/// Returns the container port that the pod's annotation names; `None` without the annotation.
///
/// # Errors
/// Fails when the annotation names no port of the pod.
pub fn service_port(pod: &Pod) -> Result<Option<i32>, AnnotationError> {
    pod.annotations().get(SERVICE_PORT).map(|text| port(pod, SERVICE_PORT, text.trim())).transpose()
}

/// Reads the number or name of a port in an annotation.
pub(crate) fn port(
    pod: &Pod,
    annotation: &'static str,
    text: &str,
) -> Result<i32, AnnotationError> {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
    let named =
        ports.find(|port| port.name.as_deref() == Some(text)).map(|port| port.container_port);
    let number = || text.parse::<u16>().ok().filter(|port| *port > 0).map(i32::from);
    named
        .or_else(number)
        .ok_or_else(|| AnnotationError { annotation, problem: Problem::Port(text.to_owned()) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(annotation: &str, value: &str) -> Pod {
        let ports = json!([{"name": "web", "containerPort": 8080}, {"name": "admin", "containerPort": 9000}]);
        let object = json!({
            "metadata": {"annotations": {annotation: value}}, "spec": {"containers": [{"name": "c", "ports": ports}]},
        });
        serde_json::from_value(object).expect("a Pod")
    }

    #[test]
    fn upstreams_have_the_form_of_consul_k8s() {
        let upstream = |kind: &str, name: &str, datacenter: &str, port| {
            let kind = kind.to_owned();
            let name = name.to_owned();
            let datacenter = datacenter.to_owned();
            Upstream { kind, name, datacenter, port }
        };
        assert_eq!(
            upstreams(&pod(UPSTREAMS, "api:1234, db:5432:dc2,prepared_query:near:9000")),
            Ok(vec![
                upstream("service", "api", "", 1234),
                upstream("service", "db", "dc2", 5432),
                upstream("prepared_query", "near", "", 9000)
            ])
        );
        assert_eq!(upstreams(&pod("other", "")), Ok(Vec::new()));
        for wrong in ["api", "api:http", "api:0", "api:1:", ":1", "api.svc:1234", "a:1:b:c"] {
            assert!(
                upstreams(&pod(UPSTREAMS, wrong))
                    .is_err_and(|error| error.to_string().contains(wrong)),
                "{wrong}"
            );
        }
    }

    #[test]
    fn the_port_is_a_number_or_a_name() {
        assert_eq!(service_port(&pod(SERVICE_PORT, "admin")), Ok(Some(9000)));
        assert_eq!(service_port(&pod(SERVICE_PORT, "7000")), Ok(Some(7000)));
        assert_eq!(service_port(&pod("other", "")), Ok(None));
        assert!(service_port(&pod(SERVICE_PORT, "grpc")).is_err());
    }

    #[test]
    fn upstreams_are_limited_in_number_and_size() {
        let read = |count: usize, length: usize| {
            let all = Vec::from_iter((1..=count).map(|it| format!("{it:a<length$}:{it}:dc2")));
            upstreams(&pod(UPSTREAMS, &all.join(", "))).ok().map(|all| all.len())
        };
        assert_eq!([read(500, 63), read(501, 4), read(2, 40_000)], [Some(500), None, None]);
    }
}
