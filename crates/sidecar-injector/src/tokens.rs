//! ACL tokens of pods with Envoy. Each is valid for the service of its pod only, and ends with the pod.
//!
//! The webhook chooses the name of a Secret, which the pod waits for. The operator creates it once the pod exists.

use std::collections::BTreeSet;
use std::sync::Arc;

use client::QueryOptions;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::{Api, PostParams};
use kube::{Resource as _, ResourceExt as _};
use kubernetes_catalog::pods::{is_mirror, service_name};
use model::Json;
use serde_json::json;

/// Annotation with the name of the Secret.
pub(crate) const SECRET: &str = "concord.dev/envoy-token";
/// Key of the token in the Secret.
pub(crate) const KEY: &str = "token";

/// Servers with the ACL tokens.
pub struct AclServers<'a> {
    /// Client of a server, with the management token.
    pub consul: &'a client::Client,
    /// Datacenter of the pods.
    pub datacenter: &'a str,
    /// Datacenter that keeps the tokens; empty for that of the pods.
    pub primary_datacenter: &'a str,
}

/// Creates the tokens of new pods, and deletes those of pods that are gone.
///
/// # Errors
/// Fails when a token or Secret cannot be read or written; the text names the first one. The others are still processed.
pub async fn synchronize(kube: &kube::Client, servers: &AclServers<'_>, pods: &[Arc<Pod>]) -> Result<(), String> {
    let dc = servers.primary_datacenter;
    let options = QueryOptions { consistent: true, datacenter: dc.to_owned(), ..QueryOptions::default() };
    let list = servers.consul.acl_read(&["tokens"], &[], &options).await;
    let list = list.map_err(|error| format!("cannot list the ACL tokens: {error}"))?;
    let (new, gone) = changes(pods, &list, &description(servers.datacenter));
    let mut result = Ok(());
    for pod in new {
        let created = create(kube, servers, pod).await;
        let pod = pod.name_any();
        result = result.and(created.map_err(|cause| format!("cannot create the ACL token of the pod {pod}: {cause}")));
    }
    for accessor in gone {
        let deleted = servers.consul.acl_delete(&["token", &accessor], dc).await;
        result = result.and(deleted.map_err(|error| format!("cannot delete the ACL token {accessor}: {error}")));
    }
    result
}

/// Returns the prefix of the description that identifies the tokens of a datacenter.
fn description(datacenter: &str) -> String {
    format!("Envoy in datacenter {datacenter}, pod ")
}

/// Returns the pods without a token, and the accessors of tokens without a pod. The accessor of a token is the UID of its pod.
fn changes<'a>(pods: &'a [Arc<Pod>], tokens: &Json, description: &str) -> (Vec<&'a Pod>, Vec<String>) {
    let has_ended = |pod: &Pod| {
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        matches!(phase, Some("Succeeded" | "Failed"))
    };
    let pods = pods.iter().map(|pod| &**pod);
    let is_wanted = |pod: &&Pod| pod.annotations().contains_key(SECRET) && !is_mirror(pod) && !has_ended(pod);
    let wanted: Vec<&Pod> = pods.filter(is_wanted).collect();
    let is_ours = |token: &&Json| token["Description"].as_str().is_some_and(|text| text.starts_with(description));
    let present = tokens.as_array().into_iter().flatten().filter(is_ours);
    let present: BTreeSet<&str> = present.filter_map(|token| token["AccessorID"].as_str()).collect();
    let uids: BTreeSet<String> = wanted.iter().filter_map(|pod| pod.uid()).collect();
    let gone = present.iter().filter(|accessor| !uids.contains(**accessor)).map(|accessor| (*accessor).to_owned());
    let gone = gone.collect();
    (wanted.into_iter().filter(|pod| pod.uid().is_some_and(|uid| !present.contains(&*uid))).collect(), gone)
}

/// Creates the Secret, then the token. So a token always has its Secret, even if the operator was interrupted.
async fn create(kube: &kube::Client, servers: &AclServers<'_>, pod: &Pod) -> Result<(), String> {
    let (name, namespace) = (&pod.annotations()[SECRET], pod.namespace().unwrap_or_default());
    let secrets: Api<Secret> = Api::namespaced(kube.clone(), &namespace);
    let token = uuid::Uuid::new_v4().to_string();
    let secret = json!({
        "metadata": {"name": name, "ownerReferences": [pod.owner_ref(&())]}, "stringData": {KEY: token},
    });
    let secret: Secret = serde_json::from_value(secret).map_err(|error| error.to_string())?;
    let token = match secrets.create(&PostParams::default(), &secret).await {
        Ok(_) => token,
        Err(kube::Error::Api(status)) if status.code == 409 => {
            let secret = secrets.get(name).await.map_err(|error| error.to_string())?;
            // Others may know the token in another Secret.
            if !secret.owner_references().iter().any(|owner| Some(&owner.uid) == pod.uid().as_ref()) {
                return Err(format!("the Secret {name} does not belong to the pod; delete the pod"));
            }
            let token = secret.data.and_then(|mut data| data.remove(KEY));
            let token = token.and_then(|token| String::from_utf8(token.0).ok());
            token.ok_or_else(|| format!("the Secret {name} has no key {KEY}; delete it"))?
        }
        Err(error) => return Err(error.to_string()),
    };
    let body = json!({
        "AccessorID": pod.uid(),
        "SecretID": token,
        "Description": format!("{}{namespace}/{}", description(servers.datacenter), pod.name_any()),
        "ServiceIdentities": [{"ServiceName": service_name(pod)}],
    });
    let created = servers.consul.acl_put(&["token"], &body, servers.primary_datacenter).await;
    created.map(drop).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_follow_their_pods() {
        let pod = |uid: &str, annotation: &str, phase: &str| {
            let metadata = json!({"name": uid, "uid": uid, "annotations": {annotation: "s"}});
            Arc::new(
                serde_json::from_value::<Pod>(json!({"metadata": metadata, "status": {"phase": phase}}))
                    .expect("a Pod"),
            )
        };
        let mut static_pod = (*pod("static", SECRET, "Running")).clone();
        static_pod.annotations_mut().insert("kubernetes.io/config.mirror".to_owned(), String::new());
        let static_pod = Arc::new(static_pod);
        let pods = [
            pod("new", SECRET, "Pending"),
            pod("old", SECRET, "Running"),
            pod("ended", SECRET, "Succeeded"),
            pod("without-envoy", "x", "Running"),
            static_pod,
        ];
        let token = |accessor: &str, text: &str| json!({"AccessorID": accessor, "Description": text});
        let ours = |accessor: &str| token(accessor, &format!("{}shop/web", description("dc1")));
        let tokens = json!([
            ours("old"),
            ours("ended"),
            ours("deleted"),
            token("another", "of a user"),
            token("remote", &format!("{}shop/web", description("dc2"))),
        ]);
        let (new, gone) = changes(&pods, &tokens, &description("dc1"));
        assert_eq!(new.iter().map(|pod| pod.name_any()).collect::<Vec<_>>(), ["new"]);
        assert_eq!(gone, ["deleted", "ended"]);
    }
}
