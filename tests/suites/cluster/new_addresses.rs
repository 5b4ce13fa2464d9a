//! Test of a restart of all servers at new addresses. The catalog, DNS and the Raft configuration
//! must be updated immediately, without waiting for the agents' periodic anti-entropy.

use std::time::Duration;

use serde_json::{Value, json};
use tests::dns::Question;
use tests::{Agent, Cluster, LoopbackAddress, Program, eventually};

/// Less than the interval of anti-entropy, which is at least a minute.
const BEFORE_THE_NEXT_COMPARISON: Duration = Duration::from_secs(45);

/// Returns the servers as seen by a client agent: catalog nodes, DNS responses and voters.
fn known(client: &Agent, servers: &[Agent]) -> Result<Value, String> {
    let get = |path: &str| match client.request("GET", path, b"")? {
        response if response.status == 200 => Ok(response.json()),
        response => Err(response.text()),
    };
    let nodes = get("/v1/catalog/nodes?filter=Node!=client")?;
    let nodes: Vec<Value> = nodes
        .as_array()
        .into_iter()
        .flatten()
        .map(|node| {
            json!([
                node["Node"],
                node["Address"],
                node["TaggedAddresses"]["lan"],
                node["TaggedAddresses"]["wan_ipv4"]
            ])
        })
        .collect();
    let names = (1..=servers.len()).map(|number| format!("n{number}.node.consul A"));
    let responses: Result<Vec<String>, String> = names
        .map(|name| Question::parse(&name).send_request(client.address().port(8600)))
        .collect();
    let responses: Vec<String> = responses?.iter().map(|response| address_of(response)).collect();
    let raft = get("/v1/operator/raft/configuration")?;
    let servers =
        raft["Servers"].as_array().into_iter().flatten().filter(|server| server["Voter"] == true);
    let mut voters: Vec<Value> =
        servers.map(|server| json!([server["Node"], server["Address"]])).collect();
    voters.sort_by_key(ToString::to_string);
    Ok(json!({"nodes": nodes, "dns": responses, "voters": voters}))
}

/// Returns the address in the first answer record.
fn address_of(response: &str) -> String {
    let line =
        response.lines().find(|line| line.trim_start().starts_with("answer")).unwrap_or_default();
    line.rsplit(' ').next().unwrap_or_default().to_owned()
}

fn wait_until_right(client: &Agent, servers: &[Agent], limit: Duration) {
    let numbered =
        || servers.iter().zip(1..).map(|(server, number)| (format!("n{number}"), server.address()));
    let wanted = json!({
        "nodes": numbered().map(|(name, ip)| json!([name, ip.to_string(), ip.to_string(), ip.to_string()])).collect::<Vec<_>>(),
        "dns": numbered().map(|(_, ip)| ip.to_string()).collect::<Vec<_>>(),
        "voters": numbered().map(|(name, ip)| json!([name, ip.port(8300).to_string()])).collect::<Vec<_>>(),
    });
    eventually("the addresses of the servers", limit, || match known(client, servers)? {
        found if found == wanted => Ok(()),
        found => Err(format!("{found} instead of {wanted}")),
    });
}

/// Waits until every server has stored the client's address, which is the only one that remains
/// valid.
fn wait_until_stored(client: &Agent, servers: &[Agent]) {
    let address = client.address().port(8301).to_string();
    for server in servers {
        let file = server.data_dir().join("serf/local.snapshot");
        eventually("the address of the client on disk", Duration::from_secs(30), || {
            let known = std::fs::read_to_string(&file).map_err(|error| error.to_string())?;
            if known.lines().any(|line| line == address) { Ok(()) } else { Err(known) }
        });
    }
}

#[test]
fn catalog_dns_and_voters_follow_servers_that_all_move_at_once() {
    let mut cluster = Cluster::start(&Program::ours(), 3, &[]);
    let join = format!("-retry-join={}", cluster.servers[0].address());
    let client = Agent::start(&Program::ours(), &["-node=client", &join]);
    wait_until_right(&client, &cluster.servers, Duration::from_secs(60));
    wait_until_stored(&client, &cluster.servers);
    for server in &mut cluster.servers {
        server.kill();
    }
    let started = std::time::Instant::now();
    for server in &mut cluster.servers {
        server.restart_at(LoopbackAddress::free());
    }
    wait_until_right(&client, &cluster.servers, BEFORE_THE_NEXT_COMPARISON);
    println!(
        "measured: all is right {:.2?} after the servers were started at new addresses",
        started.elapsed()
    );
}
