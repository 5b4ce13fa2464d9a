//! The service mesh with Envoy, which gets its configuration from our agent.
//!
//! `cargo xtask test mesh` fetches Envoy and names it in `CONCORD_ENVOY`.

mod agent_changes;
mod datacenters;
mod defaults;
mod deleted_tokens;
mod exports;
mod extensions;
mod gateway_backends;
mod gateway_filters;
mod gateway_isolation;
mod gateway_limits;
mod gateways;
mod grpc;
mod hostile;
mod instances;
mod intentions;
mod locality;
mod metrics;
mod nomad;
mod outage;
mod peering;
mod pods;
mod precedence;
mod protections;
mod random;
mod rejections;
mod revocation;
mod settings;
mod support;
mod tenants;
mod traffic;
mod traffic_map;
mod transparent;
mod vault;
mod versions;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use serde_json::json;
use tests::pki::TestCa;
use tests::proxies::{RunningEnvoy, RunningProxy, connect, echo_at, http_at, register};
use tests::{Agent, LoopbackAddress, Program, eventually, http};

/// Longest that a change may take on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Setting of an agent that serves proxies.
const GRPC: &str = "-grpc-port=8502";

/// An agent with the HTTP service `api` on port 5000, and `web`, which reaches it on port 9001.
struct Mesh {
    agent: Agent,
    api: RunningEnvoy,
    web: RunningEnvoy,
    _dir: tempfile::TempDir,
}

impl Mesh {
    fn start() -> Self {
        let mesh = Self::start_with(&[]);
        mesh.until("/", "200 api /");
        mesh
    }

    /// Starts it with more arguments for the agent, and does not wait for the proxies.
    fn start_with(arguments: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let agent = Agent::server(&Program::ours(), &[&["-node=n1", GRPC], arguments].concat());
        http_at(agent.address().port(5000), "api");
        set_entry(&agent, &json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}));
        register(&agent, "api", 5000, 21000, &[]);
        register(&agent, "web", 81, 21001, &[("api", 9001)]);
        let (api, web) = both(&agent, dir.path());
        Self { agent, api, web, _dir: dir }
    }

    /// Calls `api` as `web`. Returns status and body.
    fn call(&self, path: &str) -> Result<String, String> {
        response(self.agent.address().port(9001), path, &[])
    }

    fn until(&self, path: &str, wanted: &str) {
        until_response(self.agent.address().port(9001), path, &[], wanted);
    }

    /// Returns the parts of its configuration that the proxy of `api` has rejected.
    fn rejected(&self) -> serde_json::Value {
        let proxies = self.agent.get_json("/v1/agent/connect/proxies");
        let api = proxies
            .as_array()
            .and_then(|all| all.iter().find(|proxy| proxy["Service"] == "api").cloned());
        api.unwrap_or_default()["Rejected"].clone()
    }

    /// Checks that no listener was changed since the start of both proxies.
    fn assert_same_listeners(&self) {
        for envoy in [&self.api, &self.web] {
            for metric in
                ["listener_manager.listener_modified", "listener_manager.total_listeners_draining"]
            {
                assert_eq!(envoy.metric(metric), Ok(0), "{metric}");
            }
        }
    }
}

/// Returns the status of the response to a request, and its body if the status is 200.
fn response(address: SocketAddr, path: &str, headers: &[(&str, &str)]) -> Result<String, String> {
    let response = http::request(address, "GET", path, headers, b"")?;
    Ok(if response.status == 200 {
        format!("200 {}", response.text())
    } else {
        response.status.to_string()
    })
}

fn until_response(address: SocketAddr, path: &str, headers: &[(&str, &str)], wanted: &str) {
    eventually(&format!("{address}{path} answers {wanted}"), TIMEOUT, || {
        match response(address, path, headers)? {
            found if found == wanted => Ok(()),
            found => Err(found),
        }
    });
}

fn entry(kind: &str, name: &str, mut fields: serde_json::Value) -> serde_json::Value {
    (fields["Kind"], fields["Name"]) = (kind.into(), name.into());
    fields
}

