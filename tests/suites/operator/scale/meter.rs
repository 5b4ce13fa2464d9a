//! Measurements from outside of the programs: CPU time, bytes, and the sets in the kernel.

use std::io::{BufRead as _, BufReader};
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use nix::time::clock_getcpuclockid;
use nix::unistd::Pid;
use tests::pods::Pod;

use super::cluster::{SERVERS, node_address};
use super::workload::POD_NETWORK;
use crate::world::{Running, TIMEOUT, World};

/// Names of the values of [`bytes`].
const LINKS: [&str; 3] = ["servers to agent", "agent to proxy", "servers to operator"];

fn nft(command: &str) -> Result<String, String> {
    let output = Command::new("nft").arg(command).output().expect("nft runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Installs the counters for [`bytes`].
pub fn count_bytes() {
    let (node, servers) = (node_address(0), SERVERS.join(", "));
    let rules = format!(
        "table ip links {{ chain input {{ type filter hook input priority 0;
            ip daddr {node} tcp sport 8300 counter;
            ip saddr {node} tcp sport 8501 counter;
            ip saddr {{ {servers} }} tcp sport 8501 counter;
        }}; }}"
    );
    nft(&rules).expect("valid rules");
}

/// Returns the bytes of the IP packets on each of the [`LINKS`].
pub fn bytes() -> Vec<f64> {
    let text = nft("list table ip links").expect("the counters");
    text.lines().filter_map(|line| line.split_once(" bytes ")?.1.parse().ok()).collect()
}

/// Returns the number of requests that the API server has served for ServiceAccounts. Only the
/// operator uses one.
pub fn operator_requests(world: &World) -> f64 {
    let request = http::Request::get("/metrics").body(Vec::new()).expect("a request");
    let text = world.with_client(|client| async move { client.request_text(request).await });
    let series =
        r#"apiserver_flowcontrol_dispatched_requests_total{flow_schema="service-accounts""#;
    let text = text.expect("the metrics");
    let line = text.lines().find(|line| line.starts_with(series));
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).expect("the counter")
}

/// Returns the number of pods to which the kernel redirects the connections of a pod.
pub fn pods_in_set(pod: &Pod) -> usize {
    let [first, second, ..] = POD_NETWORK.octets();
    // The set is missing until the pod has joined.
    let set = pod.inside(|| nft("list set ip concord-mesh mesh")).unwrap_or_default();
    set.matches(&format!("{first}.{second}.")).count()
}

/// Observer of the sets of several pods.
pub struct SetMonitor {
    events: mpsc::Receiver<String>,
    processes: Vec<Running>,
}

impl SetMonitor {
    pub fn start(pods: &[Pod]) -> Self {
        let (sender, events) = mpsc::channel();
        let start = |pod: &Pod| {
            let mut command = Command::new("nft");
            command.args(["monitor", "elements"]).stdout(Stdio::piped());
            let mut child = pod.inside(|| command.spawn()).expect("nft runs");
            let lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
            let sender = sender.clone();
            std::thread::spawn(move || {
                lines.map_while(Result::ok).try_for_each(|it| sender.send(it))
            });
            Running::from(child)
        };
        Self { events, processes: pods.iter().map(start).collect() }
    }

    /// Waits until all pods have executed `add` or `delete` for an address.
    pub fn wait_for(&self, verb: &str, address: Ipv4Addr) {
        let wanted = format!("{verb} element ip concord-mesh mesh {{ {address} }}");
        for _ in &self.processes {
            while self.events.recv_timeout(TIMEOUT).expect(&wanted).trim() != wanted {}
        }
    }
}

/// Reader of growing values: the CPU time of each program, and then the bytes of each link.
pub struct Meter {
    /// Names of the programs with their processes, whose mean counts.
    pub programs: Vec<(&'static str, Vec<Pid>)>,
}

impl Meter {
    pub fn names(&self) -> impl Iterator<Item = String> {
        let programs = self.programs.iter().map(|(name, _)| format!("{name}, CPU ms"));
        programs.chain(LINKS.map(|name| format!("{name}, KB")))
    }

    fn read(&self) -> Vec<f64> {
        let milliseconds = |id: &Pid| {
            let time = clock_getcpuclockid(*id).and_then(|clock| clock.now());
            Duration::from(time.expect("a running process")).as_secs_f64() * 1e3
        };
        let mean = |all: &[Pid]| all.iter().map(milliseconds).sum::<f64>() / all.len() as f64;
        let programs = self.programs.iter().map(|(_, all)| mean(all));
        programs.chain(bytes().into_iter().map(|it| it / 1e3)).collect()
    }

    /// Measures each of several calls of a function.
    pub fn record(&self, rounds: usize, mut act: impl FnMut(usize)) -> Periods {
        let mut last = (self.read(), Instant::now());
        let measure = |round| {
            act(round);
            let (before, start) = std::mem::replace(&mut last, (self.read(), Instant::now()));
            let growth = last.0.iter().zip(before).map(|(after, before)| after - before);
            (start.elapsed().as_secs_f64(), growth.collect())
        };
        Periods((0..rounds).map(measure).collect())
    }
}

/// Seconds of each period, with the growth of each value of a [`Meter`].
pub struct Periods(Vec<(f64, Vec<f64>)>);

impl Periods {
    /// Returns the growth of a value per second.
    pub fn mean_rate(&self, column: usize) -> f64 {
        let seconds: f64 = self.0.iter().map(|(seconds, _)| seconds).sum();
        self.0.iter().map(|(_, values)| values[column]).sum::<f64>() / seconds
    }

    /// Returns by how much a period exceeds an idle one. The medians leave out periodic work.
    pub fn above(&self, idle: &Self, column: usize) -> f64 {
        let rate = median(idle.0.iter().map(|(seconds, values)| values[column] / seconds));
        median(self.0.iter().map(|(seconds, values)| values[column] - rate * seconds))
    }
}

pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values = Vec::from_iter(values);
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
