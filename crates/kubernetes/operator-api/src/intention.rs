//! `ConsulIntention`: allows or denies calls between two services.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::validation::rules;
use crate::{DeclaredStatus, SharedClusterRef, SyncOptions};

/// Intention between two services.
#[derive(CustomResource, JsonSchema, Clone, Debug, Deserialize, PartialEq, Serialize)]
#[kube(
    group = "concord.dev",
    version = "v1alpha1",
    kind = "ConsulIntention",
    namespaced,
    status = "DeclaredStatus",
    derive = "PartialEq",
    category = "consul",
    cel,
    doc = "Permission for calls between services in the mesh.",
    printcolumn = r#"{"name": "Source", "type": "string", "jsonPath": ".spec.source"}"#,
    printcolumn = r#"{"name": "Destination", "type": "string", "jsonPath": ".spec.destination"}"#,
    printcolumn = r#"{"name": "Action", "type": "string", "jsonPath": ".spec.action"}"#,
    printcolumn = r#"{"name": "Ready", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].status"}"#,
    printcolumn = r#"{"name": "Effective", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Effective')].status"}"#,
    printcolumn = r#"{"name": "Effect", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Effective')].reason"}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("has(self.action) != (size(self.permissions) > 0)", "an intention needs either spec.action or spec.permissions"),
    ("self.source == oldSelf.source && self.destination == oldSelf.destination", "spec.source and spec.destination cannot be changed; make another ConsulIntention"),
])))]
pub struct ConsulIntentionSpec {
    /// Cluster.
    pub cluster: SharedClusterRef,
    /// Name of the source service, or `*` for all.
    #[schemars(length(min = 1))]
    pub source: String,
    /// Name of the destination service, or `*` for all.
    #[schemars(length(min = 1))]
    pub destination: String,
    /// Action for all connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<IntentionAction>,
    /// Rules for HTTP requests, instead of an action. The first one that matches a request decides.
    /// They need Envoy in front of the destination, whose protocol must be HTTP.
    #[serde(default)]
    #[schemars(length(max = 100))]
    pub permissions: Vec<Permission>,
    /// Denies nothing: proxies only count and log what the intention would change.
    /// Setting it ends the enforcement of an existing intention.
    #[serde(default)]
    pub dry_run: bool,
    /// Description.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Options for the synchronization.
    #[serde(default, rename = "management")]
    pub sync_options: SyncOptions,
}

/// Action of an intention.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum IntentionAction {
    /// Allows the connection.
    Allow,
    /// Denies the connection.
    Deny,
}

/// Rule for HTTP requests.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Permission {
    /// Action for requests that match.
    pub action: IntentionAction,
    /// Requests that match. All requests by default.
    #[serde(default)]
    pub http: HttpRequests,
}

/// Conditions for HTTP requests, all of which must match.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("!(has(self.pathExact) && has(self.pathPrefix) || has(self.pathExact) && has(self.pathRegex) || has(self.pathPrefix) && has(self.pathRegex))", "only one of pathExact, pathPrefix and pathRegex can be set"),
])))]
pub struct HttpRequests {
    /// Path of the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path_exact: Option<String>,
    /// Beginning of the path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path_prefix: Option<String>,
    /// Regular expression for the path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path_regex: Option<String>,
    /// Methods, such as `GET`. All by default.
    pub methods: Vec<String>,
    /// Headers.
    pub headers: Vec<Header>,
}

/// Condition for a header. Without a value, the header must be present.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Header {
    /// Name of the header.
    pub name: String,
    /// Value of the header.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exact: Option<String>,
    /// Regular expression for the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub regex: Option<String>,
    /// Matches requests for which the condition is false.
    #[serde(default)]
    pub invert: bool,
}

impl Permission {
    /// Returns the permission in the format of Consul's API.
    #[must_use]
    pub fn document(&self) -> Value {
        let http = &self.http;
        let header = |header: &Header| {
            let is_present = header.exact.is_none() && header.regex.is_none();
            let fields = [("Exact", &header.exact), ("Regex", &header.regex)];
            let mut document =
                json!({"Name": header.name, "Present": is_present, "Invert": header.invert});
            for (name, value) in fields {
                document[name] = value.as_deref().unwrap_or_default().into();
            }
            document
        };
        json!({"Action": self.action, "HTTP": {
            "PathExact": http.path_exact.as_deref().unwrap_or_default(),
            "PathPrefix": http.path_prefix.as_deref().unwrap_or_default(),
            "PathRegex": http.path_regex.as_deref().unwrap_or_default(),
            "Methods": http.methods,
            "Header": http.headers.iter().map(header).collect::<Vec<_>>(),
        }})
    }
}
