//! The settings of Consul that need nothing here or have no effect. Only those whose loss would
//! grant access keep the agent from starting.

use super::Kind::{Any, Bool, Duration, Float, Int, Text, TextList, TextMap};
use super::{Kind, Setting, Support};

const GATEWAYS: &str = "datacenters are not connected through mesh gateways; join the servers directly with retry_join_wan";
const UI_METRICS: &str = "the web UI draws metrics from Prometheus only; set ui_config.metrics_provider to \"prometheus\"";
const CIRCONUS: &str = "Circonus is not supported; use a statsd, DogStatsD or Prometheus collector";
const ENTERPRISE: &str = "it is a Consul Enterprise feature";
const SNAPSHOT_AGENT: &str =
    "the agent takes no snapshots by itself; run `consul snapshot agent` beside it";
const MANAGED_PROXIES: &str =
    "managed proxies were removed in Consul 1.6; register sidecars with connect.sidecar_service";
const ATLAS: &str = "the Atlas service no longer exists";
const HCP: &str = "the HCP Consul Central service is not supported";
const VIRTUAL_IPS: &str = "virtual addresses always come from 240.0.0.0/4";
const BUILT_IN: &str = "this value is fixed";

const fn no_op(key: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> Setting {
    Setting::new(key, kind, default, doc).support(Support::NoOp)
}

const fn no_effect(
    key: &'static str,
    kind: Kind,
    default: &'static str,
    reason: &'static str,
) -> Setting {
    Setting::new(key, kind, default, "Accepted without effect.").support(Support::NoEffect(reason))
}

const fn refused(
    key: &'static str,
    kind: Kind,
    default: &'static str,
    reason: &'static str,
) -> Setting {
    Setting::new(key, kind, default, "Only the default is accepted.")
        .support(Support::Refused(reason))
}

/// The rows.
pub(super) static FOREIGN: &[Setting] = &[
    // Encryption and access.
    no_op("acl_enforce_version_8", Bool, "true", "Always on."),
    no_op(
        "acl.disabled_ttl",
        Duration,
        "\"120s\"",
        "Clients learn from the servers at once whether ACLs are enabled.",
    ),
    no_op("acl.tokens.managed_service_provider", Any, "[]", "Only Consul Enterprise has it."),
    refused("acl.msp_disable_bootstrap", Bool, "false", ENTERPRISE),
    no_op(
        "tls_prefer_server_cipher_suites",
        Bool,
        "false",
        "All offered suites are safe; the client chooses.",
    ),
    no_effect(
        "token_dirs",
        Text,
        "\"\"",
        "a server sends to Vault only the files that its own connect.ca_config names",
    )
    .flag("token-dirs"),
    no_effect(
        "audit.rpc_enabled",
        Bool,
        "false",
        "the audit log has HTTP requests, but not the calls between agents",
    ),
    no_effect(
        "limits.grpc_max_conns_per_client",
        Int,
        "null",
        "an address can have 128 gRPC connections that have not authenticated; the others only share the limits of the agent",
    ),
    // Service mesh and federation.
    no_effect("connect.virtual_ip_cidr_v4", Text, "\"240.0.0.0/4\"", VIRTUAL_IPS),
    no_effect("connect.virtual_ip_cidr_v6", Text, "\"\"", VIRTUAL_IPS),
    no_op(
        "federation_state_anti_entropy_sync_interval",
        Duration,
        "null",
        "Only for federation through mesh gateways.",
    ),
    no_effect(
        "performance.enable_xds_load_balancing",
        Bool,
        "false",
        "a proxy stays with the agent to which it has connected",
    ),
    no_effect("connect.enable_mesh_gateway_wan_federation", Bool, "false", GATEWAYS),
    no_op(
        "connect.enable_serverless_plugin",
        Bool,
        "false",
        "Only affects AWS Lambda functions behind gateways.",
    ),
    no_op(
        "connect.test_ca_leaf_root_change_spread",
        Duration,
        "\"0s\"",
        "Only used by Consul's own tests.",
    ),
    no_effect("connect.proxy", Any, "null", MANAGED_PROXIES),
    no_effect("connect.proxy_defaults", Any, "null", MANAGED_PROXIES),
    no_op("enable_central_service_config", Bool, "false", "Always on."),
    no_effect("primary_gateways", TextList, "[]", GATEWAYS).flag("primary-gateway"),
    no_op(
        "primary_gateways_interval",
        Duration,
        "\"30s\"",
        "Only for federation through mesh gateways.",
    ),
    no_op(
        "ports.proxy_min_port",
        Int,
        "0",
        "For managed proxies, which were removed in Consul 1.6.",
    ),
    no_op(
        "ports.proxy_max_port",
        Int,
        "0",
        "For managed proxies, which were removed in Consul 1.6.",
    ),
    no_op(
        "performance.grpc_keepalive_interval",
        Duration,
        "\"30s\"",
        "Agents do not use gRPC between them.",
    ),
    no_op(
        "performance.grpc_keepalive_timeout",
        Duration,
        "\"20s\"",
        "Agents do not use gRPC between them.",
    ),
    no_effect("xds", Any, "null", "updates of Envoy proxies have no rate limit"),
    no_op(
        "peering.test_allow_peer_registrations",
        Bool,
        "false",
        "Only used by Consul's own tests.",
    ),
    // Servers.
    no_effect("feature_gates.bootstrap", Any, "{}", "there are no feature gates"),
    no_effect(
        "raft_prevote_disabled",
        Bool,
        "false",
        "an election after a timeout always begins with a pre-vote",
    ),
    no_op("autopilot.disable_upgrade_migration", Bool, "false", "There are no upgrade migrations."),
    no_effect("autopilot.upgrade_version_tag", Text, "\"\"", ENTERPRISE),
    no_effect("segment", Text, "\"\"", ENTERPRISE).flag("segment"),
    no_effect("segments", Any, "[]", ENTERPRISE),
    no_op("segment_limit", Int, "64", "For network segments of Consul Enterprise."),
    no_op("segment_name_limit", Int, "64", "For network segments of Consul Enterprise."),
    no_op("license_path", Text, "\"\"", "No license is needed."),
    no_op("license_poll_base_time", Any, "null", "No license is needed."),
    no_op("license_poll_max_time", Any, "null", "No license is needed."),
    no_op("license_update_base_time", Any, "null", "No license is needed."),
    no_op("license_update_max_time", Any, "null", "No license is needed."),
    no_op("protocol", Int, "2", "There is one protocol version.").flag("protocol"),
    no_op("raft_protocol", Int, "0", "There is one protocol version.").flag("raft-protocol"),
    no_op("raft_logstore", Any, "{}", "There is one log store, and it verifies its entries."),
    no_op("raft_boltdb", Any, "{}", "There is one log store, and it verifies its entries."),
    no_op(
        "limits.rpc_client_timeout",
        Duration,
        "\"60s\"",
        "Each request carries its own deadline.",
    ),
    no_effect(
        "server_rejoin_age_max",
        Duration,
        "\"168h\"",
        "a server that was away for long catches up from the leader, and nothing that it holds comes back",
    ),
    no_effect("snapshot_agent", Any, "null", SNAPSHOT_AGENT),
    // Log, telemetry, web UI.
    no_effect(
        "telemetry.certificate",
        Any,
        "null",
        "the metrics for the expiry of certificates are always on; set thresholds in your alerts",
    ),
    no_effect("telemetry.circonus_api_app", Any, "\"\"", CIRCONUS),
    no_effect("telemetry.circonus_api_token", Any, "\"\"", CIRCONUS),
    no_effect("telemetry.circonus_api_url", Any, "\"\"", CIRCONUS),
    no_effect("telemetry.circonus_broker_id", Any, "\"\"", CIRCONUS),
    no_effect("telemetry.circonus_broker_select_tag", Any, "\"\"", CIRCONUS),
    no_effect("telemetry.circonus_check_display_name", Any, "\"\"", CIRCONUS),
    no_effect("telemetry.circonus_check_force_metric_activation", Any, "\"\"", CIRCONUS),
    no_effect("telemetry.circonus_check_id", Any, "\"\"", CIRCONUS),
    no_effect("telemetry.circonus_check_instance_id", Any, "\"\"", CIRCONUS),
    no_effect("telemetry.circonus_check_search_tag", Any, "\"\"", CIRCONUS),
    no_effect("telemetry.circonus_check_tags", Any, "\"\"", CIRCONUS),
    no_effect("telemetry.circonus_submission_interval", Any, "\"\"", CIRCONUS),
    no_effect("telemetry.circonus_submission_url", Any, "\"\"", CIRCONUS),
    no_op(
        "telemetry.enable_host_metrics",
        Bool,
        "false",
        "An exporter for the host reports its metrics.",
    ),
    no_op(
        "telemetry.retry_failed_connection",
        Bool,
        "true",
        "Connections to collectors are always retried.",
    ),
    no_op(
        "telemetry.disable_compat_1.9",
        Bool,
        "true",
        "Requests are measured under the names of 1.10 alone.",
    ),
    no_op(
        "telemetry.disable_per_tenancy_usage_metrics",
        Bool,
        "false",
        "Only Consul Enterprise has tenancies.",
    ),
    no_effect("ui_config.metrics_provider_files", TextList, "[]", UI_METRICS),
    no_effect("ui_config.metrics_provider_options_json", Text, "\"\"", UI_METRICS),
    no_op("ui_config.hcp_enabled", Bool, "false", "For HCP Consul Central."),
    no_op("reporting", Any, "null", "Nothing is reported to anyone."),
    no_effect("cloud", Any, "null", HCP),
    // Agent.
    no_op("disable_update_check", Bool, "false", "No update check exists."),
    no_op("disable_anonymous_signature", Bool, "false", "No update check exists."),
    no_op(
        "disable_http_unprintable_char_filter",
        Bool,
        "false",
        "Requests with such characters are answered.",
    ),
    no_op("disable_kv_key_validation", Bool, "false", "Any key name is accepted."),
    no_op("dns_config.prefer_namespace", Bool, "false", "Only Consul Enterprise has namespaces."),
    no_op("use_streaming_backend", Bool, "true", "There is one backend."),
    no_op("rpc.enable_streaming", Bool, "true", "There is one backend."),
    no_effect(
        "cache",
        Any,
        "null",
        "the cache limits are fixed; limits.rpc_rate limits the requests to the servers",
    ),
    refused("partition", Text, "\"default\"", ENTERPRISE),
    no_op("experiments", TextList, "[]", "There are no experiments."),
    no_effect(
        "tagged_addresses",
        TextMap,
        "{}",
        "the tagged addresses come from advertise_addr and advertise_addr_wan",
    ),
    // Settings that Consul reads for its own tests.
    no_op("version", Text, "\"\"", "The agent reports its own version."),
    no_op("version_prerelease", Text, "\"\"", "The agent reports its own version."),
    no_op("version_metadata", Text, "\"\"", "The agent reports its own version."),
    no_op("build_date", Any, "null", "The agent reports its own version."),
    no_op("revision", Text, "\"\"", "The agent reports its own version."),
    no_effect("ae_interval", Duration, "\"1m\"", BUILT_IN),
    no_effect("check_deregister_interval_min", Duration, "\"1m\"", BUILT_IN),
    no_effect("check_reap_interval", Duration, "\"30s\"", BUILT_IN),
    no_effect("sync_coordinate_interval_min", Duration, "\"15s\"", BUILT_IN),
    no_effect("sync_coordinate_rate_target", Float, "64", BUILT_IN),
    no_effect("consul", Any, "null", BUILT_IN),
    // Removed before Consul 1.0.
    no_op("ports.rpc", Int, "0", "The command line uses HTTP."),
    no_op("addresses.rpc", Text, "\"\"", "The command line uses HTTP."),
    no_effect("atlas_infrastructure", Text, "\"\"", ATLAS).flag("atlas"),
    no_effect("atlas_token", Text, "\"\"", ATLAS).flag("atlas-token"),
    no_effect("atlas_acl_token", Text, "\"\"", ATLAS),
    no_effect("atlas_join", Bool, "false", ATLAS).flag("atlas-join"),
    no_effect("atlas_endpoint", Text, "\"\"", ATLAS).flag("atlas-endpoint"),
];
