//! Additional HTTP filters (`EnvoyExtensions`). Envoy itself converts their settings from JSON.

use model::Json;
use model::protection::{Direction, Enforcer, Extension, ExtensionKind, limit, setting};
use serde_json::json;

use crate::encode::TYPE_PREFIX;
use crate::envoy::extension;

/// Returns the filters of the extensions for a direction.
pub(crate) fn http_filters(enforcer: &Enforcer<'_>, direction: Direction) -> Vec<Json> {
    enforcer.extensions(direction).filter_map(|extension| http_filter(&extension)).collect()
}

fn http_filter(added: &Extension) -> Option<Json> {
    let (name, message, settings) = match added.kind {
        ExtensionKind::Lua => {
            let code = json!({"inline_string": setting(&added.arguments, "Script").as_str().unwrap_or_default()});
            ("lua", "envoy.extensions.filters.http.lua.v3.Lua", json!({"default_source_code": code}))
        }
        ExtensionKind::RateLimit => {
            let message = "envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit";
            ("local_ratelimit", message, rate_limit(&added.arguments))
        }
        // The traffic of an unsupported one is denied.
        ExtensionKind::Dispensable | ExtensionKind::Unsupported => return None,
    };
    let settings = json!({"type_url": format!("{TYPE_PREFIX}{message}"), "value": settings});
    Some(extension(name, "xds.type.v3.TypedStruct", settings))
}

fn rate_limit(arguments: &Json) -> Json {
    let percent =
        |name: &str| json!({"default_value": {"numerator": setting(arguments, name).as_u64().unwrap_or(100)}});
    json!({
        "stat_prefix": "rate_limit",
        "token_bucket": {
            "max_tokens": limit(arguments, "MaxTokens"),
            "tokens_per_fill": limit(arguments, "TokensPerFill").unwrap_or(1),
            "fill_interval": format!("{}s", limit(arguments, "FillInterval").unwrap_or(1)),
        },
        "filter_enabled": percent("FilterEnabled"),
        "filter_enforced": percent("FilterEnforced"),
    })
}
