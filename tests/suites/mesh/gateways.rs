//! Gateways into the mesh: callers have no certificate of the mesh, and services know the gateway
//! as their caller.

use std::process::Command;

use serde_json::{Value, json};
use tests::jwt::Signer;
use tests::proxies::{RunningEnvoy, RunningProxy, connect, echo_at, http_at, register};
use tests::{Agent, Program, eventually};

use crate::settings::{admins, bearer, provider};
use crate::{GRPC, TIMEOUT, entry, grpc, set_entry};

/// Name of the gateway's service.
pub(crate) const EDGE: &str = "edge";
/// Token with only the service identity of the gateway.
pub(crate) const EDGE_TOKEN: &str = "ed6e0000-0000-4000-8000-000000000001";

/// A gateway in front of the HTTP service `api`.
pub(crate) struct Edge {
    pub(crate) agent: Agent,
    pub(crate) gateway: RunningEnvoy,
    _api: RunningEnvoy,
    pub(crate) dir: tempfile::TempDir,
}

impl Edge {
    pub(crate) fn start(kind: &str, entries: &[Value]) -> Self {
        let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC]);
        let address = agent.address().port(8444).to_string();
        let flags = ["-gateway", kind, "-register", "-service", EDGE, "-address", &address];
        Self::start_on(agent, &flags, entries)
    }

    /// Starts an API gateway like a pod: it is only in the catalog, and has [`EDGE_TOKEN`]. ACLs
    /// deny by default, an intention lets it call `api`, and requests without a token may do
    /// anything.
    pub(crate) fn start_pod(entries: &[Value]) -> Self {
        let acl = r#"-hcl=acl { enabled = true default_policy = "deny" tokens { initial_management = "root" default = "root" } }"#;
        let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC, acl]);
        let token = json!({"SecretID": EDGE_TOKEN, "ServiceIdentities": [{"ServiceName": EDGE}]});
        eventually("the token of the gateway", TIMEOUT, || {
            let reply = agent.request("PUT", "/v1/acl/token", token.to_string().as_bytes())?;
            if reply.status == 200 { Ok(()) } else { Err(reply.text()) }
        });
        let address = agent.address().to_string();
        let pod = json!({"ID": "pod", "Address": address, "Service": EDGE, "Kind": "api-gateway", "Port": 8444});
        let pod = json!({"Node": "kubernetes-gateways", "Address": address, "Service": pod});
        agent.put("/v1/catalog/register", &pod.to_string());
        let sources = json!({"Sources": [{"Name": EDGE, "Action": "allow"}]});
        set_entry(&agent, &entry("service-intentions", "api", sources));
        let flags = ["-node-name=kubernetes-gateways", "-proxy-id=pod", "-token", EDGE_TOKEN];
        Self::start_on(agent, &flags, entries)
    }

    pub(crate) fn start_on(agent: Agent, flags: &[&str], entries: &[Value]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary folder");
        http_at(agent.address().port(5000), "api");
        set_entry(&agent, &json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}));
        entries.iter().for_each(|entry| set_entry(&agent, entry));
        register(&agent, "api", 5000, 21000, &[]);
        let api = RunningEnvoy::start(&agent, "api", 19000, dir.path());
        // Otherwise, the gateway could get its routes before it gets an endpoint for them.
        eventually("the sidecar of api is healthy", TIMEOUT, || {
            let healthy = agent.get_json("/v1/health/connect/api?passing");
            healthy.get(0).map(drop).ok_or("no healthy instance".to_owned())
        });
        let gateway = RunningEnvoy::start_as(&agent, flags, 19001, dir.path());
        Self { agent, gateway, _api: api, dir }
    }

    /// Requests a URL from the gateway. Returns the body and the status.
    pub(crate) fn get(&self, url: &str, flags: &[&str]) -> String {
        let mut curl = Command::new("curl");
        let gateway = format!("::{}:", self.agent.address());
        curl.args([
            "--silent",
            "--show-error",
            "--max-time",
            "10",
            "--write-out",
            " %{http_code}",
            "--connect-to",
        ]);
        let output = curl.arg(gateway).args(flags).arg(url).output().expect("curl");
        String::from_utf8_lossy(&output.stdout).into_owned()
            + &String::from_utf8_lossy(&output.stderr)
    }

    pub(crate) fn until(&self, url: &str, flags: &[&str], wanted: &str) {
        eventually(&format!("{url} answers {wanted:?}"), TIMEOUT, || match self.get(url, flags) {
            found if found == wanted => Ok(()),
            found => Err(format!("{found}\n{}", self.gateway.log())),
        });
    }

    /// Writes a certificate to a file. Returns its path.
    fn file(&self, certificate: &str) -> String {
        let path = self.dir.path().join("ca.pem");
        std::fs::write(&path, certificate).expect("a file");
        path.to_string_lossy().into_owned()
    }
}

