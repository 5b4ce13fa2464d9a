//! Services and EndpointSlices as instances in the catalog.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt;
use model::TextMap;
use operator_api::MANAGER;
use operator_api::catalog_sync::{Choice, ToConsul};

use crate::{Instance, Instances, OWNER};

/// Supported prefixes of annotations; the second one comes from consul-k8s.
const ANNOTATIONS: [&str; 2] = ["concord.dev/service-", "consul.hashicorp.com/service-"];
/// Maximum length of a service name in DNS.
const NAME_MAX: usize = 63;

/// All Services and EndpointSlices. It is only created from complete lists, so that nothing is
/// removed because of missing data.
pub struct FullList {
    /// The Services.
    pub services: Vec<std::sync::Arc<Service>>,
    /// The EndpointSlices.
    pub slices: Vec<std::sync::Arc<EndpointSlice>>,
}

/// Returns the instances that the catalog should have. `home` is the namespace of the resource,
/// `owner` its owner mark.
pub fn desired(list: &FullList, options: &ToConsul, home: &str, owner: &str) -> Instances {
    let mut instances = Instances::new();
    if !options.enabled {
        return instances;
    }
    let mut slices: BTreeMap<(String, &str), Vec<&EndpointSlice>> = BTreeMap::new();
    for slice in &list.slices {
        if let Some(service) = slice.labels().get("kubernetes.io/service-name") {
            slices.entry((slice.namespace().unwrap_or_default(), service)).or_default().push(slice);
        }
    }
    for service in list.services.iter().filter(|service| is_chosen(service, options, home)) {
        let (namespace, own) = (service.namespace().unwrap_or_default(), service.name_any());
        let Some(port_name) = port_name(service) else { continue };
        let name = annotation(service, "name").unwrap_or_else(|| {
            if options.namespace_suffix { format!("{own}-{namespace}") } else { own.clone() }
        });
        if name.len() > NAME_MAX {
            continue;
        }
        let mut tags = options.tags.clone();
        let more = annotation(service, "tags").unwrap_or_default();
        tags.extend(
            more.split(',').map(str::trim).filter(|tag| !tag.is_empty()).map(str::to_owned),
        );
        let meta =
            [(OWNER, owner), ("external-source", "kubernetes"), ("external-k8s-ns", &namespace)];
        let meta: TextMap =
            meta.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        for slice in slices.get(&(namespace.clone(), own.as_str())).into_iter().flatten() {
            for (address, port, ready) in endpoints(slice, &port_name) {
                let instance = Instance {
                    name: name.clone(),
                    address,
                    port,
                    tags: tags.clone(),
                    meta: meta.clone(),
                    ready,
                    proxy_for: None,
                };
                let id = format!("{namespace}/{own}/{}:{port}", instance.address);
                // An endpoint that moves between slices can be in both.
                let known = instances.entry(id).or_insert_with(|| instance.clone());
                known.ready |= instance.ready;
            }
        }
    }
    instances
}

fn is_chosen(service: &Service, options: &ToConsul, home: &str) -> bool {
    let namespace = service.namespace().unwrap_or_default();
    let is_in = |list: &[String]| list.iter().any(|it| *it == namespace || it == "*");
    let is_selected =
        if options.namespaces.is_empty() { namespace == home } else { is_in(&options.namespaces) };
    let in_scope = is_selected && !is_in(&options.excluded_namespaces);
    // Skips the clusters' own Services and those created from Consul.
    let is_ours = service
        .labels()
        .get("app.kubernetes.io/managed-by")
        .is_some_and(|manager| manager == MANAGER);
    let is_system = namespace == "default" && service.name_any() == "kubernetes";
    let is_requested = match (options.services, annotation(service, "sync").as_deref()) {
        (Choice::All, printed) => printed != Some("false"),
        (Choice::Annotated, printed) => printed == Some("true"),
    };
    in_scope
        && !is_ours
        && !is_system
        && is_requested
        && service.metadata.deletion_timestamp.is_none()
}

fn annotation(service: &Service, what: &str) -> Option<String> {
    let text =
        ANNOTATIONS.iter().find_map(|start| service.annotations().get(&format!("{start}{what}")));
    text.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty())
}

/// Returns the name of the port to register: the one in the annotation, by name or number, or else
/// the first.
fn port_name(service: &Service) -> Option<String> {
    let ports = service.spec.as_ref()?.ports.as_ref()?;
    let port = match annotation(service, "port") {
        Some(asked) => ports
            .iter()
            .find(|port| port.name.as_ref() == Some(&asked) || port.port.to_string() == asked)?,
        None => ports.first()?,
    };
    Some(port.name.clone().unwrap_or_default())
}

