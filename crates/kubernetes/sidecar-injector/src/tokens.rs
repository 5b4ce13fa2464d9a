//! ACL tokens of pods with Envoy. Each is valid for the service of its pod only, and ends with the
//! pod.
//!
//! The webhook chooses the name of a Secret, which the pod waits for. The operator creates it once
//! the pod exists.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::QueryOptions;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::{Api, PostParams};
use kube::{Resource as _, ResourceExt as _};
use kubernetes_catalog::identity::Services;
use model::{AclToken, List, ServiceIdentity, Token};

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
    /// Datacenter that keeps the tokens; empty for the datacenter of the pods.
    pub primary_datacenter: &'a str,
}

/// Error of the synchronization of the tokens.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The tokens cannot be listed.
    #[error("cannot list the ACL tokens: {0}")]
    List(client::Error),
    /// The token with this accessor ID cannot be deleted.
    #[error("cannot delete the ACL token {0}: {1}")]
    Delete(String, client::Error),
}

/// Creates the tokens of new pods, and deletes the tokens of pods that are gone or have another
/// service now. Returns the UIDs of the pods whose token cannot be created, with the reasons.
///
/// # Errors
/// Fails when the tokens cannot be listed or deleted.
pub async fn synchronize(
    kube: &kube::Client,
    servers: &AclServers<'_>,
    pods: &[Arc<Pod>],
    services: &Services,
) -> Result<Vec<(String, String)>, TokenError> {
    let dc = servers.primary_datacenter;
    let options =
        QueryOptions { consistent: true, datacenter: dc.to_owned(), ..QueryOptions::default() };
    let list = servers.consul.acl_read(&["tokens"], &[], &options).await;
    let list: List<AclToken> = list.map_err(TokenError::List)?;
    let (new, gone) = changes(pods, services, &list, &description(servers.datacenter));
    for accessor in gone {
        let deleted = servers.consul.acl_delete(&["token", &accessor], dc).await;
        deleted.map_err(|error| TokenError::Delete(accessor, error))?;
    }
    let mut failures = Vec::new();
    for (pod, service) in new {
        if let Err(cause) = create(kube, servers, pod, service).await {
            failures.push((
                pod.uid().unwrap_or_default(),
                format!("cannot create the ACL token for Envoy: {cause}"),
            ));
        }
    }
    Ok(failures)
}

/// Returns the prefix of the description that identifies the tokens of a datacenter.
fn description(datacenter: &str) -> String {
    format!("Envoy in datacenter {datacenter}, pod ")
}

/// Returns the pods without a token for their service, and the accessors of other tokens. The
/// accessor of a token is the UID of its pod.
fn changes<'a>(
    pods: &'a [Arc<Pod>],
    services: &'a Services,
    tokens: &[AclToken],
    description: &str,
) -> (Vec<(&'a Pod, &'a str)>, Vec<String>) {
    let mut new = BTreeMap::new();
    for pod in pods.iter().filter(|pod| pod.annotations().contains_key(SECRET)) {
        if let Some((uid, service)) = pod.uid().and_then(|uid| services.get_key_value(&uid)) {
            new.insert(uid.as_str(), (&**pod, service.as_str()));
        }
    }
    let mut gone = Vec::new();
    for token in tokens.iter().filter(|token| token.description.starts_with(description)) {
        let accessor = token.accessor_id.as_str();
        let own = token.service_identities.first().map(|it| it.service_name.as_str());
        if new.get(accessor).is_some_and(|(_, service)| own == Some(*service)) {
            new.remove(accessor);
        } else {
            gone.push(accessor.to_owned());
        }
    }
    (new.into_values().collect(), gone)
}

/// Creates the Secret, then the token. So a token always has its Secret, even if the operator was
/// interrupted.
async fn create(
    kube: &kube::Client,
    servers: &AclServers<'_>,
    pod: &Pod,
    service: &str,
) -> Result<(), String> {
    let name = &pod.annotations()[SECRET];
    let namespace = pod.namespace().unwrap_or_default();
    let secrets: Api<Secret> = Api::namespaced(kube.clone(), &namespace);
    let token = uuid::Uuid::new_v4().to_string();
    let mut secret =
        Secret { string_data: Some([(KEY.to_owned(), token.clone())].into()), ..Secret::default() };
    secret.metadata.name = Some(name.clone());
    secret.metadata.owner_references = Some(vec![pod.owner_ref(&()).ok_or("the pod has no UID")?]);
    let token = match secrets.create(&PostParams::default(), &secret).await {
        Ok(_) => token,
        Err(kube::Error::Api(status)) if status.code == 409 => {
            let secret = secrets.get(name).await.map_err(|error| error.to_string())?;
            // Others may know the token in another Secret.
            if !secret.owner_references().iter().any(|owner| Some(&owner.uid) == pod.uid().as_ref())
            {
                return Err(format!(
                    "the Secret {name} does not belong to the pod; delete the pod"
                ));
            }
            let token = secret.data.and_then(|mut data| data.remove(KEY));
            let token = token.and_then(|token| String::from_utf8(token.0).ok());
            token.ok_or_else(|| format!("the Secret {name} has no key {KEY}; delete it"))?
        }
        Err(error) => return Err(error.to_string()),
    };
    let identity = ServiceIdentity { service_name: service.to_owned(), datacenters: Vec::new() };
    let body = AclToken {
        accessor_id: pod.uid().unwrap_or_default(),
        secret_id: Token::new(token),
        description: format!("{}{namespace}/{}", description(servers.datacenter), pod.name_any()),
        service_identities: vec![identity],
        ..AclToken::default()
    };
    let created = servers.consul.acl_put(&["token"], &body, servers.primary_datacenter).await;
    created.map(drop).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tokens_follow_their_pods() {
        let pod = |uid: &str, annotation: &str| {
            let metadata = json!({"name": uid, "uid": uid, "annotations": {annotation: "s"}});
            Arc::new(serde_json::from_value::<Pod>(json!({"metadata": metadata})).expect("a Pod"))
        };
        let pods = [
            pod("new", SECRET),
            pod("old", SECRET),
            pod("renamed", SECRET),
            pod("ended", SECRET),
            pod("plain", "x"),
        ];
        let services = [("new", "web"), ("old", "web"), ("renamed", "api"), ("plain", "web")];
        let services = services.map(|(uid, service)| (uid.to_owned(), service.to_owned())).into();
        let token = |accessor: &str, text: &str| json!({"AccessorID": accessor, "Description": text, "ServiceIdentities": [{"ServiceName": "web"}]});
        let ours = |accessor: &str| token(accessor, &format!("{}shop/web", description("dc1")));
        let tokens = json!([
            ours("old"),
            ours("renamed"),
            ours("ended"),
            ours("deleted"),
            token("another", "of a user"),
            token("remote", &format!("{}shop/web", description("dc2"))),
        ]);
        let tokens: Vec<AclToken> = serde_json::from_value(tokens).expect("tokens");
        let (new, gone) = changes(&pods, &services, &tokens, &description("dc1"));
        assert_eq!(
            new.iter().map(|(pod, _)| pod.name_any()).collect::<Vec<_>>(),
            ["new", "renamed"]
        );
        assert_eq!(gone, ["renamed", "ended", "deleted"]);
    }
}
