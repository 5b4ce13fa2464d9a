//! Checks through proxies (`Proxy.Expose.Checks`). If a service only accepts connections from its
//! proxy, the proxy exposes the paths of its checks on separate ports, and the agent runs the
//! checks through them. This is supported for HTTP and gRPC checks. The configuration of the proxy
//! is generated elsewhere.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use model::{CheckId, NodeService, ServiceId, ServiceName};

use super::probe::{Action, GrpcProbe, HttpProbe};

/// Default address of proxies.
const ADDRESS_DEFAULT: &str = "127.0.0.1";

/// Proxies that expose checks, and the assigned ports.
#[derive(Debug, Default)]
pub struct Exposed {
    /// Proxy and its address, by the ID and name of the instance behind it. Only the name was
    /// authorized if the proxy was registered first.
    proxies: BTreeMap<(ServiceId, ServiceName), (ServiceId, String)>,
    ports: BTreeMap<CheckId, u16>,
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

    /// Updates the state for a removed check.
    pub fn remove_check(&mut self, id: &CheckId) {
        self.ports.remove(id);
    }

    /// Returns the address to which a check of a service is redirected. Each check gets the lowest
    /// free port on first use. Returns `None` if no proxy exposes the check, or all ports are in
    /// use.
    pub fn route(
        &mut self,
        service: &(ServiceId, ServiceName),
        check: &CheckId,
        ports: &RangeInclusive<u16>,
    ) -> Option<(&str, u16)> {
        let Some((_, address)) = self.proxies.get(service) else {
            self.ports.remove(check);
            return None;
        };
        let port = match self.ports.get(check) {
            Some(port) => *port,
            None => {
                let free =
                    ports.clone().find(|port| !self.ports.values().any(|taken| taken == port))?;
                self.ports.insert(check.clone(), free);
                free
            }
        };
        Some((address, port))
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
    fn checks_behind_a_proxy_get_ports_while_it_exposes_them() {
        let mut exposed = Exposed::default();
        let ports = 21_500..=21_501;
        let web = ("web".into(), "web".into());
        assert_eq!(exposed.route(&web, &"a".into(), &ports), None);
        exposed.put(&proxy("p", "web", true));
        assert_eq!(exposed.route(&web, &"a".into(), &ports), Some(("10.0.0.9", 21_500)));
        assert_eq!(exposed.route(&web, &"b".into(), &ports), Some(("10.0.0.9", 21_501)));
        assert_eq!(
            exposed.route(&web, &"a".into(), &ports),
            Some(("10.0.0.9", 21_500)),
            "it keeps its port"
        );
        assert_eq!(exposed.route(&web, &"c".into(), &ports), None, "no port is left");
        assert_eq!(exposed.route(&("db".into(), "db".into()), &"d".into(), &ports), None);
        assert_eq!(
            exposed.route(&("web".into(), "db".into()), &"a".into(), &ports),
            None,
            "it is another service"
        );
        exposed.remove_check(&"a".into());
        assert_eq!(exposed.route(&web, &"c".into(), &ports), Some(("10.0.0.9", 21_500)));
        exposed.put(&proxy("p", "web", false));
        assert_eq!(exposed.route(&web, &"c".into(), &ports), None);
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
