//! What the owner of one service writes, or a caller sends, must not weaken or stop other services.

use std::net::{Ipv4Addr, SocketAddr};

use serde_json::{Value, json};
use tests::jwt::Signer;
use tests::proxies::{RunningEnvoy, connect, http_at, http_on_localhost, register};
use tests::{Agent, Program, eventually, http};

use crate::gateways::{EDGE, Edge};
use crate::settings::{admins, provider};
use crate::{GRPC, Mesh, TIMEOUT, entry, response, set_entry, set_intention, until_response};

/// Returns the configuration of a proxy as text.
fn configuration(agent: &Agent, proxy: &str) -> String {
    agent.get_json(&format!("/v1/agent/connect/proxy/{proxy}")).to_string()
}

#[test]
fn entries_that_envoy_rejects_or_that_would_not_protect_are_refused() {
    let agent = Agent::server(&Program::ours(), &[]);
    set_entry(&agent, &entry("proxy-defaults", "global", json!({"Config": {"protocol": "http"}})));
    let route = |route: Value| entry("service-router", "a", json!({"Routes": [route]}));
    let header =
        |value: &str| route(json!({"Destination": {"RequestHeaders": {"Set": {"x": value}}}}));
    let defaults = |fields: Value| entry("service-defaults", "a", fields);
    let global = |fields: Value| entry("proxy-defaults", "global", fields);
    let ingress = |listener: Value| entry("ingress-gateway", "g", json!({"Listeners": [listener]}));
    let permission = |http: Value| {
        let source = json!({"Name": "b", "Permissions": [{"Action": "deny", "HTTP": http}]});
        entry("service-intentions", "a", json!({"Sources": [source]}))
    };
    let condition = json!({"Headers": [{"Match": "regex", "Name": "a", "Value": "("}]});
    let exposed = ["/a", "/b"].map(|path| json!({"Path": path, "ListenerPort": 1}));
    let rewrite = |prefix: &str| {
        route(
            json!({"Match": {"HTTP": {"PathPrefix": "/i"}}, "Destination": {"PrefixRewrite": prefix}}),
        )
    };
    let ring = json!({"Policy": "ring_hash", "RingHashConfig": {"MinimumRingSize": 8_000_000}});
    let entries = [
        (header("%ENVIRONMENT(CONSUL_HTTP_TOKEN)%"), "only those about the request"),
        (header("%C3%A9"), "only those about the request"),
        (header(&"x".repeat(20_000)), "is longer than"),
        (route(json!({"Match": {"HTTP": {"PathRegex": "a{2000}"}}})), "not a valid expression"),
        (route(json!({"Match": {"HTTP": {"PathExact": "/a\n"}}})), "line break"),
        (route(json!({"Match": {"HTTP": {"PathPrefx": "/a"}}})), "PathPrefx"),
        (entry("http-route", "r", json!({"Rules": [{"Matches": [condition]}]})), "expression"),
        (defaults(json!({"RateLimits": {"InstanceLevel": {"RequestsMaxBurst": 1}}})), "above 0"),
        (defaults(json!({"UpstreamConfig": {"Overrides": [{"Name": "*"}]}})), "wildcard"),
        (defaults(json!({"Expose": {"Paths": exposed}})), "its own ListenerPort"),
        (global(json!({"Config": {"max_inbound_connections": "1x"}})), "must be a number"),
        (global(json!({"AccessLogs": {"TextFormat": "100%"}})), "write %%"),
        (global(json!({"AccessLogs": {"JSONFormat": "[]"}})), "JSON object"),
        (permission(json!({})), "should not be empty"),
        (permission(json!({"PathRegex": "/a{1001}"})), "HTTP.PathRegex is not a valid expression"),
        (permission(json!({"Header": [{"Name": "a", "Regex": "("}]})), "not a valid expression"),
        (permission(json!({"Header": [{"Name": "a\nb", "Present": true}]})), "line break"),
        (global(json!({"Config": {"max_inbound_connection": 1}})), "did you mean"),
        (rewrite("/static/."), "parent directory"),
        (rewrite("/static/%2"), "parent directory"),
        (entry("service-resolver", "a", json!({"LoadBalancer": ring})), "MinimumRingSize"),
        (permission(json!({"PathExact": "/a?x=1"})), "would never match"),
        (
            entry("terminating-gateway", "t", json!({"Services": [{"Name": "a", "SNI": "a"}]})),
            "set CAFile",
        ),
        (
            ingress(
                json!({"Port": 1, "Protocol": "http", "Services": [{"Name": "a", "Hosts": ["x", "X"]}]}),
            ),
            "must be unique",
        ),
        (
            ingress(
                json!({"Port": 1, "Protocol": "http", "Services": [{"Name": "a"}], "TLS": {"TLSMinVersion": "TLSv1_3"}}),
            ),
            "set Enabled",
        ),
    ];
    let repeated = r#"{"Kind": "service-intentions", "Name": "a",
        "Sources": [{"Name": "b", "Action": "deny", "Action": "allow"}]}"#;
    let bodies = entries.map(|(entry, reason)| (entry.to_string(), reason));
    let accepted: Vec<String> = (bodies.into_iter().chain([(repeated.to_owned(), "set twice")]))
        .filter_map(|(body, reason)| {
            let address = agent.address().port(8500);
            let response = http::request(address, "PUT", "/v1/config", &[], body.as_bytes());
            let text = response.expect("a response").text();
            (!text.contains(reason)).then(|| format!("{body:.200}: {text}"))
        })
        .collect();
    assert!(accepted.is_empty(), "{}", accepted.join("\n"));
}

