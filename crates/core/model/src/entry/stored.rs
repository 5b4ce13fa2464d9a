//! Entries that are stored for compatibility, but have no effect.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::field::is_default;
use crate::{Decimal, FreeForm, List, TextMap};

/// Rate limits for requests to the servers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ControlPlaneRequestLimit {
    /// Effect of the limits.
    pub mode: LimitMode,
    /// Metadata pairs.
    #[serde(skip_serializing_if = "is_default")]
    pub meta: TextMap,
    /// Reads per second.
    pub read_rate: Decimal,
    /// Writes per second.
    pub write_rate: Decimal,
    /// Limits of this category.
    #[serde(rename = "ACL", skip_serializing_if = "is_default")]
    pub acl: Option<Rates>,
    /// Limits of this category.
    #[serde(skip_serializing_if = "is_default")]
    pub catalog: Option<Rates>,
    /// Limits of this category.
    #[serde(skip_serializing_if = "is_default")]
    pub config_entry: Option<Rates>,
    /// Limits of this category.
    #[serde(rename = "ConnectCA", skip_serializing_if = "is_default")]
    pub connect_ca: Option<Rates>,
    /// Limits of this category.
    #[serde(skip_serializing_if = "is_default")]
    pub coordinate: Option<Rates>,
    /// Limits of this category.
    #[serde(skip_serializing_if = "is_default")]
    pub discovery_chain: Option<Rates>,
    /// Limits of this category.
    #[serde(skip_serializing_if = "is_default")]
    pub server_discovery: Option<Rates>,
    /// Limits of this category.
    #[serde(skip_serializing_if = "is_default")]
    pub health: Option<Rates>,
    /// Limits of this category.
    #[serde(skip_serializing_if = "is_default")]
    pub intention: Option<Rates>,
    /// Limits of this category.
    #[serde(rename = "KV", skip_serializing_if = "is_default")]
    pub kv: Option<Rates>,
    /// Limits of this category.
    #[serde(skip_serializing_if = "is_default")]
    pub tenancy: Option<Rates>,
    /// Limits of this category.
    #[serde(skip_serializing_if = "is_default")]
    pub prepared_query: Option<Rates>,
    /// Limits of this category.
    #[serde(skip_serializing_if = "is_default")]
    pub session: Option<Rates>,
    /// Limits of this category.
    #[serde(skip_serializing_if = "is_default")]
    pub txn: Option<Rates>,
    /// Limits of this category.
    #[serde(skip_serializing_if = "is_default")]
    pub auto_config: Option<Rates>,
    /// Limits of this category.
    #[serde(skip_serializing_if = "is_default")]
    pub federation_state: Option<Rates>,
    /// Limits of this category.
    #[serde(skip_serializing_if = "is_default")]
    pub internal: Option<Rates>,
    /// Limits of this category.
    #[serde(skip_serializing_if = "is_default")]
    pub peer_stream: Option<Rates>,
    /// Limits of this category.
    #[serde(skip_serializing_if = "is_default")]
    pub peering: Option<Rates>,
    /// Limits of this category.
    #[serde(skip_serializing_if = "is_default")]
    pub data_plane: Option<Rates>,
    /// Limits of this category.
    #[serde(rename = "DNS", skip_serializing_if = "is_default")]
    pub dns: Option<Rates>,
    /// Limits of this category.
    #[serde(skip_serializing_if = "is_default")]
    pub subscribe: Option<Rates>,
    /// Limits of this category.
    #[serde(skip_serializing_if = "is_default")]
    pub resource: Option<Rates>,
}

/// Effect of rate limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum LimitMode {
    /// None is given, which is invalid.
    #[default]
    #[serde(rename = "")]
    Unset,
    /// Excess requests are logged.
    #[serde(rename = "permissive")]
    Permissive,
    /// Excess requests are refused.
    #[serde(rename = "enforcing")]
    Enforcing,
    /// None.
    #[serde(rename = "disabled")]
    Disabled,
}

