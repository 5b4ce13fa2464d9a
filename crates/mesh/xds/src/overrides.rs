//! Listeners and clusters that users write in Envoy's JSON. They keep the mutual TLS and the
//! intentions of the mesh.

use model::Json;

use crate::encode::TYPE_PREFIX;
use crate::envoy::{HTTP_MANAGER, list, snake_case_fields, text};
use crate::filters::Inbound;
use crate::meter;

/// Returns a user's listener for callers, in which each chain has the fields of `base` and the
/// guards of the service. `None` if a chain of an HTTP service has no HTTP manager, which enforces
/// its intentions.
pub(crate) fn public_listener(given: &Json, inbound: &Inbound<'_>, base: &Json) -> Option<Json> {
    let guarded = |chain: &Json| {
        let mut chain = snake_case_fields(chain.clone());
        let mut filters = inbound.connection_guards();
        filters.extend(list(&chain, "filters").iter().cloned().map(snake_case_fields));
        if inbound.config.is_http() {
            let manager = &mut filters.last_mut()?["typed_config"];
            *manager = snake_case_fields(manager.take());
            if text(manager, "@type").strip_prefix(TYPE_PREFIX) != Some(HTTP_MANAGER) {
                return None;
            }
            // An upgrade with its own filters would not pass the guards.
            if list(manager, "upgrade_configs")
                .iter()
                .any(|upgrade| upgrade.get("filters").is_some())
            {
                return None;
            }
            inbound.guard_requests(manager);
        }
        chain["filters"] = filters.into();
        chain["transport_socket"] = base["transport_socket"].clone();
        Some(meter::counted(chain))
    };
    let mut listener = snake_case_fields(meter::copy(given));
    listener["filter_chains"] =
        list(&listener, "filter_chains").iter().map(guarded).collect::<Option<_>>()?;
    if !listener["default_filter_chain"].is_null() {
        listener["default_filter_chain"] = guarded(&listener["default_filter_chain"])?;
    }
    Some(listener)
}

/// Returns a user's cluster with the name and TLS of the one that it replaces, and with its limits
/// and protocol unless the user's has some.
pub(crate) fn cluster(given: &Json, replaced: &Json) -> Json {
    let mut cluster = snake_case_fields(meter::copy(given));
    for field in ["name", "transport_socket", "transport_socket_matches"] {
        cluster[field] = replaced[field].clone();
    }
    let has_protocol = !cluster["http2_protocol_options"].is_null();
    let protocol = (!has_protocol).then_some("typed_extension_protocol_options");
    for field in ["circuit_breakers", "connect_timeout"].into_iter().chain(protocol) {
        if cluster[field].is_null() {
            cluster[field] = replaced[field].clone();
        }
    }
    cluster
}
