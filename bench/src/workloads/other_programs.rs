//! Programs that support only some of the workloads: etcd for the KV store, Unbound for DNS.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use load::{Channel, Client as _, Dns, Etcd, EtcdCall};
use tokio::task::JoinSet;

use super::changing_service::A;
use super::requests::{self, READ_KEYS, Request};
use crate::metric::Metrics;
use crate::program::{Program, Start, random_address};

/// Interval for checking whether a program is ready.
const POLL: Duration = Duration::from_millis(20);
/// Number of clients that prepare data.
const WRITERS: usize = 64;
/// Number of clients per connection, as in etcd's own benchmark.
const CLIENTS_PER_CONNECTION: usize = 16;

/// Measures etcd with its own protocol and default durability, with the same keys, values and
/// clients.
pub async fn etcd(path: &Path, cores: &str, time: Duration) -> Result<Metrics> {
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
    let program = Program::start(start, address)?;
    let server = SocketAddr::new(address, 2379);
    while fill(server, 1).await.is_err() {
        tokio::time::sleep(POLL).await;
    }
    let mut metrics = Vec::new();
    for clients in [1, 64, 256] {
        let put = || {
            let (key, value) = requests::next_write();
            EtcdCall::Put { key, value }
        };
        metrics.extend(measure(&program, server, Request::Write(clients), time, put).await?);
    }
    fill(server, READ_KEYS).await?;
    let get = || EtcdCall::Get { key: requests::next_key(READ_KEYS) };
    metrics.extend(measure(&program, server, Request::ConsistentRead, time, get).await?);
    Ok(metrics)
}

/// Writes the first `count` keys to etcd.
async fn fill(server: SocketAddr, count: usize) -> Result<()> {
    let (channel, mut writers) = (Channel::open(server).await?, JoinSet::new());
    for first in 0..WRITERS {
        let channel = channel.clone();
        writers.spawn(async move {
            for number in (first..count).step_by(WRITERS) {
                let put = move || EtcdCall::Put {
                    key: requests::key(number),
                    value: requests::next_write().1,
                };
                Etcd::new(&channel, put).call().await?;
            }
            anyhow::Ok(())
        });
    }
    writers.join_all().await.into_iter().collect()
}

async fn measure(
    program: &Program,
    server: SocketAddr,
    request: Request,
    time: Duration,
    make: fn() -> EtcdCall,
) -> Result<Metrics> {
    let mut channels = Vec::new();
    for _ in 0..request.clients().div_ceil(CLIENTS_PER_CONNECTION) {
        channels.push(Channel::open(server).await?);
    }
    let client = |number: usize| Etcd::new(&channels[number / CLIENTS_PER_CONNECTION], make);
    let clients = (0..request.clients()).map(client).collect();
    requests::measure(&request.name(), clients, &[program], time).await
}

/// Measures Unbound with local data, as a reference for a dedicated DNS server.
pub async fn unbound(path: &Path, cores: &str, time: Duration) -> Result<Metrics> {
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
    while Dns::open(program.dns(), &requests::domain(1), A).await?.call().await.is_err() {
        tokio::time::sleep(POLL).await;
    }
    let mut metrics = Vec::new();
    for request in [Request::Dns(1), Request::Dns(50)] {
        metrics.extend(request.send(&request.name(), &program, &[&program], time).await?);
    }
    Ok(metrics)
}
