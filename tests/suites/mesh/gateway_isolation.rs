//! The listeners and routes of an API gateway neither open nor break each other.

use serde_json::{Value, json};
use tests::jwt::Signer;
use tests::{Agent, Program, eventually};

use crate::gateways::{EDGE, Edge};
use crate::settings::{admins, bearer, provider};
use crate::{TIMEOUT, entry, set_entry};

pub(crate) fn gateway(listeners: &[Value]) -> Value {
    entry("api-gateway", EDGE, json!({"Listeners": listeners}))
}

pub(crate) fn plain(name: &str, host: &str) -> Value {
    json!({"Name": name, "Port": 8080, "Protocol": "http", "Hostname": host})
}

pub(crate) fn secure(name: &str, host: &str) -> Value {
    let tls = json!({"Certificates": [{"Name": "shop"}]});
    json!({"Name": name, "Port": 8443, "Protocol": "http", "Hostname": host, "TLS": tls})
}

pub(crate) fn with(mut object: Value, field: &str, value: Value) -> Value {
    object[field] = value;
    object
}

pub(crate) fn certificate() -> Value {
    let pair = rcgen::generate_simple_self_signed(["a.test".to_owned()]).expect("a certificate");
    let key = pair.signing_key.serialize_pem();
    entry("inline-certificate", "shop", json!({"Certificate": pair.cert.pem(), "PrivateKey": key}))
}

pub(crate) fn route(name: &str, prefix: &str, services: &Value) -> Value {
    let rule =
        json!({"Matches": [{"Path": {"Match": "prefix", "Value": prefix}}], "Services": services});
    entry("http-route", name, json!({"Parents": [{"Name": EDGE}], "Rules": [rule]}))
}

pub(crate) fn to_api(name: &str) -> Value {
    route(name, "/", &json!([{"Name": "api"}]))
}

/// Waits until the status of the gateway has a rejection with this text, or none.
pub(crate) fn until_rejection(agent: &Agent, wanted: Option<&str>) {
    eventually(&format!("the rejection {wanted:?}"), TIMEOUT, || {
        let entry = agent.get_json(&format!("/v1/config/api-gateway/{EDGE}"));
        let mut conditions = entry["Status"]["Conditions"].as_array().into_iter().flatten();
        match (conditions.find(|it| it["Reason"] == "Rejected"), wanted) {
            (None, None) => Ok(()),
            (Some(found), Some(text)) if found["Message"].to_string().contains(text) => Ok(()),
            _ => Err(entry["Status"].to_string()),
        }
    });
}

#[test]
fn a_wider_listener_does_not_bypass_the_token_of_a_host() {
    let signer = Signer::new();
    let protected = |listener| with(listener, "Override", json!({"JWT": admins("login")}));
    let listeners = [
        plain("a", ""),
        protected(plain("b", "*.Admin.test")),
        secure("c", ""),
        protected(secure("d", "*.admin.test")),
    ];
    let named = with(to_api("named"), "Hostnames", json!(["one.admin.test"]));
    let entries =
        [provider("login", &signer), certificate(), gateway(&listeners), to_api("all"), named];
    let edge = Edge::start("api", &entries);
    let token = format!("authorization: {}", bearer("login", &signer, &"admin".into()));
    edge.until("http://a.test:8080/", &[], "api / 200");
    edge.until("https://a.test:8443/", &["--insecure"], "api / 200");
    for host in ["one.admin.test", "two.admin.test"] {
        for url in [format!("http://{host}:8080/"), format!("https://{host}:8443/")] {
            edge.until(&url, &["--insecure", "--header", &token], "api / 200");
            assert_eq!(edge.get(&url, &["--insecure"]), "RBAC: access denied 403", "{url}");
        }
        let flags = ["--insecure", "--header", &format!("host: {host}")];
        let response = edge.get("https://a.test:8443/", &flags);
        assert!(response.ends_with(" 421"), "{response}");
        let response =
            edge.get(&format!("https://{host}:8443/"), &["--insecure", "--header", "host: a.test"]);
        assert!(response.ends_with(" 421"), "{response}");
    }
}

#[test]
fn further_listeners_do_not_close_a_working_port() {
    let keys = json!({"JSONWebKeySet": {"Local": {"Filename": "/missing"}}});
    let bad = with(secure("c", "bad.test"), "Override", json!({"JWT": admins("bad")}));
    let listeners = [secure("a", ""), secure("b", ""), bad];
    let entries =
        [entry("jwt-provider", "bad", keys), certificate(), gateway(&listeners), to_api("all")];
    let edge = Edge::start("api", &entries);
    edge.until("https://a.test:8443/", &["--insecure"], "api / 200");
    assert_eq!(edge.get("https://bad.test:8443/", &["--insecure"]), "RBAC: access denied 403");
    until_rejection(&edge.agent, Some("missing"));
    set_entry(&edge.agent, &gateway(&listeners[..2]));
    until_rejection(&edge.agent, None);
}

#[test]
fn a_rejected_route_closes_only_its_paths_and_shows_in_the_status() {
    // Only Envoy knows this limit of routers.
    let condition = json!({"QueryParam": [{"Name": "n".repeat(1025), "Present": true}]});
    let entries = [
        entry("service-defaults", "bad", json!({"Protocol": "http"})),
        entry("service-router", "bad", json!({"Routes": [{"Match": {"HTTP": condition}}]})),
        gateway(&[plain("a", "")]),
        to_api("all"),
        route("bad", "/bad", &json!([{"Name": "bad"}])),
    ];
    let edge = Edge::start("api", &entries);
    edge.until("http://x:8080/", &[], "api / 200");
    assert_eq!(edge.get("http://x:8080/bad/x", &[]), "this route is invalid 503");
    until_rejection(&edge.agent, Some("1024"));
    set_entry(&edge.agent, &entry("service-router", "bad", json!({})));
    until_rejection(&edge.agent, None);
}