#[test]
fn other_spellings_of_a_request_do_not_avoid_the_token_of_its_route() {
    let (api, token) = (json!([{"Name": "api"}]), json!({"JWT": admins("login")}));
    let parents = json!([{"Kind": "api-gateway", "Name": EDGE}]);
    let all = json!({"Match": "prefix", "Value": "/"});
    let protected = json!([
        {"Path": all, "Query": [{"Match": "exact", "Name": "op", "Value": "del"}]},
        {"Path": all, "Headers": [{"Match": "exact", "Name": "x-as", "Value": "admin"}]},
        {"Path": {"Match": "regex", "Value": "/u/[0-9]+:purge"}},
    ]);
    let rules = json!([
        {"Matches": protected, "Filters": token, "Services": api},
        {"Matches": [{"Path": all}], "Services": api},
    ]);
    let of_admin = json!([{"Filters": token, "Services": api}]);
    let listeners = json!([{"Name": "plain", "Port": 8080, "Protocol": "http"}]);
    let edge = Edge::start(
        "api",
        &[
            provider("login", &Signer::new()),
            entry("api-gateway", EDGE, json!({"Listeners": listeners})),
            entry("http-route", "shop", json!({"Parents": parents, "Rules": rules})),
            entry(
                "http-route",
                "admin",
                json!({"Parents": parents, "Hostnames": ["admin.test"], "Rules": of_admin}),
            ),
        ],
    );
    edge.until("http://x:8080/?op=delta&top=del", &[], "api /?op=delta&top=del 200");
    assert_eq!(edge.get("http://x:8080/a%20b%40c", &[]), "api /a%20b%40c 200");
    let twice = ["--header", "x-as: admin", "--header", "x-as: admin"];
    let attempts: [(&str, &[&str]); 10] = [
        ("/", &["--header", "host: admin.test.."]),
        ("/", &["--header", "host: admin.test:80:80"]),
        ("/", &["--header", "host: u@admin.test"]),
        ("/", &["--header", "host: admin.test."]),
        ("/", &["--header", "host: admin.test.:8080"]),
        ("/", &twice),
        ("/?op=%64el", &[]),
        ("/?%6fp=del", &[]),
        ("/?op=x&op=del", &[]),
        ("/u/1%3Apurge", &[]),
    ];
    for (target, flags) in attempts {
        let response = edge.get(&format!("http://x:8080{target}"), flags);
        assert!(response.ends_with(" 400") || response.ends_with(" 403"), "{flags:?}: {response}");
    }
}