#[test]
fn an_ingress_gateway_exposes_services_by_host_name() {
    let service = |name: &str, hosts: &[&str]| json!({"Name": name, "Hosts": hosts});
    let edge = Edge::start(
        "ingress",
        &[json!({"Kind": "ingress-gateway", "Name": EDGE, "Listeners": [
            {"Port": 8080, "Protocol": "http", "Services": [service("api", &[])]},
            {"Port": 8443, "Protocol": "http", "Services": [service("api", &["shop.example.com"])], "TLS": {"Enabled": true}},
            {"Port": 9100, "Protocol": "tcp", "Services": [service("db", &[])]},
        ]})],
    );
    edge.until("http://api.ingress.consul:8080/x", &[], "api /x 200");
    assert_eq!(edge.get("http://other:8080/", &[]), " 404");
    let url = "http://api.ingress.consul:8080/header/x-forwarded-proto";
    assert_eq!(edge.get(url, &["--header", "x-forwarded-proto: https"]), "api http 200");
    assert_eq!(edge.get("http://api.ingress.consul:8080/a%2Fb//c", &[]), "api /a%2Fb//c 200");
    assert_eq!(edge.get("http://x:8444/ready", &[]), "LIVE\n 200");
    let roots = edge.agent.get_json("/v1/connect/ca/roots");
    let roots = edge.file(roots["Roots"][0]["RootCert"].as_str().expect("a root"));
    edge.until("https://shop.example.com:8443/", &["--cacert", &roots], "api / 200");

    echo_at(edge.agent.address().port(5001));
    register(&edge.agent, "db", 5001, 21002, &[]);
    let _db = RunningProxy::start(&Program::ours(), &edge.agent, &["-sidecar-for", "db"]);
    eventually("connections reach db", TIMEOUT, || {
        connect(edge.agent.address().port(9100)).map(drop)
    });

    for name in ["http.ingress_upstream_8080", "tcp.upstream.db.default.default.dc1"] {
        assert!(edge.gateway.metric(&format!("{name}.downstream_cx_total")).expect(name) > 0);
    }

    edge.agent
        .put("/v1/connect/intentions/exact?source=edge&destination=api", r#"{"Action": "deny"}"#);
    edge.until("http://api.ingress.consul:8080/x", &[], "RBAC: access denied 403");
}

#[test]
fn listeners_get_certificates_from_another_server() {
    let (plain, own) = (
        json!({"Name": "api", "Hosts": ["shop.example.com"]}),
        json!({"SDS": {"CertResource": "shop"}}),
    );
    let mut with_own = plain.clone();
    with_own["TLS"] = own.clone();
    let listener = |port: u16, tls: &Value, service: &Value| json!({"Port": port, "Protocol": "http", "TLS": tls, "Services": [service]});
    let server = json!({"SDS": {"ClusterName": "sds", "CertResource": "other"}});
    let listeners = [
        listener(8080, &Value::Null, &plain),
        listener(8081, &json!({"SDS": {"ClusterName": "sds", "CertResource": "shop"}}), &plain),
        listener(8082, &server, &with_own),
        listener(8083, &own, &plain),
    ];
    let certificate =
        rcgen::generate_simple_self_signed(["shop.example.com".to_owned()]).expect("a certificate");
    let pair = json!({
        "certificate_chain": {"inline_string": certificate.cert.pem()},
        "private_key": {"inline_string": certificate.signing_key.serialize_pem()},
    });
    let secret = xds::Resource::new(
        xds::Kind::Secret,
        "shop",
        &json!({"name": "shop", "tls_certificate": pair}),
    );
    let kind = xds::Kind::Secret.type_url().into_bytes();
    let any = [grpc::field(1, &kind), grpc::field(2, &secret.expect("a secret").bytes)].concat();
    let address = tests::LoopbackAddress::free();
    grpc::serve(
        address.port(5000),
        [grpc::field(1, b"1"), grpc::field(2, &any), grpc::field(4, &kind)].concat(),
    );
    let endpoint = json!({"endpoint": {"address": {"socket_address": {"address": address.to_string(), "port_value": 5000}}}});
    let assignment = json!({"cluster_name": "sds", "endpoints": [{"lb_endpoints": [endpoint]}]});
    let cluster =
        json!({"name": "sds", "http2_protocol_options": {}, "load_assignment": assignment});
    let defaults = json!({"Config": {"envoy_extra_static_clusters_json": cluster.to_string()}});
    let entries = [
        entry("proxy-defaults", "global", defaults),
        entry("ingress-gateway", EDGE, json!({"Listeners": listeners})),
    ];
    let edge = Edge::start("ingress", &entries);
    let trusted = edge.file(&certificate.cert.pem());
    edge.until("http://shop.example.com:8080/", &[], "api / 200");
    for port in [8081, 8082] {
        edge.until(
            &format!("https://shop.example.com:{port}/"),
            &["--cacert", &trusted],
            "api / 200",
        );
    }
    std::net::TcpStream::connect(edge.agent.address().port(8083))
        .expect_err("its SDS has no cluster");
}

#[test]
fn a_gateway_to_a_service_of_a_peer_serves_the_others() {
    let services = json!([{"Name": "api"}, {"Name": "far"}]);
    let edge = Edge::start(
        "ingress",
        &[
            json!({"Kind": "service-defaults", "Name": "far", "Protocol": "http"}),
            json!({"Kind": "service-resolver", "Name": "far", "Redirect": {"Service": "far", "Peer": "west"}}),
            json!({"Kind": "ingress-gateway", "Name": EDGE, "Listeners": [
                {"Port": 8080, "Protocol": "http", "Services": services},
            ]}),
        ],
    );
    edge.until("http://api.ingress.consul:8080/", &[], "api / 200");
    assert!(edge.get("http://far.ingress.consul:8080/", &[]).ends_with("503"));
}

#[test]
fn an_api_gateway_follows_its_routes() {
    let certificate =
        rcgen::generate_simple_self_signed(["shop.example.com".to_owned()]).expect("a certificate");
    let path = |way: &str, path: &str| json!([{"Path": {"Match": way, "Value": path}}]);
    let (api, signer) = (json!([{"Name": "api"}]), Signer::new());
    let rewriting = |path: &str| json!({"Name": "api", "Filters": {"URLRewrite": {"Path": path}}});
    let edge = Edge::start(
        "api",
        &[
            provider("login", &signer),
            json!({
                "Kind": "inline-certificate", "Name": "shop", "Certificate": certificate.cert.pem(),
                "PrivateKey": certificate.signing_key.serialize_pem(),
            }),
            json!({"Kind": "api-gateway", "Name": EDGE, "Listeners": [
                {"Name": "plain", "Port": 8080, "Protocol": "http"},
                {"Name": "tls", "Port": 8443, "Protocol": "http", "Hostname": "shop.example.com",
                 "TLS": {"Certificates": [{"Kind": "inline-certificate", "Name": "shop"}]}},
            ]}),
            json!({"Kind": "http-route", "Name": "shop", "Parents": [{"Kind": "api-gateway", "Name": EDGE}], "Rules": [
                {"Matches": path("prefix", "/api"), "Filters": {"URLRewrite": {"Path": "/"}}, "Services": api},
                {"Matches": path("exact", "/api/private"), "Filters": {"JWT": admins("login")}, "Services": api},
                {"Matches": path("exact", "/checked"), "Filters": {"ExtAuthz": {"Enabled": true}}, "Services": api},
                {"Matches": path("exact", "/split"), "Services": [rewriting("/one"), rewriting("/two")]},
            ]}),
        ],
    );
    edge.until("http://x:8080/api/x", &[], "api /x 200");
    assert!(edge.gateway.metric("http.ingress_upstream_8080.rq_total").expect("a counter") > 0);
    assert_eq!(edge.get("http://x:8080/api", &[]), "api / 200");
    assert_eq!(edge.get("http://x:8080/apis", &[]), " 404");
    assert!(edge.get("http://x:8080/checked", &[]).ends_with("which is not supported 501"));
    let with_role = |role: &str| {
        let header = format!("authorization: {}", bearer("login", &signer, &role.into()));
        edge.get("http://x:8080/api/private", &["--header", &header])
    };
    assert_eq!(
        [with_role("admin"), with_role("user")],
        ["api /api/private 200", "RBAC: access denied 403"]
    );
    for path in ["/api//private", "/api/private;x", "/api/x%2f..%2fprivate", "/api/..%2fother"] {
        assert_eq!(
            edge.get(&format!("http://x:8080{path}"), &[]),
            "the path is ambiguous 400",
            "{path}"
        );
    }
    edge.until("http://x:8080/split", &[], "api /one 200");
    edge.until("http://x:8080/split", &[], "api /two 200");
    let certificate = edge.file(&certificate.cert.pem());
    edge.until("https://shop.example.com:8443/api/x", &["--cacert", &certificate], "api /x 200");
}

#[test]
fn a_terminating_gateway_connects_services_of_the_mesh_with_others() {
    let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC]);
    let (address, dir) = (agent.address(), tempfile::tempdir().expect("a temporary folder"));
    echo_at(address.port(5432));
    let database = json!({
        "Node": "legacy", "Address": address.to_string(), "NodeMeta": {"external-node": "true"},
        "Service": {"Service": "db", "Port": 5432},
    });
    agent.put("/v1/catalog/register", &database.to_string());
    set_entry(
        &agent,
        &json!({"Kind": "terminating-gateway", "Name": "exit", "Services": [{"Name": "db"}]}),
    );
    let own = address.port(8444).to_string();
    let flags = ["-gateway", "terminating", "-register", "-service", "exit", "-address", &own];
    let gateway = RunningEnvoy::start_as(&agent, &flags, 19001, dir.path());
    register(&agent, "web", 81, 21001, &[("db", 9001)]);
    let _web =
        RunningProxy::start(&Program::ours(), &agent, &["-sidecar-for=web", "-log-level=err"]);
    let connected =
        || connect(address.port(9001)).map_err(|error| format!("{error}\n{}", gateway.log()));
    drop(eventually("web reaches the database", TIMEOUT, connected));

    let intention = json!({"Action": "deny"}).to_string();
    agent.put("/v1/connect/intentions/exact?source=web&destination=db", &intention);
    eventually("the intention of the database decides", TIMEOUT, || match connected() {
        Ok(_) => Err("web reaches it".to_owned()),
        Err(_) => Ok(()),
    });
}

