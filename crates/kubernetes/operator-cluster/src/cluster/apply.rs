//! Server-side apply of a cluster's objects. Objects that belong to others are never changed.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{
    Api, ApiResource, DeleteParams, DynamicObject, GroupVersionKind, Patch, PatchParams,
};
use kube::{Client, ResourceExt};
use kube_support::adoption::{adopt, is_orphan, is_owned};
use kube_support::api_error::{error_message, is_final};
use kube_support::applied::Applied;
use kube_support::lookup::Lookup as _;
use operator_api::names::MANAGER;
use serde_json::Value;

use super::build::Objects;

/// Result of applying all objects of a cluster.
#[derive(Debug, Default)]
pub struct Report {
    /// Names of the workloads with a new spec, whose observed status is outdated.
    pub changed: Vec<String>,
    /// Existing objects of others whose names this cluster needs.
    pub foreign: Vec<String>,
    /// Objects that the API server refuses permanently, with its message.
    pub refused: Vec<String>,
    /// Objects that the API server refuses temporarily, with its message.
    pub failed: Vec<String>,
}

/// Reason why an object could not be applied.
enum Problem {
    /// An object of that name exists and is not managed by the operator.
    Foreign,
    /// The API server refused the request.
    Kube(kube::Error),
}

impl From<kube::Error> for Problem {
    fn from(error: kube::Error) -> Self {
        Self::Kube(error)
    }
}

/// Applies the wanted objects in order and deletes the unwanted ones. `owner` is the cluster.
///
/// A workload only gets another image once those before it are up to date, because agents must not
/// be newer than their servers. `updating` names the workloads that still replace their pods.
///
/// If an object cannot be applied, the others are still applied, and the report names it.
///
/// # Errors
/// Fails when the API server cannot be reached.
pub async fn apply(
    client: &Client,
    applied: &Applied,
    namespace: &str,
    owner: &OwnerReference,
    objects: &Objects,
    updating: &[String],
) -> kube::Result<Report> {
    let mut report = Report::default();
    let mut keeps_images = false;
    for object in &objects.desired {
        let kind = object["kind"].as_str().unwrap_or_default();
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        let api = api(client, namespace, object["apiVersion"].as_str().unwrap_or_default(), kind);
        let result = apply_object(&api, applied, owner, object, name, keeps_images).await;
        if object.pointer("/spec/template").is_some() {
            keeps_images |= !matches!(result, Ok(false)) || updating.iter().any(|it| it == name);
            report.changed.extend(matches!(result, Ok(true)).then(|| name.to_owned()));
        }
        report.note(kind, name, result.map(drop))?;
    }
    for (version, kind, name) in &objects.unwanted {
        let api = api(client, namespace, version, kind);
        report.note(kind, name, remove(&api, owner, name).await)?;
    }
    Ok(report)
}

impl Report {
    fn note(&mut self, kind: &str, name: &str, result: Result<(), Problem>) -> kube::Result<()> {
        match result {
            Ok(()) => {}
            Err(Problem::Foreign) => self.foreign.push(format!(
                "{kind} {name} exists and does not belong to this cluster; rename one of them or delete it"
            )),
            Err(Problem::Kube(error @ kube::Error::Api(_))) => {
                let text = format!("Kubernetes refuses {kind} {name}: {}", error_message(&error));
                if is_final(&error) { self.refused.push(text) } else { self.failed.push(text) }
            }
            Err(Problem::Kube(error)) => return Err(error),
        }
        Ok(())
    }
}

/// Applies one object if it is not up to date. Returns whether its spec changed. With
/// `keeps_images`, a workload that would get another image stays as it is.
async fn apply_object(
    api: &Api<DynamicObject>,
    applied: &Applied,
    owner: &OwnerReference,
    object: &Value,
    name: &str,
    keeps_images: bool,
) -> Result<bool, Problem> {
    let live = api.find(name).await?;
    match &live {
        Some(live) if !is_ours(live, owner) => return Err(Problem::Foreign),
        Some(live) if !is_owned(live, owner) => adopt(api, live, owner).await?,
        _ => {}
    }
    if keeps_images && live.as_ref().is_some_and(|live| image(&live.data) != image(object)) {
        return Ok(false);
    }
    let refusal = match write(api, applied, live.as_ref(), object, name).await {
        Ok(changed) => return Ok(changed),
        Err(error) => error,
    };
    // If the API server refuses the new pod template, the current one is kept and the other fields
    // are still applied.
    if let Some(live) = &live
        && let Some(template) = live.data.pointer("/spec/template")
    {
        let mut rest = object.clone();
        rest["spec"]["template"] = template.clone();
        if let Err(error) = write(api, applied, Some(live), &rest, name).await {
            tracing::debug!("{name} cannot be applied with its previous template either: {error}");
        }
    }
    Err(refusal.into())
}

/// Returns the image of a workload's first container, which runs the agent or the node proxy.
fn image(workload: &Value) -> Option<&Value> {
    workload.pointer("/spec/template/spec/containers/0/image")
}

async fn write(
    api: &Api<DynamicObject>,
    applied: &Applied,
    live: Option<&DynamicObject>,
    object: &Value,
    name: &str,
) -> kube::Result<bool> {
    if live.is_some_and(|live| applied.is_current(object, live)) {
        return Ok(false);
    }
    let returned =
        api.patch(name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(object)).await?;
    applied.note(object, &returned);
    Ok(live.is_none_or(|live| live.metadata.generation != returned.metadata.generation))
}

async fn remove(
    api: &Api<DynamicObject>,
    owner: &OwnerReference,
    name: &str,
) -> Result<(), Problem> {
    let live = match api.find(name).await {
        // The kind is not installed or the operator has no access to it, so no such object exists.
        Err(error) if is_final(&error) => return Ok(()),
        other => other?,
    };
    if live.is_some_and(|live| is_ours(&live, owner) && live.metadata.deletion_timestamp.is_none())
    {
        api.delete(name, &DeleteParams::default()).await?;
    }
    Ok(())
}

fn api(client: &Client, namespace: &str, api_version: &str, kind: &str) -> Api<DynamicObject> {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
    Api::namespaced_with(client.clone(), namespace, &resource)
}

/// Reports whether an object belongs to the cluster, or did before one of them was recreated.
pub fn is_ours(live: &impl kube::Resource, owner: &OwnerReference) -> bool {
    let is_instance = live.labels().get("app.kubernetes.io/instance") == Some(&owner.name);
    is_owned(live, owner) || is_instance && is_orphan(live, owner)
}
