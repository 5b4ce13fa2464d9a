//! Open connections after a change of intentions.

use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;

use serde_json::json;
use tests::proxies::{RunningEnvoy, assert_echo, connect, echo_at, envoy_binary, register};
use tests::{Agent, Program, Running, eventually};

use crate::peering::{export, peered, register_web, start_gateway};
use crate::{GRPC, TIMEOUT, entry, set_entry};

const DENY_BY_DEFAULT: &str = r#"default_intention_policy = "deny""#;

/// Sets an intention, or deletes it if `action` is empty.
fn set(agent: &Agent, source: &str, destination: &str, action: &str) {
    let path = format!("/v1/connect/intentions/exact?source={source}&destination={destination}");
    let (method, body) = match action {
        "" => ("DELETE", String::new()),
        _ => ("PUT", json!({"Action": action}).to_string()),
    };
    assert_eq!(agent.request_with_retry(method, &path, body.as_bytes()).status, 200);
}

fn skip_head(stream: &TcpStream) -> Option<String> {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    Vec::from_iter(lines.take_while(|line| !line.is_empty())).into_iter().next()
}

/// Runs a server that accepts each WebSocket, and then echoes.
fn websocket_at(address: SocketAddr) {
    let listener = TcpListener::bind(address).expect("a free address");
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                skip_head(&stream);
                let head = "HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
                (&stream).write_all(head.as_bytes())?;
                std::io::copy(&mut &stream, &mut &stream)
            });
        }
    });
}

fn open_websocket(address: SocketAddr) -> Result<TcpStream, String> {
    let mut stream = TcpStream::connect(address).map_err(|error| error.to_string())?;
    let head = "GET / HTTP/1.1\r\nhost: chat\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
    stream.write_all(head.as_bytes()).map_err(|error| error.to_string())?;
    match skip_head(&stream).unwrap_or_default() {
        status if status.contains("101") => Ok(stream),
        status => Err(status),
    }
}

/// Waits without sending anything until the other side has closed a connection.
pub fn until_closed(mut stream: &TcpStream) {
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    let read = stream.read(&mut [0]).map_err(|error| error.kind());
    assert!(matches!(read, Ok(0) | Err(ErrorKind::ConnectionReset)), "it is still open: {read:?}");
}

#[test]
fn a_deleted_allow_closes_open_connections_and_other_changes_close_nothing() {
    const SERVICES: [&str; 3] = ["api", "chat", "db"];
    let dir = tempfile::tempdir().expect("a temporary folder");
    let default = format!("-hcl={DENY_BY_DEFAULT}");
    let mut agent = Agent::server(&Program::ours(), &["-node=n1", GRPC, &default]);
    let address = agent.address();
    echo_at(address.port(5000));
    websocket_at(address.port(5001));
    set_entry(&agent, &entry("service-defaults", "chat", json!({"Protocol": "http"})));
    set_entry(&agent, &entry("terminating-gateway", "exit", json!({"Services": [{"Name": "db"}]})));
    let db = json!({"Name": "db", "Address": address.to_string(), "Port": 5000});
    agent.put("/v1/agent/service/register", &db.to_string());
    register(&agent, "api", 5000, 21000, &[]);
    register(&agent, "chat", 5001, 21001, &[]);
    register(&agent, "web", 81, 21002, &[("api", 9000), ("chat", 9001), ("db", 9002)]);
    register(&agent, "job", 82, 21003, &[("api", 9010), ("chat", 9011), ("db", 9012)]);
    let set_all = |agent: &Agent, source, action| {
        for service in SERVICES {
            set(agent, source, service, action);
        }
    };
    set_all(&agent, "web", "allow");
    let exit = address.port(8445).to_string();
    let flags = ["-gateway=terminating", "-register", "-service=exit", "-address", &exit];
    let start = |(name, admin)| RunningEnvoy::start(&agent, name, admin, dir.path());
    let [api, chat, _web, _job] =
        [("api", 19000), ("chat", 19001), ("web", 19002), ("job", 19003)].map(start);
    let gateway = RunningEnvoy::start_as(&agent, &flags, 19004, dir.path());
    let open = |first: u16| {
        [(0, connect as fn(_) -> _), (1, open_websocket), (2, connect)].map(|(at, open)| {
            eventually("a connection", TIMEOUT, || open(address.port(first + at)))
        })
    };
    let of_web = open(9000);
    let changes = || {
        let metric = |it: &RunningEnvoy| it.metric("listener_manager.listener_modified");
        [&api, &chat, &gateway].map(metric)
    };
    let before = changes();

    set_all(&agent, "other", "deny");
    set_all(&agent, "job", "deny");
    agent.restart();
    agent.wait_for_leader();
    set_all(&agent, "other", "");
    set_all(&agent, "job", "allow");
    drop(open(9010));
    assert_eq!(changes(), before);
    for stream in &of_web {
        assert_eq!(assert_echo(stream, "still open"), Ok(()));
    }

    set_all(&agent, "web", "");
    of_web.iter().for_each(until_closed);
    drop(open(9010));
}

