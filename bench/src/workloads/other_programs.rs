//! Programs that support only some of the workloads: etcd for the KV store, Unbound for DNS.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use load::{Channel, Dns, Etcd, EtcdCall, closed_loop};
use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};

use super::dns_queries::CLIENTS;
use super::{WorkloadSettings, costs};
use crate::metric::{self, Metrics};
use crate::program::{Program, Start, random_address};

const START_MAX: Duration = Duration::from_secs(30);
/// Number of keys that are read and written, as for the other programs.
const KEYS: u32 = 100_000;
/// Number of clients per connection, as in etcd's own benchmark.
const CLIENTS_PER_CONNECTION: usize = 16;

/// Measures etcd with its own protocol and default durability, with the same keys, values and
/// clients.
pub async fn etcd(path: &Path, cores: &str, settings: WorkloadSettings) -> Result<Metrics> {
    let data = tempfile::tempdir_in(std::env::current_dir()?)?;
    let address = random_address();
    let (client, peer) = (format!("http://{address}:2379"), format!("http://{address}:2380"));
    let arguments = [
        format!("--data-dir={}", data.path().display()),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--initial-cluster=default={peer}"),
        "--log-level=error".to_owned(),
    ];
    let start =
        Start { path: path.to_owned(), arguments: arguments.into(), cores: cores.to_owned() };
    let _program = Program::start(start, address)?;
    let server = std::net::SocketAddr::new(address, 2379);
    let put = |random: &mut SmallRng| EtcdCall::Put {
        key: format!("bench/{}", random.random_range(0..KEYS)),
        value: vec![b'v'; 256],
    };
    let get = |random: &mut SmallRng| EtcdCall::Get {
        key: format!("bench/{}", random.random_range(0..KEYS)),
    };
    let started = Instant::now();
    while run(server, 1, Duration::from_millis(1), put).await.is_err() {
        if started.elapsed() > START_MAX {
            bail!("etcd took no write within {START_MAX:?}");
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let mut metrics = Vec::new();
    for (name, clients) in
        [("put, 1 client", 1), ("put, 64 clients", 64), ("put, 256 clients", 256)]
    {
        metrics.extend(metric::of(name, &run(server, clients, settings.time, put).await?));
    }
    metrics.extend(metric::of(
        "get consistent, 64 clients",
        &run(server, 64, settings.time, get).await?,
    ));
    Ok(metrics)
}

async fn run(
    server: std::net::SocketAddr,
    clients: usize,
    time: Duration,
    make: fn(&mut SmallRng) -> EtcdCall,
) -> Result<load::Outcome> {
    let mut channels = Vec::new();
    for _ in 0..clients.div_ceil(CLIENTS_PER_CONNECTION) {
        channels.push(Channel::open(server).await?);
    }
    let client = |number: usize| {
        let mut random = SmallRng::seed_from_u64(number as u64);
        Etcd::new(&channels[number / CLIENTS_PER_CONNECTION], move || make(&mut random))
    };
    closed_loop((0..clients).map(client).collect(), time).await
}

/// Measures Unbound with local data, as a reference for a dedicated DNS server.
pub async fn unbound(path: &Path, cores: &str, settings: WorkloadSettings) -> Result<Metrics> {
    let data = tempfile::tempdir_in(std::env::current_dir()?)?;
    let address = random_address();
    let records = |name: &str, count: usize| -> String {
        (0..count)
            .map(|number| format!("  local-data: \"{name}.service.consul. 0 A 10.0.0.{number}\"\n"))
            .collect()
    };
    let configuration = format!(
        "server:\n  interface: {address}@8600\n  access-control: 127.0.0.0/8 allow\n  num-threads: 2\n  chroot: \"\"\n  \
         username: \"\"\n  directory: \"{0}\"\n  pidfile: \"\"\n  use-syslog: no\n  do-daemonize: no\n  \
         module-config: \"iterator\"\n  local-zone: \"consul.\" static\n{1}{2}",
        data.path().display(),
        records("s1", 1),
        records("s50", 50),
    );
    let file = data.path().join("unbound.conf");
    std::fs::write(&file, configuration)?;
    let arguments = vec!["-d".to_owned(), "-c".to_owned(), file.display().to_string()];
    let start = Start { path: path.to_owned(), arguments, cores: cores.to_owned() };
    let program = Program::start(start, address)?;
    let started = Instant::now();
    let mut metrics = Vec::new();
    for instances in [1, 50] {
        let name = format!("s{instances}.service.consul");
        let outcome = loop {
            let mut clients = Vec::new();
            for _ in 0..CLIENTS {
                clients.push(Dns::open(program.dns(), &name, 1).await?);
            }
            match closed_loop(clients, settings.time).await {
                Ok(outcome) => break outcome,
                Err(error) if started.elapsed() > START_MAX => {
                    return Err(error).context("Unbound does not answer");
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        };
        metrics.extend(metric::of(&format!("DNS A of {instances} instances"), &outcome));
    }
    metrics.extend(costs::cost(&program, costs::DNS, costs::Load::Dns, settings.time).await?);
    Ok(metrics)
}
