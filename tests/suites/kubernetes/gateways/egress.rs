//! Test of the terminating gateway.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::environment::Environment;
use crate::kubectl::{Kubectl, text, wait_for};
use crate::mesh::{CHANGED_MAX, SERVER, meshed_namespace, set_mesh};
use crate::site::Site;

const NAMESPACE: &str = "egress";
/// Name of the objects of the gateway.
const GATEWAY: &str = "consul-terminating-gateway";
/// Pods of the service with an intention, and of a service without one.
const ALLOWED: [&str; 2] = ["till-node", "till-envoy"];
const DENIED: [&str; 2] = ["ads-node", "ads-envoy"];
const CALL: &str = "timeout 30 wget -q -O - http://ledger.virtual.consul:8080/cgi-bin/caller";

/// One field lets intentions decide which pods reach a database outside of the mesh.
pub fn one_field(environment: &Environment) -> Result<()> {
    let (kubectl, site) = (&environment.kubectl, Site { environment, namespace: "default" });
    create_services(environment)?;
    set_mesh(kubectl, &json!({"terminatingGateway": {"services": ["ledger"]}}))?;
    wait_for_bypass(kubectl, "Possible")?;
    check_intentions(kubectl)?;
    replace_pods_under_load(kubectl)?;
    replace_token(&site)?;
    check_intentions(kubectl)?;
    block_direct_connections(kubectl)?;
    hide_admin_interface(kubectl)?;
    set_mesh(kubectl, &json!({"terminatingGateway": null}))?;
    wait_for("nothing is left of the gateway", CHANGED_MAX, || {
        let left = [
            kubectl.run(&["get", "deploy,sa,pdb,secret,consulconfigentry", "-o=name"])?,
            site.call("GET", "/v1/acl/tokens", "")?,
            site.call("GET", "/v1/catalog/services", "")?,
            site.call("GET", "/v1/config/terminating-gateway", "")?,
        ];
        Ok((status(kubectl)?.is_null() && !left.concat().contains("terminating-gateway"))
            .then_some(()))
    })?;
    kubectl
        .run(&["delete", "--wait=false", "pod/ledger", &format!("namespace/{NAMESPACE}")])
        .map(drop)
}

fn create_services(environment: &Environment) -> Result<()> {
    let kubectl = &environment.kubectl;
    let create_pod = |metadata: Value, line: &str| {
        let spec =
            json!({"terminationGracePeriodSeconds": 1, "containers": [environment.shell(line)]});
        kubectl.apply(
            &json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
                .to_string(),
        )
    };
    kubectl.apply(&meshed_namespace(NAMESPACE).to_string())?;
    create_pod(json!({"name": "ledger"}), SERVER)?;
    kubectl.run(&["wait", "--for=condition=Ready", "--timeout=300s", "pod/ledger"])?;
    for name in ALLOWED.iter().chain(&DENIED) {
        let (app, proxy) = name.split_once('-').unwrap_or_default();
        let annotations = json!({"concord.dev/proxy": proxy});
        create_pod(
            json!({"name": name, "namespace": NAMESPACE, "labels": {"app": app}, "annotations": annotations}),
            "sleep 3600",
        )?;
    }
    let address = text(&kubectl.get(&["pod/ledger"])?, "/status/podIP");
    for (kind, mut spec) in [
        ("ConsulExternalService", json!({"service": "ledger", "address": address, "port": 8080})),
        ("ConsulIntention", json!({"source": "till", "destination": "ledger", "action": "allow"})),
    ] {
        spec["cluster"] = json!({"name": "consul"});
        let object = json!({"apiVersion": "concord.dev/v1alpha1", "kind": kind, "metadata": {"name": "ledger"}, "spec": spec});
        kubectl.apply(&object.to_string())?;
    }
    kubectl
        .run(&["wait", "--for=condition=Ready", "--timeout=300s", "-n", NAMESPACE, "pods", "--all"])
        .map(drop)
}

fn shell(kubectl: &Kubectl, pod: &str, line: &str) -> Result<String> {
    kubectl.run(&["exec", "-n", NAMESPACE, pod, "--", "sh", "-c", line])
}

fn status(kubectl: &Kubectl) -> Result<Value> {
    Ok(kubectl.get(&["consulcluster/consul"])?["status"]["terminatingGateway"].take())
}

fn wait_for_bypass(kubectl: &Kubectl, bypass: &str) -> Result<()> {
    wait_for(&format!("a ready gateway whose bypass is {bypass}"), CHANGED_MAX, || {
        let status = status(kubectl)?;
        ensure!(status["ready"] == true && status["services"][0]["bypass"] == bypass, "{status}");
        Ok(Some(()))
    })
}