#[test]
fn escapes_do_not_get_around_a_denied_pattern_or_a_replaced_prefix() {
    let mesh = Mesh::start();
    let route = json!({"Match": {"HTTP": {"PathPrefix": "/img"}}, "Destination": {"PrefixRewrite": "/static/"}});
    set_entry(&mesh.agent, &entry("service-router", "api", json!({"Routes": [route]})));
    let rule = |action, http: Value| json!({"Action": action, "HTTP": http});
    let permissions = [
        rule("deny", json!({"PathRegex": "/users/[0-9]+[:@]delete"})),
        rule("deny", json!({"PathRegex": "/e/a%3Ab%40[0-9]"})),
        rule("allow", json!({"PathPrefix": "/"})),
    ];
    set_intention(&mesh.agent, &json!({"Permissions": permissions}));
    mesh.until("/users/1:delete", "403");
    mesh.until("/imgx", "200 api /static/x");
    for (path, wanted) in [
        ("/users/1%3Adelete", "403"),
        ("/users/1%40delete", "403"),
        ("/e/a:b@1", "403"),
        ("/e/a:b%401", "403"),
        ("/e/a:c", "200 api /e/a:c"),
        ("/time/12%3A00", "200 api /time/12%3A00"),
        ("/img../admin", "400"),
        ("/a%20b%2Bc", "200 api /a%20b%2Bc"),
    ] {
        assert_eq!(mesh.call(path).as_deref(), Ok(wanted), "{path}");
    }
}

#[test]
fn another_upstream_takes_neither_the_traffic_nor_the_limits_of_a_service() {
    let mesh = Mesh::start();
    let agent = &mesh.agent;
    set_entry(agent, &entry("proxy-defaults", "global", json!({"Config": {"protocol": "http"}})));
    http_at(agent.address().port(5001), "dotted");
    register(agent, "v1.api", 5001, 21002, &[]);
    let dir = tempfile::tempdir().expect("a temporary folder");
    let _dotted = RunningEnvoy::start(agent, "v1.api", 19002, dir.path());
    let subset = json!({"Subsets": {"v1": {}}, "DefaultSubset": "v1"});
    set_entry(agent, &entry("service-resolver", "api", subset));
    for (name, service) in [("other", "v1.api"), ("alias", "api")] {
        set_entry(
            agent,
            &entry("service-resolver", name, json!({"Redirect": {"Service": service}})),
        );
    }
    let limit = json!({"Name": "api", "Limits": {"MaxConcurrentRequests": 4321}});
    set_entry(
        agent,
        &entry("service-defaults", "web", json!({"UpstreamConfig": {"Overrides": [limit]}})),
    );
    register(agent, "web", 81, 21001, &[("other", 9002), ("alias", 9003), ("api", 9001)]);
    for (port, wanted) in [(9002, "200 dotted /"), (9003, "200 api /"), (9001, "200 api /")] {
        until_response(agent.address().port(port), "/", &[], wanted);
    }
    assert_eq!(configuration(agent, "web-sidecar-proxy").matches("4321").count(), 1);
}

#[test]
fn the_name_of_one_service_does_not_close_a_terminating_gateway() {
    let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC]);
    let dir = tempfile::tempdir().expect("a temporary folder");
    tests::proxies::echo_at(agent.address().port(5000));
    for (name, port) in [("db", 5000), ("v1.db", 1), ("evil*x", 1)] {
        let service = json!({"Service": name, "Port": port});
        let node =
            json!({"Node": "old", "Address": agent.address().to_string(), "Service": service});
        agent.put("/v1/catalog/register", &node.to_string());
    }
    let subset = json!({"Subsets": {"v1": {}}, "DefaultSubset": "v1"});
    set_entry(&agent, &entry("service-resolver", "db", subset));
    set_entry(&agent, &entry("terminating-gateway", "exit", json!({"Services": [{"Name": "*"}]})));
    // Envoy has other names for the suites without a key exchange.
    let suites = ["TLS_RSA_WITH_AES_128_GCM_SHA256", "TLS_RSA_WITH_AES_256_CBC_SHA"];
    set_entry(
        &agent,
        &entry("mesh", "mesh", json!({"TLS": {"Incoming": {"CipherSuites": suites}}})),
    );
    let address = agent.address().port(8445).to_string();
    let flags = ["-gateway", "terminating", "-register", "-service", "exit", "-address", &address];
    let gateway = RunningEnvoy::start_as(&agent, &flags, 19000, dir.path());
    register(&agent, "web", 81, 21001, &[("db", 9001), ("v1.db", 9002)]);
    let web = RunningEnvoy::start(&agent, "web", 19001, dir.path());
    eventually("web reaches db", TIMEOUT, || {
        connect(agent.address().port(9001)).map_err(|error| format!("{error}\n{}", gateway.log()))
    });
    // The subset has the same server name, but not the certificate of `v1.db`.
    eventually("the call fails", TIMEOUT, || {
        assert!(connect(agent.address().port(9002)).is_err());
        let calls = web.metric("listener.*9002.downstream_cx_total")?;
        if calls > 0 { Ok(()) } else { Err(web.log()) }
    });
}

