//! Ports that a returning proxy already listens on. The names of its listeners contain them, which
//! is the only record if an agent without stored ports has left the cluster for its upgrade.

use local::OpenPorts;
use xds::discovery::DeltaDiscoveryRequest;
use xds::{Kind, Proxy};

use crate::XdsContext;

/// Lets a proxy of this agent keep its ports if the agent has only guessed them. A new proxy gets
/// the guessed ones for good. Returns whether a registration has changed.
pub(crate) async fn keep(
    shared: &XdsContext,
    proxy: &Proxy,
    request: &DeltaDiscoveryRequest,
) -> bool {
    if !request.response_nonce.is_empty() || Kind::of(&request.type_url) != Some(Kind::Listener) {
        return false;
    }
    let mut listeners =
        Vec::from_iter(request.initial_resource_versions.keys().filter_map(|name| {
            Some((name.split_once(':')?.0, name.rsplit_once(':')?.1.parse::<u16>().ok()?))
        }));
    // A path from the registration has its own port.
    let given = &proxy.service.proxy.expose.paths;
    listeners.retain(|(_, port)| given.iter().all(|it| it.listener_port != i64::from(*port)));
    listeners.sort_unstable();
    let mut take = |name: &str, current: i64| {
        let at = listeners.iter().position(|(other, _)| *other == name);
        at.map(|at| listeners.remove(at).1).or_else(|| current.try_into().ok())
    };
    let mut open = OpenPorts::default();
    let id = &proxy.service.id;
    open.sidecars.extend(take("public_listener", proxy.service.port).map(|it| (id.clone(), it)));
    shared.local.with_registry(|registry| {
        let instance = proxy.service.proxy.destination_service_id.as_str().into();
        for check in registry.entries_of(&instance).map(|entry| &entry.check) {
            let mut paths = proxy.exposed_checks.iter();
            let Some(path) = paths.find(|it| it.listener_port == check.exposed_port) else {
                continue;
            };
            let plain: String = path.path.chars().filter(char::is_ascii_alphanumeric).collect();
            let port = take(&format!("exposed_path_{plain}"), check.exposed_port);
            open.checks.extend(port.map(|port| (check.check_id.clone(), port)));
        }
    });
    shared.local.keep_open_ports(&open).await
}