/// Rate limits for a category of requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Rates {
    /// Reads per second.
    pub read_rate: Decimal,
    /// Writes per second.
    pub write_rate: Decimal,
}

/// Rate limit of the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RateLimit {
    /// The limit.
    #[serde(rename = "config", skip_serializing_if = "is_default")]
    pub config: Option<GlobalLimit>,
    /// Metadata pairs.
    #[serde(skip_serializing_if = "is_default")]
    pub meta: TextMap,
}

/// Rates of the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct GlobalLimit {
    /// Reads per second.
    pub read_rate: Option<Decimal>,
    /// Writes per second.
    pub write_rate: Option<Decimal>,
    /// It precedes the limits of the servers.
    #[serde(rename = "priority")]
    pub priority: bool,
    /// Endpoints without a limit.
    #[serde(rename = "excludeEndpoints")]
    pub exclude_endpoints: List<String>,
}

/// Routing policy of gateways for inference services.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct InferenceGateway {
    /// Program that applies the policy.
    pub processor: InferenceProcessor,
    /// Use of other models after errors.
    #[serde(skip_serializing_if = "is_default")]
    pub failover: Option<InferenceFailover>,
    /// Timeout for a request.
    #[serde(skip_serializing_if = "is_default")]
    pub request_timeout: String,
    /// Treatment of personal data.
    #[serde(rename = "PII", skip_serializing_if = "is_default")]
    pub pii: Option<PersonalData>,
    /// Metrics and traces.
    #[serde(skip_serializing_if = "FreeForm::is_empty")]
    pub observability: FreeForm,
    /// Metadata pairs.
    #[serde(skip_serializing_if = "is_default")]
    pub meta: TextMap,
}

/// Program that applies the policy of an inference gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct InferenceProcessor {
    /// Treatment of requests if it fails.
    #[serde(skip_serializing_if = "is_default")]
    pub failure_mode: String,
    /// Choose the model by the body of the request.
    #[serde(skip_serializing_if = "is_default")]
    pub body_model_routing: bool,
}

/// Use of other models after errors.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct InferenceFailover {
    /// Conditions.
    #[serde(skip_serializing_if = "is_default")]
    pub retry_on: Vec<String>,
    /// Number of alternatives.
    #[serde(skip_serializing_if = "is_default")]
    pub max_tiers: i64,
    /// Timeout of each attempt.
    #[serde(skip_serializing_if = "is_default")]
    pub per_try_timeout: String,
}

/// Treatment of personal data.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct PersonalData {
    /// Direction of the traffic.
    #[serde(skip_serializing_if = "is_default")]
    pub scope: Option<PersonalDataScope>,
    /// Action for detectors without one.
    #[serde(skip_serializing_if = "is_default")]
    pub default_action: String,
    /// Bytes of a stream that are held back.
    #[serde(skip_serializing_if = "is_default")]
    pub stream_holdback_bytes: i64,
    /// Replacement of the data.
    #[serde(skip_serializing_if = "is_default")]
    pub mask: Option<Mask>,
    /// Patterns of the data.
    #[serde(skip_serializing_if = "is_default")]
    pub detectors: Vec<Detector>,
}

/// Direction of the traffic that is searched for personal data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PersonalDataScope {
    /// Requests.
    #[serde(rename = "request")]
    Request,
    /// Responses.
    #[serde(rename = "response")]
    Response,
    /// Both.
    #[serde(rename = "both")]
    Both,
}

/// Replacement of personal data.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Mask {
    /// Character.
    #[serde(skip_serializing_if = "is_default")]
    pub char: String,
    /// Number of characters that are kept at the end.
    #[serde(skip_serializing_if = "is_default")]
    pub keep_last: i64,
}

/// Pattern of personal data.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Detector {
    /// Name.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// Regular expression.
    #[serde(skip_serializing_if = "is_default")]
    pub regex: String,
    /// Action.
    #[serde(skip_serializing_if = "is_default")]
    pub action: String,
}
