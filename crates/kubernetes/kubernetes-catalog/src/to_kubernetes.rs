//! Conversion of Consul services to Services and EndpointSlices. Pure functions.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use model::{CheckServiceNode, Status};
use operator_api::catalog_sync::ToKubernetes;
use operator_api::names::MANAGER;
use operator_api::objects::{labels, metadata, some};

/// Label of the created objects with the name of the ConsulCatalogSync.
pub const SYNC: &str = "concord.dev/catalog-sync";
/// Name of the Consul servers' own service, which every complete catalog contains.
pub const SERVERS: &str = model::reserved::SERVERS;
/// Name of the port.
const PORT: &str = "main";
/// Maximum number of endpoints per slice; the API allows 1000.
const ENDPOINTS_MAX: usize = 500;
/// Maximum length of a Service name.
const NAME_MAX: usize = 63;

/// Returns the names of the services to read, from those in the catalog.
pub fn chosen<'a>(listed: impl Iterator<Item = &'a String>, options: &ToKubernetes) -> Vec<String> {
    let is_chosen = |name: &&String| {
        options.enabled
            && *name != SERVERS
            && (options.services.is_empty() || options.services.contains(name))
    };
    listed.filter(is_chosen).cloned().collect()
}

/// Objects created for a service.
#[derive(Clone, Debug, PartialEq)]
pub struct ServiceObjects {
    /// The Service.
    pub service: Service,
    /// Its EndpointSlices.
    pub slices: Vec<EndpointSlice>,
}

/// Reason why a service of Consul gets no Service.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SkipReason {
    /// Kubernetes refuses this name.
    #[error("{0:?} cannot be the name of a Service")]
    InvalidName(String),
    /// No instance can be an endpoint.
    #[error("no instance has both an IP address and a port")]
    NoEndpoint,
}

/// Returns whether an instance originates from Kubernetes, so that it must not be copied back.
#[must_use]
pub fn is_from_kubernetes(row: &CheckServiceNode) -> bool {
    let source = row.service.meta.as_ref().and_then(|meta| meta.get("external-source"));
    source.is_some_and(|it| it == "kubernetes")
}

/// Returns the objects for a service; `Ok(None)` if the service originates from Kubernetes.
///
/// # Errors
/// Returns the reason why the service is skipped.
pub fn objects(
    name: &str,
    instances: &[CheckServiceNode],
    options: &ToKubernetes,
    sync: &str,
) -> Result<Option<ServiceObjects>, SkipReason> {
    let rows: Vec<&CheckServiceNode> =
        instances.iter().filter(|row| !is_from_kubernetes(row)).collect();
    if rows.is_empty() || rows.iter().any(|row| !row.service.kind.is_empty()) {
        return Ok(None);
    }
    let own = format!("{}{}", options.prefix, name.to_lowercase());
    if !is_label(&own) {
        return Err(SkipReason::InvalidName(own));
    }
    let mut groups: BTreeMap<(bool, u16), Vec<(IpAddr, bool)>> = BTreeMap::new();
    for row in rows {
        let address =
            if row.service.address.is_empty() { &row.node.address } else { &row.service.address };
        // EndpointSlices for proxies cannot contain host names, and a Service requires a port.
        // The API server refuses most local addresses, and IPv4 addresses in the form of IPv6.
        if let Ok(address) = address.parse::<IpAddr>().map(|it| it.to_canonical())
            && !model::valid::is_local_address(address)
            && let Ok(port @ 1..) = u16::try_from(row.service.port)
        {
            let healthy =
                row.checks.iter().all(|check| check.status.as_str() != Status::Critical.as_str());
            groups.entry((address.is_ipv6(), port)).or_default().push((address, healthy));
        }
    }
    let Some(port) = groups.keys().map(|(_, port)| *port).min() else {
        return Err(SkipReason::NoEndpoint);
    };
    let owner = [("app.kubernetes.io/managed-by", MANAGER), (SYNC, sync)];
    let of_slices = [
        ("kubernetes.io/service-name", &*own),
        ("endpointslice.kubernetes.io/managed-by", MANAGER),
    ];
    let mut slices = Vec::new();
    for ((is_v6, port), mut endpoints) in groups {
        endpoints.sort_unstable();
        endpoints.dedup_by_key(|(address, _)| *address);
        for (number, part) in endpoints.chunks(ENDPOINTS_MAX).enumerate() {
            let family = if is_v6 { "IPv6" } else { "IPv4" };
            let name = format!("{own}-{}-{port}-{number}", family.to_lowercase());
            slices.push(EndpointSlice {
                metadata: metadata(name, labels(&[owner, of_slices].concat())),
                address_type: family.into(),
                ports: Some(vec![EndpointPort {
                    name: some(PORT),
                    port: some(port),
                    protocol: some("TCP"),
                    app_protocol: None,
                }]),
                endpoints: part.iter().map(endpoint).collect(),
            });
        }
    }
    let port = ServicePort {
        name: some(PORT),
        port: port.into(),
        protocol: some("TCP"),
        ..Default::default()
    };
    let service = Service {
        metadata: metadata(&own, labels(&owner)),
        spec: Some(ServiceSpec { ports: Some(vec![port]), ..Default::default() }),
        status: None,
    };
    Ok(Some(ServiceObjects { service, slices }))
}

