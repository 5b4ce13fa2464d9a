//! Tests of the other resources with real pods and volumes: backup, restore, and an operation that
//! restarts the servers.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::cluster::{command, server_pods};
use crate::environment::Environment;
use crate::kubectl::text;
use crate::lifecycle::{greeting, settled, under_load};
use crate::production;

/// Timeout argument of `kubectl wait`.
const TIMEOUT: &str = "--timeout=300s";

/// Backs up the state to a volume, changes it, and restores the backup.
pub fn backup_and_restore(environment: &Environment) -> Result<()> {
    let kubectl = &environment.kubectl;
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "100Mi"}}},
    });
    kubectl.apply(&claim.to_string())?;
    done(
        environment,
        "ConsulBackup",
        "first",
        &json!({"store": {"volume": {"claim": "backups"}}}),
    )?;
    // The snapshot then has only tokens that the operator no longer uses.
    let old = production::rotate_tokens(environment)?;
    command(environment, &["kv", "put"], &["greeting", "changed"])?;
    let restore = done(
        environment,
        "ConsulRestore",
        "back",
        &json!({"backup": "first", "confirm": "consul"}),
    )?;
    ensure!(
        text(&restore, "/status/savedBefore").ends_with(".snap"),
        "the state from before is not kept: {restore}"
    );
    production::tokens_replaced(environment, &old)?;
    greeting(environment)?;
    kubectl
        .run(&["delete", "pvc/backups", "consulbackup/first", "consulrestore/back", TIMEOUT])
        .map(drop)
}

/// Restarts every server with a `ConsulOperation` while clients write.
pub fn restarted(environment: &Environment) -> Result<()> {
    let address = crate::cluster::api(environment, None)?;
    crate::application::during(environment, ("every server restarted", &address), || {
        restart(environment)
    })
}

fn restart(environment: &Environment) -> Result<()> {
    let uids = || -> Result<Vec<String>> {
        Ok(server_pods(environment)?.iter().map(|pod| text(pod, "/metadata/uid")).collect())
    };
    let before = uids()?;
    under_load(environment, "every server restarted by an operation", || {
        let operation =
            done(environment, "ConsulOperation", "restart", &json!({"action": "Restart"}))?;
        let steps = operation["status"]["steps"].as_array().map(Vec::len);
        ensure!(steps == Some(3), "not one step for each server: {operation}");
        settled(environment, 3)
    })?;
    let after = uids()?;
    ensure!(
        after.iter().all(|uid| !before.contains(uid)),
        "a server was not restarted: {before:?} {after:?}"
    );
    Ok(())
}

/// Creates a one-time resource for the cluster and waits until it has succeeded. Returns the
/// object.
fn done(environment: &Environment, kind: &str, name: &str, spec: &Value) -> Result<Value> {
    let mut spec = spec.clone();
    spec["cluster"] = json!({"name": "consul"});
    let object = json!({"apiVersion": "concord.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    environment.kubectl.apply(&object.to_string())?;
    let object = format!("{}/{name}", kind.to_lowercase());
    environment.kubectl.run(&["wait", "--for=condition=Complete", &object, TIMEOUT])?;
    environment.kubectl.get(&[&object])
}
