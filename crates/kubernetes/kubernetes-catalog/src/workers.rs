//! Distinction between the servers of a service and its workers, which only share its identity.
//!
//! Kubernetes does not make a server declare its port, and omitting a server is worse than listing
//! a worker. So a pod is only a worker if something shows that other pods are the servers.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Pod;

use crate::identity::requested;
use crate::services::FullList;
use crate::teams::qualify;
use crate::{Instance, envoy};

/// Evidence about a pod, apart from the other pods of its service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// It is a worker if its service has a server.
    #[default]
    Unknown,
    Server,
    Worker,
}

/// Pods that the Services of Kubernetes lead to, including headless Services.
pub(crate) struct Selection<'a> {
    /// Lowest TCP port, if any, by the namespace and address of a pod.
    ports: BTreeMap<(&'a str, &'a str), Option<i32>>,
    /// Namespaces and names of the Services with a selector.
    services: BTreeSet<(&'a str, &'a str)>,
}

impl<'a> Selection<'a> {
    pub(crate) fn of(list: &'a FullList) -> Self {
        let mut ports = BTreeMap::<_, Option<i32>>::new();
        for slice in &list.slices {
            let namespace = slice.metadata.namespace.as_deref().unwrap_or_default();
            let all = slice.ports.iter().flatten();
            let tcp = all.filter(|port| port.protocol.as_deref().is_none_or(|it| it == "TCP"));
            let port = tcp.filter_map(|port| port.port).min();
            for address in slice.endpoints.iter().filter_map(|it| it.addresses.first()) {
                let known = ports.entry((namespace, address.as_str())).or_default();
                *known = known.iter().copied().chain(port).min();
            }
        }
        let services = list.services.iter().filter_map(|service| {
            service.spec.as_ref()?.selector.as_ref().filter(|labels| !labels.is_empty())?;
            Some((service.metadata.namespace.as_deref()?, service.metadata.name.as_deref()?))
        });
        Self { ports, services: services.collect() }
    }

    /// Returns an item for each address of a pod that a Service lists.
    fn entries(&self, pod: &'a Pod) -> impl Iterator<Item = Option<i32>> {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let addresses = pod.status.iter().flat_map(|status| {
            status.pod_ip.iter().chain(status.pod_ips.iter().flatten().map(|it| &it.ip))
        });
        addresses.filter_map(move |address| self.ports.get(&(namespace, address.as_str())).copied())
    }

    /// Returns a TCP port at which a Service reaches a pod.
    pub(crate) fn port(&self, pod: &'a Pod) -> Option<i32> {
        self.entries(pod).flatten().min()
    }

    /// Returns whether a Service has the name of a pod's service, and no Service lists the pod.
    fn omits(&self, pod: &'a Pod, service: &str) -> bool {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let short = requested(pod).filter(|name| qualify(namespace, name) == service);
        self.services.contains(&(namespace, &short.unwrap_or(service).to_ascii_lowercase()))
            && self.entries(pod).next().is_none()
    }

    /// Returns whether a pod is known to accept calls.
    fn is_server(&self, pod: &'a Pod, instance: &Instance) -> bool {
        // A Job often has a copy of the container of the servers, with its ports.
        let is_job = pod.metadata.owner_references.iter().flatten().any(|it| it.kind == "Job");
        self.port(pod).is_some()
            || matches!(envoy::service_port(pod), Ok(Some(_)))
            || instance.port != 0 && !is_job && !self.omits(pod, &instance.name)
    }

    /// Returns the role of a pod.
    pub(crate) fn role(&self, pod: &'a Pod, instance: &Instance) -> Role {
        if self.is_server(pod, instance) {
            Role::Server
        } else if self.omits(pod, &instance.name) {
            Role::Worker
        } else {
            Role::Unknown
        }
    }
}
