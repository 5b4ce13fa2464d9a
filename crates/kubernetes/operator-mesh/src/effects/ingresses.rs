//! Ingresses whose controllers call single pods, as most do by default. These calls are not routed.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::networking::v1::Ingress;
use kube::ResourceExt as _;
use model::TextMap;
use operator_runtime::ResourceContext;
use operator_runtime::caches::NoList;

/// Annotations of an Ingress or Service, without their prefixes, with which controllers call the
/// cluster IP: of ingress-nginx, Kong and HAProxy Ingress, of Traefik, and of F5's NGINX.
const CLUSTER_IP: [&str; 3] = ["service-upstream", "service.nativelb", "use-cluster-ip"];

/// Returns the name of such an Ingress by the namespace and the name of its Service.
pub(super) async fn direct(
    resources: &ResourceContext,
) -> Result<BTreeMap<(String, String), String>, NoList> {
    let (ingresses, services) = (resources.caches.of::<Ingress>(), resources.caches.services());
    ingresses.ready().await?;
    services.ready().await?;
    let mut found = BTreeMap::new();
    for ingress in ingresses.all() {
        let namespace = ingress.namespace().unwrap_or_default();
        for name in backends(&ingress) {
            let service = services.get(&namespace, &name);
            if service.is_some_and(|it| !asks_for_cluster_ip(it.annotations())) {
                found.insert((namespace.clone(), name), ingress.name_any());
            }
        }
    }
    Ok(found)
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
