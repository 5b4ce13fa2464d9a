//! IDs of the tokens of teams.
//!
//! A team can edit the Secrets of its tokens, but must not choose their IDs: it could occupy the ID
//! of a future token, or bring back a revoked one of others. The accessor ID is therefore a
//! signature of the secret ID and the namespace, with the management token as the key.

use aws_lc_rs::hmac;
use kubernetes_catalog::teams::{access, key_prefix, service_prefix};
use operator_objects::objects::{Body, LiveObject};
use operator_runtime::connect::management_token;

use super::desired::DesiredObject;
use super::ownership::team;
use super::secrets::{Input, Prerequisite};
use super::teams::ClusterContext;

/// Issuer of the tokens of one team.
pub struct TokenIssuer {
    key: hmac::Key,
    namespace: String,
    /// Start of the descriptions of its tokens.
    mark: String,
}

impl TokenIssuer {
    /// Returns the issuer for an authorized token of a team; `None` for other resources.
    pub(super) async fn of(
        resources: &ClusterContext,
        object: &impl DesiredObject,
    ) -> kube::Result<Option<Self>> {
        let (Prerequisite::Pair(_), Some(namespace), Some(cluster)) =
            (object.need(), team(object), &resources.cluster)
        else {
            return Ok(None);
        };
        let key = management_token(&resources.cached, cluster).await?;
        let scope = resources.scope(&namespace);
        let mark = access::owner_mark(scope.datacenter, scope.uid());
        Ok(Some(Self {
            key: hmac::Key::new(hmac::HMAC_SHA256, key.secret().as_bytes()),
            namespace,
            mark,
        }))
    }

    /// Returns the accessor ID for a secret ID.
    pub(super) fn accessor(&self, secret: &str) -> String {
        let signature = hmac::sign(&self.key, format!("{} {secret}", self.mark).as_bytes());
        let bytes = std::array::from_fn(|at| signature.as_ref()[at]);
        uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
    }

    /// Returns the entries of the Secret with which an application finds what its team owns.
    pub(super) fn entries(&self) -> [(&'static str, String); 2] {
        [
            ("keyPrefix", key_prefix(&self.namespace)),
            ("servicePrefix", service_prefix(&self.namespace)),
        ]
    }

    /// Returns whether the IDs in a Secret come from this issuer. An existing token shows that by
    /// its description, so it outlasts a change of the management token.
    pub(super) fn has_issued(&self, input: &Input, live: Option<&LiveObject>) -> bool {
        match (input, live.map(|it| &it.body)) {
            (Input::Pair { accessor, secret }, None) => *accessor == self.accessor(secret),
            (_, Some(Body::Document(token))) => {
                token["Description"].as_str().is_some_and(|text| text.starts_with(&self.mark))
            }
            _ => false,
        }
    }
}