#[test]
fn a_new_default_closes_the_connections_of_an_envoy_that_only_has_our_bootstrap() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let config = dir.path().join("default.hcl");
    std::fs::write(&config, r#"default_intention_policy = "allow""#).expect("a file");
    let file = format!("-config-file={}", config.display());
    let mut agent = Agent::server(&Program::ours(), &["-node=n1", GRPC, &file]);
    let address = agent.address();
    echo_at(address.port(5000));
    register(&agent, "api", 5000, 21000, &[]);
    register(&agent, "web", 81, 21001, &[("api", 9001)]);
    let admin = format!("-admin-bind={}", address.port(19000));
    let bootstrap =
        agent.output_of(&["connect", "envoy", "-bootstrap", "-sidecar-for=api", &admin]);
    // These are the arguments of Nomad, which sets no drain time.
    let mut command = Command::new(envoy_binary());
    command.args(["--config-yaml", &bootstrap, "-l", "warn", "--concurrency", "1"]);
    let _api = Running::start(command.arg("--disable-hot-restart"), &dir.path().join("api"));
    let _web = RunningEnvoy::start(&agent, "web", 19001, dir.path());
    let stream = eventually("a connection", TIMEOUT, || connect(address.port(9001)));

    std::fs::write(&config, DENY_BY_DEFAULT).expect("a file");
    agent.restart();
    eventually("the old connections drain", TIMEOUT, || {
        let path = "/stats?filter=total_filter_chains_draining";
        let page = tests::http::request(address.port(19000), "GET", path, &[], b"")?.text();
        if page.contains(": 1") { Ok(()) } else { Err(page) }
    });
    assert!(assert_echo(&stream, "denied").is_err());
}

#[test]
fn a_deny_for_a_peer_closes_its_connections_and_neither_it_nor_an_export_closes_local_ones() {
    let ([east, west], dir) = (peered(), tempfile::tempdir().expect("a temporary folder"));
    echo_at(east.address().port(5000));
    register(&east, "api", 5000, 21000, &[]);
    register(&east, "web", 81, 21001, &[("api", 9001)]);
    let _sidecars = crate::both(&east, dir.path());
    let _gateway = start_gateway(&east, "mesh", 8443, dir.path());
    let open =
        |at: &Agent| eventually("a connection", TIMEOUT, || connect(at.address().port(9001)));
    let local = open(&east);
    export(&east, &["api"], "west");
    register_web(&west, json!([{"DestinationName": "api", "DestinationPeer": "east"}]));
    let _web = RunningEnvoy::start_as(&west, &["-proxy-id=web-proxy"], 19002, dir.path());
    let set_source = |action: &str| {
        let sources = json!([{"Name": "web", "Peer": "west", "Action": action}]);
        set_entry(&east, &entry("service-intentions", "api", json!({"Sources": sources})));
    };
    set_source("allow");
    let of_peer = open(&west);
    set_source("deny");
    until_closed(&of_peer);
    assert_eq!(assert_echo(&local, "still open"), Ok(()));
}
