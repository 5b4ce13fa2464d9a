//! Check whether client agents can store data on their nodes. Many namespaces do not allow
//! `hostPath` volumes, which only the API server knows, so the check submits pods as a dry run.

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, PostParams};
use kube_support::api_error::{error_message, is_final};
use serde_json::{Value, json};

/// Returns the reason why pods cannot have `hostPath` volumes. Returns `None` if they can, or if
/// pods are refused for another reason.
///
/// `on_node` is the template of the client agents with their data on the node, `in_pod` the one
/// with the data in the pod.
///
/// # Errors
/// Fails when the API server does not respond.
pub async fn refusal(
    client: &kube::Client,
    namespace: &str,
    on_node: &Value,
    in_pod: &Value,
) -> kube::Result<Option<String>> {
    let Some(reason) = dry_run(client, namespace, on_node).await? else { return Ok(None) };
    Ok(dry_run(client, namespace, in_pod).await?.is_none().then_some(reason))
}

/// Returns the reason why the API server refuses a pod, without creating it.
pub(super) async fn dry_run(
    client: &kube::Client,
    namespace: &str,
    template: &Value,
) -> kube::Result<Option<String>> {
    let mut pod = template.clone();
    pod["apiVersion"] = "v1".into();
    pod["kind"] = "Pod".into();
    pod["metadata"]["generateName"] = "concord-check-".into();
    // The ServiceAccount may not exist yet.
    pod["spec"]["serviceAccountName"] = json!(null);
    let pod: Pod = match serde_json::from_value(pod) {
        Ok(pod) => pod,
        // An invalid template is reported when it is applied.
        Err(_) => return Ok(None),
    };
    let api: Api<Pod> = Api::namespaced(client.clone(), namespace);
    match api.create(&PostParams { dry_run: true, ..PostParams::default() }, &pod).await {
        Ok(_) => Ok(None),
        Err(error) if is_final(&error) => Ok(Some(error_message(&error))),
        Err(error) => Err(error),
    }
}
