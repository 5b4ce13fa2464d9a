//! Settings of services and proxies that add checks, limits and Envoy's own configuration.

use std::time::SystemTime;

use serde_json::{Value, json};
use tests::jwt::Signer;
use tests::proxies::{RunningEnvoy, connect, echo_at, http_at, register};
use tests::{Agent, Program, eventually};

use crate::{GRPC, Mesh, TIMEOUT, entry, grpc, response, set_entry, set_intention, until_response};

/// Returns the entry of a provider whose tokens `signer` signs.
pub(crate) fn provider(name: &str, signer: &Signer) -> Value {
    let keys = json!({"Local": {"JWKS": model::encode_base64(signer.key_set().as_bytes())}});
    entry(
        "jwt-provider",
        name,
        json!({"Issuer": name, "Audiences": ["api"], "JSONWebKeySet": keys}),
    )
}

/// Returns the value of `Authorization` for a token of a provider with a role.
pub(crate) fn bearer(provider: &str, signer: &Signer, roles: &Value) -> String {
    let expiry = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_secs() + 600;
    format!(
        "Bearer {}",
        signer
            .sign(&json!({"iss": provider, "aud": "api", "exp": expiry, "user": {"roles": roles}}))
    )
}

/// Returns the requirement of a token with the role `admin`.
pub(crate) fn admins(provider: &str) -> Value {
    json!({"Providers": [{"Name": provider, "VerifyClaims": [{"Path": ["user", "roles"], "Value": "admin"}]}]})
}

fn set_defaults(mesh: &Mesh, mut fields: Value) {
    fields["Protocol"] = "http".into();
    set_entry(&mesh.agent, &entry("service-defaults", "api", fields));
}

#[test]
fn intentions_require_tokens() {
    let (mesh, login, remote) = (Mesh::start(), Signer::new(), Signer::new());
    let api = mesh.agent.address().port(9001);
    set_entry(&mesh.agent, &provider("login", &login));
    tests::proxies::text_at(mesh.agent.address().port(5005), remote.key_set());
    let keys = json!({"Remote": {"URI": format!("http://{}/keys", mesh.agent.address().port(5005)), "RetryPolicy": {"NumRetries": 2}}});
    let locations = json!([{"Header": {"Name": "x-token", "ValuePrefix": "Bearer "}}]);
    let fields = json!({"Issuer": "remote", "JSONWebKeySet": keys, "Locations": locations, "Forwarding": {"HeaderName": "x-claims"}});
    set_entry(&mesh.agent, &entry("jwt-provider", "remote", fields));
    let permissions = json!([
        {"Action": "allow", "HTTP": {"PathPrefix": "/admin"}, "JWT": admins("login")},
        {"Action": "allow", "HTTP": {"PathPrefix": "/"}},
    ]);
    set_entry(
        &mesh.agent,
        &entry("jwt-provider", "unusable", json!({"JSONWebKeySet": {"Local": {"JWKS": "!"}}})),
    );
    let any = json!({"Providers": [{"Name": "login"}, {"Name": "remote"}, {"Name": "unusable"}]});
    let intentions = json!({"JWT": any, "Sources": [{"Name": "web", "Permissions": permissions}]});
    set_entry(&mesh.agent, &entry("service-intentions", "api", intentions));
    mesh.until("/", "403");
    let [user, admin, listed] = [json!("user"), json!("admin"), json!(["x", "admin"])]
        .map(|it| bearer("login", &login, &it));
    until_response(api, "/admin", &[("authorization", &admin)], "200 api /admin");
    until_response(
        api,
        "/",
        &[("x-token", &bearer("remote", &remote, &json!("admin")))],
        "200 api /",
    );
    let forged = bearer("login", &remote, &json!("admin"));
    for (path, token, wanted) in [
        ("/", &user, "200 api /"),
        ("/admin", &listed, "200 api /admin"),
        ("/admin", &user, "403"),
        ("//admin", &user, "403"),
        ("/", &forged, "403"),
        ("/header/x-claims", &user, "200 api "),
    ] {
        let headers = [("authorization", token.as_str()), ("x-claims", "forged")];
        assert_eq!(response(api, path, &headers).as_deref(), Ok(wanted), "{path}");
    }
    // The requirement also applies to callers that only the default allows.
    let intentions =
        json!({"JWT": admins("login"), "Sources": [{"Name": "other", "Action": "allow"}]});
    set_entry(&mesh.agent, &entry("service-intentions", "api", intentions));
    until_response(api, "/", &[("authorization", &user)], "403");
    until_response(api, "/", &[("authorization", &admin)], "200 api /");
    set_entry(&mesh.agent, &provider("login", &remote));
    until_response(api, "/", &[("authorization", &admin)], "403");
}

