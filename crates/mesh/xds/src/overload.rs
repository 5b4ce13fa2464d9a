//! Limits that keep callers from exhausting the memory of a gateway.
//!
//! Under pressure, Envoy first shortens its timeouts. That removes callers that hold memory without
//! progress, while others are still served. It refuses work only if that is not enough.

use model::Json;

use crate::envoy::extension;
use crate::limits::{EDGE_HEAD_TIMEOUT, GATEWAY_CONNECTION_BYTES, PAGE_CONNECTIONS_MAX};
use crate::versions::{
    EnvoyVersion, WITH_CONNECTION_MONITOR, WITH_LOAD_SHED_POINTS, WITH_OVERLOAD_BYPASS,
};

const HEAP: &str = "envoy.resource_monitors.fixed_heap";
const CONNECTIONS: &str = "envoy.resource_monitors.global_downstream_max_connections";
/// Runtime setting that limits the connections without that monitor.
const CONNECTIONS_SETTING: &str = "overload.global_downstream_max_connections";

/// Share of the memory from which timeouts get shorter.
const PRESSED: f64 = 0.6;
/// Share at which they are shortest, and from which the streams with the most data are reset.
const FULL: f64 = 0.7;
/// Share from which work is refused. The rest is for Envoy's program and the buffers of the kernel.
const EXHAUSTED: f64 = 0.8;
/// Shares of the connections between which timeouts get shorter.
const CROWDED: (f64, f64) = (0.8, 0.9);
/// Shortest timeout.
const TIMEOUT_MIN: &str = "2s";

/// Limits a bootstrap configuration to this memory, in bytes.
pub(crate) fn limit(bootstrap: &mut Json, memory: u64, version: EnvoyVersion) {
    let from = |share: f64| json!([{"name": HEAP, "threshold": {"value": share}}]);
    let between = |name: &str, (start, end): (f64, f64)| json!({"name": name, "scaled": {"scaling_threshold": start, "saturation_threshold": end}});
    let action = |name: &str, triggers: Json| json!({"name": format!("envoy.overload_actions.{name}"), "triggers": triggers});
    let timers = [
        "TRANSPORT_SOCKET_CONNECT",
        "HTTP_DOWNSTREAM_CONNECTION_IDLE",
        "HTTP_DOWNSTREAM_STREAM_IDLE",
    ];
    let timers = timers.map(|timer| json!({"timer": timer, "min_timeout": TIMEOUT_MIN}));
    let mut timeouts = extension(
        "envoy.overload_actions.reduce_timeouts",
        "envoy.config.overload.v3.ScaleTimersOverloadActionConfig",
        json!({"timer_scale_factors": timers}),
    );
    let mut monitors = vec![extension(
        HEAP,
        "envoy.extensions.resource_monitors.fixed_heap.v3.FixedHeapConfig",
        json!({"max_heap_size_bytes": memory}),
    )];
    let mut pressures = vec![between(HEAP, (PRESSED, FULL))];
    let connections = memory / GATEWAY_CONNECTION_BYTES;
    if version >= WITH_CONNECTION_MONITOR {
        monitors.push(extension(
            CONNECTIONS,
            "envoy.extensions.resource_monitors.downstream_connections.v3.DownstreamConnectionsConfig",
            json!({"max_active_downstream_connections": connections}),
        ));
        pressures.push(between(CONNECTIONS, CROWDED));
    } else {
        bootstrap["layered_runtime"]["layers"][0]["static_layer"][CONNECTIONS_SETTING] =
            connections.into();
    }
    timeouts["triggers"] = pressures.into();
    let mut actions = vec![
        action("shrink_heap", from(PRESSED)),
        timeouts,
        action("reset_high_memory_stream", json!([between(HEAP, (FULL, EXHAUSTED))])),
        action("stop_accepting_requests", from(EXHAUSTED)),
    ];
    let mut manager = json!({
        "refresh_interval": "0.1s",
        "resource_monitors": monitors,
        // Streams that buffer 64 KiB or more can be reset.
        "buffer_factory_config": {"minimum_account_to_track_power_of_two": 16},
    });
    if version >= WITH_LOAD_SHED_POINTS {
        // Open connections can also grow, so it is not enough to refuse new ones. Envoy ignores the
        // points that it lacks.
        let points = [
            "tcp_listener_accept",
            "tcp_proxy_on_data",
            "http1_server_abort_dispatch",
            "http2_server_go_away_and_close_on_dispatch",
        ];
        let point = |name| json!({"name": format!("envoy.load_shed_points.{name}"), "triggers": from(EXHAUSTED)});
        manager["loadshed_points"] = json!(points.map(point));
    } else {
        actions.push(action("reject_incoming_connections", from(EXHAUSTED)));
    }
    manager["actions"] = actions.into();
    bootstrap["overload_manager"] = manager;
    bootstrap["admin"]["ignore_global_conn_limit"] = true.into();
}

/// Gives a listener for readiness or metrics its own limits, so that it answers during an overload.
pub(crate) fn exempt(listener: &mut Json, version: EnvoyVersion) {
    if version >= WITH_OVERLOAD_BYPASS {
        listener["bypass_overload_manager"] = true.into();
    }
    listener["ignore_global_conn_limit"] = true.into();
    let filters = &mut listener["filter_chains"][0]["filters"];
    let mut manager = filters[0].take();
    let settings = &mut manager["typed_config"];
    settings["request_headers_timeout"] = EDGE_HEAD_TIMEOUT.into();
    settings["common_http_protocol_options"] = json!({"idle_timeout": EDGE_HEAD_TIMEOUT});
    settings["http2_protocol_options"] = json!({"max_concurrent_streams": 1});
    *filters = json!([crate::filters::connections_max(PAGE_CONNECTIONS_MAX), manager]);
}