fn both(agent: &Agent, dir: &Path) -> (RunningEnvoy, RunningEnvoy) {
    (RunningEnvoy::start(agent, "api", 19000, dir), RunningEnvoy::start(agent, "web", 19001, dir))
}

fn set_entry(agent: &Agent, entry: &serde_json::Value) {
    agent.put("/v1/config", &entry.to_string());
}

fn set_intention(agent: &Agent, fields: &serde_json::Value) {
    agent.put("/v1/connect/intentions/exact?source=web&destination=api", &fields.to_string());
}

#[test]
fn an_allow_and_a_new_certificate_change_no_listener() {
    let mesh = Mesh::start_with(&[r#"-hcl=default_intention_policy = "deny""#]);
    mesh.until("/", "403");
    set_intention(&mesh.agent, &json!({"Action": "allow"}));
    mesh.until("/", "200 api /");
    let metric = "listener.*21000.server_ssl_socket_factory.ssl_context_update_by_sds";
    let before = mesh.api.metric(metric).expect("a metric");
    let key = rcgen::KeyPair::generate().expect("a key").serialize_pem();
    let change = json!({"Provider": "consul", "Config": {"LeafCertTTL": "72h", "PrivateKey": key}});
    mesh.agent.put("/v1/connect/ca/configuration", &change.to_string());
    eventually("the new certificate is used", TIMEOUT, || match mesh.api.metric(metric)? {
        now if now > before => Ok(()),
        now => Err(format!("{now} updates")),
    });
    mesh.until("/", "200 api /");
    mesh.assert_same_listeners();
}

#[test]
fn a_dry_run_counts_and_denies_nothing() {
    let mesh = Mesh::start();
    set_entry(
        &mesh.agent,
        &json!({"Kind": "proxy-defaults", "Name": "global", "AccessLogs": {"Enabled": true}}),
    );
    set_intention(&mesh.agent, &json!({"Action": "deny", "DryRun": true}));
    eventually("the request is counted and logged", TIMEOUT, || {
        assert_eq!(mesh.call("/"), Ok("200 api /".to_owned()));
        match mesh.api.metric("http.public_listener.rbac.shadow_denied")? {
            0 => Err("no request was counted".to_owned()),
            _ if mesh.api.log().contains(r#""dry_run":"denied""#) => Ok(()),
            _ => Err(mesh.api.log()),
        }
    });
}

#[test]
fn unusual_paths_do_not_get_around_a_rule() {
    let mesh = Mesh::start();
    let admin = json!({"Action": "deny", "HTTP": {"PathPrefix": "/admin"}});
    let others = json!({"Action": "allow", "HTTP": {"PathPrefix": "/", "Methods": ["GET"]}});
    let source = json!({"Name": "web", "Permissions": [admin, others]});
    set_entry(
        &mesh.agent,
        &json!({"Kind": "service-intentions", "Name": "api", "Sources": [source]}),
    );
    mesh.until("/admin", "403");
    for path in ["/%61dmin", "//admin", "/x/../admin", "/x%2f..%2fadmin", "/./admin"] {
        assert_eq!(mesh.call(path), Ok("403".to_owned()), "{path}");
    }
    assert_eq!(mesh.call("/public"), Ok("200 api /public".to_owned()));
}

#[test]
fn a_rejected_listener_is_shown_and_delays_no_other_change() {
    let mesh = Mesh::start();
    let broken = json!({"Name": "builtin/lua", "Arguments": {"Listener": "inbound", "Script": "this is not Lua"}});
    let defaults = json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http", "EnvoyExtensions": [broken]});
    set_entry(&mesh.agent, &defaults);
    eventually("the agent shows the reason", TIMEOUT, || match mesh.rejected() {
        rendered
            if rendered[0]["Type"] == "listener"
                && rendered[0]["Reason"].to_string().contains("Lua") =>
        {
            Ok(())
        }
        rendered => Err(rendered.to_string()),
    });
    set_intention(&mesh.agent, &json!({"Action": "deny"}));
    mesh.until("/", "403");
    let mut repaired = defaults;
    repaired["EnvoyExtensions"] = json!([]);
    set_entry(&mesh.agent, &repaired);
    eventually("nothing is rejected any more", TIMEOUT, || match mesh.rejected() {
        rendered if rendered == json!([]) => Ok(()),
        rendered => Err(rendered.to_string()),
    });
}

#[test]
fn proxies_serve_without_their_agent_and_get_nothing_twice() {
    let mut mesh = Mesh::start();
    let updates = |envoy: &RunningEnvoy| {
        let metrics = ["cluster_manager.cds.update_success", "listener_manager.lds.update_success"];
        metrics.map(|metric| envoy.metric(metric).expect("a metric"))
    };
    let before = [updates(&mesh.api), updates(&mesh.web)];
    mesh.agent.kill();
    assert_eq!(mesh.call("/alone"), Ok("200 api /alone".to_owned()));
    mesh.agent.restart();
    mesh.agent.wait_for_leader();
    // A change proves that both are connected again. A real denial would replace a listener.
    set_intention(&mesh.agent, &json!({"Action": "deny", "DryRun": true}));
    eventually("the dry run counts a request", TIMEOUT, || {
        mesh.call("/")?;
        let count = mesh.api.metric("http.public_listener.rbac.shadow_denied")?;
        (count > 0).then_some(()).ok_or_else(|| mesh.api.log())
    });
    eventually("both proxies are connected", TIMEOUT, || {
        match mesh.agent.get_json("/v1/agent/connect/proxies").as_array().map_or(0, Vec::len) {
            2 => Ok(()),
            other => Err(format!("{other} proxies")),
        }
    });
    assert_eq!([updates(&mesh.api), updates(&mesh.web)], before);
}

#[test]
fn requests_follow_routes_splits_and_headers() {
    let mesh = Mesh::start();
    http_at(mesh.agent.address().port(5001), "beta");
    register(&mesh.agent, "beta", 5001, 21002, &[]);
    let dir = tempfile::tempdir().expect("a temporary folder");
    let _beta = RunningEnvoy::start(&mesh.agent, "beta", 19002, dir.path());
    set_entry(
        &mesh.agent,
        &json!({"Kind": "service-defaults", "Name": "beta", "Protocol": "http"}),
    );
    let all = json!([{"Weight": 100, "Service": "beta"}, {"Weight": 0, "Service": "api"}]);
    set_entry(&mesh.agent, &json!({"Kind": "service-defaults", "Name": "new", "Protocol": "http"}));
    set_entry(&mesh.agent, &json!({"Kind": "service-splitter", "Name": "new", "Splits": all}));
    let route = json!({
        "Match": {"HTTP": {"PathPrefix": "/new/"}},
        "Destination": {"Service": "new", "PrefixRewrite": "/", "NumRetries": 2, "RetryOnConnectFailure": true},
    });
    set_entry(&mesh.agent, &json!({"Kind": "service-router", "Name": "api", "Routes": [route]}));
    mesh.until("/new/x", "200 beta /x");
    assert_eq!(mesh.call("/old"), Ok("200 api /old".to_owned()));
}

#[test]
fn envoy_and_the_built_in_proxy_call_each_other() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC]);
    echo_at(agent.address().port(5000));
    register(&agent, "behind-envoy", 5000, 21000, &[("behind-ours", 9000)]);
    register(&agent, "behind-ours", 5000, 21001, &[("behind-envoy", 9001)]);
    let _envoy = RunningEnvoy::start(&agent, "behind-envoy", 19000, dir.path());
    let _ours = RunningProxy::start(
        &Program::ours(),
        &agent,
        &["-sidecar-for", "behind-ours", "-log-level=err"],
    );
    for port in [9000, 9001] {
        eventually(&format!("a connection through port {port}"), TIMEOUT, || {
            connect(agent.address().port(port))
        });
    }
    for (source, destination, port) in
        [("behind-envoy", "behind-ours", 9000), ("behind-ours", "behind-envoy", 9001)]
    {
        let path =
            format!("/v1/connect/intentions/exact?source={source}&destination={destination}");
        agent.put(&path, r#"{"Action": "deny"}"#);
        eventually(&format!("{source} is denied"), TIMEOUT, || {
            match connect(agent.address().port(port)) {
                Ok(_) => Err("a connection".to_owned()),
                Err(_) => Ok(()),
            }
        });
    }
}

#[test]
fn a_client_agent_configures_proxies_over_tls() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let authority = TestCa::new("Test CA");
    let address = LoopbackAddress::free();
    authority.issue("client", &[&address.to_string()], 2100);
    let server = Agent::server(&Program::ours(), &["-node=n1"]);
    let hcl = format!("-hcl={}ports {{ grpc_tls = 8503 }}", authority.config("client"));
    let join = format!("-retry-join={}", server.address());
    let agent = Agent::start_at(&Program::ours(), address, &["-node=n2", &join, &hcl]);
    agent.wait_for_leader();
    http_at(address.port(5000), "api");
    register(&agent, "api", 5000, 21000, &[]);
    let port = format!("https://{}", address.port(8503));
    let authorities = authority.path("ca.pem").display().to_string();
    let flags = ["-sidecar-for", "api", "-grpc-addr", &port, "-grpc-ca-file", &authorities];
    let envoy = RunningEnvoy::start_as(&agent, &flags, 19000, dir.path());
    eventually("the proxy listens", TIMEOUT, || {
        let connected = std::net::TcpStream::connect(address.port(21000));
        connected.map(drop).map_err(|error| format!("{error}\n{}", envoy.log()))
    });
}