#[test]
fn invalid_listeners_and_routes_are_refused() {
    let agent = Agent::server(&Program::ours(), &[]);
    let tls = |tls| with(secure("b", ""), "TLS", tls);
    let tcp = |host| with(plain("b", host), "Protocol", "tcp".into());
    let matching = |it: Value| entry("http-route", "r", json!({"Rules": [{"Matches": [it]}]}));
    let filtered = |it: Value| entry("http-route", "r", json!({"Rules": [{"Filters": it}]}));
    for (entry, reason) in [
        (filtered(json!({"Redirect": {"StatusCode": 200}})), "Rules[0].Filters.Redirect.Status"),
        (filtered(json!({"Redirect": {"Scheme": "ftp"}})), "use http or https"),
        (filtered(json!({"URLRewrite": {"Path": "/a", "FullPath": "/b"}})), "remove one"),
        (filtered(json!({"URLRewrite": {"Hostname": "a/b"}})), "DNS name"),
        (filtered(json!({"Mirrors": [{"Name": "a", "Percent": 101}]})), "between 0 and 100"),
        (filtered(json!({"CORS": {"AllowOrigins": ["https://*shop.test"]}})), "AllowOrigins"),
        (route("r", "/", &json!([{"Name": "a", "Kind": "endpoints"}])), "must end with"),
        (route("r", "/", &json!([{"Name": "a.k8s-endpoints", "Kind": "catalog"}])), "Kind must"),
        (entry("tcp-route", "r", json!({"Services": [{"Name": "a"}, {"Name": "b"}]})), "Weight"),
        (matching(json!({"Path": {"Match": "regex", "WholeSegments": true}})), "WholeSegments"),
        (gateway(&[secure("a", ""), tls(json!({}))]), "cannot be merged"),
        (gateway(&[secure("a", "*"), tls(json!({"Certificates": [{"Name": "x"}]}))]), "be merged"),
        (gateway(&[plain("a", "a.test"), tcp("")]), "cannot be merged"),
        (gateway(&[tcp("a.test")]), "when using TCP"),
        (gateway(&[plain("a", "a.*.test")]), "valid DNS hostname"),
        (gateway(&[tls(json!({"Certificates": [{"Kind": "mesh", "Name": "x"}]}))]), "kind"),
        (gateway(&[tls(json!({"Certificates": [{}]}))]), "must have a name"),
        (gateway(&[tls(json!({"MinVersion": "TLSv1_3", "MaxVersion": "TLSv1_2"}))]), "less than"),
        (with(to_api("r"), "Hostnames", json!(["a..test"])), "valid DNS hostname"),
        (with(to_api("r"), "Parents", json!([{"Kind": "gateway", "Name": EDGE}])), "parent kind"),
        (matching(json!({"Method": "PSOT"})), "Rules[0].Matches[0].Method"),
        (matching(json!({"Path": {"Match": "prefix", "Value": "admin"}})), "must start with"),
        (matching(json!({"Headers": [{"Match": "present"}]})), "Headers[0] needs"),
        (matching(json!({"Query": [{"Name": "a", "Value": "b"}]})), "Query[0] needs"),
    ] {
        let response = agent.request("PUT", "/v1/config", entry.to_string().as_bytes());
        let text = response.expect("a response").text();
        assert!(text.contains(reason), "{entry}: {text}");
    }
}

#[test]
fn a_service_with_the_weight_zero_gets_no_requests() {
    let service = |weight: u8| json!({"Name": "api", "Weight": weight, "Filters": {"URLRewrite": {"Path": format!("/{weight}")}}});
    let route = route("all", "/", &json!([service(0), service(1), service(0)]));
    let edge = Edge::start("api", &[gateway(&[plain("a", "")]), route]);
    edge.until("http://x:8080/", &[], "api /1 200");
    for _ in 0..20 {
        assert_eq!(edge.get("http://x:8080/", &[]), "api /1 200");
    }
}

#[test]
fn a_gateway_trusts_the_configured_number_of_hops() {
    let edge = Edge::start("api", &[gateway(&[plain("a", "")]), to_api("all")]);
    let flags = ["--interface", "127.0.0.1", "--header", "x-forwarded-for: 240.0.0.2,240.0.0.1"];
    for (hops, client) in [
        (Value::Null, "127.0.0.1"),
        (json!(1), "240.0.0.1"),
        (json!(0), "127.0.0.1"),
        (json!(2), "240.0.0.2"),
        (json!("none"), "127.0.0.1"),
    ] {
        let defaults = json!({"Config": {"envoy_gateway_trusted_hops": hops}});
        set_entry(&edge.agent, &entry("proxy-defaults", "global", defaults));
        let url = "http://x:8080/header/x-envoy-external-address";
        edge.until(url, &flags, &format!("api {client} 200"));
        let forwarded = edge.get("http://x:8080/header/x-forwarded-for", &flags);
        assert_eq!(forwarded.contains("240.0.0."), client != "127.0.0.1", "{forwarded}");
        for name in
            ["x-forwarded-proto", "x-forwarded-host", "x-real-ip", "forwarded", "x-request-id"]
        {
            let url = format!("http://x:8080/header/{name}");
            let found = edge.get(&url, &["--header", &format!("{name}: https")]);
            assert_eq!(found == "api https 200", client != "127.0.0.1", "{name}: {found}");
        }
    }
}
