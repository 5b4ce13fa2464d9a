//! Settings of Consul up to 2.1 that Concord does not need or does not have.

use config::{Host, Inputs, Interface, Loaded, load};

fn loaded(text: &str) -> Result<Loaded, String> {
    let host = Host {
        name: "testhost".to_owned(),
        interfaces: vec![Interface::new("lo", "127.0.0.1".parse().unwrap())],
        default_interface: "lo".to_owned(),
    };
    let inputs = Inputs { dev: true, fragments: vec![text.to_owned()], ..Inputs::default() };
    load(&inputs, &host).map_err(|problems| problems.to_string())
}

/// Returns a file with one service, and with a value for a key such as `a.b`.
fn file(key: &str, value: &str) -> String {
    let nested = |key: &str| {
        let ends = " }".repeat(key.matches('.').count());
        format!("{} = {value}{ends}", key.replace('.', " { "))
    };
    match key.strip_prefix("service.") {
        Some(field) => format!("service {{ name = \"a\" port = 80\n{} }}", nested(field)),
        None => format!("service {{ name = \"a\" }}\n{}", nested(key)),
    }
}

#[test]
fn a_setting_without_effect_is_named_in_a_warning() {
    for (key, value) in [
        ("audit.rpc_enabled", "true"),
        ("connect.virtual_ip_cidr_v4", r#""10.64.0.0/16""#),
        ("connect.virtual_ip_cidr_v6", r#""fd00::/64""#),
        ("feature_gates.bootstrap", r#"{ "api-gateway-upstream-routing" = true }"#),
        ("limits.grpc_max_conns_per_client", "100"),
        ("performance.enable_xds_load_balancing", "true"),
        ("raft_prevote_disabled", "true"),
        ("telemetry.certificate", "{ warning_threshold_days = 20 }"),
        ("token_dirs", r#""/run/secrets""#),
        ("service.ai.role", r#""mcp-server""#),
        ("service.ai.mcp_server", r#"{ path = "/mcp" }"#),
        ("service.ai.inference_model", "{ defaults { max_tokens = 10 } }"),
        ("service.ai.agent.mcp.port", "15101"),
        ("service.ai.agent.rate_limits", "{ tool_calls_per_hour = 5 }"),
        ("service.connect.sidecar_service.proxy.expose.port", "21500"),
    ] {
        let warnings = loaded(&file(key, value)).unwrap().warnings.join("\n");
        assert!(warnings.contains(&format!("{key:?} will have no effect")), "{key}: {warnings}");
    }
}

#[test]
fn a_setting_that_asks_for_what_happens_anyway_causes_no_warning() {
    let usual = loaded(&file("datacenter", r#""dc1""#)).unwrap().warnings;
    for (key, value) in [
        ("connect.virtual_ip_cidr_v4", r#""240.0.0.0/4""#),
        ("feature_gates", "{}"),
        ("federation_state_anti_entropy_sync_interval", r#""10s""#),
        ("performance.enable_xds_load_balancing", "false"),
        ("raft_prevote_disabled", "false"),
        ("reporting.snapshot_retention_time", r#""720h""#),
    ] {
        assert_eq!(loaded(&file(key, value)).unwrap().warnings, usual, "{key}");
    }
}

#[test]
fn protections_are_enforced_or_refused() {
    for key in ["service.ai.agent.mcp.hitl", "service.ai.agent.interceptor"] {
        let error = loaded(&file(key, "{ port = 16101 }")).unwrap_err();
        assert!(error.contains(key) && error.contains("tool calls"), "{error}");
    }
    let settings = loaded("acl_enable_key_list_policy = true").unwrap().settings;
    assert_eq!(settings.get("acl.enable_key_list_policy").as_bool(), Some(true));
}