#[test]
fn another_service_authorizes_requests() {
    let (mesh, dir) = (Mesh::start(), tempfile::tempdir().expect("a temporary folder"));
    let authorize = |target: Value| {
        let config =
            json!({"HttpService": {"Target": target}, "StatusOnError": 417, "Timeout": "20s"});
        let arguments = json!({"ProxyType": "connect-proxy", "Config": config});
        set_defaults(
            &mesh,
            json!({"EnvoyExtensions": [{"Name": "builtin/ext-authz", "Arguments": arguments}]}),
        );
    };
    let address = mesh.agent.address();
    authorize(json!({"URI": address.port(5001)}));
    mesh.until("/", "417");
    http_at(address.port(5001), "judge");
    mesh.until("/", "200 api /");
    assert_eq!(mesh.call("/status/401"), Ok("401".to_owned()));
    assert_eq!(mesh.api.metric("http.public_listener.ext_authz.denied"), Ok(1));
    authorize(json!({"Service": {"Name": "judge"}}));
    mesh.until("/", "417");
    register(&mesh.agent, "judge", 5001, 21002, &[]);
    let _judge = RunningEnvoy::start(&mesh.agent, "judge", 19002, dir.path());
    mesh.until("/", "200 api /");
}

#[test]
fn a_grpc_service_authorizes_connections() {
    let (agent, dir) = (
        Agent::server(&Program::ours(), &["-node=n1", GRPC]),
        tempfile::tempdir().expect("a folder"),
    );
    let address = agent.address();
    echo_at(address.port(5000));
    register(&agent, "db", 5000, 21000, &[("db", 9001)]);
    let _db = RunningEnvoy::start(&agent, "db", 19000, dir.path());
    // A `CheckResponse` with the status PERMISSION_DENIED, and one with OK.
    for (port, answer, is_allowed) in
        [(5001, vec![0x0a, 0], true), (5002, vec![0x0a, 2, 0x08, 7], false)]
    {
        grpc::serve(address.port(port), answer);
        let config =
            json!({"GrpcService": {"Target": {"URI": address.port(port), "Timeout": "20s"}}});
        let extension = json!({"Name": "builtin/ext-authz", "Arguments": {"Config": config}});
        set_entry(
            &agent,
            &entry("service-defaults", "db", json!({"EnvoyExtensions": [extension]})),
        );
        eventually("the service decides", TIMEOUT, || match connect(address.port(9001)) {
            found if found.is_ok() == is_allowed => Ok(()),
            found => Err(format!("{found:?}")),
        });
    }
}

#[test]
fn rate_limits_timeouts_and_tracing_apply() {
    let mesh = Mesh::start();
    let limit = json!({"PathPrefix": "/slow", "RequestsPerSecond": 1});
    set_defaults(&mesh, json!({"RateLimits": {"InstanceLevel": {"Routes": [limit]}}}));
    let is_limited = |path: &str| (0..20).any(|_| mesh.call(path).as_deref() == Ok("429"));
    let until_limited =
        |path| eventually(path, TIMEOUT, || is_limited(path).then_some(()).ok_or_else(String::new));
    until_limited("/slow");
    until_limited("//slow");
    assert!(!is_limited("/"));
    set_defaults(&mesh, json!({"RateLimits": {"InstanceLevel": {"RequestsPerSecond": 1}}}));
    until_limited("/");
    set_defaults(&mesh, json!({}));

    let zipkin = json!({
        "@type": "type.googleapis.com/envoy.config.trace.v3.ZipkinConfig", "collector_cluster": "local_agent",
        "collector_endpoint": "/spans", "collector_endpoint_version": "HTTP_JSON",
    });
    let tracing = json!({"provider": {"name": "envoy.tracers.zipkin", "typedConfig": zipkin}});
    let config = json!({"envoy_listener_tracing_json": tracing.to_string(), "local_idle_timeout_ms": "3000"});
    set_entry(&mesh.agent, &entry("proxy-defaults", "global", json!({"Config": config})));
    mesh.until("/header/x-b3-sampled", "200 api 1");
    mesh.until("/never", "504");
}

