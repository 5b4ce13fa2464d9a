//! Sidecar proxies that are defined within a service registration.

use model::{NodeService, ProxySettings, ServiceId, ServiceKind, Token};

use super::agent::LocalAgent;
use super::limits::SIDECAR_CHECK_INTERVAL;
use super::load::service_id;
use super::spec::{CheckSpec, Nanos, ServiceSpec};

/// Suffix of the ID and name of sidecar services.
const SUFFIX: &str = "-sidecar-proxy";
/// Name of the default check of a sidecar's port.
const LISTENING: &str = "Connect Sidecar Listening";
/// Default address of a service.
const LOCAL_ADDRESS: &str = "127.0.0.1";

/// Returns the ID of a service's sidecar.
#[must_use]
pub fn sidecar_id(service: &ServiceId) -> ServiceId {
    ServiceId::from(format!("{service}{SUFFIX}"))
}

/// Returns the ID of a sidecar's service.
pub(crate) fn parent_id(sidecar: &ServiceId) -> Option<ServiceId> {
    sidecar.strip_suffix(SUFFIX).map(ServiceId::from)
}

/// Returns the errors in a sidecar definition.
#[must_use]
pub fn problems(spec: &ServiceSpec) -> Vec<String> {
    let mut problems = Vec::new();
    if let Some(sidecar) = spec.sidecar() {
        if !sidecar.id.is_empty() {
            problems.push(
                "A SidecarService cannot specify an ID as this is managed by the agent".to_owned(),
            );
        }
        if sidecar.sidecar().is_some() {
            problems.push("A SidecarService cannot have a nested SidecarService".to_owned());
        }
    }
    problems
}

/// Returns the complete definition of a service's sidecar, with defaults derived from the service.
/// If the port is below 1, it must still be assigned.
#[must_use]
pub fn definition(given: &ServiceSpec, service: &NodeService, token: &Token) -> ServiceSpec {
    let mut sidecar = given.clone();
    sidecar.id = sidecar_id(&service.id);
    if sidecar.name.is_empty() {
        sidecar.name = format!("{}{SUFFIX}", service.service).into();
    }
    if sidecar.kind.is_empty() {
        sidecar.kind = ServiceKind::ConnectProxy.into();
    }
    if sidecar.tags.is_empty() {
        sidecar.tags.clone_from(&service.tags);
    }
    if sidecar.meta.is_none() {
        sidecar.meta.clone_from(&service.meta);
    }
    if sidecar.locality.is_none() {
        sidecar.locality.clone_from(&service.locality);
    }
    if sidecar.address.is_empty() {
        sidecar.address.clone_from(&service.address);
    }
    if sidecar.token == Token::default() {
        sidecar.token = token.clone();
    }
    sidecar.connect = None;
    complete_proxy(sidecar.proxy.get_or_insert_default(), service);
    sidecar
}

/// Points a proxy at its service, where its settings do not say otherwise.
fn complete_proxy(proxy: &mut ProxySettings, service: &NodeService) {
    for (field, default) in [
        (&mut proxy.destination_service_name, &*service.service),
        (&mut proxy.destination_service_id, &*service.id),
        (&mut proxy.local_service_address, LOCAL_ADDRESS),
    ] {
        if field.is_empty() {
            default.clone_into(field);
        }
    }
    if proxy.local_service_port <= 0 {
        proxy.local_service_port = service.port.max(0);
    }
    if proxy.local_service_port == 0 && proxy.local_service_socket_path.is_empty() {
        proxy.local_service_socket_path.clone_from(&service.socket_path);
    }
}

/// Returns whether a sidecar gets the [`default_checks`]. Any check in its definition replaces both.
#[must_use]
pub fn has_default_checks(sidecar: &ServiceSpec) -> bool {
    sidecar.check.is_none() && sidecar.checks.is_empty()
}