fn endpoints<'a>(
    slice: &'a EndpointSlice,
    port_name: &'a str,
) -> impl Iterator<Item = (String, i64, bool)> + 'a {
    let ports = slice.ports.iter().flatten();
    let port = ports
        .filter(|port| port.name.as_deref().unwrap_or_default() == port_name)
        .find_map(|port| port.port);
    port.into_iter().flat_map(move |port| {
        slice.endpoints.iter().flat_map(move |endpoint| {
            let conditions = endpoint.conditions.clone().unwrap_or_default();
            // The API defines that an unknown state counts as ready.
            let ready = conditions.ready.unwrap_or(true);
            endpoint.addresses.first().map(|address| (address.clone(), i64::from(port), ready))
        })
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;
    use crate::{plan, present, registration};

    fn service(name: &str, more: &Value) -> Arc<Service> {
        let mut object = json!({
            "metadata": {"name": name, "namespace": "prod"},
            "spec": {"ports": [{"name": "http", "port": 80}, {"name": "admin", "port": 81}]},
        });
        for (key, value) in more.as_object().into_iter().flatten() {
            object["metadata"][key] = value.clone();
        }
        Arc::new(serde_json::from_value(object).expect("a Service"))
    }

    fn slice(service: &str, endpoints: &Value) -> Arc<EndpointSlice> {
        let object = json!({
            "metadata": {"name": "s", "namespace": "prod", "labels": {"kubernetes.io/service-name": service}},
            "addressType": "IPv4",
            "endpoints": endpoints,
            "ports": [{"name": "http", "port": 8080}, {"name": "admin", "port": 9090}],
        });
        Arc::new(serde_json::from_value(object).expect("an EndpointSlice"))
    }

    fn on() -> ToConsul {
        ToConsul { enabled: true, ..ToConsul::default() }
    }

    #[test]
    fn endpoints_become_instances() {
        let endpoints = json!([{"addresses": ["10.0.0.1"]}, {"addresses": ["10.0.0.2"], "conditions": {"ready": false}}]);
        let annotations = json!({"annotations": {
            "concord.dev/service-name": "shop",
            "consul.hashicorp.com/service-port": "admin",
            "concord.dev/service-tags": "a, b",
        }});
        let list = FullList {
            services: vec![service("web", &json!({})), service("other", &annotations)],
            slices: vec![
                slice("web", &endpoints),
                slice("other", &json!([{"addresses": ["10.0.0.3"]}])),
            ],
        };
        let found = desired(&list, &on(), "prod", "o");
        let ids: Vec<&String> = found.keys().collect();
        assert_eq!(
            ids,
            ["prod/other/10.0.0.3:9090", "prod/web/10.0.0.1:8080", "prod/web/10.0.0.2:8080"]
        );
        assert_eq!((&*found[ids[0]].name, found[ids[0]].tags.len()), ("shop", 2));
        assert!(found[ids[1]].ready && !found[ids[2]].ready);
        assert!(desired(&list, &on(), "elsewhere", "o").is_empty());
        let suffixed =
            ToConsul { namespace_suffix: true, namespaces: vec!["*".to_owned()], ..on() };
        assert_eq!(desired(&list, &suffixed, "elsewhere", "o")[ids[1]].name, "web-prod");
        for (excluded, count) in [("prod", 0), ("*", 0), ("other", 3)] {
            let options =
                ToConsul { excluded_namespaces: vec![excluded.to_owned()], ..suffixed.clone() };
            assert_eq!(desired(&list, &options, "prod", "o").len(), count, "{excluded}");
        }
    }

    #[test]
    fn services_are_chosen() {
        let annotated = |value: &str| json!({"annotations": {"concord.dev/service-sync": value}});
        let ours = json!({"labels": {"app.kubernetes.io/managed-by": MANAGER}});
        let list = FullList {
            services: vec![
                service("yes", &annotated("true")),
                service("no", &annotated("false")),
                service("plain", &json!({})),
                service("ours", &ours),
            ],
            slices: ["yes", "no", "plain", "ours"]
                .map(|it| slice(it, &json!([{"addresses": ["10.0.0.1"]}])))
                .to_vec(),
        };
        let names = |options: &ToConsul| -> Vec<String> {
            desired(&list, options, "prod", "o")
                .into_values()
                .map(|instance| instance.name)
                .collect()
        };
        assert_eq!(names(&on()), ["plain", "yes"]);
        assert_eq!(names(&ToConsul { services: Choice::Annotated, ..on() }), ["yes"]);
    }

    #[test]
    fn registrations_survive_a_restart() {
        let list = FullList {
            services: vec![service("web", &json!({}))],
            slices: vec![slice(
                "web",
                &json!([{"addresses": ["10.0.0.1"], "conditions": {"ready": false}}]),
            )],
        };
        let desired = desired(&list, &on(), "prod", "o");
        let (id, instance) = desired.first_key_value().expect("an instance");
        let sent = registration("node", id, instance);
        let (service, check) = (sent.service.expect("a service"), sent.check.expect("a check"));
        let (ours, others) = present(&[&service], std::slice::from_ref(&check), "o");
        assert!(plan(&desired, &ours, &others).is_empty());
        assert_eq!(
            present(&[&service], &[check], "another").1.len(),
            1,
            "an instance of another owner"
        );
        let (ours, others) = present(&[&service], &[], "o");
        assert_eq!(plan(&desired, &ours, &others).len(), 1, "its check was removed");
    }
}
