//! One-time operations on a cluster. A `ConsulOperation`, the kubectl plug-in or `kubectl annotate`
//! writes a request to an annotation. The cluster's reconciliation executes it, and the status
//! contains the result.
//!
//! This way, only one controller acts on a cluster, and another operator can complete a request
//! that was started.

use kube::ResourceExt;
use operator_api::ConsulCluster;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use thiserror::Error;

/// The annotation of a `ConsulCluster` that holds a request as JSON.
pub const ANNOTATION: &str = "concord.dev/request";
/// Maximum length of a request's ID.
const ID_LENGTH_MAX: usize = 63;

/// Type of a one-time operation.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(tag = "type", rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum Act {
    /// Replace the gossip key on all agents.
    RotateGossipKey {},
    /// Renew the certificates and optionally the CA. Both CAs are trusted for a time.
    RotateCertificates {
        /// Also replace the CA.
        #[serde(default)]
        authority: bool,
    },
    /// Transfer leadership to the server of a pod, or to the best one.
    TransferLeader {
        /// Name of the pod.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        to: Option<String>,
    },
    /// Restart one server, or all of them, one at a time and the leader last.
    Restart {
        /// Name of the pod.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pod: Option<String>,
    },
    /// Continue with the remaining servers after a permanent loss of the majority. Data that only
    /// the lost servers had is lost.
    RecoverQuorum {
        /// Name of the cluster, as a confirmation.
        confirm: String,
    },
}

/// A request with an ID that identifies its result.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Request {
    /// Unique ID, for example the UID of a `ConsulOperation`.
    pub id: String,
    /// Requested operation.
    #[serde(flatten)]
    pub act: Act,
}

/// Reason why a request is rejected.
#[derive(Clone, Debug, Error, PartialEq)]
pub enum RequestError {
    /// The annotation is malformed.
    #[error(
        "the annotation {ANNOTATION} is not a valid request: {0}; example: {{\"id\": \"1\", \"type\": \"Restart\"}}"
    )]
    Malformed(String),
    /// The ID is invalid.
    #[error("the ID of a request must have 1 to {ID_LENGTH_MAX} characters")]
    Id,
}

impl Request {
    /// Returns the merge patch of a `ConsulCluster` that submits the request.
    ///
    /// The request has ended when `status.lastRequest.id` is its ID.
    pub fn patch(&self) -> Value {
        let text = serde_json::to_string(self).unwrap_or_default();
        json!({"metadata": {"annotations": {ANNOTATION: text}}})
    }

    /// Returns the pending request of a cluster.
    ///
    /// # Errors
    /// Fails when the request is invalid; the message is for its author.
    pub fn of(cluster: &ConsulCluster) -> Result<Option<Self>, RequestError> {
        let Some(text) = cluster.annotations().get(ANNOTATION) else { return Ok(None) };
        let request: Self = serde_json::from_str(text)
            .map_err(|error| RequestError::Malformed(error.to_string()))?;
        if request.id.is_empty() || request.id.len() > ID_LENGTH_MAX {
            return Err(RequestError::Id);
        }
        let last = cluster.status.as_ref().and_then(|status| status.last_request.as_ref());
        if last.is_some_and(|last| last.id == request.id) {
            return Ok(None);
        }
        Ok(Some(request))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use operator_api::status::{ConsulClusterStatus, RequestResult};

    fn cluster(text: &str) -> ConsulCluster {
        let mut cluster = ConsulCluster::default();
        cluster.metadata.name = Some("prod".to_owned());
        cluster.annotations_mut().insert(ANNOTATION.to_owned(), text.to_owned());
        cluster
    }

    #[test]
    fn a_request_is_pending_until_it_has_ended() {
        let request = Request { id: "7".to_owned(), act: Act::Restart { pod: None } };
        let patch = request.patch();
        let mut cluster = cluster(patch["metadata"]["annotations"][ANNOTATION].as_str().unwrap());
        assert_eq!(Request::of(&cluster), Ok(Some(request)));
        let last_request = Some(RequestResult { id: "7".to_owned(), ..RequestResult::default() });
        cluster.status =
            Some(ConsulClusterStatus { last_request, ..ConsulClusterStatus::default() });
        assert_eq!(Request::of(&cluster), Ok(None));
    }

    #[test]
    fn invalid_requests_are_explained() {
        let problem = |text: &str| Request::of(&cluster(text)).expect_err("no request").to_string();
        assert!(problem("{}").contains("id"), "{}", problem("{}"));
        assert!(problem(r#"{"id": "1", "type": "Explode"}"#).contains("Explode"));
        assert!(problem(r#"{"id": "", "type": "Restart"}"#).contains("1 to 63"));
    }
}
