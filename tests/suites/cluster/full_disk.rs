//! Tests of servers whose disk is full.

use std::time::Duration;

use tests::{Agent, Cluster, Disk, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

fn wait_for_value(agent: &Agent, path: &str, value: &str) {
    eventually(value, TIMEOUT, || match agent.request("GET", path, b"")?.text() {
        text if text == value => Ok(()),
        text => Err(text),
    });
}

fn write_when_possible(agent: &Agent, value: &str) {
    eventually("a write", TIMEOUT, || {
        match agent.request("PUT", "/v1/kv/key", value.as_bytes())? {
            response if response.status == 200 => Ok(()),
            response => Err(response.text()),
        }
    });
}

#[test]
#[ignore = "needs root"]
fn a_single_server_answers_reads_and_continues_when_there_is_space() {
    let disk = Disk::mount();
    let mut agent = Agent::server(&Program::ours(), &[&disk.flag()]);
    agent.put_with_retry("/v1/kv/key", "before");
    let filler = disk.fill();
    for key in ["large", "refused"] {
        let refused = agent.request("PUT", &format!("/v1/kv/{key}"), &[1; 100_000]).unwrap();
        assert!(refused.status == 500 && refused.text().contains("is full"), "{}", refused.text());
    }
    wait_for_value(&agent, "/v1/kv/key?raw", "before");
    std::fs::remove_file(filler).unwrap();
    write_when_possible(&agent, "after");
    agent.restart();
    wait_for_value(&agent, "/v1/kv/key?raw", "after");
    assert_eq!(agent.request("GET", "/v1/kv/refused", b"").unwrap().status, 404);

    disk.fill();
    assert_eq!(agent.request("PUT", "/v1/kv/large", &[1; 100_000]).unwrap().status, 500);
    agent.terminate();
}

#[test]
#[ignore = "needs root"]
fn a_leader_with_a_full_disk_steps_down_and_catches_up_later() {
    let (disk, program) = (Disk::mount(), Program::ours());
    let mut cluster = Cluster { servers: Vec::new() };
    cluster.add(&program, &["-bootstrap-expect=3", &disk.flag()]);
    (0..2).for_each(|_| cluster.add(&program, &["-bootstrap-expect=3"]));
    cluster.wait_for_voters(3);
    let (full, other) = (&cluster.servers[0], &cluster.servers[1]);
    write_when_possible(other, "before");
    wait_for_value(full, "/v1/kv/key?raw&stale", "before");
    let id = std::fs::read_to_string(disk.path().join("data/node-id")).unwrap();
    eventually("its leadership", TIMEOUT, || match cluster.leader() {
        0 => Ok(()),
        _ => Err(other
            .request("POST", &format!("/v1/operator/raft/transfer-leader?id={id}"), b"")?
            .text()),
    });
    let filler = disk.fill();
    // The result depends on when the leader changes.
    other.request("PUT", "/v1/kv/large", &[1; 100_000]).unwrap();
    eventually("another leader", TIMEOUT, || {
        if cluster.leader() == 0 { Err(full.log()) } else { Ok(()) }
    });
    wait_for_value(full, "/v1/kv/key?raw&stale", "before");
    write_when_possible(full, "during");
    std::fs::remove_file(filler).unwrap();
    wait_for_value(full, "/v1/kv/key?raw&stale", "during");
}

#[test]
#[ignore = "needs root"]
fn a_server_starts_on_a_full_disk_and_answers_stale_reads() {
    let disk = Disk::mount();
    let pid_file = format!("-pid-file={}/pid", disk.path().display());
    let mut agent = Agent::server(
        &Program::ours(),
        &[&disk.flag(), &pid_file, "-encrypt=AAECAwQFBgcICQoLDA0ODw=="],
    );
    agent.put_with_retry("/v1/kv/key", "before");
    agent.terminate();
    let filler = disk.fill();
    // The second start finds what the first one has left.
    for _ in 0..2 {
        agent.restart();
        wait_for_value(&agent, "/v1/kv/key?raw&stale", "before");
    }
    let refused = agent.request("PUT", "/v1/kv/refused", b"x").unwrap();
    assert!(refused.status == 500 && refused.text().contains("is full"), "{}", refused.text());
    agent.terminate();
    agent.restart();
    wait_for_value(&agent, "/v1/kv/key?raw&stale", "before");
    std::fs::remove_file(filler).unwrap();
    write_when_possible(&agent, "after");
    agent.restart();
    wait_for_value(&agent, "/v1/kv/key?raw", "after");
}

#[test]
#[ignore = "needs root"]
fn a_server_with_a_full_disk_does_not_count_for_a_removal() {
    let (disk, program) = (Disk::mount(), Program::ours());
    let mut cluster = Cluster::start(&program, 2, &[]);
    cluster.add(&program, &[&disk.flag()]);
    cluster.wait_for_voters(3);
    disk.fill();
    eventually("the full disk", TIMEOUT, || {
        cluster.servers[0].request("PUT", "/v1/kv/large", &[1; 100_000])?;
        let metrics = cluster.servers[2].get_json("/v1/agent/metrics");
        let is_full = |gauge: &serde_json::Value| {
            gauge["Name"].as_str().is_some_and(|name| name.ends_with("raft.storage.full"))
                && gauge["Value"].as_f64() >= Some(1.0)
        };
        let is_full = metrics["Gauges"].as_array().into_iter().flatten().any(is_full);
        is_full.then_some(()).ok_or_else(|| "there is room".to_owned())
    });
    write_when_possible(&cluster.servers[0], "before");
    let path =
        format!("/v1/operator/raft/peer?address={}", cluster.servers[1].address().port(8300));
    let refusal = cluster.servers[0].request("DELETE", &path, b"").unwrap().text();
    assert!(refusal.contains("no majority"), "{refusal}");
    write_when_possible(&cluster.servers[0], "after");
}