#[test]
fn a_team_leads_the_terminating_gateway_only_to_its_allowed_addresses() {
    let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC]);
    let dir = tempfile::tempdir().expect("a temporary folder");
    let [own, of_bank, metadata, next] =
        [5000, 5001, 5002, 5003].map(|it| agent.address().port(it));
    for (address, name) in [(own, "own"), (of_bank, "bank"), (metadata, "metadata"), (next, "next")]
    {
        http_at(address, name);
    }
    // Even 0.0.0.0/0 does not allow loopback addresses, just as it does not allow the address of a
    // cloud metadata service. Only the addresses that are listed explicitly are reachable here.
    let allow = |address: SocketAddr| {
        let lists = json!({"team-shop--db": [address, "0.0.0.0/0"], "team-bank--db": [of_bank]});
        let config = json!({"protocol": "http", "envoy_gateway_allowed_addresses": lists});
        set_entry(&agent, &entry("proxy-defaults", "global", json!({"Config": config})));
    };
    let point = |name: &str, address: SocketAddr| {
        let service = json!({"Service": name, "Address": address.ip(), "Port": address.port()});
        let node = json!({"Node": "outside", "Address": address.ip(), "Service": service});
        agent.put("/v1/catalog/register", &node.to_string());
    };
    allow(own);
    point("team-shop--db", own);
    point("team-bank--db", of_bank);
    let links = json!({"Services": [{"Name": "team-shop--db"}, {"Name": "team-bank--db"}]});
    set_entry(&agent, &entry("terminating-gateway", "exit", links));
    let address = agent.address().port(8445).to_string();
    let flags = ["-gateway", "terminating", "-register", "-service", "exit", "-address", &address];
    let _gateway = RunningEnvoy::start_as(&agent, &flags, 19000, dir.path());
    register(&agent, "web", 81, 21001, &[("team-shop--db", 9001), ("team-bank--db", 9002)]);
    let _web = RunningEnvoy::start(&agent, "web", 19001, dir.path());
    let (shop, bank) = (agent.address().port(9001), agent.address().port(9002));
    for forbidden in [of_bank, metadata, next] {
        point("team-shop--db", own);
        until_response(shop, "/", &[], "200 own /");
        point("team-shop--db", forbidden);
        eventually("a refusal with its cause", TIMEOUT, || {
            let is_reported = agent.log().contains(&format!("{forbidden} of team-shop--db, which"));
            let found = response(shop, "/", &[])?;
            assert!(found == "200 own /" || !found.starts_with("200"), "{found}");
            (is_reported && found == "503").then_some(()).ok_or(found)
        });
        until_response(bank, "/", &[], "200 bank /");
    }
    allow(next);
    until_response(shop, "/", &[], "200 next /");
}

#[test]
fn a_gateway_stops_using_a_deleted_certificate() {
    let pair = rcgen::generate_simple_self_signed(["a.test".to_owned()]).expect("a certificate");
    let files =
        json!({"Certificate": pair.cert.pem(), "PrivateKey": pair.signing_key.serialize_pem()});
    let tls = json!({"Certificates": [{"Kind": "inline-certificate", "Name": "a"}]});
    let listeners = json!([{"Name": "tls", "Port": 8443, "Protocol": "http", "TLS": tls}]);
    let edge = Edge::start(
        "api",
        &[
            entry("inline-certificate", "a", files),
            entry("api-gateway", EDGE, json!({"Listeners": listeners})),
        ],
    );
    edge.until("https://a.test:8443/", &["--insecure"], " 404");
    let path = "/v1/config/inline-certificate/a";
    http::request(edge.agent.address().port(8500), "DELETE", path, &[], b"").expect("deleted");
    eventually("the port is closed", TIMEOUT, || {
        std::net::TcpStream::connect(edge.agent.address().port(8443)).err().ok_or("open".to_owned())
    });
}

