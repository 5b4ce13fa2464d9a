//! Changes of headers in config entries. Envoy rejects all routes of a listener if one of them is
//! invalid.

use crate::Json;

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
    } else if has_lone_percent(value) {
        "% begins a variable of Envoy; write %% for a percent sign"
    } else {
        return None;
    };
    Some(format!("invalid change of the header {name:?}: {cause}"))
}

/// Returns whether a percent sign is neither doubled nor part of something like
/// `%NAME(arguments):length%`.
fn has_lone_percent(mut value: &str) -> bool {
    while let Some((_, after)) = value.split_once('%') {
        let mut rest = after;
        if rest.starts_with(|c: char| c.is_ascii_uppercase()) {
            rest = rest.trim_start_matches(|c: char| {
                c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_'
            });
            rest = rest
                .strip_prefix('(')
                .and_then(|it| it.split_once(')'))
                .map_or(rest, |(_, after)| after);
            rest = rest
                .strip_prefix(':')
                .map_or(rest, |it| it.trim_start_matches(|c: char| c.is_ascii_digit()));
        }
        let Some(rest) = rest.strip_prefix('%') else { return true };
        value = rest;
    }
    false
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
}
