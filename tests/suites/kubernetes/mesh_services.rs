//! Kinds and options of Services, which must lead to the same pods, with the same caller, without
//! and with the mesh.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::kubectl::{Kubectl, wait_for};
use crate::mesh::{CHANGED_MAX, NAMESPACE, PROXIED, in_web};
use crate::mesh_paths::addresses_of;

/// Calls to each Service. All reach the same one of two pods with a probability of 1 in 2,048; the
/// check is then repeated.
const CALLS: usize = 12;

/// Pods that respond to the calls of one caller.
#[derive(Clone, Copy)]
enum Responding {
    All,
    /// One or more; the caller's resolver chooses.
    Any,
    One,
    OnItsNode,
    Nobody,
}

/// Returns the name and the spec of each Service for the pods of `api`, and the pods that respond.
fn services() -> [(&'static str, Value, Responding); 8] {
    let external = json!({"type": "ExternalName", "externalName": format!("api.{NAMESPACE}.svc.cluster.local")});
    [
        (
            "cluster-ip",
            json!({"ports": [{"name": "a", "port": 81}, {"name": "b", "port": 8080}]}),
            Responding::All,
        ),
        (
            "load-balancer",
            json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local"}),
            Responding::All,
        ),
        ("headless", json!({"clusterIP": "None"}), Responding::Any),
        ("external-name", external, Responding::All),
        ("sticky", json!({"sessionAffinity": "ClientIP"}), Responding::One),
        ("local", json!({"internalTrafficPolicy": "Local"}), Responding::OnItsNode),
        ("no-endpoints", json!({"selector": {"app": "none"}}), Responding::Nobody),
        ("closed-port", json!({"ports": [{"port": 8080, "targetPort": 81}]}), Responding::Nobody),
    ]
}

/// Creates the Services.
pub fn create(kubectl: &Kubectl) -> Result<()> {
    let items = services().map(|(name, more, _)| {
        let mut spec = json!({"selector": {"app": "api"}, "ports": [{"port": 8080}]});
        for (field, value) in more.as_object().into_iter().flatten() {
            spec[field] = value.clone();
        }
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": NAMESPACE}, "spec": spec})
    });
    kubectl
        .apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string())
        .map(drop)
}

/// Calls each Service from the pod of `web`, until it has the expected result.
pub fn check(kubectl: &Kubectl, is_proxied: bool) -> Result<()> {
    let pods = |app: &str| kubectl.list(&["pods", "-n", NAMESPACE, "-l", &format!("app={app}")]);
    let (web, api) = (pods("web")?.pop().context("the pod of web")?, pods("api")?);
    let local = api.iter().filter(|pod| pod["spec"]["nodeName"] == web["spec"]["nodeName"]).count();
    let route = if is_proxied { PROXIED } else { "plain " };
    let routes: Vec<String> =
        addresses_of(&web).iter().map(|address| format!("{route}{address} ")).collect();
    let is_routed = |line: &&str| routes.iter().any(|route| line.starts_with(route));
    for (name, spec, responding) in services() {
        let expected = match responding {
            Responding::All => api.len()..=api.len(),
            Responding::Any => 1..=api.len(),
            Responding::One => 1..=1,
            Responding::OnItsNode => local..=local,
            Responding::Nobody => 0..=0,
        };
        let port = if spec["externalName"].is_null() { 8080 } else { 80 };
        let call =
            format!("timeout 3 wget -q -O - http://{name}:{port}/cgi-bin/route 2> /dev/null");
        wait_for(&format!("the Service {name}"), CHANGED_MAX, || {
            let output = in_web(
                kubectl,
                &format!("for n in `seq {CALLS}`; do {call} || break; done; true"),
            )?;
            let responses: BTreeSet<&str> = output.lines().collect();
            ensure!(
                responses.is_empty() || output.lines().count() == CALLS,
                "a call has failed: {output}"
            );
            ensure!(responses.iter().all(is_routed), "expected one of {routes:?}: {responses:?}");
            ensure!(
                expected.contains(&responses.len()),
                "expected {expected:?} pods: {responses:?}"
            );
            Ok(Some(()))
        })?;
    }
    Ok(())
}
