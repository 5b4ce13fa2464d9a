//! Admission requests for new pods (`AdmissionReview`), and the responses. Pure.

use std::fmt::Display;

use kubernetes_catalog::envoy::{REQUESTS, RUNS_ENVOY};
use model::encode_base64;
use operator_api::MANAGER;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::containers::{PodError, patch};
use crate::new_pod::NewPod;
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

/// Maximum length of the UID of a request, and of the message in a response, in characters. They
/// keep responses small, which a caller can leave unread.
const UID_MAX: usize = 128;
const MESSAGE_MAX: usize = 1024;

#[derive(Deserialize)]
struct Review<T> {
    request: T,
}

#[derive(Deserialize)]
struct Identified {
    uid: String,
}

#[derive(Deserialize)]
struct Content {
    object: NewPod,
}

/// Error for a document that is not an admission request.
#[derive(Debug, thiserror::Error)]
#[error("not an AdmissionReview: invalid JSON, or no valid request.uid")]
pub(crate) struct NotAReview;

/// Returns the response to the body of an admission request. `settings` are the settings of the
/// cluster with the mesh, or why pods cannot join it.
///
/// # Errors
/// Fails when it is not an admission request.
pub(crate) fn review(
    body: &[u8],
    settings: Result<InjectorSettings, impl Display>,
) -> Result<Json, NotAReview> {
    let identified = serde_json::from_slice::<Review<Identified>>(body).ok();
    let uid = identified.map(|it| it.request.uid).filter(|it| it.len() <= UID_MAX);
    let uid = uid.ok_or(NotAReview)?;
    let mut response = json!({"uid": uid, "allowed": true});
    let changes = settings.map_err(|cause| cause.to_string()).and_then(|settings| {
        let content = serde_json::from_slice::<Review<Content>>(body).map_err(PodError::from);
        let changes = content.and_then(|it| patch(&it.request.object.0, &uid, &settings));
        changes.map_err(|error| error.to_string())
    });
    match changes {
        Ok(patch) => {
            response["patchType"] = "JSONPatch".into();
            response["patch"] = encode_base64(patch.to_string().as_bytes()).into();
        }
        Err(cause) => {
            let message = String::from_iter(cause.chars().take(MESSAGE_MAX));
            response["allowed"] = false.into();
            response["status"] = json!({"code": 422, "message": message});
        }
    }
    Ok(
        json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}),
    )
}
