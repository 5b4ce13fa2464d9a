//! Each call sees what its token may see, and is in the audit log.

use hickory_proto::op::ResponseCode::{NXDomain, NoError, Refused};
use serde_json::{Value, json};
use tests::dns::{Question, Upstream};
use tests::{Agent, Program, eventually, text_of};
use xds::dataplane::{
    BootstrapRequest, BootstrapResponse, Empty, Feature, FeatureSupport, FeaturesResponse,
    LoginRequest, LoginResponse, LogoutRequest, Method, ServersRequest,
};

use super::client::{Client, code};
use super::{ACLS, PLAIN, ROOT, TIMEOUT, allow_logins, as_root, logins, put, register, server};

/// Creates a token that reads one service with its sidecar, and all nodes.
fn reader(agent: &Agent, service: &str) -> String {
    let rules = format!(
        r#"node_prefix "" {{ policy = "read" }} service_prefix "{service}" {{ policy = "read" }}"#
    );
    put(agent, "/v1/acl/policy", &json!({"Name": service, "Rules": rules}));
    let token = put(agent, "/v1/acl/token", &json!({"Policies": [{"Name": service}]}));
    token["SecretID"].as_str().expect("a secret").to_owned()
}

fn bootstrap(client: &Client, token: &str, proxy: &str) -> Result<String, u8> {
    let (node_name, proxy_id) = ("worker-virtual".to_owned(), proxy.to_owned());
    let request = BootstrapRequest { node_name, proxy_id, ..BootstrapRequest::default() };
    client.call(Method::Bootstrap, token, &request).map(|it: BootstrapResponse| it.identity)
}

pub(super) fn login(client: &Client, bearer: &str) -> Result<(String, String), u8> {
    let (auth_method, bearer_token) = ("pods".to_owned(), bearer.to_owned());
    let request = LoginRequest { auth_method, bearer_token, ..LoginRequest::default() };
    let token = client.call::<LoginResponse>(Method::Login, "", &request)?.token.expect("a token");
    Ok((token.accessor_id, token.secret_id))
}

pub(super) fn logout(client: &Client, token: &str) -> Result<Empty, u8> {
    let request = LogoutRequest { token: token.to_owned(), datacenter: String::new() };
    client.call(Method::Logout, "", &request)
}

fn recursor() -> (Upstream, String) {
    let upstream = Upstream::start(|name, _| Some(vec![format!("{name} 60 A 192.0.2.7")]));
    let argument = format!("-recursor={}", upstream.address());
    (upstream, argument)
}

