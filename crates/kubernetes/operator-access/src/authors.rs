//! Roles for the users of the resources, and the admission policy that limits a resource to the
//! permissions of its author.

use operator_api::crds;
use serde_json::{Value, json};

/// Resources whose spec becomes a pod.
const WITH_PODS: [&str; 4] =
    ["consulclusters", "consulbackups", "consulbackupschedules", "consulrestores"];
/// References in a spec that the operator reads: the field, the field in it, and the resource that
/// it names.
const REFERENCES: [(&str, &str, &str); 3] = [
    ("cluster", "token", "secrets"),
    ("valueFrom", "secret", "secrets"),
    ("valueFrom", "configMap", "configmaps"),
];

/// Returns the roles and the policy. Their names begin with `prefix`.
#[must_use]
pub fn objects(prefix: &str) -> Vec<Value> {
    let mut resources: Vec<String> =
        crds::all().into_iter().map(|definition| definition.spec.names.plural).collect();
    let policy = format!("{prefix}-authors");
    let admission = |kind: &str, spec: Value| json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": policy}, "spec": spec});
    let mut objects = vec![
        admission("ValidatingAdmissionPolicy", policy_spec(&resources)),
        admission(
            "ValidatingAdmissionPolicyBinding",
            json!({"policyName": policy, "validationActions": ["Deny"]}),
        ),
    ];
    // The status is left out: only the operator may write it.
    resources.push("consulclusters/scale".to_owned());
    let read = ["get", "list", "watch"];
    let write = [&read[..], &["create", "update", "patch", "delete", "deletecollection"]].concat();
    for (level, verbs) in [("view", &read[..]), ("edit", &write[..]), ("admin", &write[..])] {
        let labels = json!({format!("rbac.authorization.k8s.io/aggregate-to-{level}"): "true"});
        objects.push(json!({
            "apiVersion": "rbac.authorization.k8s.io/v1",
            "kind": "ClusterRole",
            "metadata": {"name": format!("{prefix}-{level}"), "labels": labels},
            "rules": [{"apiGroups": ["concord.dev"], "resources": resources, "verbs": verbs}],
        }));
    }
    objects
}

fn policy_spec(resources: &[String]) -> Value {
    let may = |resource: &str| {
        format!("authorizer.group('').resource('{resource}').namespace(request.namespace)")
    };
    let mut validations = vec![json!({
        "expression": format!("!(request.resource.resource in {WITH_PODS:?}) || {}.check('create').allowed()", may("pods")),
        "message": "this resource runs pods: its author needs the permission to create pods in the namespace",
        "reason": "Forbidden",
    })];
    for (outer, inner, resource) in REFERENCES {
        let (outer, field) = (format!("object.spec.{outer}"), format!("spec.{outer}.{inner}"));
        let is_allowed =
            format!("{}.name(object.{field}.name).check('get').allowed()", may(resource));
        validations.push(json!({
            "expression": format!("!has({outer}) || !has(object.{field}) || {is_allowed}"),
            "message": format!("{field} names an object that you may not read: its author needs the permission to get it"),
            "reason": "Forbidden",
        }));
    }
    let rule = json!({
        "apiGroups": ["concord.dev"], "apiVersions": ["*"], "operations": ["CREATE", "UPDATE"], "resources": resources,
    });
    json!({
        "failurePolicy": "Fail",
        "matchConstraints": {"resourceRules": [rule]},
        // Finalizers, labels and owners can be changed without these permissions.
        "matchConditions": [{"name": "changes-spec", "expression": "oldObject == null || object.spec != oldObject.spec"}],
        "validations": validations,
    })
}
