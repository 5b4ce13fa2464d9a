//! Ports for Envoy's metrics that another program already has.
//!
//! `proxy-defaults` gives all proxies the same port, and Envoy exits if it cannot bind one. A second
//! sidecar on a machine must still carry its traffic.

use std::io::ErrorKind;
use std::net::TcpListener;

use model::Json;
use model::protection::setting;

/// Keys of a proxy's `Config` with the address of a listener for metrics.
const KEYS: [&str; 2] = ["envoy_prometheus_bind_addr", "envoy_stats_bind_addr"];

/// Removes the addresses that are in use from a proxy's `Config`, and names each on stderr.
pub fn leave_out_taken(config: &mut Json) {
    for key in KEYS {
        let address = setting(config, key).as_str().and_then(xds::bootstrap::bind_address);
        let is_taken = |address: &_| {
            TcpListener::bind(address).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
        };
        if let (Some(address), Some(fields)) = (address.filter(is_taken), config.as_object_mut()) {
            fields.retain(|name, _| !lenient::same_name(name, key));
            eprintln!(
                "warning: cannot bind '{address}', which another program has, so this proxy starts \
                 without {key}; set another port in the Config of its registration"
            );
        }
    }
}
