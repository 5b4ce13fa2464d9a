//! `cargo xtask gateway-bench`: the time until a new route works, and the memory for many routes.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use hyper::{Request, StatusCode};
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde_json::{Value, json};

use super::caller::Answer;
use super::edge::{EDGE, Edge, GATEWAY_LABEL, PLAIN, route, rule_to};
use crate::cluster::{READY_MAX, seconds};
use crate::environment::Environment;
use crate::kubectl::wait_for;
use crate::mesh::CHANGED_MAX;

const ROUTES: usize = 1000;
/// Number of Services that the routes share.
const SERVICES: usize = 100;
/// Number of measured routes of each kind.
const SAMPLES: usize = 20;
/// Interval between two measured routes, so that each is a separate change.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between the requests for a new route.
const PROBE_INTERVAL: Duration = Duration::from_millis(5);
/// Measured programs, with the namespace and a label of their pods.
const PROGRAMS: [(&str, &str, &str); 4] = [
    ("operator", "concord-system", "app.kubernetes.io/name=concord-operator"),
    ("server", "default", "app.kubernetes.io/component=server"),
    ("client agent", "default", "app.kubernetes.io/component=client"),
    ("Envoy", EDGE, GATEWAY_LABEL),
];

/// Runs the benchmark.
pub fn measure(environment: &Environment) -> Result<()> {
    Edge::test(environment, |edge| {
        edge.serve(&[PLAIN])?;
        let bench = Benchmark::new(environment, edge)?;
        bench.record_memory("1 route")?;
        (0..SERVICES + SAMPLES).try_for_each(|number| bench.create_service(number))?;
        let start = Instant::now();
        (0..ROUTES).try_for_each(|number| bench.create_route(number, number % SERVICES))?;
        (0..ROUTES).try_for_each(|number| edge.wait_for_backend(&name(number), PLAIN.name))?;
        let what = format!("create and call {ROUTES} routes");
        environment.measurements.ours(&what, seconds(start.elapsed()));
        wait_for("a status for each route", READY_MAX, || {
            let routes = edge.kubectl.list(&["-n", PLAIN.namespace, "httproutes"])?;
            Ok(routes.iter().all(|it| it["status"]["parents"][0].is_object()).then_some(()))
        })?;
        bench.record_delays("known Service", 0..SAMPLES)?;
        bench.record_delays("new Service", SERVICES..SERVICES + SAMPLES)?;
        bench.record_memory(&format!("{ROUTES} routes"))
    })
}

fn name(number: usize) -> String {
    format!("bench-{number}")
}

struct Benchmark<'a> {
    environment: &'a Environment,
    edge: &'a Edge<'a>,
    /// Client of the API server. The start of kubectl would distort the times.
    api: kube::Client,
}

impl<'a> Benchmark<'a> {
    fn new(environment: &'a Environment, edge: &'a Edge<'a>) -> Result<Self> {
        let api = edge.runtime.block_on(async {
            let file = Kubeconfig::read_from(&environment.kubeconfig)?;
            let options = KubeConfigOptions::default();
            let config = kube::Config::from_custom_kubeconfig(file, &options).await?;
            anyhow::Ok(kube::Client::try_from(config)?)
        })?;
        Ok(Self { environment, edge, api })
    }

    fn create(&self, api: &str, plural: &str, object: &Value) -> Result<()> {
        let request = Request::post(format!("/{api}/namespaces/{}/{plural}", PLAIN.namespace))
            .header("content-type", "application/json")
            .body(serde_json::to_vec(object)?)?;
        self.edge.runtime.block_on(self.api.request_text(request))?;
        Ok(())
    }

    fn create_service(&self, number: usize) -> Result<()> {
        let ports = json!([{"port": 8080, "targetPort": 3000}]);
        let spec = json!({"selector": {"app": PLAIN.name}, "ports": ports});
        self.create(
            "api/v1",
            "services",
            &json!({"metadata": {"name": name(number)}, "spec": spec}),
        )
    }

    fn create_route(&self, number: usize, service: usize) -> Result<()> {
        let route = route(PLAIN.namespace, &name(number), &rule_to(&name(service)));
        self.create("apis/gateway.networking.k8s.io/v1", "httproutes", &route)
    }

    /// Adds a route to each of these Services, and measures the time until its first success.
    fn record_delays(&self, kind: &str, services: Range<usize>) -> Result<()> {
        let (mut delays, mut errors) = (Vec::new(), 0);
        for service in services {
            std::thread::sleep(SAMPLE_INTERVAL);
            let mut caller = self.edge.caller(&name(ROUTES + service));
            let start = Instant::now();
            self.create_route(ROUTES + service, service)?;
            while let Answer::Error(status, body) = caller.get("/")? {
                ensure!(start.elapsed() < CHANGED_MAX, "a new route responds with {status} {body}");
                errors += usize::from(status != StatusCode::NOT_FOUND);
                std::thread::sleep(PROBE_INTERVAL);
            }
            delays.push(start.elapsed());
        }
        delays.sort();
        for (what, value) in [
            ("median", seconds(delays[delays.len() / 2])),
            ("maximum", seconds(delays[delays.len() - 1])),
            ("errors but 404", errors.to_string()),
        ] {
            self.environment.measurements.ours(&format!("new route to a {kind}: {what}"), value);
        }
        Ok(())
    }

    /// Records the resident memory of the largest process of each program, and its peak.
    fn record_memory(&self, size: &str) -> Result<()> {
        for (program, namespace, label) in PROGRAMS {
            let processes = self.edge.processes(namespace, label)?;
            let largest = |field: &str| {
                let all = processes.iter().filter_map(|id| tests::usage::memory_kb(*id, field));
                all.max().map(|kb| kb / 1024).with_context(|| format!("no {program} runs"))
            };
            let value = format!("{} ({}) MiB", largest("VmRSS")?, largest("VmHWM")?);
            self.environment.measurements.ours(&format!("{size}: {program}, memory (peak)"), value);
        }
        Ok(())
    }
}
