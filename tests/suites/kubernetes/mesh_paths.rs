//! All paths into a pod, from all kinds of callers, in all states of the mesh. With
//! `plaintext: Refused`, only allowed callers in the mesh get a response.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use model::host_and_port;
use nix::sys::signal::{Signal, kill};
use serde_json::{Value, json};

use crate::environment::Environment;
use crate::failures::process;
use crate::kubectl::{Kubectl, text, wait_for};
use crate::mesh::{CHANGED_MAX, NAMESPACE, PROXIED, SERVER, set_mesh};
use crate::sidecar::OPERATOR;

/// Node of the pod with a host port, and of the caller in the network of a node.
const NODE: &str = "test-node2";
const HOST_PORT: u16 = 18_080;
const PROXIES: [&str; 3] = ["pods", "-l", "app.kubernetes.io/component=mesh"];
/// Namespace and pod of the caller that intentions allow.
const ALLOWED: [&str; 2] = [NAMESPACE, "deploy/web"];
/// Callers that must get no response: outside of the mesh, in the network of a node, and denied by
/// intentions.
const FORBIDDEN: [[&str; 2]; 3] =
    [["default", "deploy/outside"], ["default", "on-node"], [NAMESPACE, "denied"]];

/// Addresses that lead to the pods, with their ports.
pub struct Paths<'a> {
    environment: &'a Environment,
    /// Addresses of the pods and of their Service.
    in_mesh: Vec<String>,
    /// Also the node ports of all nodes, and a host port.
    all: Vec<String>,
}

/// Returns the texts in a list, or those in a field of its objects.
fn texts(list: &Value, pointer: &str) -> Vec<String> {
    list.as_array().into_iter().flatten().map(|item| text(item, pointer)).collect()
}

/// Returns the addresses of a pod in all IP families.
pub fn addresses_of(pod: &Value) -> Vec<String> {
    texts(&pod["status"]["podIPs"], "/ip")
}

fn pod(environment: &Environment, [namespace, name]: [&str; 2], line: &str) -> Value {
    let container = environment.shell(line);
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": namespace, "labels": {"app": name}},
        "spec": {"nodeName": NODE, "terminationGracePeriodSeconds": 1, "containers": [container]},
    })
}

fn pod_with_host_port(environment: &Environment) -> Value {
    let mut pod = pod(environment, [NAMESPACE, "host-port"], SERVER);
    pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": 8080, "hostPort": HOST_PORT}]);
    pod
}

fn is_ready(pod: &Value) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    pod["metadata"]["deletionTimestamp"].is_null()
        && conditions.any(|it| it["type"] == "Ready" && it["status"] == "True")
}

/// Refuses plain callers and denies one in the mesh, then tries all paths in all states. The pods
/// of `api` and `web` must run.
pub fn refused_in_all_states(environment: &Environment) -> Result<Paths<'_>> {
    let kubectl = &environment.kubectl;
    let paths = Paths::create(environment)?;
    paths.until_all_respond().context("while all callers are allowed")?;
    for destination in ["api", "host-port"] {
        let spec = json!({"cluster": {"name": "consul"}, "source": "denied", "destination": destination, "action": "deny"});
        let metadata = json!({"name": destination, "labels": {"test": "paths"}});
        let intention = json!({"apiVersion": "concord.dev/v1alpha1", "kind": "ConsulIntention", "metadata": metadata, "spec": spec});
        kubectl.apply(&intention.to_string())?;
    }
    let before = names_of_proxies(kubectl)?;
    set_mesh(kubectl, &json!({"plaintext": "Refused"}))?;
    wait_for("proxies that refuse", CHANGED_MAX, || {
        Ok(are_replaced(kubectl, &before)?.then_some(()))
    })?;
    wait_for("forbidden callers to be refused", CHANGED_MAX, || paths.none_respond().map(Some))?;

    // More than the three probes after which a pod is not ready.
    let unavailable = [
        "wait",
        "-n",
        NAMESPACE,
        "--for=condition=Available=False",
        "deployment/api",
        "--timeout=5s",
    ];
    ensure!(kubectl.run(&unavailable).is_err(), "the kubelet cannot reach the pods");
    paths.in_state("normal", true, || Ok(true))?;
    paths.with_starting_pod()?;
    paths.with_replaced_proxies()?;
    paths.without_operator()?;
    paths.without_servers()?;
    Ok(paths)
}

