//! Generator of `operator.yaml`: all objects needed to run the operator, with minimal permissions.

use kube::ResourceExt;
use kubernetes_catalog::pods::LABEL;
use operator_api::crds;
use operator_api::names::{MANAGER, USER};
use serde_json::{Value, json};

use crate::{custom_resources, lease, webhook};

/// Namespace of the operator in `operator.yaml`.
const NAMESPACE: &str = "concord-system";

/// Returns the operator's permissions on objects of clusters, in all namespaces or in the only one it watches.
pub fn rules() -> Value {
    let write = json!(["get", "list", "watch", "create", "patch", "delete"]);
    // Objects that are only accessed by name.
    let keep = json!(["get", "create", "patch", "delete"]);
    let mut rules = json!([
        {"apiGroups": ["concord.dev"], "resources": ["consulclusters"], "verbs": ["get", "list", "watch", "patch"]},
        {"apiGroups": ["concord.dev"], "resources": ["consulclusters/status"], "verbs": ["patch"]},
        {"apiGroups": ["concord.dev"], "resources": ["consulclusters/finalizers"], "verbs": ["update"]},
        {"apiGroups": ["apps"], "resources": ["statefulsets", "daemonsets"], "verbs": write},
        {"apiGroups": [""], "resources": ["services", "configmaps", "serviceaccounts"], "verbs": write},
        // Keys, certificates and tokens. They are never listed.
        {"apiGroups": [""], "resources": ["secrets"], "verbs": keep},
        {"apiGroups": ["policy"], "resources": ["poddisruptionbudgets"], "verbs": write},
        {"apiGroups": [""], "resources": ["pods"], "verbs": ["get", "list", "watch", "delete"]},
        // Volumes are resized, and those of removed or lost servers are deleted.
        {"apiGroups": [""], "resources": ["persistentvolumeclaims"], "verbs": ["get", "list", "patch", "delete"]},
        {"apiGroups": ["events.k8s.io"], "resources": ["events"], "verbs": ["create", "patch"]},
        // Events explain why a pod is missing.
        {"apiGroups": [""], "resources": ["events"], "verbs": ["list"]},
        // Only used if these kinds are installed.
        {"apiGroups": ["monitoring.coreos.com"], "resources": ["servicemonitors", "prometheusrules"], "verbs": keep},
        {"apiGroups": ["cert-manager.io"], "resources": ["certificates"], "verbs": keep},
    ]);
    if let Some(rules) = rules.as_array_mut() {
        rules.extend(custom_resources::rules());
    }
    rules
}

/// Returns the operator's permissions on cluster-scoped objects. They are optional if it only watches one namespace.
pub fn cluster_rules() -> Value {
    let names: Vec<String> = crds::all().iter().map(ResourceExt::name_any).collect();
    json!([
        // To find out whether the node of a lost volume still exists.
        {"apiGroups": [""], "resources": ["nodes"], "verbs": ["get"]},
        // To update the operator's own definitions. RBAC cannot restrict `create` to names.
        {"apiGroups": ["apiextensions.k8s.io"], "resources": ["customresourcedefinitions"], "verbs": ["create"]},
        {
            "apiGroups": ["apiextensions.k8s.io"],
            "resources": ["customresourcedefinitions"],
            "resourceNames": names,
            "verbs": ["get", "list", "watch", "patch"],
        },
        // To keep the CA of the webhook that adds Envoy to pods.
        {
            "apiGroups": ["admissionregistration.k8s.io"],
            "resources": ["mutatingwebhookconfigurations"],
            "resourceNames": [webhook::NAME],
            "verbs": ["get", "patch"],
        },
    ])
}

/// Returns the webhook that adds Envoy to pods, without the Service that it calls.
pub fn sidecar_webhook() -> Value {
    let (label, value) = LABEL;
    json!({
        "name": webhook::WEBHOOK,
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        // Other pods never depend on the operator: the API server checks these conditions itself.
        "namespaceSelector": {"matchLabels": {label: value}},
        "matchConditions": [{"name": "asks-for-envoy", "expression": sidecar_injector::condition()}],
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}],
        "failurePolicy": "Fail",
    })
}

