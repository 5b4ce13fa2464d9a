//! Changes of routes, certificates, backends and gateway pods while clients keep calling.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use client::tls::TlsSettings;
use parking_lot::Mutex;
use serde_json::json;

use super::edge::{
    BACKENDS, Backend, EDGE, Edge, GATEWAY_LABEL, PLAIN, replace_certificate, rule_to,
};
use crate::cluster::{READY_MAX, condition};
use crate::environment::Environment;
use crate::kubectl::wait_for;
use crate::mesh::CHANGED_MAX;

/// Interval between the requests of a client, which leaves CPU time for the cluster.
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);
/// Path of the load. With its delay, each change meets requests in flight.
const LOAD_PATH: &str = "/?delay=30ms";

type Change = fn(&Edge<'_>) -> Result<()>;

const CHANGES: [(&str, Change); 6] = [
    ("other routes", change_other_routes),
    ("called routes", change_called_routes),
    ("certificate", change_certificate),
    ("backend pods", replace_backends),
    ("gateway pods", |edge| replace_pods(edge, &[EDGE])),
    ("operator", restart_operator),
];

/// Behavior of a client.
#[derive(Clone, Copy, Debug)]
struct Style {
    has_tls: bool,
    keeps_connection: bool,
}

/// State that all clients share.
#[derive(Default)]
struct Load {
    is_done: AtomicBool,
    requests: AtomicUsize,
    /// Number of failed requests by their client and cause.
    failures: Mutex<BTreeMap<String, usize>>,
}

impl Load {
    /// Calls each backend in each style during a change.
    fn during(edge: &Edge<'_>, change: Change) -> Result<Self> {
        let load = Self::default();
        let styles = [(false, false), (false, true), (true, false), (true, true)]
            .map(|(has_tls, keeps_connection)| Style { has_tls, keeps_connection });
        std::thread::scope(|scope| {
            let load = &load;
            let start =
                |backend| styles.map(|it| scope.spawn(move || load.call(edge, backend, it)));
            let threads = BACKENDS.map(start).into_iter();
            let changed = change(edge);
            load.is_done.store(true, Ordering::Relaxed);
            threads.flatten().try_for_each(|it| it.join().expect("no caller panics")).and(changed)
        })?;
        Ok(load)
    }

    fn call(&self, edge: &Edge<'_>, Backend { name, .. }: Backend, style: Style) -> Result<()> {
        let mut caller = edge.caller(name);
        if style.has_tls {
            caller = caller.with_tls(&any_certificate())?;
        }
        while !self.is_done.load(Ordering::Relaxed) {
            self.requests.fetch_add(1, Ordering::Relaxed);
            if let Err(error) = caller.get(LOAD_PATH).and_then(|it| it.check_from(name)) {
                let cause = format!("{name}, {style:?}: {error:#}");
                *self.failures.lock().entry(cause).or_default() += 1;
            }
            if !style.keeps_connection {
                caller.disconnect();
            }
            std::thread::sleep(REQUEST_INTERVAL);
        }
        Ok(())
    }
}

fn any_certificate() -> TlsSettings {
    TlsSettings { skip_verify: true, ..TlsSettings::default() }
}

/// Makes each change under load. No request may fail, and no open connection may break.
pub fn under_load(environment: &Environment) -> Result<()> {
    Edge::test(environment, |edge| {
        edge.serve(&BACKENDS)?;
        wait_for_certificate(edge, &any_certificate())?;
        let mut total = 0;
        for (name, change) in CHANGES {
            let load = Load::during(edge, change).context(name)?;
            let failures = load.failures.into_inner();
            let failed: usize = failures.values().sum();
            let result = format!("{failed} of {}", load.requests.into_inner());
            println!("  {name}: {result} requests failed {failures:#?}");
            environment.measurements.ours(&format!("change of {name}: failed requests"), result);
            total += failed;
        }
        ensure!(total == 0, "{total} requests have failed");
        Ok(())
    })
}

/// WebSockets to all backends stay open while other routes and the certificate change.
pub fn web_sockets(environment: &Environment) -> Result<()> {
    Edge::test(environment, |edge| {
        edge.serve(&BACKENDS)?;
        wait_for_certificate(edge, &any_certificate())?;
        let mut sockets = Vec::new();
        for Backend { name, .. } in BACKENDS {
            for caller in [edge.caller(name), edge.caller(name).with_tls(&any_certificate())?] {
                sockets.push((name, caller.web_socket().context(name)?));
            }
        }
        let before = listener_changes(edge)?;
        change_other_routes(edge)?;
        change_certificate(edge)?;
        // A replaced listener would only close its WebSockets minutes later, when its drain ends.
        let after = listener_changes(edge)?;
        ensure!(before == after, "Envoy has replaced listeners:\n{before}\n{after}");
        sockets.iter_mut().try_for_each(|(name, socket)| socket.check_echo().context(*name))
    })
}

/// Returns the counters of changed listeners from the admin interface of the Gateway.
fn listener_changes(edge: &Edge<'_>) -> Result<String> {
    let process = edge.processes(EDGE, GATEWAY_LABEL)?.pop().context("no gateway runs")?;
    let output = Command::new("nsenter")
        .args(["--net", &format!("--target={process}"), "curl", "--noproxy", "*", "-fsS"])
        .arg("127.0.0.1:19000/stats?filter=listener_(modified%7Cremoved%7Cin_place_updated)")
        .output()?;
    ensure!(output.status.success() && !output.stdout.is_empty(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Adds a route, points it to a missing Service and deletes it, for each backend.
fn change_other_routes(edge: &Edge<'_>) -> Result<()> {
    for Backend { name, namespace } in BACKENDS {
        edge.set_route(namespace, "other", &rule_to(name))?;
        edge.wait_for_backend("other", name)?;
        edge.set_route(namespace, "other", &rule_to("missing"))?;
        edge.wait_for_error("other", "/", &[hyper::StatusCode::INTERNAL_SERVER_ERROR])?;
        edge.delete_route(namespace, "other")?;
    }
    Ok(())
}

/// Moves each called route to a Service that the Gateway does not know yet, and back.
fn change_called_routes(edge: &Edge<'_>) -> Result<()> {
    for Backend { name, namespace } in BACKENDS {
        let second = format!("{name}-second");
        let service = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": second, "namespace": namespace},
            "spec": {"clusterIP": "None", "selector": {"app": name}, "ports": [{"port": 8080, "targetPort": 3000}]},
        });
        edge.kubectl.apply(&service.to_string())?;
        wait_for("the endpoints of the Service", CHANGED_MAX, || {
            let label = format!("kubernetes.io/service-name={second}");
            let slices = edge.kubectl.list(&["-n", namespace, "endpointslices", "-l", &label])?;
            Ok(slices.iter().any(|it| it["endpoints"][0].is_object()).then_some(()))
        })?;
        for (service, prefix) in [(second.as_str(), "/second"), (name, "/first")] {
            // A rule without a backend shows when the Gateway has this version of the route.
            let marker = json!({"matches": [{"path": {"value": prefix}}]});
            let patch = json!({"spec": {"rules": [rule_to(service), marker]}}).to_string();
            let route = format!("httproute/{name}");
            edge.kubectl.run(&["patch", "-n", namespace, &route, "--type=merge", "-p", &patch])?;
            edge.wait_for_error(name, prefix, &[hyper::StatusCode::INTERNAL_SERVER_ERROR])?;
        }
    }
    Ok(())
}

fn change_certificate(edge: &Edge<'_>) -> Result<()> {
    wait_for_certificate(edge, &replace_certificate(edge.kubectl)?)
}

fn wait_for_certificate(edge: &Edge<'_>, trust: &TlsSettings) -> Result<()> {
    wait_for("the certificate", CHANGED_MAX, || {
        edge.caller(PLAIN.name).with_tls(trust)?.get("/")?.check_from(PLAIN.name).map(Some)
    })
}

fn replace_backends(edge: &Edge<'_>) -> Result<()> {
    let mut namespaces = BACKENDS.map(|it| it.namespace).to_vec();
    namespaces.dedup();
    replace_pods(edge, &namespaces)
}

fn restart_operator(edge: &Edge<'_>) -> Result<()> {
    replace_pods(edge, &["concord-system"])?;
    change_other_routes(edge)
}

/// Restarts the Deployments of namespaces, and waits until their old pods are gone.
fn replace_pods(edge: &Edge<'_>, namespaces: &[&str]) -> Result<()> {
    let pods = |namespace| edge.kubectl.list(&["pods", "-n", namespace, "-l", "pod-template-hash"]);
    let mut old = Vec::new();
    for &namespace in namespaces {
        old.extend(pods(namespace)?.iter().map(|pod| pod["metadata"]["uid"].clone()));
        edge.kubectl.run(&["rollout", "restart", "-n", namespace, "deployment"])?;
    }
    wait_for("new pods", READY_MAX, || {
        for &namespace in namespaces {
            for pod in pods(namespace)? {
                let is_new = !old.contains(&pod["metadata"]["uid"]);
                ensure!(is_new && condition(&pod, "Ready"), "{}", pod["metadata"]["name"]);
            }
        }
        Ok(Some(()))
    })
}
