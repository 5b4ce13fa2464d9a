//! Settings of a proxy, from flags or from its registration.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use model::{ProxySettings, ServiceKind};

use crate::registration::Registration;
use crate::{AccessLogSettings, ProxyError};

/// Address of the public listener unless the registration names one.
const BIND_ADDRESS: &str = "0.0.0.0";
/// Default address of local listeners and services.
const LOCAL_ADDRESS: &str = "127.0.0.1";

/// Everything that a proxy does.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProxyConfig {
    /// Service that it represents.
    pub service: String,
    /// Listener for other proxies, if any.
    pub inbound: Option<Inbound>,
    /// Services that it makes reachable.
    pub upstreams: Vec<Upstream>,
    /// Address on which it is a mesh gateway, `host:port`.
    pub gateway: Option<String>,
    /// Listen address for metrics, as `host:port`.
    pub metrics: Option<String>,
    /// Access log. It does not change while the proxy runs.
    pub access_logs: AccessLogSettings,
    /// `Proxy` of its registration, without central configuration.
    pub registered: Arc<ProxySettings>,
}

/// Listener for connections of other proxies.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Inbound {
    /// Address to listen on, `host:port`.
    pub listen: String,
    /// Address of the local service, `host:port`.
    pub target: String,
}

/// A service that is reachable on a local port.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Upstream {
    /// Kind of the destination.
    pub kind: UpstreamKind,
    /// Name of the service or prepared query.
    pub name: String,
    /// Datacenter; empty for the datacenter of the agent.
    pub datacenter: String,
    /// Address to listen on, `host:port`.
    pub listen: String,
    /// Use of mesh gateways for other datacenters: `local`, `remote` or `none`; empty for the mode
    /// of the service.
    pub mesh_gateway: String,
}

/// Kind of an upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum UpstreamKind {
    /// A service, found through its discovery chain.
    Service,
    /// A prepared query.
    PreparedQuery,
}

/// A listener of the proxy.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Listener {
    /// For other proxies.
    Inbound(Inbound),
    /// For local applications.
    Upstream(Upstream),
    /// For connections between datacenters.
    Gateway(String),
    /// For monitoring systems.
    Metrics(String),
}

impl Listener {
    /// Address to listen on.
    #[must_use]
    pub fn address(&self) -> &str {
        match self {
            Self::Inbound(inbound) => &inbound.listen,
            Self::Upstream(upstream) => &upstream.listen,
            Self::Gateway(address) | Self::Metrics(address) => address,
        }
    }
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Inbound(inbound) => write!(f, "{} => {}", inbound.listen, inbound.target),
            Self::Upstream(upstream) => write!(f, "{} => {}", upstream.listen, upstream.name),
            Self::Gateway(address) => write!(f, "{address} => mesh gateway"),
            Self::Metrics(address) => write!(f, "{address} => metrics"),
        }
    }
}

impl ProxyConfig {
    /// Returns all listeners.
    #[must_use]
    pub fn listeners(&self) -> Vec<Listener> {
        let upstreams = self.upstreams.iter().cloned().map(Listener::Upstream);
        let gateway = self.gateway.iter().cloned().map(Listener::Gateway);
        let metrics = self.metrics.iter().cloned().map(Listener::Metrics);
        self.inbound
            .iter()
            .cloned()
            .map(Listener::Inbound)
            .chain(upstreams)
            .chain(gateway)
            .chain(metrics)
            .collect()
    }

    /// Reads the registration of a proxy, as `/v1/agent/service/:id` returns it.
    ///
    /// # Errors
    /// Fails when it is not a proxy, or has settings that only Envoy supports.
    pub(crate) fn of_registration(registration: Registration) -> Result<Self, ProxyError> {
        let Registration { kind, id, service, address, port, proxy, .. } = registration;
        let is_gateway = kind == ServiceKind::MeshGateway;
        if !is_gateway && kind != ServiceKind::ConnectProxy {
            return Err(ProxyError::UnsupportedKind(id));
        }
        if proxy.mode == model::ProxyMode::Transparent {
            return Err(ProxyError::TransparentMode(id));
        }
        let config = &proxy.config;
        let bind =
            config["bind_address"].as_str().filter(|bind| !bind.is_empty()).unwrap_or(BIND_ADDRESS);
        let port = config["bind_port"].as_i64().unwrap_or(port);
        let metrics = config["envoy_prometheus_bind_addr"].as_str();
        let common = Self {
            metrics: metrics.filter(|address| !address.is_empty()).map(str::to_owned),
            access_logs: AccessLogSettings::read(&proxy.access_logs)
                .map_err(|cause| ProxyError::AccessLogFormat { id, cause })?,
            ..Self::default()
        };
        if is_gateway {
            // Several gateways can run on one host, each on the address that it is registered with.
            let is_own = bind == BIND_ADDRESS && address.parse::<IpAddr>().is_ok();
            let bind = if is_own { &address } else { bind };
            return Ok(Self { service, gateway: Some(join(bind, port)), ..common });
        }
        let inbound = (proxy.local_service_port != 0).then(|| Inbound {
            listen: join(bind, port),
            target: join(&proxy.local_service_address, proxy.local_service_port),
        });
        let upstreams = proxy
            .upstreams
            .iter()
            .map(|it| upstream(it, &proxy.mesh_gateway.mode))
            .collect::<Result<_, _>>()?;
        Ok(Self { service: proxy.destination_service_name, inbound, upstreams, ..common })
    }
}

