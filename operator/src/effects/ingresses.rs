//! Ingresses whose controllers call single pods, as most do by default. These calls are not routed.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::networking::v1::Ingress;
use kube::ResourceExt as _;
use kube::runtime::watcher::Config;
use model::TextMap;

use crate::kubernetes::projection::{NoList, Projection};
use crate::resources::ResourceContext;

/// Annotations of an Ingress or Service, without their prefixes, with which controllers call the
/// cluster IP: of ingress-nginx, Kong and HAProxy Ingress, of Traefik, and of F5's NGINX.
const CLUSTER_IP: [&str; 3] = ["service-upstream", "service.nativelb", "use-cluster-ip"];

/// Watch of the backends of all Ingresses.
pub(super) struct Ingresses(Projection<BTreeSet<String>>);

impl Ingresses {
    pub(super) fn watch(resources: &ResourceContext) -> Self {
        Self(Projection::start(resources.watched(), Config::default(), backends, || ()))
    }

    /// Returns the name of such an Ingress by the namespace and the name of its Service.
    pub(super) async fn direct(
        &self,
        resources: &ResourceContext,
    ) -> Result<BTreeMap<(String, String), String>, NoList> {
        let (ingresses, services) = (self.0.values().await?, resources.caches.services());
        services.ready().await?;
        let mut found = BTreeMap::new();
        for ((namespace, ingress), backends) in ingresses.iter() {
            let is_direct = |name: &&String| {
                services
                    .get(namespace, name)
                    .is_some_and(|it| !asks_for_cluster_ip(it.annotations()))
            };
            found.extend(
                backends
                    .iter()
                    .filter(is_direct)
                    .map(|name| ((namespace.clone(), name.clone()), ingress.clone())),
            );
        }
        Ok(found)
    }
}

fn asks_for_cluster_ip(annotations: &TextMap) -> bool {
    annotations.iter().any(|(key, value)| {
        value.eq_ignore_ascii_case("true")
            && key.split_once('/').is_some_and(|(_, name)| CLUSTER_IP.contains(&name))
    })
}

fn backends(ingress: &Ingress) -> BTreeSet<String> {
    let Some(spec) = ingress.spec.as_ref().filter(|_| !asks_for_cluster_ip(ingress.annotations()))
    else {
        return BTreeSet::new();
    };
    let paths =
        spec.rules.iter().flatten().filter_map(|rule| rule.http.as_ref()).flat_map(|it| &it.paths);
    let backends = paths.map(|path| &path.backend).chain(&spec.default_backend);
    backends.filter_map(|it| Some(it.service.as_ref()?.name.clone())).collect()
}
