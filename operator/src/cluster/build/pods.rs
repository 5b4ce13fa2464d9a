//! Pod templates of the servers and client agents.

use operator_api::names::{CONFIG_HASH, Names, PORT_DNS, PORT_HTTP, PORT_RPC, PORT_SERF_LAN, USER};
use operator_api::{
    ClientAgent, ClientData, ClientNetwork, ConsulClusterSpec, DeletionPolicy, PodTemplate,
    Resources, Server, Spread, TlsMode,
};
use serde_json::{Map, Value, json};

use super::config::{TLS_DIR, restart_hash};
use super::{Defaults, Input};

/// Time in seconds for which a stopping server keeps serving requests before it transfers
/// leadership. In the meantime, the Services stop sending it new requests.
const SERVER_DRAIN_SECONDS: i64 = 2;
/// Time in seconds for an agent to stop.
const GRACE_SECONDS: i64 = 30;

/// Returns the pod template of the servers.
pub fn server(input: &Input<'_>, settings: &Value) -> Value {
    let (names, spec) = (&input.names, input.spec());
    let mut container = container(
        spec,
        input.defaults,
        &spec.server.resources.or(&Server::default_resources()),
        "metadata.name",
    );
    container["lifecycle"] = json!({"preStop": {"sleep": {"seconds": SERVER_DRAIN_SECONDS}}});
    let mut pod = pod(names, spec, "server", &container);
    if let Some(affinity) = anti_affinity(names, spec.server.spread) {
        pod["affinity"] = affinity;
    }
    if spec.server.spread != Spread::None {
        pod["topologySpreadConstraints"] = json!([{
            "maxSkew": 1,
            "topologyKey": "topology.kubernetes.io/zone",
            "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": {"matchLabels": names.component_selector("server")},
        }]);
    }
    if spec.server.storage.ephemeral {
        push(&mut pod["volumes"], json!({"name": "data", "emptyDir": {}}));
    }
    let mut template = template(names, "server", settings, &pod);
    changed(template, &spec.server.pod_template)
}

/// Returns the pod template of the client agents. Each agent uses the name of its Kubernetes node
/// as its node name in the catalog.
pub fn client(input: &Input<'_>, settings: &Value) -> Value {
    let (names, spec) = (&input.names, input.spec());
    let mut container = container(
        spec,
        input.defaults,
        &spec.client.resources.or(&ClientAgent::default_resources()),
        "spec.nodeName",
    );
    if spec.client.network == ClientNetwork::HostPort {
        for port in container["ports"].as_array_mut().into_iter().flatten() {
            if [PORT_HTTP, PORT_DNS].iter().any(|open| port["containerPort"] == *open) {
                port["hostPort"] = port["containerPort"].clone();
            }
        }
    }
    let mut pod = pod(names, spec, "client", &container);
    let is_on_node = match spec.client.data {
        ClientData::Auto => input.allows_host_path,
        ClientData::EmptyDir => false,
        ClientData::HostPath => true,
    };
    if is_on_node {
        let path = format!("/var/lib/concord/{}-{}", names.namespace, names.cluster);
        push(
            &mut pod["volumes"],
            json!({"name": "data", "hostPath": {"path": path, "type": "DirectoryOrCreate"}}),
        );
        let mounts = pod["containers"][0]["volumeMounts"].as_array_mut();
        for mount in mounts.into_iter().flatten().filter(|mount| mount["name"] == "data") {
            *mount = data_on_node();
        }
        pod["initContainers"] = json!([give_data(input)]);
    } else {
        push(&mut pod["volumes"], json!({"name": "data", "emptyDir": {}}));
    }
    if spec.client.network == ClientNetwork::HostNetwork {
        pod["hostNetwork"] = true.into();
        // Names of Services still resolve.
        pod["dnsPolicy"] = "ClusterFirstWithHostNet".into();
    }
    choose_client_nodes(&mut pod, spec);
    changed(template(names, "client", settings, &pod), &spec.client.pod_template)
}

