//! Filter for the labels and annotations in `spec.infrastructure` of a Gateway.
//!
//! Any label can make a Service, a `NetworkPolicy` or a cloud identity select the pods. Annotations
//! with a prefix can inject containers and configure load balancers. So the administrator must
//! allow them.

use operator_api::objects::Labels;

/// Keys that a Gateway can never set, because they configure the mesh or identify its objects.
const RESERVED: [&str; 7] = [
    "concord.dev/*",
    "consul.hashicorp.com/*",
    "gateway.networking.k8s.io/*",
    "app.kubernetes.io/name",
    "app.kubernetes.io/instance",
    "app.kubernetes.io/managed-by",
    "pod-template-hash",
];

/// Metadata that the author of a Gateway adds to its objects.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Infrastructure {
    pub labels: Labels,
    pub annotations: Labels,
    /// Keys that are not allowed.
    pub ignored: Vec<String>,
}

impl Infrastructure {
    pub(crate) fn filter(labels: &Labels, annotations: &Labels, allowed: &[String]) -> Self {
        let is_allowed = |key: &str| {
            allowed.iter().any(|it| matches(it, key)) && !RESERVED.iter().any(|it| matches(it, key))
        };
        let (labels, mut ignored): (Labels, Labels) =
            labels.clone().into_iter().partition(|(key, _)| is_allowed(key));
        let (annotations, others): (Labels, Labels) = annotations
            .clone()
            .into_iter()
            .partition(|(key, _)| !key.contains('/') || is_allowed(key));
        ignored.extend(others);
        Self { labels, annotations, ignored: ignored.into_keys().collect() }
    }
}

fn matches(pattern: &str, key: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == key, |prefix| key.starts_with(prefix))
}
