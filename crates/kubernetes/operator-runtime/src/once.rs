//! Record that keeps a backup, restore or operation from running twice. Backup tools recreate
//! objects without their status and with new UIDs, but with their annotations.

use kube::ResourceExt;
use kube_support::adoption::annotate;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::context::NamespacedResource;
use crate::ResourceContext;

/// Annotation with the record, as JSON.
const ANNOTATION: &str = "concord.dev/execution";
/// Failure of a copy whose original had not ended.
pub const UNKNOWN_RESULT: &str = "this object is a copy of one that may have run, so it does not run; \
     to run it, create it without the annotation concord.dev/execution";

#[derive(Deserialize, Serialize)]
struct Record<S> {
    name: String,
    uid: Option<String>,
    result: Option<S>,
}

/// Origin of an object that runs once.
pub enum Origin<S> {
    /// A user or a controller has created it.
    Original,
    /// It is a copy of an object that the operator has seen, with its final status if it had one.
    Copy(Option<S>),
}

/// Returns the origin of an object, and records it before anything runs. `result` is its status if
/// it has ended. A copy with another name is a new request.
///
/// # Errors
/// Returns the API server's error.
pub async fn record<K: NamespacedResource, S: Serialize + DeserializeOwned>(
    resources: &ResourceContext,
    object: &K,
    result: Option<&S>,
) -> kube::Result<Origin<S>> {
    let own = Record { name: object.name_any(), uid: object.uid(), result };
    let text = object.annotations().get(ANNOTATION).filter(|_| result.is_none());
    match text.map(|text| serde_json::from_str::<Record<S>>(text)) {
        Some(Ok(old)) if old.name == own.name && (old.uid != own.uid || old.result.is_some()) => {
            return Ok(Origin::Copy(old.result));
        }
        Some(Err(_)) => return Ok(Origin::Copy(None)),
        Some(Ok(_)) | None => {}
    }
    let text = serde_json::to_string(&own).map_err(kube::Error::SerdeError)?;
    annotate(&resources.api_in_namespace_of(object), object, ANNOTATION, &text).await?;
    Ok(Origin::Original)
}