/// Restricts a pod to the nodes of the client agents.
pub fn choose_client_nodes(pod: &mut Value, spec: &ConsulClusterSpec) {
    if !spec.client.node_selector.is_empty() {
        pod["nodeSelector"] = json!(spec.client.node_selector);
    }
    if !spec.client.tolerations.is_empty() {
        pod["tolerations"] = json!(spec.client.tolerations);
    }
}

/// Adds the Secrets for pulling the image.
pub fn add_pull_secrets(pod: &mut Value, spec: &ConsulClusterSpec) {
    if !spec.image.pull_secrets.is_empty() {
        pod["imagePullSecrets"] =
            spec.image.pull_secrets.iter().map(|name| json!({"name": name})).collect();
    }
}

/// Returns the volume for a client agent's data on its node. The path contains the node's name,
/// because some nodes share a file system.
fn data_on_node() -> Value {
    json!({"name": "data", "mountPath": "/consul/data", "subPathExpr": "$(NODE_NAME)"})
}

/// Returns the init container that changes the owner of the data directory to the agent's user,
/// because the kubelet creates such directories for root. It also deletes data of an earlier
/// cluster, unless that cluster's other data was retained.
fn give_data(input: &Input<'_>) -> Value {
    let (spec, defaults) = (input.spec(), input.defaults);
    let created = input.cluster.metadata.creation_timestamp.as_ref().map(|time| time.0.to_string());
    let created = created.unwrap_or_default();
    let valid_since = match spec.deletion_policy {
        DeletionPolicy::Delete => &*created,
        DeletionPolicy::Retain => input.namespace_created,
    };
    json!({
        "name": "give-data",
        // The operator's own image, because the image of the agents may be older.
        "image": defaults.image,
        "imagePullPolicy": spec.image.pull_policy,
        "command": ["/bin/consul-operator", "give", "/consul/data", created, valid_since],
        "env": [{"name": "NODE_NAME", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}],
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}, "limits": {"memory": "64Mi"}},
        "securityContext": {
            "runAsUser": 0,
            "runAsNonRoot": false,
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": {"drop": ["ALL"], "add": ["CHOWN", "DAC_OVERRIDE"]},
        },
        "volumeMounts": [data_on_node()],
    })
}

fn changed(mut template: Value, changes: &PodTemplate) -> Value {
    changes.apply(&mut template);
    template
}

/// Returns the image of the agents: the one in the spec, or else the operator's own.
pub fn image(spec: &ConsulClusterSpec, defaults: &Defaults) -> String {
    let own_repository = match defaults.image.split_once('@') {
        Some((repository, _)) => repository,
        None => defaults
            .image
            .rsplit_once(':')
            .filter(|(_, tag)| !tag.contains('/'))
            .map_or(&*defaults.image, |(r, _)| r),
    };
    let repository = spec.image.repository.as_deref().unwrap_or(own_repository);
    match (&spec.image.digest, &spec.version) {
        (Some(digest), _) => format!("{repository}@{digest}"),
        (None, Some(version)) => format!("{repository}:{version}"),
        (None, None) if spec.image.repository.is_none() => defaults.image.clone(),
        (None, None) => format!("{repository}:{}", defaults.version),
    }
}