#[test]
fn the_status_says_why_a_route_is_not_used() {
    let agent = Agent::server(&Program::ours(), &[]);
    let reasons = |kind: &str, name: &str| {
        let entry = agent.get_json(&format!("/v1/config/{kind}/{name}"));
        let conditions = entry["Status"]["Conditions"].as_array().into_iter().flatten();
        conditions
            .filter_map(|condition| condition["Reason"].as_str())
            .collect::<Vec<_>>()
            .join(" ")
    };
    let parents = json!([{"Kind": "api-gateway", "Name": "edge"}]);
    for name in ["first", "second"] {
        set_entry(
            &agent,
            &json!({"Kind": "tcp-route", "Name": name, "Parents": parents, "Services": [{"Name": "db"}]}),
        );
    }
    assert_eq!(reasons("tcp-route", "first"), "Accepted GatewayNotFound");
    let tls = json!({"Certificates": [{"Kind": "inline-certificate", "Name": "missing"}]});
    let listeners = json!([
        {"Name": "plain", "Port": 5432, "Protocol": "tcp"},
        {"Name": "web", "Port": 8443, "Protocol": "http", "Hostname": "*.example.com", "TLS": tls},
    ]);
    set_entry(&agent, &json!({"Kind": "api-gateway", "Name": "edge", "Listeners": listeners}));
    let of_gateway =
        "InvalidCertificates ResolvedRefs RouteConflict InvalidCertificateRef NoConflict";
    assert_eq!(reasons("api-gateway", "edge"), of_gateway);
    assert_eq!(
        [reasons("tcp-route", "first"), reasons("tcp-route", "second")],
        ["Accepted Bound", "Accepted FailedToBind"]
    );
    set_entry(&agent, &json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}));
    for (host, rule, wanted) in [
        ("shop.example.com", json!({"Services": [{"Name": "api"}]}), "Accepted Bound"),
        ("shop.example.org", json!({}), "NoUpstreamServicesTargeted FailedToBind"),
        (
            "a.example.com",
            json!({"Services": [{"Name": "api"}], "Filters": {"ExtAuthz": {"Enabled": true}}}),
            "UnsupportedValue Bound",
        ),
    ] {
        set_entry(
            &agent,
            &json!({"Kind": "http-route", "Name": "shop", "Parents": parents, "Hostnames": [host], "Rules": [rule]}),
        );
        assert_eq!(reasons("http-route", "shop"), wanted);
    }
    // An entry can be written as it was read.
    set_entry(&agent, &agent.get_json("/v1/config/api-gateway/edge"));
}

