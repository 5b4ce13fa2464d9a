//! Migration from a StatefulSet of Consul 1.8.7 to a ConsulCluster.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::cluster::READY_MAX;
use crate::environment::Environment;
use crate::kubectl::wait_for;

/// Moves keys, and then removes Consul and the field.
pub fn from_a_stateful_set(environment: &Environment) -> Result<()> {
    let kubectl = &environment.kubectl;
    let image = environment.oracle_image.as_ref().context("run `cargo xtask compare migration`")?;
    let manifest =
        std::fs::read_to_string(environment.file("tests/suites/kubernetes/consul-1.8.7.yaml"))?;
    let manifest = manifest.replace("${IMAGE}", image);
    kubectl.apply(&manifest)?;
    let consul = |pod: &str, arguments: &[&str]| {
        kubectl.run(&[&["exec", pod, "--", "consul"], arguments].concat())
    };
    wait_for("a write to Consul", READY_MAX, || {
        consul("plain-server-0", &["kv", "put", "before", "1"]).map(Some)
    })?;

    let cluster = json!({
        "apiVersion": "concord.dev/v1alpha1",
        "kind": "ConsulCluster",
        "metadata": {"name": "moved"},
        "spec": {
            "join": ["plain-server.default.svc"],
            "migration": {"addresses": ["http://plain.default.svc:8500"]},
            "gossip": {"encrypted": false},
            "client": {"enabled": false},
        },
    });
    kubectl.apply(&cluster.to_string())?;
    let reaches = |what: &str, is_wanted: &dyn Fn(&Value) -> bool| {
        wait_for(what, READY_MAX, || {
            let status = &kubectl.get(&["consulcluster", "moved"])?["status"];
            ensure!(is_wanted(status), "{status}");
            println!("    {what}: {}", status["migration"]);
            Ok(Some(()))
        })
    };
    let patch = |spec: Value| {
        kubectl.run(&[
            "patch",
            "consulcluster",
            "moved",
            "--type=merge",
            "-p",
            &json!({"spec": spec}).to_string(),
        ])
    };
    reaches("following", &|status| {
        status["migration"]["phase"] == "Following" && status["phase"] == "Running"
    })?;
    consul("moved-server-0", &["kv", "put", "during", "2"])?;
    let has = |pod: &str, key: &str, value: &str| {
        wait_for(&format!("the key {key} in {pod}"), READY_MAX, || {
            let found = consul(pod, &["kv", "get", key])?;
            // The program of Debian prints a warning first.
            ensure!(found.lines().last() == Some(value), "{found:?}");
            Ok(Some(()))
        })
    };
    has("plain-server-0", "during", "2")?;

    patch(json!({"migration": {"switch": true}}))?;
    reaches("a refusal", &|status| status["migration"].to_string().contains("still run Consul"))?;
    kubectl.run(&["delete", "daemonset", "plain-client"])?;
    reaches("the switch", &|status| status["migration"]["phase"] == "Switched")?;
    kubectl.run_with_input(&["delete", "-f", "-", "--ignore-not-found"], &manifest)?;
    reaches("the end of Consul", &|status| status["migration"]["consulServers"] == 0)?;

    patch(json!({"migration": null, "join": null, "client": {"enabled": true}}))?;
    reaches("an ordinary cluster", &|status| {
        let servers = status["servers"].as_array().map_or(0, Vec::len);
        status["migration"].is_null()
            && status["phase"] == "Running"
            && status["clientsReady"] == "3/3"
            && servers == 3
    })?;
    for (key, value) in [("before", "1"), ("during", "2")] {
        has("moved-server-1", key, value)?;
    }
    kubectl.run(&["delete", "consulcluster", "moved", "--timeout=180s"]).map(drop)
}
