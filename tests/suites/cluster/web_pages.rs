//! Tests that a web page cannot use an agent through DNS rebinding, and that others still can.

use tests::attacks::{HARDENED, ROOT};
use tests::{Agent, Program, http};

/// Headers of Chromium for a page's `fetch` of its own origin over plain HTTP, without a referrer.
const BROWSER: &[(&str, &str)] = &[
    ("User-Agent", "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 Chrome/140.0 Safari/537.36"),
    ("Accept-Encoding", "gzip, deflate"),
    ("Accept-Language", "en-US,en;q=0.9"),
];

fn send(agent: &Agent, request: &str, host: &str, headers: &[(&str, &str)]) -> http::Response {
    let (method, path) = request.split_once(' ').expect("a method");
    let headers = [&[("Host", host)], headers].concat();
    http::request(agent.address().port(8500), method, path, &headers, b"").expect("a response")
}

#[test]
fn a_page_cannot_rebind_its_name_to_an_open_agent() {
    let allowing = r#"-hcl=acl { enabled = true default_policy = "allow" }"#;
    let with_token = format!(r#"-hcl=acl {{ tokens {{ default = "{ROOT}" }} }}"#);
    let disguised = [("User-Agent", "node"), ("Accept-Language", "*"), BROWSER[1]];
    let forged =
        [BROWSER, &[("X-Forwarded-Host", "localhost"), ("X-Requested-With", "fetch")]].concat();
    for arguments in [&[][..], &[allowing], &[HARDENED, &with_token]] {
        let agent = Agent::server(&Program::ours(), arguments);
        for host in ["page.example:8500", "127.0.0.1.example", "localhost.example.", "a.notconsul"]
        {
            for headers in [BROWSER, &disguised, &forged] {
                for request in ["GET /v1/agent/self", "PUT /v1/kv/a", "GET /ui/"] {
                    let response = send(&agent, request, host, headers);
                    assert_eq!(response.status, 403, "{request} {host} {headers:?}");
                    assert!(response.text().contains("http_config.allowed_hosts"));
                }
            }
        }
    }
}

#[test]
fn programs_use_any_name_and_browsers_use_the_known_ones() {
    let hosts = r#"-hcl=http_config { allowed_hosts = ["Proxy.example", "*.corp.example"] }"#;
    let agent = Agent::server(&Program::ours(), &["-ui", "-node=n1.example", hosts]);
    for headers in [
        &[("User-Agent", "Go-http-client/1.1"), ("Referer", "http://redirected/")][..],
        &[("User-Agent", "python-requests/2.32"), BROWSER[1]],
        &[("User-Agent", "Mozilla/5.0 (Windows NT; Windows NT 10.0; en-US) WindowsPowerShell/5.1")],
        &[("User-Agent", "node"), ("Accept-Language", "*"), ("Sec-Fetch-Mode", "cors"), BROWSER[1]],
        &[("User-Agent", "Deno/2.1"), ("Accept-Language", "*"), ("Accept-Encoding", "gzip,br")],
    ] {
        for host in ["consul:8500", "consul.consul.svc.cluster.local:8500", "any.example"] {
            assert_eq!(
                send(&agent, "PUT /v1/kv/a", host, headers).status,
                200,
                "{host} {headers:?}"
            );
        }
    }
    let own = ["localhost:8500", "10.0.0.1", "[::1]:8500", "consul:8500", "consul.service.consul"];
    for host in own.into_iter().chain(["n1.example", "proxy.EXAMPLE.:443", "a.b.corp.example"]) {
        let origin = format!("http://{host}");
        let headers = [BROWSER, &[("Origin", &origin)]].concat();
        assert_eq!(send(&agent, "PUT /v1/kv/a", host, &headers).status, 200, "{host}");
        assert_eq!(send(&agent, "GET /ui/", host, BROWSER).status, 200, "{host}");
    }
}

#[test]
fn browsers_use_any_name_of_an_agent_that_needs_tokens() {
    let agent = Agent::server(&Program::ours(), &["-ui", HARDENED]);
    assert_eq!(send(&agent, "GET /ui/", "any.example", BROWSER).status, 200);
}
