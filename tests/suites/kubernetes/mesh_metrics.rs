//! Test of `spec.metrics.prometheus` in a mesh that refuses plain connections.

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use model::host_and_port;
use serde_json::{Value, json};

use crate::environment::Environment;
use crate::http::send;
use crate::kubectl::{Kubectl, wait_for};
use crate::mesh::{CHANGED_MAX, SERVER, disable_mesh, meshed_namespace};
use crate::production::on_node;

const NAMESPACE: &str = "observed";
const PORT: u16 = 9091;
const CALLS: &str = "while sleep 1; do timeout 5 wget -qO- http://stock/cgi-bin/caller; done";

fn read(kubectl: &Kubectl, words: &[&str]) -> Result<Value> {
    Ok(serde_json::from_str(&kubectl.run(&[&["get", "-o", "json"], words].concat())?)?)
}

fn address_of(pod: &Value, port: u16) -> Option<String> {
    Some(host_and_port(pod["status"]["podIP"].as_str()?, port))
}

fn patch(kubectl: &Kubectl, spec: &Value) -> Result<()> {
    let patch = json!({"spec": spec}).to_string();
    kubectl.run(&["patch", "consulcluster/consul", "--type=merge", "-p", &patch])?;
    wait_for("the updated cluster", 5 * CHANGED_MAX, || {
        let cluster = read(kubectl, &["consulcluster/consul"])?;
        ensure!(cluster["status"]["observedGeneration"] == cluster["metadata"]["generation"]);
        kubectl.run(&["rollout", "status", "daemonset/consul-mesh", "--timeout=10s"])?;
        kubectl
            .run(&["wait", "--for=condition=Ready", "consulcluster/consul", "--timeout=10s"])
            .map(Some)
    })
    .map(drop)
}

/// Scrapes the pods that the annotations name, from outside of the mesh, and reads the map.
pub fn one_setting(environment: &Environment) -> Result<()> {
    let kubectl = &environment.kubectl;
    let server = read(kubectl, &["pod/consul-server-0"])?;
    let server = server["status"]["podIP"].as_str().context("the server has no address")?;
    let route = on_node(environment).args(["ip", "-j", "route", "get", server]).output()?;
    let route: Value = serde_json::from_slice(&route.stdout)?;
    let address = host_and_port(route[0]["prefsrc"].as_str().context("no route")?, PORT);
    let before = read(kubectl, &["consulcluster/consul"])?["spec"].take();
    let mesh =
        json!({"enabled": true, "plaintext": "Refused", "envoyImage": environment.envoy_image});
    patch(kubectl, &json!({"mesh": mesh, "metrics": {"prometheus": format!("http://{address}")}}))?;
    deploy(environment)?;
    only_metrics_are_open(kubectl)?;

    let pods = read(kubectl, &["pods", "--all-namespaces"])?;
    let targets = pods["items"].as_array().into_iter().flatten().filter_map(|pod| {
        address_of(
            pod,
            pod["metadata"]["annotations"]["prometheus.io/port"].as_str()?.parse().ok()?,
        )
    });
    let job = json!({"job_name": "pods", "scrape_interval": "5s", "static_configs": [{"targets": targets.collect::<Vec<_>>()}]});
    let dir = tempfile::tempdir()?;
    std::fs::write(
        dir.path().join("prometheus.yml"),
        json!({"scrape_configs": [job]}).to_string(),
    )?;
    let mut prometheus = on_node(environment)
        .args([&environment.prometheus, &format!("--web.listen-address={address}")])
        .args(tests::PROMETHEUS_FILES)
        .current_dir(&dir)
        .stderr(Stdio::null())
        .spawn()?;
    let result = calls_and_outage(environment);
    prometheus.kill()?;
    prometheus.wait()?;
    result?;

    kubectl.run(&[
        "delete",
        "consulconfigentry/stock",
        "consulintention/till",
        "consulintention/thief",
    ])?;
    kubectl.run(&["delete", "namespace", NAMESPACE, "--timeout=180s"])?;
    kubectl.run(&["delete", "pod/scraper"])?;
    patch(kubectl, &json!({"metrics": {"prometheus": before["metrics"]["prometheus"]}}))?;
    if before["mesh"]["enabled"] == true { Ok(()) } else { disable_mesh(kubectl) }
}

