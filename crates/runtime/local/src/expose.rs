//! Checks through proxies (`Proxy.Expose.Checks`). If a service only accepts connections from its
//! proxy, the proxy exposes the paths of its checks on separate ports, and the agent runs the
//! checks through them. This is supported for HTTP and gRPC checks. The configuration of the proxy
//! is generated elsewhere.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use model::{CheckId, HealthCheck, NodeService, ServiceId, ServiceName};

use super::probe::{Action, GrpcProbe, HttpProbe, Probe};
use super::registry::Registry;

/// Default address of proxies.
const ADDRESS_DEFAULT: &str = "127.0.0.1";

/// Proxies that expose checks.
#[derive(Debug, Default)]
pub struct Exposed {
    /// Proxy and its address, by the ID and name of the instance behind it. Only the name was
    /// authorized if the proxy was registered first.
    proxies: BTreeMap<(ServiceId, ServiceName), (ServiceId, String)>,
}

impl Exposed {
    /// Updates the state for a registered service, which may be a proxy that exposes checks or no
    /// longer does.
    pub fn put(&mut self, service: &NodeService) {
        self.remove(&service.id);
        let behind = service.proxy.destination_service_id.as_str();
        if service.proxy.expose.checks && !behind.is_empty() {
            let address =
                if service.address.is_empty() { ADDRESS_DEFAULT } else { &service.address };
            let name = service.mesh_destination().unwrap_or_default();
            self.proxies.insert((behind.into(), name), (service.id.clone(), address.to_owned()));
        }
    }

    /// Updates the state for a removed service.
    pub fn remove(&mut self, id: &ServiceId) {
        self.proxies.retain(|_, (proxy, _)| proxy != id);
    }

    /// Returns the address of the proxy that exposes the checks of a check's service.
    pub fn address_for(&self, check: &HealthCheck) -> Option<&str> {
        let service = (check.service_id.clone(), check.service_name.clone());
        self.proxies.get(&service).map(|(_, address)| address.as_str())
    }
}

impl Registry {
    /// Updates the exposed port of an HTTP or gRPC check. Returns the address to which the check is
    /// redirected, and whether the port has changed. A check has no such address if no proxy
    /// exposes it, or all ports are in use.
    pub(crate) fn expose(
        &mut self,
        id: &CheckId,
        range: &RangeInclusive<u16>,
    ) -> (Option<(String, u16)>, bool) {
        let address = self.checks.get(id).and_then(|it| self.exposed.address_for(&it.check));
        let address = address.map(str::to_owned);
        let target = address.and_then(|address| Some((address, self.exposed_port(id, range)?)));
        let is_changed = self.set_exposed_port(id, target.as_ref().map_or(0, |(_, port)| *port));
        (target, is_changed)
    }

    /// Gives a check its exposed port before its first run, so that the proxy keeps its listener
    /// when the check is registered again.
    pub(crate) fn expose_if_routable(&mut self, id: &CheckId, range: &RangeInclusive<u16>) {
        let entry = self.checks.get(id).filter(|it| self.exposed.address_for(&it.check).is_some());
        let probe = entry.and_then(|it| it.spec.as_ref()?.probe().ok());
        if matches!(probe, Some(Probe::Repeated(Action::Http(_) | Action::Grpc(_), _))) {
            self.expose(id, range);
        }
    }

    /// Like [`Self::expose_if_routable`], for all checks of a service.
    pub(crate) fn expose_checks_of(&mut self, service: &ServiceId, range: &RangeInclusive<u16>) {
        if !service.is_empty() && !self.exposed.proxies.is_empty() {
            self.checks_of(service).iter().for_each(|id| self.expose_if_routable(id, range));
        }
    }
}

/// Returns the action with another address, or `None` if it cannot be run through a proxy.
#[must_use]
pub fn rerouted(action: &Action, address: &str, port: u16) -> Option<Action> {
    let host = if address.contains(':') {
        format!("[{address}]:{port}")
    } else {
        format!("{address}:{port}")
    };
    match action {
        Action::Http(probe) => {
            let (scheme, rest) = probe.url.split_once("://")?;
            let path = rest.find(['/', '?', '#']).map_or("", |at| &rest[at..]);
            Some(Action::Http(HttpProbe {
                url: format!("{scheme}://{host}{path}"),
                ..probe.clone()
            }))
        }
        Action::Grpc(probe) => {
            let service = probe.target.find('/').map_or("", |at| &probe.target[at..]);
            Some(Action::Grpc(GrpcProbe { target: format!("{host}{service}"), ..probe.clone() }))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn proxy(id: &str, behind: &str, exposes: bool) -> NodeService {
        NodeService {
            id: id.into(),
            address: "10.0.0.9".to_owned(),
            kind: model::ServiceKind::ConnectProxy.into(),
            proxy: serde_json::from_value(json!({"DestinationServiceName": behind, "DestinationServiceID": behind, "Expose": {"Checks": exposes}})).unwrap() ,
            ..NodeService::default()
        }
    }

    #[test]
    fn a_proxy_exposes_the_checks_of_its_own_service_only() {
        let mut exposed = Exposed::default();
        let check = |id: &str, name: &str| HealthCheck {
            service_id: id.into(),
            service_name: name.into(),
            ..HealthCheck::default()
        };
        assert_eq!(exposed.address_for(&check("web", "web")), None);
        exposed.put(&proxy("p", "web", true));
        assert_eq!(exposed.address_for(&check("web", "web")), Some("10.0.0.9"));
        assert_eq!(exposed.address_for(&check("db", "db")), None);
        assert_eq!(exposed.address_for(&check("web", "db")), None, "it is another service");
        exposed.put(&proxy("p", "web", false));
        assert_eq!(exposed.address_for(&check("web", "web")), None);
    }

    #[test]
    fn only_the_address_of_a_target_changes() {
        let http =
            |url: &str| Action::Http(HttpProbe { url: url.to_owned(), ..HttpProbe::default() });
        for (before, after) in [
            ("http://127.0.0.1:80/x?y=1", "http://10.0.0.9:21500/x?y=1"),
            ("https://web", "https://10.0.0.9:21500"),
            ("http://[::1]:80?x", "http://10.0.0.9:21500?x"),
        ] {
            assert_eq!(rerouted(&http(before), "10.0.0.9", 21_500), Some(http(after)), "{before}");
        }
        assert_eq!(rerouted(&http("http://a/"), "fd00::1", 1), Some(http("http://[fd00::1]:1/")));
        let grpc = |target: &str| Action::Grpc(GrpcProbe { target: target.to_owned(), tls: None });
        assert_eq!(rerouted(&grpc("127.0.0.1:9/svc"), "10.0.0.9", 1), Some(grpc("10.0.0.9:1/svc")));
        assert_eq!(rerouted(&grpc("127.0.0.1:9"), "10.0.0.9", 1), Some(grpc("10.0.0.9:1")));
        assert_eq!(rerouted(&Action::Udp("127.0.0.1:9".to_owned()), "10.0.0.9", 1), None);
    }
}