fn check_intentions(kubectl: &Kubectl) -> Result<()> {
    for pod in ALLOWED {
        wait_for(&format!("{pod} calls through the gateway"), CHANGED_MAX, || {
            let seen = shell(kubectl, pod, CALL)?;
            let gateways =
                kubectl.list(&["pods", "-l", &format!("concord.dev/gateway={GATEWAY}")])?;
            let mut addresses = gateways.iter().filter_map(|it| it["status"]["podIP"].as_str());
            ensure!(addresses.any(|it| seen.contains(it)), "the database sees {seen}");
            Ok(Some(()))
        })?;
    }
    for pod in DENIED {
        let result = shell(kubectl, pod, &format!("{CALL} 2>&1 || echo denied"))?;
        ensure!(result.contains("denied") && !result.contains("bad address"), "{pod}: {result}");
    }
    Ok(())
}

/// Makes a change, and waits until it has replaced all pods of the gateway.
fn replace_pods(kubectl: &Kubectl, change: &[&str]) -> Result<()> {
    let pods = || {
        kubectl.run(&["get", "pods", "-o=name", "-l", &format!("concord.dev/gateway={GATEWAY}")])
    };
    let old = pods()?;
    kubectl.run(change)?;
    wait_for("new pods of the gateway", CHANGED_MAX * 2, || {
        Ok(pods()?.lines().all(|it| !old.contains(it)).then_some(()))
    })
}

fn replace_pods_under_load(kubectl: &Kubectl) -> Result<()> {
    let calls = format!(
        "rm -f /tmp/stop; until [ -e /tmp/stop ]; do {CALL} || echo failed; sleep 0.2; done > /tmp/calls 2>&1 &"
    );
    for pod in ALLOWED {
        shell(kubectl, pod, &calls)?;
    }
    replace_pods(kubectl, &["rollout", "restart", "deployment", GATEWAY])?;
    for pod in ALLOWED {
        let results = shell(kubectl, pod, "touch /tmp/stop; cat /tmp/calls")?;
        ensure!(!results.is_empty() && !results.contains("failed"), "{pod}: {results}");
        println!("{pod}: none of {} calls failed", results.lines().count());
    }
    Ok(())
}

/// Deleting the Secret revokes the token, which has only the two identities.
fn replace_token(site: &Site<'_>) -> Result<()> {
    let secret = format!("secret/{GATEWAY}-token");
    let accessor = text(&site.get(&secret)?, "/metadata/uid");
    let token: Value =
        serde_json::from_str(&site.call("GET", &format!("/v1/acl/token/{accessor}"), "")?)?;
    let expected = json!([{"ServiceName": "ledger"}, {"ServiceName": "terminating-gateway"}]);
    ensure!(token["ServiceIdentities"] == expected && token["Policies"].is_null(), "{token}");
    replace_pods(&site.environment.kubectl, &["delete", &secret])?;
    ensure!(!site.call("GET", "/v1/acl/tokens", "")?.contains(&accessor), "the old token is valid");
    Ok(())
}

/// The status follows the network policies. The network of the test does not enforce them.
fn block_direct_connections(kubectl: &Kubectl) -> Result<()> {
    for namespace in kubectl.list(&[
        "namespaces",
        "-l=concord.dev/mesh=enabled",
        "--field-selector=status.phase=Active",
    ])? {
        let policy = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
            "metadata": {"name": "no-egress", "namespace": namespace["metadata"]["name"]},
            "spec": {"podSelector": {}, "policyTypes": ["Egress"]},
        });
        kubectl.apply(&policy.to_string())?;
    }
    wait_for_bypass(kubectl, "Blocked")?;
    kubectl
        .run(&["delete", "networkpolicies", "-A", "--field-selector=metadata.name=no-egress"])
        .map(drop)
}

/// The author of an instance cannot lead the gateway to the interface that shows its token.
fn hide_admin_interface(kubectl: &Kubectl) -> Result<()> {
    let patch = json!({"spec": {"address": "127.0.0.1", "port": model::mesh_pod::ADMIN_PORT}});
    kubectl.run(&[
        "patch",
        "consulexternalservice/ledger",
        "--type=merge",
        "-p",
        &patch.to_string(),
    ])?;
    let failure = wait_for("the gateway leaves the database", CHANGED_MAX, || {
        Ok(shell(kubectl, ALLOWED[0], CALL).err())
    })?;
    ensure!(!failure.to_string().contains("HTTP/1.1"), "Envoy responds: {failure}");
    Ok(())
}
