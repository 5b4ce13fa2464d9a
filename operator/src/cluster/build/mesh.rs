//! DaemonSet of the node proxies, which connect the pods of each node with the service mesh.

use kubernetes_catalog::node_access::METHOD;
use model::mesh_pod::{METRICS_PORT, SERVICE_VARIABLE};
use operator_api::names::{PORT_HTTP, USER};
use operator_api::{Cni, Plaintext, Resources};
use serde_json::{Value, json};

use super::{Input, pods};

/// Directory with the socket between a proxy and its helper.
const SOCKETS: &str = "/run/concord";
/// Directories of the node for network plugins, as the helper sees them.
const PLUGINS: [(&str, &str); 2] = [("cni-bin", "/host/cni/bin"), ("cni-net", "/host/cni/net.d")];
/// Directory of the node with the socket on which the proxy answers the network plugin.
const PLUGIN_SOCKETS: &str = "/run/concord-mesh";
/// Directory with the credentials of the ServiceAccount.
const CREDENTIALS: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// File in this directory with the token for Consul, which names the node.
const LOGIN: &str = "consul";
/// Lifetime of that token in seconds. Kubernetes renews it in time.
const LOGIN_SECONDS: i64 = 600;
/// Time in seconds for open connections to end when a proxy is replaced.
const GRACE_SECONDS: i64 = 40;

/// Returns the DaemonSet. A new proxy starts before the old one stops, so that no connection is
/// refused.
pub fn node_proxies(input: &Input<'_>) -> Value {
    let names = &input.names;
    json!({
        "apiVersion": "apps/v1",
        "kind": "DaemonSet",
        "metadata": {"name": names.mesh(), "labels": names.labels("mesh")},
        "spec": {
            "selector": {"matchLabels": names.component_selector("mesh")},
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}},
            "template": {"metadata": {"labels": names.labels("mesh")}, "spec": pod(input)},
        },
    })
}

fn container(
    input: &Input<'_>,
    name: &str,
    arguments: &[&str],
    security: &Value,
    resources: &Resources,
) -> Value {
    // Without a default limit: it would end the connections of all pods on a busy node.
    let defaults =
        Resources { requests: Resources::new("10m", "16Mi", "").requests, ..Resources::default() };
    let arguments = [&["connect", "node-proxy"], arguments].concat();
    json!({
        "name": name,
        "image": pods::image(input.spec(), input.defaults),
        "imagePullPolicy": input.spec().image.pull_policy,
        "args": arguments,
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": security,
        "volumeMounts": [{"name": "sockets", "mountPath": SOCKETS}],
        "resources": resources.or(&defaults),
    })
}

/// Returns the container that enters the network namespaces of pods. It reads nothing from the
/// network.
fn helper(input: &Input<'_>) -> Value {
    let (names, mesh) = (&input.names, &input.spec().mesh);
    let cluster = format!("-cluster={}/{}", names.namespace, names.cluster);
    let plugins = PLUGINS.map(|(name, path)| format!("-{name}-dir={path}"));
    let mut arguments = vec!["-helper", "-node-address=$(NODE_ADDRESS)"];
    if mesh.plaintext == Plaintext::Refused {
        arguments.push("-refuse-plaintext");
    }
    if mesh.cni.enabled {
        arguments.push(&cluster);
        arguments.extend(plugins.iter().map(String::as_str));
    }
    let security = json!({
        "runAsNonRoot": false,
        "runAsUser": 0,
        "readOnlyRootFilesystem": true,
        "capabilities": {"drop": ["ALL"], "add": ["NET_ADMIN", "SYS_ADMIN", "SYS_PTRACE"]},
    });
    let mut helper = container(input, "helper", &arguments, &security, &mesh.helper_resources);
    if mesh.plaintext == Plaintext::Refused {
        // The default profile does not let it open the network namespace of the node.
        helper["securityContext"]["appArmorProfile"] = json!({"type": "Unconfined"});
    }
    helper["env"] = json!([{"name": "NODE_ADDRESS", "valueFrom": {"fieldRef": {"fieldPath": "status.hostIP"}}}]);
    if mesh.cni.enabled {
        for (name, path) in PLUGINS.into_iter().chain([("cni-socket", PLUGIN_SOCKETS)]) {
            pods::push(&mut helper["volumeMounts"], json!({"name": name, "mountPath": path}));
        }
    }
    // It starts before the proxy and ends after it.
    helper["restartPolicy"] = "Always".into();
    helper
}