/// Returns the default checks of a sidecar: a TCP check of its port, and an alias check of its
/// service.
#[must_use]
pub fn default_checks(sidecar: &ServiceSpec, service: &ServiceId) -> Vec<CheckSpec> {
    // Envoy only listens on the address of its registration, if that has one.
    let address = match (sidecar.address.as_str(), &sidecar.proxy) {
        ("", Some(proxy)) => proxy.local_service_address.as_str(),
        ("", None) => LOCAL_ADDRESS,
        (own, _) => own,
    };
    let address = address.trim_matches(['[', ']']);
    let host = if address.contains(':') { format!("[{address}]") } else { address.to_owned() };
    let listening = CheckSpec {
        name: LISTENING.to_owned(),
        tcp: format!("{host}:{}", sidecar.port),
        interval: Nanos(i64::try_from(SIDECAR_CHECK_INTERVAL.as_nanos()).unwrap_or(i64::MAX)),
        ..CheckSpec::default()
    };
    let aliasing = CheckSpec {
        name: format!("Connect Sidecar Aliasing {service}"),
        alias_service: service.to_string(),
        ..CheckSpec::default()
    };
    vec![listening, aliasing]
}

/// Returns the default check of a sidecar's port for another port; `None` for other checks.
pub(crate) fn moved_check(spec: &CheckSpec, old: i64, new: i64) -> Option<CheckSpec> {
    let host = spec.tcp.strip_suffix(&format!(":{old}")).filter(|_| spec.name == LISTENING)?;
    Some(CheckSpec { tcp: format!("{host}:{new}"), ..spec.clone() })
}

/// Returns the warning for a sidecar whose `checks` do not include an alias check of its service.
#[must_use]
pub fn missing_alias<'a>(
    service: &ServiceId,
    checks: impl IntoIterator<Item = &'a CheckSpec>,
) -> Option<String> {
    checks.into_iter().all(|check| check.alias_service != service.as_str()).then(|| {
        format!(
            "The sidecar of {service} has its own checks, which replace the default alias check. \
             The mesh therefore keeps calling this instance while {service} fails or is in \
             maintenance. Add a check with alias_service = {:?} to the sidecar.",
            service.as_str()
        )
    })
}

impl LocalAgent {
    /// Returns a warning if a service has a sidecar that is registered without an alias check.
    pub(super) fn missing_alias(&self, spec: &ServiceSpec) -> Option<String> {
        let service = spec.sidecar().map(|_| service_id(spec))?;
        let id = sidecar_id(&service);
        self.with_registry(|registry| {
            registry.services().get(&id)?;
            let checks = registry.checks_of(&id);
            let specs = checks.iter().filter_map(|id| registry.checks().get(id)?.spec.as_ref());
            missing_alias(&service, specs)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(id: &str, port: i64) -> NodeService {
        NodeService { id: id.into(), service: id.into(), port, ..NodeService::default() }
    }

    #[test]
    fn missing_settings_are_derived_from_the_service() {
        let parent = NodeService {
            tags: vec!["t".into()],
            address: "10.0.0.1".into(),
            ..service("web", 80)
        };
        let given = ServiceSpec {
            port: 5,
            proxy: Some(serde_json::from_str(r#"{"Config": {"a": 1}}"#).unwrap()),
            ..ServiceSpec::default()
        };
        let created = definition(&given, &parent, &Token::default());
        assert_eq!(
            (&*created.id, &*created.name, &*created.address),
            ("web-sidecar-proxy", "web-sidecar-proxy", "10.0.0.1")
        );
        assert_eq!(created.tags, ["t"]);
        let expected = concat!(
            r#"{"DestinationServiceName":"web","DestinationServiceID":"web","LocalServiceAddress":"127.0.0.1","#,
            r#""LocalServicePort":80,"Config":{"a":1}}"#
        );
        assert_eq!(created.proxy, serde_json::from_str(expected).unwrap());
        let checks = default_checks(&created, &parent.id);
        assert_eq!(
            (checks[0].tcp.as_str(), checks[1].alias_service.as_str()),
            ("10.0.0.1:5", "web")
        );
        for (address, target) in [("", "127.0.0.1:5"), ("::1", "[::1]:5"), ("[::1]", "[::1]:5")] {
            let sidecar = ServiceSpec { address: address.into(), ..created.clone() };
            assert_eq!(default_checks(&sidecar, &parent.id)[0].tcp, target);
        }
    }
}
