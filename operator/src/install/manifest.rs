//! Generator of `operator.yaml`: all objects needed to run the operator, with minimal permissions.

use kubernetes_catalog::pods::LABEL;
use operator_access::authors;
use operator_access::rules::{cluster_rules, core_dns_rules, lease_rules, rules};
use operator_api::crds;
use operator_api::names::{MANAGER, USER};
use serde_json::{Value, json};

use crate::mesh::webhook;

/// Namespace of the operator in `operator.yaml`.
const NAMESPACE: &str = "concord-system";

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
        sidecar["clientConfig"] =
            json!({"service": {"name": webhook::NAME, "namespace": NAMESPACE, "path": "/pods"}});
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

/// Returns all objects of `operator.yaml` in the order to apply them. With `only`, the operator
/// watches one namespace and has no permissions outside it, except on CoreDNS's ConfigMap.
/// `trusted` lists the trusted namespaces.
///
/// The definitions come first, so that they are served when the last object is applied.
///
/// # Errors
/// Fails when a definition cannot be serialized as JSON, which is a bug in this crate.
pub fn objects(
    image: &str,
    only: Option<&str>,
    trusted: &str,
) -> Result<Vec<Value>, serde_json::Error> {
    let labels = json!({"app.kubernetes.io/name": MANAGER});
    let definitions = crds::all().iter().map(serde_json::to_value).collect::<Result<_, _>>()?;
    let mut objects = Objects { labels: labels.clone(), all: definitions };
    objects.add("v1", "Namespace", None, NAMESPACE, json!({}));
    objects.add("v1", "ServiceAccount", Some(NAMESPACE), MANAGER, json!({}));
    match only {
        Some(namespace) => objects.grant(Some(namespace), MANAGER, &rules()),
        None => {
            let all = [rules(), cluster_rules()]
                .iter()
                .filter_map(Value::as_array)
                .flatten()
                .cloned()
                .collect();
            objects.grant(None, MANAGER, &Value::Array(all));
        }
    }
    objects.grant(Some(NAMESPACE), &format!("{MANAGER}-lease"), &lease_rules());
    objects.grant(Some("kube-system"), MANAGER, &core_dns_rules());
    if only.is_none() {
        objects.add_webhook();
    }
    objects.all.extend(authors::objects(MANAGER));
    let spec = deployment_spec(image, only, trusted, &labels);
    objects.add("apps/v1", "Deployment", Some(NAMESPACE), MANAGER, json!({"spec": spec}));
    Ok(objects.all)
}

fn deployment_spec(image: &str, only: Option<&str>, trusted: &str, labels: &Value) -> Value {
    let mut command = vec![
        "/bin/consul-operator".to_owned(),
        "run".to_owned(),
        format!("--trusted-namespaces={trusted}"),
    ];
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