/// Returns the container without privileges, which handles the connections.
fn proxy(input: &Input<'_>) -> Value {
    let (names, spec) = (&input.names, input.spec());
    let metrics = format!("-metrics-addr=0.0.0.0:{METRICS_PORT}");
    let security = json!({"allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": {"drop": ["ALL"]}});
    let login =
        [format!("-login-method={METHOD}"), format!("-bearer-token-file={CREDENTIALS}/{LOGIN}")];
    let mut arguments = vec!["-node=$(NODE_NAME)", &metrics];
    if spec.acl.enabled {
        arguments.extend(login.iter().map(String::as_str));
    }
    let mut proxy = container(input, "proxy", &arguments, &security, &spec.mesh.resources);
    let agent = format!("http://{}.{}.svc:{PORT_HTTP}", names.agent_service(), names.namespace);
    proxy["env"] = json!([
        {"name": "NODE_NAME", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}},
        {"name": "CONSUL_HTTP_ADDR", "value": agent},
        {"name": SERVICE_VARIABLE, "value": format!("{}.{}.svc", names.mesh(), names.namespace)},
    ]);
    let credentials = json!({"name": "credentials", "mountPath": CREDENTIALS, "readOnly": true});
    pods::push(&mut proxy["volumeMounts"], credentials);
    proxy["ports"] = json!([{"name": "metrics", "containerPort": METRICS_PORT, "protocol": "TCP"}]);
    proxy["readinessProbe"] =
        json!({"httpGet": {"path": "/metrics", "port": "metrics"}, "periodSeconds": 2});
    proxy
}

fn pod(input: &Input<'_>) -> Value {
    let (names, spec) = (&input.names, input.spec());
    let mut pod = json!({
        "serviceAccountName": names.mesh(),
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        // The helper finds the network namespace of a pod through its processes.
        "hostPID": true,
        "terminationGracePeriodSeconds": GRACE_SECONDS,
        "securityContext": {
            "runAsNonRoot": true, "runAsUser": USER, "runAsGroup": USER, "seccompProfile": {"type": "RuntimeDefault"},
        },
        "initContainers": [helper(input)],
        "containers": [proxy(input)],
        "volumes": [{"name": "sockets", "emptyDir": {"medium": "Memory"}}, credentials(input)],
    });
    if spec.mesh.cni.enabled {
        for volume in plugin_volumes(&spec.mesh.cni) {
            pods::push(&mut pod["volumes"], volume);
        }
    }
    if !spec.mesh.priority_class_name.is_empty() {
        pod["priorityClassName"] = spec.mesh.priority_class_name.clone().into();
    }
    pods::choose_client_nodes(&mut pod, spec);
    pods::add_pull_secrets(&mut pod, spec);
    pod
}

/// Returns the volumes for the network plugin.
fn plugin_volumes(cni: &Cni) -> [Value; 3] {
    let [program, configuration] = PLUGINS.map(|(name, _)| name);
    [(program, &*cni.binary_directory), (configuration, &*cni.configuration_directory), ("cni-socket", PLUGIN_SOCKETS)]
        .map(|(name, path)| json!({"name": name, "hostPath": {"path": path, "type": "DirectoryOrCreate"}}))
}

/// Returns the volume with the tokens of the ServiceAccount. With the one for Kubernetes, which has
/// no permissions, the proxy finds out whether the mesh is removed. With the other one, it logs in
/// to Consul for the services of its node.
fn credentials(input: &Input<'_>) -> Value {
    let mut sources = json!([
        {"serviceAccountToken": {"path": "token"}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
    ]);
    if input.spec().acl.enabled {
        let audience = input.names.mesh_audience();
        let token =
            json!({"audience": audience, "expirationSeconds": LOGIN_SECONDS, "path": LOGIN});
        pods::push(&mut sources, json!({"serviceAccountToken": token}));
    }
    json!({"name": "credentials", "projected": {"sources": sources}})
}