#[test]
fn dns_shows_only_what_the_token_may_read() {
    let (_upstream, recursor) = recursor();
    let own =
        r#"-hcl=acl { tokens { default = "root" dns = "root" } } dns_config { use_cache = true }"#;
    let agent = server(&[own, &recursor]);
    register(&agent, "web", "127.9.0.1");
    register(&agent, "db", "127.9.0.2");
    register(&agent, "alias", "db.service.consul");
    let saved = &json!({"Name": "saved", "Service": {"Service": "db"}});
    as_root(&agent, "POST", "/v1/query", saved).expect("a prepared query");
    let [web, db, alias] = ["web", "db", "alias"].map(|name| reader(&agent, name));
    let client = Client::new(&agent);
    for query in [
        "db.service.consul A",
        "db.service.consul SRV",
        "db.connect.consul A",
        "db.virtual.consul A",
        "saved.query.consul A",
    ] {
        // Both fill every cache first.
        let on_port = Question::parse(query).send_request(agent.address().port(8600));
        assert!(on_port.expect("a response").contains("answer "), "{query}");
        assert_eq!(client.resolve(&db, query).expect("a response").1.len(), 1, "{query}");
        let (_, shown) = client.resolve(&web, query).expect("a response");
        assert_eq!(shown, [""; 0], "{query}");
    }
    let names = |token: &str, query: &str| client.resolve(token, query).expect("a response").1;
    assert_eq!(names(&db, "2.0.9.127.in-addr.arpa PTR"), ["db.service.dc1.consul."]);
    assert!(!names(&web, "2.0.9.127.in-addr.arpa PTR").concat().contains("db"));
    assert_eq!(names(ROOT, "alias.service.consul A"), ["db.service.consul.", "127.9.0.2"]);
    assert_eq!(names(&alias, "alias.service.consul A"), ["db.service.consul."]);
    assert_eq!(client.resolve(&web, "db.service.consul A"), Ok((NXDomain, Vec::new())));
    assert_eq!(names(&web, "example.test A"), ["192.0.2.7"]);
    // Neither the agent's tokens nor its recursors serve a caller without a valid token.
    for token in ["", "anonymous", "unknown"] {
        for query in ["web.service.consul A", "example.test A"] {
            assert_eq!(client.resolve(token, query), Err(code::UNAUTHENTICATED), "{token}");
        }
        assert_eq!(bootstrap(&client, token, "web-proxy"), Err(code::UNAUTHENTICATED));
        let watched =
            client.start(Method::WatchServers, token, &ServersRequest::default()).next_bytes();
        assert_eq!(watched, Err(code::UNAUTHENTICATED));
    }
    assert_eq!(bootstrap(&client, &web, "web-proxy").as_deref(), Ok("web"));
    assert_eq!(bootstrap(&client, &web, "db-proxy"), Err(code::PERMISSION_DENIED));
    assert_eq!(bootstrap(&client, &web, r#"x" or ID != "x"#), Err(code::PERMISSION_DENIED));
}

#[test]
fn without_acls_no_token_is_needed() {
    let agent =
        Agent::server(&Program::ours(), &[PLAIN, "-hcl=ports { dns = -1 grpc_fallback = 8504 }"]);
    register(&agent, "web", "127.9.0.1");
    let client = Client::new(&agent);
    assert_eq!(bootstrap(&client, "", "web-proxy").as_deref(), Ok("web"));
    assert_eq!(client.resolve("", "web.service.consul A"), Ok((NoError, vec!["127.9.0.1".into()])));
    let (id, proxy) = ("a\" or ID != `\\\u{e9}", json!({"DestinationServiceName": "db"}));
    let service =
        json!({"ID": id, "Service": "p", "Kind": "connect-proxy", "Port": 1, "Proxy": proxy});
    let node = json!({"Node": "worker-virtual", "Address": "127.9.9.9", "Service": service});
    put(&agent, "/v1/catalog/register", &node);
    assert_eq!(bootstrap(&client, "", id).as_deref(), Ok("db"));
    // The pod must try its next name server.
    assert_eq!(client.resolve("", "web.default.svc.cluster.local A"), Ok((Refused, Vec::new())));
    assert_eq!(login(&client, "bearer"), Err(code::FAILED_PRECONDITION));
    let fallback = Client::at(&agent, 8504);
    assert_eq!(fallback.resolve("", "web.service.consul A"), Err(code::UNIMPLEMENTED));
}

#[test]
fn a_client_agent_keeps_its_dataplanes() {
    let server = server(&[]);
    register(&server, "web", "127.9.0.1");
    let bearer = allow_logins(&server);
    let join = format!("-retry-join={}", server.address());
    let agent = Agent::start(&Program::ours(), &[ACLS, PLAIN, "-node=c1", &join]);
    agent.wait_for_leader();
    let client = Client::new(&agent);
    let (_, token) = login(&client, &bearer).expect("a login");
    let found: FeaturesResponse = client.call(Method::Features, &token, &Empty {}).expect("a list");
    let supported = found.features.iter().filter(|it| it.is_supported).map(FeatureSupport::feature);
    assert_eq!(Vec::from_iter(supported), [Feature::Bootstrap]);
    assert_eq!(bootstrap(&client, &token, "web-proxy").as_deref(), Ok("web"));
    let query = "web.service.consul A";
    assert_eq!(client.resolve(&token, query), Ok((NoError, vec!["127.9.0.1".into()])));
    assert_eq!(client.resolve(&reader(&server, "db"), query), Ok((NXDomain, Vec::new())));
    assert_eq!(client.resolve("", query), Err(code::UNAUTHENTICATED));
    assert_eq!(logout(&client, &token), Ok(Empty {}));
    assert_eq!(logins(&server).len(), 0);
}

#[test]
fn calls_are_audited_without_their_secrets() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let path = dir.path().join("audit.json");
    let audit = format!(
        r#"-hcl=audit {{ enabled = true sink "file" {{ type = "file" path = {path:?} }} }}"#
    );
    let agent = server(&[&audit, "-log-level=debug"]);
    let bearer = allow_logins(&agent);
    let client = Client::new(&agent);
    assert_eq!(login(&client, "wrong"), Err(code::UNAUTHENTICATED));
    let (accessor, token) = login(&client, &bearer).expect("a login");
    client.resolve(&token, "web.service.consul A").expect("a response");
    assert_eq!(logout(&client, ROOT), Err(code::PERMISSION_DENIED));
    assert_eq!(logout(&client, ""), Err(code::INVALID_ARGUMENT));
    assert_eq!(logout(&client, &token), Ok(Empty {}));
    assert_eq!(logout(&client, &token), Ok(Empty {}));
    let wanted = [
        "Login 401 false",
        "Login 200 false",
        "Query 200 true",
        "Logout 403 false",
        "Logout 400 false",
        "Logout 200 true",
        "Logout 200 false",
    ];
    eventually("the events", TIMEOUT, || {
        let event = |line: &str| {
            let event = serde_json::from_str::<Value>(line).ok()?["payload"].take();
            let path = event["request"]["endpoint"].as_str()?.strip_prefix("/hashicorp.consul.")?;
            let (method, status) = (path.split_once('/')?.1, event["response"]["status"].as_str()?);
            Some(format!("{method} {status} {}", event["auth"]["accessor_id"] == accessor))
        };
        let events = Vec::from_iter(text_of(&path).lines().filter_map(event));
        if events == wanted { Ok(()) } else { Err(format!("{events:?}")) }
    });
    let written = text_of(&path) + &agent.log();
    assert!(!written.contains(&token) && !written.contains(&bearer));
}

#[test]
fn a_dataplane_with_a_deleted_token_still_connects_its_envoy() {
    let agent = server(&[]);
    let client = Client::new(&agent);
    let (_, token) = login(&client, &allow_logins(&agent)).expect("a login");
    register(&agent, "web", "127.9.0.1");
    let features = |token: &str| {
        let found: FeaturesResponse = client.call(Method::Features, token, &Empty {})?;
        let supported = found.features.iter().filter(|it| it.is_supported);
        Ok(Vec::from_iter(supported.map(FeatureSupport::feature)))
    };
    assert_eq!(features(&token), Ok(vec![Feature::WatchServers, Feature::Bootstrap]));
    logout(&client, &token).expect("a logout");
    assert_eq!(features(&token), Ok(vec![Feature::Bootstrap]));
    assert_eq!(bootstrap(&client, &token, "web-proxy"), Err(code::UNAUTHENTICATED));
    assert_eq!(features("never-created"), Err(code::UNAUTHENTICATED));
}