fn container(
    spec: &ConsulClusterSpec,
    defaults: &Defaults,
    resources: &Resources,
    node_name_field: &str,
) -> Value {
    let from_field = |path: &str| json!({"fieldRef": {"fieldPath": path}});
    json!({
        "name": "consul",
        "image": image(spec, defaults),
        "imagePullPolicy": spec.image.pull_policy,
        "args": ["agent", "-config-dir=/consul/config", "-node=$(NODE_NAME)", "-advertise=$(POD_IP)"],
        "env": [
            {"name": "NODE_NAME", "valueFrom": from_field(node_name_field)},
            {"name": "POD_IP", "valueFrom": from_field("status.podIP")},
        ],
        "ports": [
            {"name": "http", "containerPort": PORT_HTTP, "protocol": "TCP"},
            {"name": "dns", "containerPort": PORT_DNS, "protocol": "UDP"},
            {"name": "dns-tcp", "containerPort": PORT_DNS, "protocol": "TCP"},
            {"name": "serf-lan-tcp", "containerPort": PORT_SERF_LAN, "protocol": "TCP"},
            {"name": "serf-lan-udp", "containerPort": PORT_SERF_LAN, "protocol": "UDP"},
            {"name": "rpc", "containerPort": PORT_RPC, "protocol": "TCP"},
        ],
        // An agent is ready when it knows a leader, so that it can serve requests.
        "readinessProbe": {
            "httpGet": {"path": "/v1/agent/ready", "port": "http"},
            "periodSeconds": 1, "timeoutSeconds": 1, "failureThreshold": 5,
        },
        // An agent is alive when it responds. Losing the leader does not restart it.
        "livenessProbe": {
            "httpGet": {"path": "/v1/agent/version", "port": "http"},
            "periodSeconds": 10, "timeoutSeconds": 5, "failureThreshold": 6,
        },
        // The last lines of the log explain why an agent stopped; the status of the cluster repeats
        // them.
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "resources": resources,
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": {"drop": ["ALL"]},
        },
        "volumeMounts": [
            {"name": "config", "mountPath": "/consul/config", "readOnly": true},
            {"name": "data", "mountPath": "/consul/data"},
        ],
    })
}

fn pod(names: &Names, spec: &ConsulClusterSpec, component: &str, container: &Value) -> Value {
    let name = format!("{}-{component}", names.cluster);
    let mut pod = json!({
        "serviceAccountName": name,
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "terminationGracePeriodSeconds": GRACE_SECONDS,
        "securityContext": {
            "runAsNonRoot": true,
            "runAsUser": USER,
            "runAsGroup": USER,
            "fsGroup": USER,
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        "containers": [container],
        // Settings and secrets in one directory, as the agent expects them.
        "volumes": [{"name": "config", "projected": {"sources": [
            {"configMap": {"name": name}},
            {"secret": {"name": names.settings_secret(component)}},
        ]}}],
    });
    if spec.tls.mode != TlsMode::None {
        let own =
            spec.tls.secrets.as_ref().map(|secrets| {
                if component == "server" { &secrets.server } else { &secrets.client }
            });
        let secret = own.cloned().unwrap_or_else(|| names.certificate_secret(component));
        let items = ["ca.crt", "tls.crt", "tls.key"].map(|file| json!({"key": file, "path": file}));
        push(
            &mut pod["volumes"],
            json!({"name": "tls", "secret": {"secretName": secret, "items": items}}),
        );
        push(
            &mut pod["containers"][0]["volumeMounts"],
            json!({"name": "tls", "mountPath": TLS_DIR, "readOnly": true}),
        );
    }
    add_pull_secrets(&mut pod, spec);
    pod
}

fn template(names: &Names, component: &str, settings: &Value, pod: &Value) -> Value {
    let mut annotations = Map::new();
    annotations.insert(CONFIG_HASH.to_owned(), restart_hash(settings).into());
    json!({
        "metadata": {"labels": names.labels(component), "annotations": annotations},
        "spec": pod,
    })
}

fn anti_affinity(names: &Names, spread: Spread) -> Option<Value> {
    let term = json!({
        "topologyKey": "kubernetes.io/hostname",
        "labelSelector": {"matchLabels": names.component_selector("server")},
    });
    let rule = match spread {
        Spread::None => return None,
        Spread::Preferred => json!({
            "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "podAffinityTerm": term}],
        }),
        Spread::Required => json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]}),
    };
    Some(json!({"podAntiAffinity": rule}))
}

/// Appends an item to a JSON array.
pub fn push(list: &mut Value, item: Value) {
    if let Value::Array(items) = list {
        items.push(item);
    }
}
