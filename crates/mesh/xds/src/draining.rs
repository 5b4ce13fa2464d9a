//! Time after which Envoy closes the connections of a filter chain that was replaced.
//!
//! Only Envoy's command line sets that drain time, and its default is ten minutes. Where Concord
//! starts Envoy, it passes [`DRAIN_SECONDS`]. Other programs, such as Nomad, only take the
//! bootstrap configuration. Their Envoy closes such a TCP connection when it next carries data.
//! That is the second choice, because a caller that is still allowed then loses a response.

use model::Json;

use crate::envoy::text;

/// Drain time of the proxies that enforce intentions, in seconds.
pub const DRAIN_SECONDS: u64 = 30;

/// Longest drain time with which a revocation takes less than a minute, in seconds.
pub const DRAIN_SECONDS_MAX: u64 = 50;

/// Metadata with which a proxy reports a drain time that may exceed [`DRAIN_SECONDS_MAX`].
pub const METADATA: &str = "long_drain";

/// Runtime setting with which Envoy would spread the closing over the whole drain time.
pub(crate) const GRADUAL_DRAIN: &str =
    "envoy.reloadable_features.filter_chain_drain_uses_configured_strategy";

/// Makes a TCP proxy close a draining connection when it carries data. Ignores other filters.
pub(crate) fn close_on_data(filter: &mut Json) {
    if text(&filter["typed_config"], "@type").ends_with(crate::filters::TCP_PROXY) {
        filter["typed_config"]["check_drain_close"] = true.into();
    }
}
