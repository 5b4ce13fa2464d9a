//! Test of two teams that apply the same files of the example shop.

use anyhow::{Result, ensure};
use serde_json::json;

use crate::environment::Environment;
use crate::kubectl::wait_for;
use crate::mesh::CHANGED_MAX;

const TEAMS: [&str; 2] = ["blue", "green"];
const GREEN_TO_BLUE: &str = "
apiVersion: concord.dev/v1alpha1
kind: ConsulIntention
metadata: {name: green-to-api, namespace: blue}
spec: {cluster: {name: consul, namespace: default}, source: green/web, destination: api, action: allow}
";

/// Each team calls its own database and runs its own canary, and one intention connects them.
pub fn same_files(environment: &Environment) -> Result<()> {
    let kubectl = &environment.kubectl;
    let apply = |team: &str, file: &str| {
        let manifest =
            std::fs::read_to_string(environment.file(&format!("examples/shop/{file}.yaml")))?;
        kubectl.run_with_input(&["apply", "-n", team, "-f", "-"], &manifest)
    };
    let answers = |team: &str, host: &str, expected: &[&str]| {
        let script = format!(
            "for i in `seq 20`; do wget -qO- http://{host}:8080 2>/dev/null || echo denied; done | sort -u"
        );
        wait_for(&format!("{expected:?} from {host} for {team}"), CHANGED_MAX, || {
            let output =
                kubectl.run(&["exec", "-n", team, "deploy/web", "--", "sh", "-c", &script])?;
            ensure!(output.lines().eq(expected.iter().copied()), "got {output}");
            println!("  web in {team} -> {host}: {expected:?}");
            Ok(Some(()))
        })
    };
    let teams =
        json!({"spec": {"teams": {"namespaceSelector": {"matchLabels": {"team": "true"}}}}});
    kubectl.run(&["patch", "cc/consul", "--type=merge", "-p", &teams.to_string()])?;
    for team in TEAMS {
        let metadata =
            json!({"name": team, "labels": {"concord.dev/mesh": "enabled", "team": "true"}});
        kubectl.apply(
            &json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}).to_string(),
        )?;
        for file in ["app", "intentions", "versions", "api-v2"] {
            apply(team, file)?;
        }
    }
    for team in TEAMS {
        kubectl.run(&[
            "wait",
            "-n",
            team,
            "--for=condition=Available",
            "deploy",
            "--all",
            "--timeout=300s",
        ])?;
    }
    let blue = ["api v1: tea from blue costs 4", "api v2: tea from blue costs 400"];
    let green = ["api v1: tea from green costs 4", "api v2: tea from green costs 400"];
    answers("blue", "api", &blue[..1])?;
    apply("blue", "canary")?;
    answers("blue", "api", &blue)?;
    answers("green", "api", &green[..1])?;
    apply("green", "canary")?;
    kubectl.run(&["delete", "-n", "blue", "consulconfigentry", "api-splitter"])?;
    answers("green", "api", &green)?;
    answers("blue", "api", &blue[..1])?;
    answers("blue", "team-blue--api.virtual.consul", &blue[..1])?;

    answers("green", "api.blue", &["denied"])?;
    kubectl.apply(GREEN_TO_BLUE)?;
    answers("green", "api.blue", &blue[..1])?;
    answers("green", "db.blue", &["denied"])?;
    answers("blue", "api.green", &["denied"])?;
    kubectl.run(&["wait", "--for=condition=TeamsSeparated", "cc/consul", "--timeout=300s"])?;
    kubectl.run(&[&["delete", "namespace", "--timeout=300s"], &TEAMS[..]].concat()).map(drop)
}
