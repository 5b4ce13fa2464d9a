//! Admission requests for new pods (`AdmissionReview`), and the responses. Pure.

use kubernetes_catalog::envoy::REQUESTS;
use model::encode_base64;
use serde_json::{Value as Json, json};

use crate::containers::{InjectorSettings, patch};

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

/// Returns the response to an admission request. `settings` are those of the cluster with the mesh,
/// or why pods cannot join it.
///
/// # Errors
/// Fails when it is not an admission request.
pub fn review(
    admission: &Json,
    settings: Result<InjectorSettings, String>,
) -> Result<Json, String> {
    let request = &admission["request"];
    let uid = request["uid"].as_str().ok_or("not an AdmissionReview: request.uid is missing")?;
    let mut response = json!({"uid": uid, "allowed": true});
    match settings.and_then(|settings| patch(&request["object"], uid, &settings)) {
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
