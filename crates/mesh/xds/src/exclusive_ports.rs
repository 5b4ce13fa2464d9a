//! Listeners that do not share their ports with other processes.
//!
//! By default, Envoy listens with `SO_REUSEPORT`. A second Envoy on the machine can then bind the
//! same port, and gets a part of the connections: scrapes mix two services, and calls to an
//! upstream carry the identity of another service. Without that option, the second Envoy reports
//! that it cannot bind the address. A hot restart still works, because it inherits the sockets.
//!
//! Envoy rejects an update that changes the option of a listener. Its bootstrap configuration
//! therefore decides for the life of the process, and an upgrade of the agent changes nothing.

use model::Json;

/// Metadata with which a proxy asks its agent for such listeners.
pub const METADATA: &str = "exclusive_ports";

/// Returns a listener that does not share its TCP port, unless its author has decided that.
pub(crate) fn exclusive(mut listener: Json) -> Json {
    const OPTIONS: [&str; 4] = ["enable_reuse_port", "enableReusePort", "reuse_port", "reusePort"];
    let address = &listener["address"];
    let socket = address.get("socket_address").or_else(|| address.get("socketAddress"));
    // With UDP, the workers of one Envoy need the option.
    let is_tcp = socket.is_some_and(|it| it["protocol"].is_null() || it["protocol"] == "TCP");
    if is_tcp && OPTIONS.iter().all(|name| listener[name].is_null()) {
        listener["enable_reuse_port"] = false.into();
    }
    listener
}