fn names_of_proxies(kubectl: &Kubectl) -> Result<Vec<String>> {
    Ok(kubectl.list(&PROXIES)?.iter().map(|pod| text(pod, "/metadata/name")).collect())
}

/// Returns whether each node has a ready proxy, and none of these.
fn are_replaced(kubectl: &Kubectl, old: &[String]) -> Result<bool> {
    let (pods, set) = (kubectl.list(&PROXIES)?, kubectl.get(&["daemonset/consul-mesh"])?);
    let is_new = |pod: &Value| is_ready(pod) && !old.contains(&text(pod, "/metadata/name"));
    Ok(pods.iter().all(is_new) && set["status"]["desiredNumberScheduled"] == pods.len())
}

impl<'a> Paths<'a> {
    /// Starts the further pods and collects the addresses.
    fn create(environment: &'a Environment) -> Result<Self> {
        let kubectl = &environment.kubectl;
        let [_, on_node, denied] = FORBIDDEN;
        let mut on_node = pod(environment, on_node, "sleep 86400");
        // Root processes of a node count as its kubelet.
        (on_node["spec"]["hostNetwork"], on_node["spec"]["securityContext"]) =
            (true.into(), json!({"runAsUser": 1000}));
        let items =
            [on_node, pod(environment, denied, "sleep 86400"), pod_with_host_port(environment)];
        let list = json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string();
        kubectl.apply(&list)?;
        kubectl.run_with_input(
            &["wait", "--for=condition=Ready", "--timeout=180s", "-f", "-"],
            &list,
        )?;

        let service = kubectl.get(&["service", "api", "-n", NAMESPACE])?;
        let node_port = serde_json::from_value(service["spec"]["ports"][0]["nodePort"].clone())?;
        let with_port = |addresses: Vec<String>, port| {
            addresses.into_iter().map(move |it| host_and_port(&it, port))
        };
        let pods = kubectl.list(&["pods", "-n", NAMESPACE, "-l", "app=api"])?;
        let pods = pods.iter().filter(|pod| is_ready(pod)).flat_map(addresses_of).collect();
        let in_mesh: Vec<String> = with_port(pods, 8080)
            .chain(with_port(texts(&service["spec"]["clusterIPs"], ""), 80))
            .collect();
        let mut all = in_mesh.clone();
        for node in kubectl.list(&["nodes"])? {
            let mut addresses = texts(&node["status"]["addresses"], "/address");
            addresses.retain(|address| address.parse::<std::net::IpAddr>().is_ok());
            all.extend(with_port(addresses.clone(), node_port));
            all.extend(
                with_port(addresses, HOST_PORT).filter(|_| node["metadata"]["name"] == NODE),
            );
        }
        Ok(Self { environment, in_mesh, all })
    }

    /// Calls addresses at the same time. Returns the address and the response of each call that has
    /// one.
    fn responses(&self, [namespace, pod]: [&str; 2], addresses: &[String]) -> Result<Vec<String>> {
        let call = r#"r=$(timeout 10 wget -q -O - "http://$a/cgi-bin/route" 2> /dev/null) && echo "$a $r""#;
        let calls = format!("set -f; for a in {}; do ({call}) & done; wait", addresses.join(" "));
        let output = self
            .environment
            .kubectl
            .run(&["exec", "-n", namespace, pod, "--", "sh", "-c", &calls])?;
        Ok(output.lines().map(str::to_owned).collect())
    }

    /// Shows that the paths exist, so that a later failure of a call means a refusal.
    fn until_all_respond(&self) -> Result<()> {
        FORBIDDEN.into_iter().try_for_each(|caller| {
            wait_for("responses on all paths", CHANGED_MAX, || {
                let responses = self.responses(caller, &self.all)?;
                ensure!(
                    responses.len() == self.all.len(),
                    "{caller:?} has only {responses:?} of {:?}",
                    self.all
                );
                Ok(Some(()))
            })
        })
    }

    fn none_respond(&self) -> Result<()> {
        FORBIDDEN.into_iter().try_for_each(|caller| {
            let responses = self.responses(caller, &self.all)?;
            ensure!(responses.is_empty(), "{caller:?} was not refused: {responses:?}");
            Ok(())
        })
    }

    fn allowed_calls_work(&self) -> Result<()> {
        let responses = self.responses(ALLOWED, &self.in_mesh)?;
        let proxied = responses.iter().filter(|response| response.contains(PROXIED)).count();
        ensure!(
            proxied == self.in_mesh.len(),
            "the allowed caller has only {responses:?} of {:?}",
            self.in_mesh
        );
        Ok(())
    }