fn endpoint((address, is_ready): &(IpAddr, bool)) -> Endpoint {
    Endpoint {
        addresses: vec![address.to_string()],
        conditions: Some(EndpointConditions { ready: Some(*is_ready), ..Default::default() }),
        ..Default::default()
    }
}

/// Reports whether Kubernetes accepts the name for a Service.
fn is_label(name: &str) -> bool {
    let is_inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    name.len() <= NAME_MAX
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && !name.ends_with('-')
        && name.bytes().all(is_inner)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn row(address: &str, port: i64, status: &str, source: &str) -> CheckServiceNode {
        serde_json::from_value(json!({
            "Node": {"Node": "n", "Address": "10.9.9.9"},
            "Service": {"Service": "db", "Address": address, "Port": port, "Meta": {"external-source": source}},
            "Checks": [{"Status": status}],
        }))
        .expect("a row")
    }

    fn objects_for(
        name: &str,
        rows: &[CheckServiceNode],
    ) -> Result<Option<ServiceObjects>, SkipReason> {
        objects(name, rows, &ToKubernetes { enabled: true, ..ToKubernetes::default() }, "sync")
    }

    #[test]
    fn instances_become_slices_by_port_and_family() {
        let rows = [
            row("10.0.0.1", 5432, "passing", ""),
            row("10.0.0.2", 5432, "critical", ""),
            row("", 5433, "warning", ""),
            row("fd00::1", 5432, "passing", ""),
            row("::ffff:10.9.9.10", 5433, "passing", ""),
            row("127.0.0.1", 1, "passing", ""),
        ];
        let ServiceObjects { service, slices } =
            objects_for("db", &rows).expect("fine").expect("objects");
        assert_eq!(service.spec.and_then(|spec| spec.ports).expect("ports")[0].port, 5432);
        assert_eq!(slices.len(), 3);
        let slices = json!(slices);
        assert_eq!(slices[0]["endpoints"][1]["conditions"]["ready"], false);
        assert_eq!(slices[1]["endpoints"][0]["addresses"][0], "10.9.9.9");
    }

    #[test]
    fn services_from_kubernetes_are_not_synchronized_back() {
        assert_eq!(objects_for("web", &[row("10.0.0.1", 80, "passing", "kubernetes")]), Ok(None));
    }

    #[test]
    fn names_that_kubernetes_refuses_are_reported() {
        let rows = [row("10.0.0.1", 80, "passing", "")];
        for name in ["_x", "a.b", "a_b", "1a", "a-", &"a".repeat(64)] {
            assert!(objects_for(name, &rows).is_err(), "{name}");
        }
        let own = objects_for("Web", &rows).expect("fine").expect("objects").service;
        assert_eq!(own.metadata.name.as_deref(), Some("web"));
        assert!(objects_for("db", &[row("db.example", 80, "passing", "")]).is_err());
    }

    #[test]
    fn services_are_chosen_by_name() {
        let listed = ["consul", "db", "web"].map(str::to_owned);
        let all = ToKubernetes { enabled: true, ..ToKubernetes::default() };
        assert_eq!(chosen(listed.iter(), &all), ["db", "web"]);
        assert_eq!(
            chosen(listed.iter(), &ToKubernetes { services: vec!["db".to_owned()], ..all }),
            ["db"]
        );
        assert!(chosen(listed.iter(), &ToKubernetes::default()).is_empty());
    }
}
