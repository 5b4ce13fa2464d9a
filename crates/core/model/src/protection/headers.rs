//! Changes of headers in config entries. Envoy rejects all routes of a listener if one of them is
//! invalid.
//!
//! The author of a router or splitter writes values that run in the proxies of all callers. So only
//! variables about the request are allowed: others read the environment, files or secrets of Envoy.

use crate::Json;

/// Variables without an argument.
const VARIABLES: [&str; 32] = [
    "BYTES_RECEIVED",
    "BYTES_SENT",
    "CONNECTION_ID",
    "DOWNSTREAM_DIRECT_REMOTE_ADDRESS",
    "DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT",
    "DOWNSTREAM_LOCAL_ADDRESS",
    "DOWNSTREAM_LOCAL_ADDRESS_WITHOUT_PORT",
    "DOWNSTREAM_LOCAL_PORT",
    "DOWNSTREAM_PEER_CERT",
    "DOWNSTREAM_PEER_FINGERPRINT_256",
    "DOWNSTREAM_PEER_ISSUER",
    "DOWNSTREAM_PEER_SERIAL",
    "DOWNSTREAM_PEER_SUBJECT",
    "DOWNSTREAM_PEER_URI_SAN",
    "DOWNSTREAM_REMOTE_ADDRESS",
    "DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT",
    "DOWNSTREAM_REMOTE_PORT",
    "DOWNSTREAM_TLS_CIPHER",
    "DOWNSTREAM_TLS_VERSION",
    "DURATION",
    "HOSTNAME",
    "PROTOCOL",
    "REQUESTED_SERVER_NAME",
    "RESPONSE_CODE",
    "RESPONSE_CODE_DETAILS",
    "RESPONSE_FLAGS",
    "START_TIME",
    "STREAM_ID",
    "TRACE_ID",
    "UPSTREAM_CLUSTER",
    "UPSTREAM_HOST",
    "UPSTREAM_REMOTE_ADDRESS",
];

/// Returns the value of a header as a format string of Envoy. A value that could not have been
/// written, such as one from a snapshot, is sent as plain text.
#[must_use]
pub fn header_format(value: &str) -> String {
    if is_allowed(value) { value.to_owned() } else { value.replace('%', "%%") }
}

/// Returns the error for the first invalid `Add`, `Set` or `Remove` at any depth.
pub(super) fn refusal(value: &Json) -> Option<String> {
    let of_field = |(name, inner): (&String, &Json)| match (name.as_str(), inner) {
        // Users choose the keys of these.
        ("Meta" | "Config" | "Arguments", _) => None,
        ("Add" | "Set", Json::Object(headers)) => headers
            .iter()
            .find_map(|(name, value)| of_header(name, value.as_str().unwrap_or_default())),
        ("Remove", Json::Array(names)) => {
            names.iter().find_map(|name| of_header(name.as_str()?, ""))
        }
        _ => refusal(inner),
    };
    match value {
        Json::Array(items) => items.iter().find_map(refusal),
        Json::Object(fields) => fields.iter().find_map(of_field),
        _ => None,
    }
}

fn of_header(name: &str, value: &str) -> Option<String> {
    let has_control = |text: &str| text.contains(['\0', '\r', '\n']);
    let cause = if name.is_empty() || name.starts_with(':') || name.eq_ignore_ascii_case("host") {
        "Envoy does not change it; remove the change"
    } else if has_control(name) || has_control(value) {
        "it contains a line break or a null character; remove that"
    } else if !is_allowed(value) {
        "% begins a variable of Envoy, and only those about the request are allowed, such as \
         %REQ(name)% or %DOWNSTREAM_REMOTE_ADDRESS%; write %% for a percent sign"
    } else {
        return None;
    };
    Some(format!("invalid change of the header {name:?}: {cause}"))
}

/// Returns whether each percent sign is doubled or part of an allowed variable.
fn is_allowed(value: &str) -> bool {
    is_format(value, after_variable)
}

/// Returns whether a percent sign is neither doubled nor part of something like
/// `%NAME(arguments):length%`.
#[must_use]
pub fn has_lone_percent(value: &str) -> bool {
    !is_format(value, |text| {
        if !text.starts_with(|c: char| c.is_ascii_uppercase()) {
            return Some(text);
        }
        let rest = text.trim_start_matches(|c: char| matches!(c, 'A'..='Z' | '0'..='9' | '_'));
        let rest = if rest.starts_with('(') { rest.split_once(')')?.1 } else { rest };
        Some(rest.trim_start_matches(|c: char| matches!(c, ':' | '0'..='9')))
    })
}

/// Returns whether each percent sign is followed by what `skip` accepts, and by another one.
fn is_format(mut value: &str, skip: fn(&str) -> Option<&str>) -> bool {
    while let Some((_, after)) = value.split_once('%') {
        let Some(rest) = skip(after).and_then(|rest| rest.strip_prefix('%')) else { return false };
        value = rest;
    }
    true
}

/// Skips `NAME`, `START_TIME(format)`, `REQ(header?header):length` or nothing.
fn after_variable(text: &str) -> Option<&str> {
    let rest = text.trim_start_matches(|c: char| matches!(c, 'A'..='Z' | '0'..='9' | '_'));
    let name = &text[..text.len() - rest.len()];
    let Some(rest) = rest.strip_prefix('(') else {
        return (name.is_empty() || VARIABLES.contains(&name)).then_some(rest);
    };
    let (argument, rest) = rest.split_once(')')?;
    let is_header = |header: &str| {
        !header.is_empty()
            && header.chars().all(|c| c.is_ascii_alphanumeric() || ":-_.".contains(c))
    };
    match name {
        // `%n` is a line break, also with modifiers.
        "START_TIME" => (!argument.contains('n')).then_some(rest),
        "REQ" | "RESP" if argument.splitn(2, '?').all(is_header) => {
            let Some(length) = rest.strip_prefix(':') else { return Some(rest) };
            let rest = length.trim_start_matches(|c: char| c.is_ascii_digit());
            length[..length.len() - rest.len()].parse::<u32>().ok().map(|_| rest)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_and_doubled_percent_signs_are_valid() {
        for value in ["a", "100%%", "%HOSTNAME% %REQ(x-a):7%", "%START_TIME(%s.%3f)%"] {
            assert_eq!(of_header("x", value), None, "{value}");
        }
        for (name, value) in [
            ("x", "100%"),
            ("x", "a%20b%20c"),
            ("x", "%REQ(x)"),
            ("x", "a\nb"),
            ("Host", "a"),
            (":path", ""),
        ] {
            assert!(of_header(name, value).is_some(), "{name}: {value}");
        }
    }

    #[test]
    fn variables_cannot_read_what_belongs_to_the_proxy() {
        for value in [
            "%ENVIRONMENT(CONSUL_HTTP_TOKEN)%",
            "%%%ENVIRONMENT(HOME)%",
            "%REQ(a)%%CEL(xds.node)%",
            "%FILE_CONTENT(/etc/passwd)%",
            "%REQ(%ENVIRONMENT(A)%)%",
            "%UNKNOWN%",
            "%REQ(a?b?c)%",
            "%HOSTNAME:3%",
        ] {
            assert!(of_header("x", value).is_some(), "{value}");
            assert_eq!(header_format(value), value.replace('%', "%%"));
        }
    }
}