/// Returns an API gateway with a listener on a port, and its route to `api`.
fn listening_on(port: u16) -> [Value; 2] {
    let listeners = json!({"Listeners": [{"Name": "web", "Port": port, "Protocol": "http"}]});
    let route = json!({
        "Parents": [{"Kind": "api-gateway", "Name": EDGE}],
        "Rules": [{"Services": [{"Name": "api"}]}],
    });
    [entry("api-gateway", EDGE, listeners), entry("http-route", "all", route)]
}

#[test]
fn a_listener_may_have_the_registered_port_of_its_gateway() {
    Edge::start("api", &listening_on(8444)).until("http://x:8444/", &[], "api / 200");
    let listener = json!({"Port": 8444, "Protocol": "http", "Services": [{"Name": "api"}]});
    let ingress = entry("ingress-gateway", EDGE, json!({"Listeners": [listener]}));
    Edge::start("ingress", &[ingress]).until("http://api.ingress.consul:8444/", &[], "api / 200");
}

#[test]
fn an_api_gateway_without_an_address_opens_only_its_listeners() {
    let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC]);
    // The kernel could give an ephemeral port to another test before the gateway binds it.
    let is_free = |port: &u16| std::net::TcpListener::bind(("0.0.0.0", *port)).is_ok();
    let port = (24_000..25_000).find(is_free).expect("a free port");
    let flags = ["-gateway=api", "-register", "-service", EDGE];
    let edge = Edge::start_on(agent, &flags, &listening_on(port));
    edge.until(&format!("http://x:{port}/"), &[], "api / 200");
    assert!(std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());
    assert!(edge.get("http://x:8443/ready", &[]).starts_with(" 000"));
    let checks = edge.agent.get_json("/v1/agent/checks");
    assert!(checks.get(format!("service:{EDGE}")).is_none(), "{checks}");
}

