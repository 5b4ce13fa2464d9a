//! Validation of values that Envoy would reject. It rejects all routes of a listener together, so
//! the owner of one service could take the others off a shared gateway.

use model::{ConfigEntry, EntryKind, Json};

use crate::limits::ROUTE_TEXT_BYTES_MAX;
use crate::request::{RequestError, failure};

/// Validates the texts of an entry from which routes are made.
pub(super) fn check(entry: &ConfigEntry) -> Result<(), RequestError> {
    let mut fields = entry.fields();
    match entry.kind() {
        EntryKind::ServiceRouter
        | EntryKind::ServiceSplitter
        | EntryKind::ServiceResolver
        | EntryKind::IngressGateway
        | EntryKind::ApiGateway
        | EntryKind::HttpRoute
        | EntryKind::TcpRoute => fields.retain(|name, _| !matches!(&**name, "Meta" | "Subsets")),
        EntryKind::ServiceDefaults => {
            fields.retain(|name, _| matches!(&**name, "RateLimits" | "ExternalSNI"));
        }
        _ => return Ok(()),
    }
    fields.iter().try_for_each(|(name, value)| check_value(name, value))
}

/// Validates the texts and regular expressions in a value, whose place `path` names.
pub(super) fn check_value(path: &str, value: &Json) -> Result<(), RequestError> {
    match value {
        Json::Array(items) => items
            .iter()
            .enumerate()
            .try_for_each(|(at, item)| check_value(&format!("{path}[{at}]"), item)),
        Json::Object(fields) => fields.iter().try_for_each(|(name, inner)| {
            let is_pattern = match name.as_str() {
                // Users choose the keys of these.
                _ if path.ends_with(".Add") || path.ends_with(".Set") => false,
                "PathRegex" | "Regex" => true,
                "Value" => fields.get("Match").is_some_and(|comparison| comparison == "regex"),
                _ => false,
            };
            let path = format!("{path}.{name}");
            check_text(&path, name)?;
            check_value(&path, inner)?;
            if path.ends_with(".PrefixRewrite") || path.ends_with(".URLRewrite.Path") {
                check_rewrite(&path, inner.as_str().unwrap_or_default())?;
            }
            match inner.as_str().filter(|_| is_pattern).map(filter::re2::check) {
                Some(Err(cause)) => Err(failure!("{path} is not a valid expression: {cause}")),
                Some(Ok(())) | None => Ok(()),
            }
        }),
        Json::String(text) => check_text(path, text),
        Json::Null | Json::Bool(_) | Json::Number(_) => Ok(()),
    }
}

/// Refuses a prefix that the rest of a caller's path could complete to `..`.
fn check_rewrite(path: &str, prefix: &str) -> Result<(), RequestError> {
    let segment = prefix.rsplit('/').next().unwrap_or_default().to_ascii_lowercase();
    let segment = segment.replace("%2e", ".");
    if !segment.is_empty() && matches!(segment.trim_start_matches('.'), "" | "%" | "%2") {
        return Err(failure!(
            "{path} ends with {segment:?}, which lets callers reach the parent directory; remove that"
        ));
    }
    Ok(())
}

fn check_text(path: &str, text: &str) -> Result<(), RequestError> {
    if text.contains(['\0', '\r', '\n']) {
        return Err(failure!("{path:?} contains a line break or a null character; remove that"));
    }
    if text.len() > ROUTE_TEXT_BYTES_MAX {
        return Err(failure!("{path} is longer than {ROUTE_TEXT_BYTES_MAX} bytes; shorten it"));
    }
    Ok(())
}
