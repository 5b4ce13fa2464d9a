//! Benchmark of the mesh with thousands of pods: `cargo xtask pods`. See `bench/README.md`.
//!
//! `cluster` runs the programs, `workload` creates the pods, `features` the other load, and `meter`
//! reads what they cost.

mod cluster;
mod features;
mod meter;
mod workload;

use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde::Deserialize;
use tests::usage::memory_kb;

use self::cluster::Cluster;
use self::meter::{Meter, SetMonitor, median};
use self::workload::Workload;
use crate::world::World;

/// Argument that selects the benchmark. The [`Plan`] follows as JSON.
pub const FLAG: &str = "--benchmark";
/// Minimum time from one change to the next.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time for the work that follows the registration of many pods.
const SETTLING: Duration = Duration::from_secs(15);
/// Timeout for the registration of all pods.
const GROWTH_MAX: Duration = Duration::from_secs(900);

/// Options of `cargo xtask pods`, which describes them.
#[derive(Deserialize)]
struct Plan {
    pods: Vec<usize>,
    nodes: usize,
    real_nodes: usize,
    local_pods: usize,
    changes: usize,
    teams: usize,
    resources: usize,
    tokens: usize,
    gateways: usize,
    server_memory: u64,
    agent_memory: u64,
    logs: PathBuf,
}

/// Results as rows with a name and one value for each size.
#[derive(Default)]
struct Table(Vec<(String, Vec<String>)>);

impl Table {
    fn add(&mut self, name: &str, value: String) {
        match self.0.iter_mut().find(|(own, _)| own == name) {
            Some((_, values)) => values.push(value),
            None => self.0.push((name.to_owned(), vec![value])),
        }
    }

    fn print(&self) {
        for (number, (name, values)) in self.0.iter().enumerate() {
            println!("| {name} | {} |", values.join(" | "));
            if number == 0 {
                println!("|---|{}", "--:|".repeat(values.len()));
            }
        }
        println!();
    }
}

/// Grows one cluster through all sizes, and prints the results after each one.
pub fn run(plan: &str) {
    let plan: Plan = serde_json::from_str(plan).expect("a plan");
    let world = World::without_server();
    let mut cluster = Cluster::start(&world, &plan);
    let mut workload = Workload::new(&world, &plan, cluster.hollow_pods());
    let mut table = Table::default();
    meter::count_bytes();
    for (step, &pods) in plan.pods.iter().enumerate() {
        println!("creating {pods} pods");
        // This saves CPU time, and includes the operator's first lists in its peak memory.
        world.stop_operator();
        let pods = workload.grow(pods);
        table.add("pods", pods.to_string());
        println!("registering them");
        let start = Instant::now();
        world.restart_operator();
        for pod in workload.local_pods() {
            while meter::pods_in_set(pod) < pods {
                assert!(start.elapsed() < GROWTH_MAX, "the pods have not reached the node");
                sleep(3 * INTERVAL);
            }
        }
        table.add("registration of the added pods, s", start.elapsed().as_secs().to_string());
        if step == 0 && plan.teams > 0 {
            println!("creating resources, Gateways and tokens");
            features::create(&world, &plan, &workload);
        }
        println!("measuring");
        let meter = Meter { programs: cluster.programs() };
        measure_changes(&world, &plan, &meter, &workload, &mut table);
        if plan.teams > 0 {
            table.add("teams", workload.namespaces().to_string());
            features::measure_team(&world, &format!("new-{step}"), &mut table);
        }
        measure_memory(&cluster, &mut table);
        table.add("conditions", cluster.conditions());
        let (start, before) = (Instant::now(), meter::bytes()[0]);
        cluster.restart_proxy();
        table.add("start of a proxy, s", format!("{:.1}", start.elapsed().as_secs_f64()));
        let megabytes = (meter::bytes()[0] - before) / 1e6;
        table.add("start of a proxy, MB to its agent", format!("{megabytes:.1}"));
        table.add("warnings about whole lists", cluster.fallbacks().to_string());
        table.print();
    }
}

/// Measures idle periods, and then periods in which one pod starts and ends.
fn measure_changes(
    world: &World,
    plan: &Plan,
    meter: &Meter,
    workload: &Workload<'_>,
    table: &mut Table,
) {
    let monitor = SetMonitor::start(workload.local_pods());
    sleep(SETTLING);
    let rounds = plan.changes / 2;
    let (start, requests) = (Instant::now(), meter::operator_requests(world));
    let idle = meter.record(rounds, |_| sleep(2 * INTERVAL));
    let rate = (meter::operator_requests(world) - requests) / start.elapsed().as_secs_f64();
    table.add("operator, idle, requests to the API server per second", format!("{rate:.1}"));
    let mut delays = Vec::new();
    let mut wait = |verb, (address, sent): (_, Instant)| {
        monitor.wait_for(verb, address);
        delays.push(sent.elapsed().as_secs_f64() * 1e3);
        sleep(INTERVAL.saturating_sub(sent.elapsed()));
    };
    let busy = meter.record(rounds, |round| {
        wait("add", workload.add_pod(round));
        wait("delete", workload.remove_pod(round));
    });
    let worst = delays.iter().copied().fold(0.0, f64::max);
    table.add("delay, median (maximum), ms", format!("{:.0} ({worst:.0})", median(delays)));
    for (column, name) in meter.names().enumerate() {
        table
            .add(&format!("one change: {name}"), format!("{:.1}", busy.above(&idle, column) / 2.0));
    }
    for (column, (name, _)) in meter.programs.iter().enumerate() {
        let value = format!("{:.0} ({:.0})", idle.mean_rate(column), busy.mean_rate(column));
        table.add(&format!("{name}, idle (with changes), millicores"), value);
    }
}

fn measure_memory(cluster: &Cluster<'_>, table: &mut Table) {
    for (name, processes) in cluster.programs() {
        let [now, peak] = ["VmRSS", "VmHWM"].map(|field| {
            let all = processes.iter().map(|id| memory_kb(id.as_raw().cast_unsigned(), field));
            all.map(|it| it.expect("a running process") >> 10).max().expect("a process")
        });
        table.add(&format!("{name}, memory (peak), MiB"), format!("{now} ({peak})"));
    }
    table.add("kernel sets and rules of a node, MiB", (cluster.kernel_bytes() >> 20).to_string());
    table.add("state of the servers, MiB", (cluster.state_bytes() >> 20).to_string());
}