#[test]
fn a_server_configures_proxies_over_tls() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let agent = Agent::server(&Program::ours(), &["-node=n1"]);
    http_at(agent.address().port(5000), "api");
    register(&agent, "api", 5000, 21000, &[]);
    let port = format!("https://{}", agent.address().port(8503));
    let envoy = RunningEnvoy::start_as(
        &agent,
        &["-sidecar-for", "api", "-grpc-addr", &port],
        19000,
        dir.path(),
    );
    eventually("the proxy listens", TIMEOUT, || {
        let connected = std::net::TcpStream::connect(agent.address().port(21000));
        connected.map(drop).map_err(|error| format!("{error}\n{}", envoy.log()))
    });
}

#[test]
fn a_proxy_may_start_before_the_catalog_knows_it() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC]);
    echo_at(agent.address().port(5000));
    register(&agent, "api", 5000, 21000, &[]);
    let _api = RunningEnvoy::start(&agent, "api", 19000, dir.path());
    let ready = format!("-envoy-ready-bind-address={}", agent.address());
    let flags = [
        "-node-name=pods",
        "-proxy-id=web-1-proxy",
        "-wait=60s",
        &ready,
        "-envoy-ready-bind-port=21002",
    ];
    let envoy = RunningEnvoy::start_as(&agent, &flags, 19001, dir.path());
    let local = agent.address().to_string();
    let upstreams =
        json!([{"DestinationName": "api", "LocalBindAddress": local, "LocalBindPort": 9001}]);
    let proxy = json!({
        "DestinationServiceName": "web", "DestinationServiceID": "web-1", "LocalServiceAddress": local,
        "LocalServicePort": 81, "Config": {"bind_address": local}, "Upstreams": upstreams,
    });
    let mut service = json!({
        "Kind": "connect-proxy", "ID": "web-1-proxy", "Service": "web-sidecar-proxy", "Address": local, "Port": 21001,
        "Proxy": proxy,
    });
    let registration = |service: &serde_json::Value| {
        json!({"Node": "pods", "Address": "127.0.0.1", "Service": service}).to_string()
    };
    agent.put("/v1/catalog/register", &registration(&service));
    eventually("the proxy is ready", TIMEOUT, || {
        let response = http::request(agent.address().port(21002), "GET", "/ready", &[], b"");
        let response = response.map_err(|error| format!("{error}\n{}", envoy.log()))?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
    eventually("an upstream", TIMEOUT, || connect(agent.address().port(9001)));
    service["Proxy"]["Upstreams"][0]["LocalBindPort"] = 9002.into();
    agent.put("/v1/catalog/register", &registration(&service));
    eventually("an upstream on another port", TIMEOUT, || connect(agent.address().port(9002)));
}