#[test]
fn a_gateway_closes_its_plain_port_while_it_waits_for_a_certificate() {
    let listeners = json!([{"Port": 8080, "Protocol": "http", "Services": [{"Name": "api"}]}]);
    let mut gateway = entry("ingress-gateway", EDGE, json!({"Listeners": listeners}));
    let edge = Edge::start("ingress", std::slice::from_ref(&gateway));
    edge.until("http://api.ingress.consul:8080/", &[], "api / 200");
    gateway["TLS"] = json!({"SDS": {"ClusterName": "local_agent", "CertResource": "missing"}});
    set_entry(&edge.agent, &gateway);
    let state = eventually("the new listener", TIMEOUT, || {
        let admin = edge.agent.address().port(19001);
        let dump = http::request(admin, "GET", "/config_dump?resource=dynamic_listeners", &[], b"");
        let dump = dump?.json();
        let mut all = dump["configs"].as_array().into_iter().flatten();
        all.find(|it| it.to_string().contains("missing")).cloned().ok_or_else(|| dump.to_string())
    });
    let active = &state["active_state"];
    assert!(active.is_null() || active.to_string().contains("missing"), "{state}");
    assert_ne!(edge.get("http://api.ingress.consul:8080/", &["--max-time", "1"]), "api / 200");
}

#[test]
fn a_retry_avoids_the_instance_that_its_hash_chose() {
    let mesh = Mesh::start();
    let agent = &mesh.agent;
    let proxy = json!({"DestinationServiceName": "api"});
    let service = json!({"Kind": "connect-proxy", "Service": "dead", "Port": 1, "Proxy": proxy});
    let node = json!({"Node": "other", "Address": agent.address().to_string(), "Service": service});
    agent.put("/v1/catalog/register", &node.to_string());
    let hash = json!({"Field": "query_parameter", "FieldValue": "id"});
    let balancer = json!({"LoadBalancer": {"Policy": "ring_hash", "HashPolicies": [hash]}});
    set_entry(agent, &entry("service-resolver", "api", balancer));
    let route = json!({
        "Match": {"HTTP": {"PathPrefix": "/old"}},
        "Destination": {"PrefixRewrite": "/new", "NumRetries": 1, "RetryOnConnectFailure": true},
    });
    set_entry(agent, &entry("service-router", "api", json!({"Routes": [route]})));
    mesh.until("/old", "200 api /new");
    for id in 0..20 {
        assert_eq!(mesh.call(&format!("/old?id={id}")), Ok(format!("200 api /new?id={id}")));
    }
}

#[test]
fn the_path_of_a_check_is_only_exposed_to_the_agent_and_the_own_host() {
    let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC]);
    let (dir, port) = (tempfile::tempdir().expect("a folder"), http_on_localhost("api"));
    let url = format!("http://{}/status", SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    let address = agent.address().to_string();
    let sidecar = json!({"Port": 21000, "Proxy": {"Expose": {"Checks": true}}});
    let service = json!({
        "Name": "api", "Address": address, "Port": port, "Connect": {"SidecarService": sidecar},
        "Check": {"HTTP": url, "Interval": "1s"},
    });
    agent.put("/v1/agent/service/register", &service.to_string());
    let _api = RunningEnvoy::start(&agent, "api", 19000, dir.path());
    until_response(agent.address().port(21_500), "/status", &[], "200 api /status");
    // All addresses of this test are loopback addresses, so it reads the condition.
    let rendered = configuration(&agent, "api-sidecar-proxy");
    assert_eq!(rendered.matches("\"filter_chain_match\"").count(), 2, "{rendered}");
    assert!(rendered.contains(&format!("\"address_prefix\":\"{address}\"")), "{rendered}");
}

#[test]
fn routes_and_logs_that_envoy_rejects_leave_the_other_services_of_a_gateway() {
    // Only Envoy knows these two limits.
    let logs = json!({"Enabled": true, "TextFormat": "%UNKNOWN%"});
    let route =
        json!({"Match": {"HTTP": {"QueryParam": [{"Name": "n".repeat(1025), "Present": true}]}}});
    let services = json!([{"Name": "api"}, {"Name": "evil"}]);
    let listeners = json!([{"Port": 8080, "Protocol": "http", "Services": services}]);
    let edge = Edge::start(
        "ingress",
        &[
            entry(
                "proxy-defaults",
                "global",
                json!({"Config": {"protocol": "http"}, "AccessLogs": logs}),
            ),
            entry("service-router", "evil", json!({"Routes": [route]})),
            entry("ingress-gateway", EDGE, json!({"Listeners": listeners})),
        ],
    );
    edge.until("http://evil.ingress.consul:8080/", &[], "this route is invalid 503");
    edge.until("http://api.ingress.consul:8080/", &[], "api / 200");
}