#[test]
fn a_host_of_an_ingress_gateway_may_have_a_port() {
    let services = json!([{"Name": "api", "Hosts": ["api.test:8080", "b.test", "b.test:8080"]}]);
    let listeners = json!([{"Port": 8080, "Protocol": "http", "Services": services}]);
    let edge =
        Edge::start("ingress", &[entry("ingress-gateway", EDGE, json!({"Listeners": listeners}))]);
    edge.until("http://b.test:8080/", &[], "api / 200");
    assert_eq!(edge.get("http://api.test:8080/", &[]), "api / 200");
}

#[test]
fn an_api_gateway_uses_the_router_and_the_resolver_of_a_service() {
    let rule = |way: &str, path: &str, filters: Value| json!({"Matches": [{"Path": {"Match": way, "Value": path}}], "Filters": filters, "Services": [{"Name": "api"}]});
    let rules = [
        rule("prefix", "/old/public", json!({})),
        rule("regex", "/old/[0-9]+", json!({})),
        rule("prefix", "/old/own/", json!({"URLRewrite": {"Path": "/rule/"}})),
        rule("exact", "/never", json!({})),
    ];
    let route = json!({"Match": {"HTTP": {"PathPrefix": "/old/"}}, "Destination": {"PrefixRewrite": "/new/", "RequestTimeout": "60s"}});
    let cookie = json!({"Field": "cookie", "FieldValue": "sticky", "CookieConfig": {"TTL": "1h"}});
    let resolver = json!({"RequestTimeout": "200ms", "LoadBalancer": {"Policy": "ring_hash", "HashPolicies": [cookie]}});
    let listeners = json!([{"Name": "plain", "Port": 8080, "Protocol": "http"}]);
    let parents = json!([{"Kind": "api-gateway", "Name": EDGE}]);
    let edge = Edge::start(
        "api",
        &[
            entry("service-resolver", "api", resolver),
            entry("service-router", "api", json!({"Routes": [route]})),
            entry("api-gateway", EDGE, json!({"Listeners": listeners})),
            entry("http-route", "shop", json!({"Parents": parents, "Rules": rules})),
        ],
    );
    edge.until("http://x:8080/old/public/a", &[], "api /new/public/a 200");
    edge.until("http://x:8080/old/7?a=b", &[], "api /new/7?a=b 200");
    edge.until("http://x:8080/old/own/a", &[], "api /rule/a 200");
    assert_eq!(edge.get("http://x:8080/old/private", &[]), " 404");
    let response = edge.get("http://x:8080/old/7", &["--include"]);
    assert!(response.contains("set-cookie: sticky="), "{response}");
    edge.until("http://x:8080/never", &[], "upstream request timeout 504");
}

