//! Admission requests for new pods (`AdmissionReview`), and the responses. Pure.

use std::fmt::Display;

use kubernetes_catalog::envoy::{REQUESTS, RUNS_ENVOY};
use model::encode_base64;
use operator_api::MANAGER;
use serde_json::{Value as Json, json};

use crate::containers::patch;
use crate::parts::InjectorSettings;

/// Returns the CEL expression for the pods that ask for Envoy. The API server evaluates it, so that
/// no other pod depends on the webhook.
#[must_use]
pub fn condition() -> String {
    let annotations = "object.metadata.annotations";
    let asks = REQUESTS.map(|(name, value)| {
        format!("'{name}' in {annotations} && {annotations}['{name}'] == '{value}'")
    });
    format!("has({annotations}) && ({})", asks.join(" || "))
}

/// Returns the CEL expression for the pods that get Envoy as the default of their namespace: those
/// that take part in the mesh, and have not chosen a proxy.
#[must_use]
pub fn default_condition() -> String {
    let chosen = [REQUESTS[0].0, REQUESTS[1].0, RUNS_ENVOY.0, "kubernetes.io/config.mirror"];
    let owners = ["app.kubernetes.io/managed-by", "app.kubernetes.io/name"];
    let (annotations, labels) = ("object.metadata.annotations", "object.metadata.labels");
    format!(
        "!(has({annotations}) && {chosen:?}.exists(name, name in {annotations})) \
         && !(has({labels}) && {owners:?}.exists(name, name in {labels} && {labels}[name] == '{MANAGER}')) \
         && !(has(object.spec.hostNetwork) && object.spec.hostNetwork)"
    )
}

/// Error for a document that is not an admission request.
#[derive(Debug, thiserror::Error)]
#[error("not an AdmissionReview: request.uid is missing")]
pub struct NotAReview;

/// Returns the response to an admission request. `settings` are the settings of the cluster with
/// the mesh, or why pods cannot join it.
///
/// # Errors
/// Fails when it is not an admission request.
pub fn review(
    admission: &Json,
    settings: Result<InjectorSettings, impl Display>,
) -> Result<Json, NotAReview> {
    let request = &admission["request"];
    let uid = request["uid"].as_str().ok_or(NotAReview)?;
    let mut response = json!({"uid": uid, "allowed": true});
    let changes = match settings {
        Ok(settings) => {
            patch(&request["object"], uid, &settings).map_err(|error| error.to_string())
        }
        Err(cause) => Err(cause.to_string()),
    };
    match changes {
        Ok(patch) => {
            response["patchType"] = "JSONPatch".into();
            response["patch"] = encode_base64(patch.to_string().as_bytes()).into();
        }
        Err(cause) => {
            response["allowed"] = false.into();
            response["status"] = json!({"code": 422, "message": cause});
        }
    }
    Ok(
        json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}),
    )
}