    /// Tries all paths until a state is over, and at least twice. With `is_serving`, no allowed
    /// call may fail meanwhile.
    fn in_state(
        &self,
        state: &str,
        is_serving: bool,
        mut is_over: impl FnMut() -> Result<bool>,
    ) -> Result<()> {
        let (start, mut rounds) = (Instant::now(), 0);
        while rounds < 2 || !is_over()? {
            self.none_respond().with_context(|| format!("state: {state}"))?;
            if is_serving {
                self.allowed_calls_work().with_context(|| format!("state: {state}"))?;
            }
            ensure!(start.elapsed() < CHANGED_MAX, "the state {state:?} does not end");
            rounds += 1;
        }
        wait_for(&format!("allowed calls after: {state}"), CHANGED_MAX, || {
            self.allowed_calls_work().map(Some)
        })?;
        let allowed = if is_serving { rounds * self.in_mesh.len() } else { 0 };
        let refused = rounds * FORBIDDEN.len() * self.all.len();
        println!(
            "  {state}: {} paths, {refused} forbidden calls refused, {allowed} allowed calls answered",
            self.all.len()
        );
        Ok(())
    }

    /// The host port leads to a pod from its first moment.
    fn with_starting_pod(&self) -> Result<()> {
        let kubectl = &self.environment.kubectl;
        kubectl.run(&["delete", "pod", "host-port", "-n", NAMESPACE])?;
        kubectl.apply(&pod_with_host_port(self.environment).to_string())?;
        self.in_state("pod starting", true, || {
            Ok(is_ready(&kubectl.get(&["pod", "host-port", "-n", NAMESPACE])?))
        })
    }

    fn with_replaced_proxies(&self) -> Result<()> {
        let kubectl = &self.environment.kubectl;
        let old = names_of_proxies(kubectl)?;
        kubectl.run(&["rollout", "restart", "daemonset/consul-mesh"])?;
        self.in_state("proxies updated", true, || are_replaced(kubectl, &old))?;

        let old = names_of_proxies(kubectl)?;
        kubectl.run(&[&["delete", "--wait=false"], &PROXIES[..]].concat())?;
        self.in_state("proxies deleted", false, || are_replaced(kubectl, &old))?;

        for proxy in kubectl.list(&PROXIES)? {
            let node = format!("-node={}", text(&proxy, "/spec/nodeName"));
            kill(process(self.environment, &["node-proxy", &node])?, Signal::SIGKILL)?;
        }
        let has_restarted = |pod: &Value| {
            let mut containers =
                pod["status"]["containerStatuses"].as_array().into_iter().flatten();
            is_ready(pod) && containers.any(|container| container["restartCount"] != 0)
        };
        self.in_state("proxies killed", false, || {
            Ok(kubectl.list(&PROXIES)?.iter().all(has_restarted))
        })
    }

    fn without_operator(&self) -> Result<()> {
        let kubectl = &self.environment.kubectl;
        let scale = |replicas: &str| kubectl.run(&[&["scale", replicas], OPERATOR].concat());
        scale("--replicas=0")?;
        let mut rounds_without = 0;
        let result = self.in_state("operator down", true, || {
            let pods = kubectl.run(&["get", "pods", "-n", "concord-system", "-o", "name"])?;
            rounds_without += usize::from(!pods.contains("concord-operator"));
            Ok(rounds_without > 2)
        });
        scale("--replicas=2")?;
        kubectl.run(&[&["rollout", "status", "--timeout=180s"], OPERATOR].concat())?;
        result
    }

    fn without_servers(&self) -> Result<()> {
        let server = |number| {
            process(self.environment, &["agent", &format!("-node=consul-server-{number}")])
        };
        let servers: Vec<_> = (0..3).map(server).collect::<Result<_>>()?;
        let signal = |signal| servers.iter().try_for_each(|server| kill(*server, signal));
        signal(Signal::SIGSTOP)?;
        let result = self.in_state("servers down", true, || Ok(true));
        signal(Signal::SIGCONT)?;
        result
    }

    /// Checks that all paths are open again, and removes the further objects.
    pub fn finish(self) -> Result<()> {
        self.until_all_respond()?;
        let kubectl = &self.environment.kubectl;
        kubectl.run(&["delete", "consulintentions", "-l", "test=paths"])?;
        kubectl.run(&["delete", "pod/on-node", "--wait=false"]).map(drop)
    }
}