#[test]
fn the_files_of_a_certificate_can_appear_after_envoy_has_rejected_it() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let [chain, key] = ["chain.pem", "key.pem"].map(|name| dir.path().join(name));
    let tls = json!({"Certificates": [{"Kind": "file-system-certificate", "Name": "late"}]});
    let listeners = json!([{"Name": "tls", "Port": 8443, "Protocol": "http", "TLS": tls}]);
    let route = json!({"Parents": [{"Kind": "api-gateway", "Name": EDGE}], "Rules": [{"Services": [{"Name": "api"}]}]});
    let edge = Edge::start(
        "api",
        &[
            entry(
                "file-system-certificate",
                "late",
                json!({"Certificate": chain, "PrivateKey": key}),
            ),
            entry("api-gateway", EDGE, json!({"Listeners": listeners})),
            entry("http-route", "shop", route),
        ],
    );
    eventually("the rejection", TIMEOUT, || {
        let log = edge.agent.log();
        log.contains("chain.pem").then_some(()).ok_or(log)
    });
    let made =
        rcgen::generate_simple_self_signed(["shop.example.com".to_owned()]).expect("a certificate");
    std::fs::write(&key, made.signing_key.serialize_pem()).expect("written");
    std::fs::write(&chain, made.cert.pem()).expect("written");
    edge.until(
        "https://shop.example.com:8443/",
        &["--cacert", &edge.file(&made.cert.pem())],
        "api / 200",
    );
}
