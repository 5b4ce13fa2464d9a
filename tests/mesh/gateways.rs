//! Gateways into the mesh: callers have no certificate of the mesh, and services know the gateway as their caller.

use std::process::Command;

use serde_json::{Value, json};
use tests::proxies::{RunningEnvoy, RunningProxy, connect, echo_at, http_at, register};
use tests::{Agent, Program, eventually};

use crate::{GRPC, TIMEOUT, set_entry};

/// Name of the gateway's service.
const EDGE: &str = "edge";

/// A gateway in front of the HTTP service `api`.
struct Edge {
    agent: Agent,
    gateway: RunningEnvoy,
    _api: RunningEnvoy,
    dir: tempfile::TempDir,
}

impl Edge {
    fn start(kind: &str, entries: &[Value]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC]);
        http_at(agent.address().port(5000), "api");
        set_entry(&agent, &json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}));
        entries.iter().for_each(|entry| set_entry(&agent, entry));
        register(&agent, "api", 5000, 21000, &[]);
        let api = RunningEnvoy::start(&agent, "api", 19000, dir.path());
        let address = agent.address().port(8444).to_string();
        let flags = ["-gateway", kind, "-register", "-service", EDGE, "-address", &address];
        let gateway = RunningEnvoy::start_as(&agent, &flags, 19001, dir.path());
        Self { agent, gateway, _api: api, dir }
    }

    /// Requests a URL from the gateway. Returns the body and the status.
    fn get(&self, url: &str, flags: &[&str]) -> String {
        let mut curl = Command::new("curl");
        let gateway = format!("::{}:", self.agent.address());
        curl.args(["--silent", "--show-error", "--max-time", "10", "--write-out", " %{http_code}", "--connect-to"]);
        let output = curl.arg(gateway).args(flags).arg(url).output().expect("curl");
        String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
    }

    fn until(&self, url: &str, flags: &[&str], wanted: &str) {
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
    assert_eq!(edge.get("http://x:8444/ready", &[]), "LIVE\n 200");
    let roots = edge.agent.get_json("/v1/connect/ca/roots");
    let roots = edge.file(roots["Roots"][0]["RootCert"].as_str().expect("a root"));
    edge.until("https://shop.example.com:8443/", &["--cacert", &roots], "api / 200");

    echo_at(edge.agent.address().port(5001));
    register(&edge.agent, "db", 5001, 21002, &[]);
    let _db = RunningProxy::start(&Program::ours(), &edge.agent, &["-sidecar-for", "db"]);
    eventually("connections reach db", TIMEOUT, || connect(edge.agent.address().port(9100)).map(drop));

    edge.agent.put("/v1/connect/intentions/exact?source=edge&destination=api", r#"{"Action": "deny"}"#);
    edge.until("http://api.ingress.consul:8080/x", &[], "RBAC: access denied 403");
}

#[test]
fn a_listener_that_needs_sds_is_not_opened() {
    let sds = json!({"SDS": {"ClusterName": "vault", "CertResource": "shop"}});
    let listener = |port: u16, tls: &Value, of_service: &Value| json!({"Port": port, "Protocol": "http", "TLS": tls, "Services": [{"Name": "api", "Hosts": ["x"], "TLS": of_service}]});
    let none = Value::Null;
    let listeners = [listener(8080, &none, &none), listener(8081, &sds, &none), listener(8082, &none, &sds)];
    let mut entry = json!({"Kind": "ingress-gateway", "Name": EDGE, "Listeners": listeners});
    let edge = Edge::start("ingress", std::slice::from_ref(&entry));
    let is_open = |port| std::net::TcpStream::connect(edge.agent.address().port(port)).is_ok();
    edge.until("http://x:8080/", &[], "api / 200");
    assert!(!is_open(8081) && !is_open(8082));
    assert!(edge.agent.log().contains("Listeners[1].TLS.SDS"), "the write has a warning");
    entry["TLS"] = sds;
    set_entry(&edge.agent, &entry);
    eventually("plain requests end", TIMEOUT, || match edge.get("http://x:8080/", &[]) {
        found if found.ends_with("200") => Err(found),
        _ => Ok(()),
    });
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
    let certificate = rcgen::generate_simple_self_signed(["shop.example.com".to_owned()]).expect("a certificate");
    let path = |way: &str, path: &str| json!([{"Path": {"Match": way, "Value": path}}]);
    let api = json!([{"Name": "api"}]);
    let edge = Edge::start(
        "api",
        &[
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
                {"Matches": path("exact", "/api/private"), "Filters": {"JWT": {"Providers": [{"Name": "login"}]}},
                 "Services": api},
            ]}),
        ],
    );
    edge.until("http://x:8080/api/x", &[], "api /x 200");
    assert_eq!(edge.get("http://x:8080/api", &[]), "api / 200");
    assert_eq!(edge.get("http://x:8080/apis", &[]), " 404");
    let refused = edge.get("http://x:8080/api/private", &[]);
    assert_eq!(refused, "this route needs JWT authentication, which is not supported 501");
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
    set_entry(&agent, &json!({"Kind": "terminating-gateway", "Name": "exit", "Services": [{"Name": "db"}]}));
    let own = address.port(8444).to_string();
    let flags = ["-gateway", "terminating", "-register", "-service", "exit", "-address", &own];
    let gateway = RunningEnvoy::start_as(&agent, &flags, 19001, dir.path());
    register(&agent, "web", 81, 21001, &[("db", 9001)]);
    let _web = RunningProxy::start(&Program::ours(), &agent, &["-sidecar-for=web", "-log-level=err"]);
    let connected = || connect(address.port(9001)).map_err(|error| format!("{error}\n{}", gateway.log()));
    drop(eventually("web reaches the database", TIMEOUT, connected));

    let intention = json!({"Action": "deny"}).to_string();
    agent.put("/v1/connect/intentions/exact?source=web&destination=db", &intention);
    eventually("the intention of the database decides", TIMEOUT, || match connected() {
        Ok(_) => Err("web reaches it".to_owned()),
        Err(_) => Ok(()),
    });
}
