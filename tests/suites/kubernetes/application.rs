//! Application that only knows the address of the Service. It sends heartbeats, holds a lock, and
//! watches its own instance while the servers change.
//!
//! `run` is the program inside the cluster's network, and `during` its handle.

use std::io::{BufRead as _, BufReader, Read as _};
use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use serde_json::{Value, json};
use tests::dns::Question;

use crate::environment::Environment;
use crate::http::request;
use crate::kubectl::{text, wait_for};
use crate::load::inside;

const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(120);
/// Time in which an instance with a TTL of one second leaves DNS, with a margin for a busy machine.
const EXPIRY_MAX: Duration = Duration::from_secs(15);

/// Repeats a request while servers fail. Any other status than 200 is an error.
fn call(address: SocketAddr, method: &str, path: &str, body: &str) -> Result<Value> {
    let (status, text) = wait_for(path, TIMEOUT, || {
        let (status, text) = request(method, address, &format!("/v1/{path}"), body)?;
        ensure!(status != 500, "{text}");
        Ok(Some((status, text)))
    })?;
    ensure!(status == 200, "{method} {path}: {status} {text}");
    Ok(serde_json::from_str(&text).unwrap_or_default())
}

/// Runs until stdin is closed, and then stops its heartbeats like a killed application.
pub fn run(address: &str, dns: &str) -> Result<()> {
    let dns = SocketAddr::new(dns.parse()?, 53);
    let (address, name) = (address.parse()?, format!("app-{}", std::process::id()));
    let (get, put) = (
        |path: &str| call(address, "GET", path, ""),
        |path: &str, body: &str| call(address, "PUT", path, body),
    );
    let service = |ttl: &str| {
        json!({"Name": name, "Address": "192.0.2.1", "Check": {"TTL": ttl}}).to_string()
    };
    let healthy = || {
        Ok::<_, anyhow::Error>(
            get(&format!("health/service/{name}?passing"))?.as_array().map(Vec::len),
        )
    };
    put("agent/service/register", &service("2m"))?;
    let session = put("session/create", r#"{"TTL": "2m"}"#)?;
    let session = session["ID"].as_str().context("no session")?;
    put(&format!("kv/{name}?acquire={session}"), "")?;
    println!("registered");
    let closed = std::thread::spawn(|| std::io::stdin().read_to_end(&mut Vec::new()));
    let mut beats = 0;
    while !closed.is_finished() {
        put(&format!("agent/check/pass/service:{name}"), "")?;
        beats += 1;
        std::thread::sleep(INTERVAL);
        ensure!(
            healthy()? == Some(1),
            "not one healthy instance: {}",
            get(&format!("health/service/{name}"))?
        );
        if beats % 5 == 0 {
            put("agent/service/register", &service("2m"))?;
            put(&format!("session/renew/{session}"), "")?;
        }
    }
    ensure!(get(&format!("kv/{name}"))?[0]["Session"] == session, "the lock was lost");
    let question = Question::parse(&format!("{name}.service.consul A"));
    let wait_for_dns = |what: &str, at_most: Duration, is_listed: bool| {
        wait_for(what, at_most, || {
            let response = question.send_request(dns).map_err(|error| anyhow!(error))?;
            Ok((response.contains("192.0.2.1") == is_listed).then_some(()))
        })
    };
    wait_for_dns("the instance in DNS", TIMEOUT, true)?;
    put("agent/service/register", &service("1s"))?;
    put(&format!("agent/check/pass/service:{name}"), "")?;
    wait_for_dns("the end of the TTL in DNS", EXPIRY_MAX, false)?;
    wait_for("the end of the TTL", TIMEOUT, || Ok((healthy()? == Some(0)).then_some(())))?;
    let node = json!({"Node": model::agentless::node_for("192.0.2.1"), "ServiceID": name});
    put("catalog/deregister", &node.to_string())?;
    put(&format!("session/destroy/{session}"), "")?;
    call(address, "DELETE", &format!("kv/{name}"), "")?;
    println!("{beats} heartbeats, no 404");
    Ok(())
}

/// Runs the application during a change of the servers.
pub fn during<T>(
    environment: &Environment,
    (what, address): (&str, &str),
    act: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let dns = text(&environment.kubectl.get(&["service", "consul-dns"])?, "/spec/clusterIP");
    let mut command = inside(&environment.node_namespace, &["application", address, &dns])?;
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
    let result = lines.next().context("the application has not registered").and_then(|_| act());
    // This closes its input.
    let ended = child.wait_with_output()?;
    let errors = String::from_utf8_lossy(&ended.stderr);
    let result = result.with_context(|| format!("beside an application {errors}"))?;
    ensure!(ended.status.success(), "the application: {errors}");
    let report = lines.next().context("the application has no report")??;
    environment.measurements.ours(&format!("{what}: application"), report);
    Ok(result)
}