#[test]
fn an_instance_that_fails_is_left_out() {
    let mesh = Mesh::start();
    let check = json!({"PassiveHealthCheck": {"MaxFailures": 2, "BaseEjectionTime": "10m"}});
    set_entry(
        &mesh.agent,
        &entry("service-defaults", "web", json!({"UpstreamConfig": {"Defaults": check}})),
    );
    eventually("the instance is ejected", TIMEOUT, || match mesh.call("/status/500")? {
        found if found == "503" => Ok(()),
        found => Err(found),
    });
    assert_eq!(mesh.web.metric("cluster.api.*outlier_detection.ejections_active"), Ok(1));
}

#[test]
fn listeners_and_clusters_of_users_keep_tls_and_intentions() {
    let mesh = Mesh::start();
    let (address, local) = (mesh.agent.address(), mesh.agent.address().to_string());
    let socket = |port: u16| json!({"socketAddress": {"address": local, "portValue": port}});
    let typed = |name: &str, mut fields: Value| {
        fields["@type"] = format!("type.googleapis.com/envoy.extensions.filters.{name}").into();
        json!({"name": name, "typedConfig": fields})
    };
    let listener = |name: &str, port, filter: Value| json!({"name": name, "address": socket(port), "filterChains": [{"filters": [filter]}]});
    let tcp = |cluster: &str| {
        typed("network.tcp_proxy.v3.TcpProxy", json!({"statPrefix": "own", "cluster": cluster}))
    };
    let route =
        json!({"match": {"prefix": "/"}, "route": {"cluster": "app", "prefixRewrite": "/own/"}});
    let manager = json!({
        "statPrefix": "own", "routeConfig": {"virtualHosts": [{"name": "all", "domains": ["*"], "routes": [route]}]},
        "httpFilters": [typed("http.cors.v3.Cors", json!({})), typed("http.router.v3.Router", json!({}))],
    });
    let cluster = |name: &str, port| {
        let endpoints = json!([{"lbEndpoints": [{"endpoint": {"address": socket(port)}}]}]);
        json!({"name": name, "connectTimeout": "5s", "loadAssignment": {"clusterName": name, "endpoints": endpoints}})
            .to_string()
    };
    let set = |filter: Value| {
        let public = listener("own", 21005, filter).to_string();
        let config = json!({"envoy_public_listener_json": public, "envoy_local_cluster_json": cluster("app", 5001)});
        let proxy = json!({"DestinationServiceName": "api", "Config": config});
        let service = json!({"Kind": "connect-proxy", "Name": "api-sidecar-proxy", "Port": 21000, "Proxy": proxy});
        mesh.agent.put("/v1/agent/service/register", &service.to_string());
    };
    http_at(address.port(5001), "other");
    set(typed("network.http_connection_manager.v3.HttpConnectionManager", manager));
    let upstream = json!({
        "Name": "api", "EnvoyListenerJSON": listener("own", 9005, tcp("direct")).to_string(),
        "EnvoyClusterJSON": cluster("direct", 21005),
    });
    set_entry(
        &mesh.agent,
        &entry("service-defaults", "web", json!({"UpstreamConfig": {"Overrides": [upstream]}})),
    );
    until_response(address.port(9005), "/x", &[], "200 other /own/x");
    response(address.port(21005), "/", &[]).expect_err("it needs a certificate");
    let permissions = json!([{"Action": "deny", "HTTP": {"PathPrefix": "/admin"}}]);
    set_intention(&mesh.agent, &json!({"Permissions": permissions}));
    until_response(address.port(9005), "/admin", &[], "403");
    for path in ["/%61dmin", "//admin", "/x/../admin", "/x%2f..%2fadmin", "/./admin", "/admin;x"] {
        assert_eq!(response(address.port(9005), path, &[]), Ok("403".to_owned()), "{path}");
    }
    assert_eq!(response(address.port(9005), "/x", &[]), Ok("200 other /own/x".to_owned()));
    set_intention(&mesh.agent, &json!({"Action": "deny"}));
    until_response(address.port(9005), "/x", &[], "403");
    // Without an HTTP manager, it cannot enforce the intentions.
    set(tcp("app"));
    eventually("the listener is closed", TIMEOUT, || {
        match std::net::TcpStream::connect(address.port(21005)) {
            Ok(_) => Err("a connection".to_owned()),
            Err(_) => Ok(()),
        }
    });
}
