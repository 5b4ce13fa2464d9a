//! Decoders for HTTP and DNS requests to an agent that knows no servers. They cover everything
//! before a request would be forwarded.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::body::Body;
use dns::{DnsSettings, Transport};
use dns_server::{DnsServer, Freshness, Recursors};
use hickory_proto::op::Message;
use http::{Method, Request};
use http_api::Api;
use http_api::agent::read_definitions;
use http_api::path::{Path, resolve_path};
use tokio::runtime::Runtime;

use super::standalone::StandaloneAgent;

/// Maximum length of a response that is read.
const RESPONSE_MAX: usize = 1 << 20;

struct World {
    runtime: Runtime,
    _agent: StandaloneAgent,
    api: Api,
    dns: DnsServer,
}

static WORLD: LazyLock<World> = LazyLock::new(|| {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let agent = runtime.block_on(StandaloneAgent::start());
    let freshness = Freshness {
        allows_stale: true,
        stale_ms_max: u64::MAX,
        uses_cache: false,
        cache_age_max: None,
        token_ttl: None,
    };
    let recursors = Recursors::new(Vec::new(), Duration::from_secs(1));
    let dns = DnsServer::new(
        agent.state.backend.clone(),
        DnsSettings::default(),
        freshness,
        recursors,
        Arc::default(),
    );
    World { runtime, api: Api::new(&agent.state), _agent: agent, dns }
});

/// Requests that are skipped, because they start connections, checks or endless responses.
const LEFT_OUT: &[&str] = &[
    "join",
    "service/register",
    "check/register",
    "monitor",
    "leave",
    "reload",
    "connect/ca/leaf",
    "log-level",
];
/// Timeout for a response, because some requests block by design.
const TIMEOUT: Duration = Duration::from_millis(20);

/// Processes a request: `METHOD /path?query`, optional headers, an empty line, and the body.
pub(super) fn request(bytes: &[u8]) {
    let (head, body) = match bytes.windows(2).position(|pair| pair == b"\n\n") {
        Some(end) => (&bytes[..end], &bytes[end + 2..]),
        None => (bytes, &[][..]),
    };
    let mut lines = head.split(|byte| *byte == b'\n');
    let mut words = lines.next().unwrap_or_default().splitn(2, |byte| *byte == b' ');
    let (Some(method), Some(target)) = (words.next(), words.next()) else { return };
    let Ok(method) = Method::from_bytes(method) else { return };
    if is_left_out(target) {
        return;
    }
    let mut request = Request::builder().method(method).uri(target).header("host", "localhost");
    for line in lines {
        if let Some(colon) = line.iter().position(|byte| *byte == b':') {
            request = request.header(&line[..colon], line[colon + 1..].trim_ascii());
        }
    }
    let Ok(request) = request.body(Body::from(body.to_vec())) else { return };
    let world = &*WORLD;
    let answered = async {
        let response = world.api.handle(request).await;
        let is_json =
            response.headers().get("content-type").is_some_and(|kind| kind == "application/json");
        (
            is_json,
            axum::body::to_bytes(response.into_body(), RESPONSE_MAX)
                .await
                .expect("a lone agent says little"),
        )
    };
    let answered =
        world.runtime.block_on(async { tokio::time::timeout(TIMEOUT, Box::pin(answered)).await });
    if let Ok((true, body)) = answered {
        assert!(
            serde_json::from_slice::<model::Json>(&body).is_ok(),
            "{}",
            String::from_utf8_lossy(&body)
        );
    }
}

fn is_left_out(target: &[u8]) -> bool {
    let path = target.split(|byte| *byte == b'?').next().unwrap_or_default();
    match resolve_path(&String::from_utf8_lossy(path)) {
        Path::Clean(path) => path
            .strip_prefix(b"/v1/agent/")
            .is_some_and(|below| LEFT_OUT.iter().any(|part| below.starts_with(part.as_bytes()))),
        _ => false,
    }
}

/// Parses definitions of services and checks without running the checks.
pub(super) fn body(bytes: &[u8]) {
    read_definitions(bytes);
}

/// Processes a DNS packet over UDP or TCP, depending on the first byte. The response must be valid.
pub(super) fn dns(bytes: &[u8]) {
    let Some((&kind, packet)) = bytes.split_first() else { return };
    let transport = if kind & 1 == 0 { Transport::Udp } else { Transport::Tcp };
    let world = &*WORLD;
    let client = IpAddr::V4(Ipv4Addr::LOCALHOST);
    let Some(response) = world.runtime.block_on(world.dns.handle(packet, client, transport)) else {
        return;
    };
    assert_eq!(response[..2], packet[..2], "the answer is to the question");
    assert!(Message::from_vec(&response).is_ok(), "{response:02x?}");
}