fn upstream(upstream: &model::Upstream, gateway_default: &str) -> Result<Upstream, ProxyError> {
    let name = upstream.destination_name.clone();
    if !upstream.destination_peer.is_empty() {
        return Err(ProxyError::PeerUpstream(name));
    }
    if !upstream.local_bind_socket_path.is_empty() {
        return Err(ProxyError::SocketUpstream(name));
    }
    let kind = match upstream.destination_type.as_str() {
        "prepared_query" => UpstreamKind::PreparedQuery,
        _ => UpstreamKind::Service,
    };
    let listen = join(&upstream.local_bind_address, upstream.local_bind_port);
    let modes = [upstream.mesh_gateway.mode.as_str(), gateway_default];
    let mesh_gateway =
        modes.into_iter().find(|mode| !mode.is_empty()).unwrap_or_default().to_owned();
    Ok(Upstream { kind, name, datacenter: upstream.datacenter.clone(), listen, mesh_gateway })
}

/// Returns `host:port`; the local host if `host` is empty.
#[must_use]
pub fn join(host: &str, port: i64) -> String {
    match host {
        "" => format!("{LOCAL_ADDRESS}:{port}"),
        host if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{port}"),
        host => format!("{host}:{port}"),
    }
}

#[cfg(test)]
mod tests {
    use model::Json;
    use serde_json::json;

    use super::*;

    fn read(registration: &Json) -> Result<ProxyConfig, ProxyError> {
        ProxyConfig::of_registration(crate::central::decode(registration)?)
    }

    #[test]
    fn a_registration_says_what_a_proxy_does() {
        let registration = json!({
            "Kind": "connect-proxy", "ID": "web-sidecar-proxy", "Service": "web-sidecar-proxy", "Port": 21000,
            "Proxy": {
                "DestinationServiceName": "web", "DestinationServiceID": "web", "LocalServicePort": 80,
                "Upstreams": [
                    {"DestinationType": "service", "DestinationName": "db", "Datacenter": "", "LocalBindPort": 8181},
                    {"DestinationType": "prepared_query", "DestinationName": "q", "LocalBindAddress": "::1", "LocalBindPort": 1},
                ],
            },
        });
        let settings = read(&registration).unwrap();
        let rendered: Vec<String> = settings.listeners().iter().map(ToString::to_string).collect();
        assert_eq!(
            rendered,
            ["0.0.0.0:21000 => 127.0.0.1:80", "127.0.0.1:8181 => db", "[::1]:1 => q"]
        );
        assert_eq!(
            (settings.service.as_str(), settings.upstreams[1].kind),
            ("web", UpstreamKind::PreparedQuery)
        );
    }

    #[test]
    fn a_mesh_gateway_has_one_listener_for_all_services() {
        let config = json!({"envoy_prometheus_bind_addr": "127.0.0.1:9102"});
        let registration = json!({
            "Kind": "mesh-gateway", "ID": "gateway", "Service": "gateway", "Port": 8443, "Proxy": {"Config": config},
        });
        let rendered: Vec<String> =
            read(&registration).unwrap().listeners().iter().map(ToString::to_string).collect();
        assert_eq!(rendered, ["0.0.0.0:8443 => mesh gateway", "127.0.0.1:9102 => metrics"]);
    }

    #[test]
    fn what_only_envoy_can_do_is_refused() {
        let refused = |proxy: Json| {
            read(&json!({"Kind": "connect-proxy", "ID": "p", "Proxy": proxy}))
                .unwrap_err()
                .to_string()
        };
        assert!(refused(json!({"Mode": "transparent"})).contains("use Envoy"));
        let peer = json!({"Upstreams": [{"DestinationName": "db", "DestinationPeer": "west", "LocalBindPort": 1}]});
        assert!(refused(peer).contains("mesh gateway"));
        assert_eq!(
            read(&json!({"ID": "web"})).unwrap_err().to_string(),
            "service \"web\" is neither a sidecar proxy nor a mesh gateway; others need Envoy"
        );
    }
}
