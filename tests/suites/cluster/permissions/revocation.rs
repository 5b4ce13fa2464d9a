//! Caches and long-lived requests lose access after a revocation.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;

use serde_json::{Value, json};
use tests::eventually;

use super::{Guarded, LIMIT};

const READ_ALL: &str = r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" } agent_prefix "" { policy = "read" }"#;

fn delete(agent: &Guarded, secret: &str) {
    let token = agent.call("GET", "acl/token/self", secret, &Value::Null).json();
    agent.manage(
        "DELETE",
        &format!("acl/token/{}", token["AccessorID"].as_str().expect("an ID")),
        &Value::Null,
    );
}

#[test]
fn cached_results_end_with_their_token() {
    let agent = Guarded::start();
    agent.manage("PUT", "agent/service/register", &json!({"Name": "web"}));
    agent.manage("POST", "query", &json!({"Name": "web", "Service": {"Service": "web"}}));
    for path in ["health/service/web?cached", "catalog/services?cached", "query/web/execute?cached"]
    {
        let token = agent.token(READ_ALL);
        assert_eq!(agent.call("GET", path, &token, &Value::Null).status, 200, "{path}");
        delete(&agent, &token);
        eventually(path, LIMIT, || match agent.call("GET", path, &token, &Value::Null).status {
            403 => Ok(()),
            status => Err(status.to_string()),
        });
    }
}

#[test]
fn streams_end_with_their_token() {
    let agent = Guarded::start();
    for path in ["agent/monitor?loglevel=err", "agent/metrics/stream", "health/service/web?stream"]
    {
        let token = agent.token(READ_ALL);
        let mut stream = TcpStream::connect(agent.0.address().port(8500)).expect("connected");
        stream.set_read_timeout(Some(LIMIT)).expect("a timeout");
        write!(stream, "GET /v1/{path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nX-Consul-Token: {token}\r\n\r\n")
            .expect("sent");
        let (mut stream, mut status) = (BufReader::new(stream), String::new());
        stream.read_line(&mut status).expect("a response");
        assert!(status.contains("200"), "{path}: {status}");
        delete(&agent, &token);
        eventually(path, LIMIT, || match stream.read(&mut [0; 65_536]) {
            Ok(0) => Ok(()),
            other => Err(format!("the stream continues: {other:?}")),
        });
    }
}