/// Returns the operator's permissions in its own namespace, for the Lease of the leader election.
pub fn lease_rules() -> Value {
    json!([
        {"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["create"]},
        {
            "apiGroups": ["coordination.k8s.io"],
            "resources": ["leases"],
            "resourceNames": [lease::NAME],
            "verbs": ["get", "update"],
        },
    ])
}

/// Returns the permissions to remove finalizers after the operator was uninstalled.
pub fn release_rules() -> Value {
    let names: Vec<String> = crds::all().into_iter().map(|definition| definition.spec.names.plural).collect();
    json!([{"apiGroups": ["concord.dev"], "resources": names, "verbs": ["list", "patch"]}])
}

/// Returns the operator's permissions on CoreDNS's ConfigMap in `kube-system`.
pub fn core_dns_rules() -> Value {
    json!([{"apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["coredns"], "verbs": ["get", "update"]}])
}

/// Builder of objects with common labels.
struct Objects {
    labels: Value,
    all: Vec<Value>,
}

impl Objects {
    fn add(&mut self, api: &str, kind: &str, namespace: Option<&str>, name: &str, content: Value) {
        let mut metadata = json!({"name": name});
        if let Some(namespace) = namespace {
            metadata["namespace"] = namespace.into();
        }
        metadata["labels"] = self.labels.clone();
        let mut object = json!({"apiVersion": api, "kind": kind, "metadata": metadata});
        if let (Value::Object(object), Value::Object(content)) = (&mut object, content) {
            object.extend(content);
        }
        self.all.push(object);
    }

    /// Adds the webhook that adds Envoy to pods, and its Service.
    fn add_webhook(&mut self) {
        let mut sidecar = sidecar_webhook();
        sidecar["clientConfig"] = json!({"service": {"name": webhook::NAME, "namespace": NAMESPACE, "path": "/pods"}});
        let (api, kind) = ("admissionregistration.k8s.io/v1", "MutatingWebhookConfiguration");
        self.add(api, kind, None, webhook::NAME, json!({"webhooks": [sidecar]}));
        let ports = json!([{"name": "webhook", "port": 443, "targetPort": "webhook"}]);
        let spec = json!({"selector": self.labels, "ports": ports});
        self.add("v1", "Service", Some(NAMESPACE), webhook::NAME, json!({"spec": spec}));
    }

    /// Adds a role and binds it to the operator. Without a namespace, the role is cluster-scoped.
    fn grant(&mut self, namespace: Option<&str>, name: &str, rules: &Value) {
        const API: &str = "rbac.authorization.k8s.io/v1";
        let kind = if namespace.is_some() { "Role" } else { "ClusterRole" };
        self.add(API, kind, namespace, name, json!({"rules": rules}));
        let binding = json!({
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": name},
            "subjects": [{"kind": "ServiceAccount", "name": MANAGER, "namespace": NAMESPACE}],
        });
        self.add(API, &format!("{kind}Binding"), namespace, name, binding);
    }
}

/// Returns all objects of `operator.yaml` in the order to apply them. With `only`, the operator watches one namespace
/// and has no permissions outside it, except on CoreDNS's ConfigMap.
///
/// The definitions come first, so that they are served when the last object is applied.
///
/// # Errors
/// Fails when a definition cannot be serialized as JSON, which is a bug in this crate.
pub fn objects(image: &str, only: Option<&str>) -> Result<Vec<Value>, serde_json::Error> {
    let labels = json!({"app.kubernetes.io/name": MANAGER});
    let definitions = crds::all().iter().map(serde_json::to_value).collect::<Result<_, _>>()?;
    let mut objects = Objects { labels: labels.clone(), all: definitions };
    objects.add("v1", "Namespace", None, NAMESPACE, json!({}));
    objects.add("v1", "ServiceAccount", Some(NAMESPACE), MANAGER, json!({}));
    match only {
        Some(namespace) => objects.grant(Some(namespace), MANAGER, &rules()),
        None => {
            let all = [rules(), cluster_rules()].iter().filter_map(Value::as_array).flatten().cloned().collect();
            objects.grant(None, MANAGER, &Value::Array(all));
        }
    }
    objects.grant(Some(NAMESPACE), &format!("{MANAGER}-lease"), &lease_rules());
    objects.grant(Some("kube-system"), MANAGER, &core_dns_rules());
    if only.is_none() {
        objects.add_webhook();
    }
    let spec = deployment_spec(image, only, &labels);
    objects.add("apps/v1", "Deployment", Some(NAMESPACE), MANAGER, json!({"spec": spec}));
    Ok(objects.all)
}

fn deployment_spec(image: &str, only: Option<&str>, labels: &Value) -> Value {
    let mut command = vec!["/bin/consul-operator".to_owned(), "run".to_owned()];
    command.extend(only.map(|namespace| format!("--namespace={namespace}")));
    let container = json!({
        "name": "operator",
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "command": command,
        "env": [
            {"name": "CONCORD_IMAGE", "value": image},
            {"name": "POD_NAMESPACE", "valueFrom": {"fieldRef": {"fieldPath": "metadata.namespace"}}},
        ],
        "ports": [{"name": "health", "containerPort": 8080}, {"name": "webhook", "containerPort": webhook::PORT}],
        "livenessProbe": {"httpGet": {"path": "/healthz", "port": "health"}},
        "readinessProbe": {"httpGet": {"path": "/healthz", "port": "health"}, "periodSeconds": 2},
        "resources": {"requests": {"cpu": "50m", "memory": "32Mi"}, "limits": {"memory": "256Mi"}},
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": {"drop": ["ALL"]},
        },
    });
    json!({
        // One replica is active, the other one on standby.
        "replicas": 2,
        "selector": {"matchLabels": labels},
        "template": {
            "metadata": {"labels": labels},
            "spec": {
                "serviceAccountName": MANAGER,
                "securityContext": {
                    "runAsNonRoot": true,
                    "runAsUser": USER,
                    "runAsGroup": USER,
                    "seccompProfile": {"type": "RuntimeDefault"},
                },
                "containers": [container],
            },
        },
    })
}