fn deploy(environment: &Environment) -> Result<()> {
    let kubectl = &environment.kubectl;
    let pod = |name: &str, namespace: &str, has_envoy: bool, line: &str| {
        let annotations = if has_envoy { json!({"concord.dev/proxy": "envoy"}) } else { json!({}) };
        json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "namespace": namespace, "labels": {"app": name, "version": "v7"}, "annotations": annotations},
            "spec": {"terminationGracePeriodSeconds": 1, "containers": [environment.shell(line)]},
        })
    };
    let declared = |kind: &str, name: &str, mut spec: Value| {
        spec["cluster"] = json!({"name": "consul"});
        json!({"apiVersion": "concord.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec})
    };
    let intention = |source: &str, action: &str| {
        declared(
            "ConsulIntention",
            source,
            json!({"source": source, "destination": "stock", "action": action}),
        )
    };
    for object in [
        meshed_namespace(NAMESPACE),
        declared(
            "ConsulConfigEntry",
            "stock",
            json!({"kind": "service-defaults", "name": "stock", "entry": {"Protocol": "http"}}),
        ),
        intention("till", "allow"),
        intention("thief", "deny"),
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": "stock", "namespace": NAMESPACE},
            "spec": {"selector": {"app": "stock"}, "ports": [{"port": 80, "targetPort": 8080}]},
        }),
        pod("stock", NAMESPACE, true, SERVER),
        pod("till", NAMESPACE, true, CALLS),
        pod("thief", NAMESPACE, false, CALLS),
        pod("scraper", "default", false, "sleep 86400"),
    ] {
        // A new namespace gets its ServiceAccount a moment later.
        wait_for("an accepted object", CHANGED_MAX, || {
            kubectl.apply(&object.to_string()).map(Some)
        })?;
    }
    kubectl
        .run(&["wait", "-n", NAMESPACE, "--for=condition=Ready", "pod", "--all", "--timeout=300s"])
        .map(drop)
}

fn only_metrics_are_open(kubectl: &Kubectl) -> Result<()> {
    let stock = read(kubectl, &["-n", NAMESPACE, "pod/stock"])?;
    // The thief is in the mesh, and has no intention that allows its calls.
    for (namespace, pod) in [("default", "scraper"), (NAMESPACE, "thief")] {
        let get = |port, path: &str| {
            let url = format!("http://{}{path}", address_of(&stock, port).unwrap_or_default());
            kubectl
                .run(&["exec", "-n", namespace, pod, "--", "timeout", "10", "wget", "-qO-", &url])
        };
        wait_for("the metrics of Envoy", CHANGED_MAX, || {
            Ok(get(20200, "/metrics?usedonly")?.contains("envoy_server_live").then_some(()))
        })?;
        for (port, path) in [
            (20200, "/config_dump"),
            (20200, "/metrics/../../config_dump"),
            (19000, "/ready"),
            (8080, "/cgi-bin/caller"),
        ] {
            ensure!(get(port, path).is_err(), "{pod} reaches {path} on port {port}");
        }
    }
    Ok(())
}

fn calls_and_outage(environment: &Environment) -> Result<()> {
    let calls = [
        ("till", "/Requests/Subsets//Total"),
        ("till", "/Requests/Versions/v7/Total"),
        ("thief", "/Connections/Rates/Total"),
        ("thief", "/Requests/Rates/Denied"),
    ];
    wait_for("the calls on the map", CHANGED_MAX, || check_map(environment, &calls).map(Some))?;
    let kubectl = &environment.kubectl;
    kubectl.run(&["delete", "-n", NAMESPACE, "pod/stock"])?;
    let failures = [("till", "/Requests/Rates/Failed"), ("thief", "/Connections/Rates/Failed")];
    wait_for("the outage on the map", CHANGED_MAX, || check_map(environment, &failures).map(Some))
}

/// Checks that these rates of these callers are positive.
fn check_map(environment: &Environment, rates: &[(&str, &str)]) -> Result<()> {
    let kubectl = &environment.kubectl;
    let server =
        address_of(&read(kubectl, &["pod/consul-server-0"])?, 8500).context("no address")?;
    let template = "go-template={{.data.token | base64decode}}";
    let token = kubectl.run(&[
        "get",
        "secret/consul-bootstrap-acl-token",
        "--ignore-not-found",
        "-o",
        template,
    ])?;
    let get = |path: &str| {
        send(
            &environment.node_namespace,
            "GET",
            &server,
            &format!("/v1/internal/ui/{path}?token={token}"),
            "",
        )
    };
    let (_, text) = get("traffic")?;
    let map: Value = serde_json::from_str(&text).with_context(|| text.clone())?;
    for &(source, pointer) in rates {
        let mut services = map["Services"].as_array().into_iter().flatten();
        let at = services.position(|it| it["Name"] == source && it["Metrics"] == "Complete");
        let calls =
            map["Calls"].as_array().into_iter().flatten().find(|it| it["Source"] == json!(at));
        let rate = calls.and_then(|it| it.pointer(pointer)?.as_f64());
        ensure!(rate.is_some_and(|rate| rate > 0.0), "no {pointer} of {source} in {text}");
    }
    ensure!(get("metrics-proxy/api/v1/query")?.0 == 403, "callers can query Prometheus");
    Ok(())
}
