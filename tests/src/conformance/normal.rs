//! Normalization of responses: placeholders replace values that differ between runs.
//!
//! Raft indexes become `<i1>`, `<i2>`, ... in the order of their first occurrence in a file, so
//! that equal indexes remain recognizable; 0 and 1 are not replaced.

use std::collections::HashMap;

use crate::http::Response;

use super::case::{Case, Expected, Outcome};
use super::certificates;

/// Headers that are not compared.
const IGNORED: &[&str] = &[
    "connection",
    "content-length",
    "date",
    "transfer-encoding",
    "vary",
    // Concord adds these headers to all responses; separate tests check them.
    "x-content-type-options",
    "content-security-policy",
];
/// Response headers of versions after 1.8.7. They are only compared in cases with `@ newer`.
const NEWER_HEADERS: &[&str] =
    &["x-consul-default-acl-policy", "x-consul-query-backend", "x-consul-results-filtered-by-acls"];
/// JSON fields of versions after 1.8.7, with the text before and after their values. They are only
/// compared in cases with `@ newer`.
const NEWER_FIELDS: &[(&str, &str)] = &[
    (r#""ExposedPort":"#, ","),
    (r#","consul-version":""#, "\""),
    (r#","TransparentProxy":{}"#, ""),
    (r#","AccessLogs":{}"#, ""),
    (r#""grpc_port":"#, ","),
    (r#""grpc_tls_port":"#, ","),
    (r#""read_replica":"#, ","),
];
/// Prefix of the headers that Concord adds; separate tests check them.
const ADDED: &str = "x-concord-";
/// Maximum length of a compared body. Only the start of longer ones is compared.
const BODY_SHOWN_MAX: usize = 16_000;

/// Placeholders assigned in a file.
#[derive(Debug, Default)]
pub struct Names {
    indexes: HashMap<u64, usize>,
}

impl Names {
    /// Returns the comparable form of a response of the agent at `ip`.
    pub fn normalize(&mut self, response: &Response, ip: &str, case: &Case) -> Expected {
        let any_index = case.any_index;
        let mut headers: Vec<(String, String)> = response
            .headers
            .iter()
            .map(|(name, value)| (name.clone(), value.clone()))
            .filter(|(name, _)| {
                let name = name.to_ascii_lowercase();
                let is_shown = case.shows_newer || !NEWER_HEADERS.contains(&name.as_str());
                is_shown && !IGNORED.contains(&name.as_str()) && !name.starts_with(ADDED)
            })
            .collect();
        headers.sort_by_key(|(name, _)| name.to_ascii_lowercase());
        let headers = headers
            .into_iter()
            .map(|(name, value)| {
                let value = match name.to_ascii_lowercase().as_str() {
                    "x-consul-index" => self.index_name(&value, any_index),
                    "x-consul-contenthash" => "<hash>".to_owned(),
                    "x-consul-lastcontact" if value != "0" => "<ms>".to_owned(),
                    _ => value.replace(ip, "<ip>"),
                };
                format!("{name}: {value}").trim_end().to_owned()
            })
            .collect();
        let mut text =
            plain_parse_error(hide_decoder_details(certificates::hide(&response.text())));
        // Concord computes the hash differently.
        let hash = response
            .headers
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case("x-consul-contenthash"));
        if let Some((_, hash)) = hash {
            text = text.replace(hash, "<hash>");
        }
        if !case.shows_newer {
            text = without_newer_fields(&text);
        }
        if text.len() > BODY_SHOWN_MAX {
            let end = (0..=BODY_SHOWN_MAX).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
            text.truncate(end);
        }
        let text =
            hide_versions(&hide_uuids(&self.hide_indexes(&text.replace(ip, "<ip>"), any_index)));
        // A line feed at the end of the body becomes an empty last line.
        let mut body: Vec<String> =
            if text.is_empty() { Vec::new() } else { text.split('\n').map(escape_line).collect() };
        // The real Consul lists unknown fields in the random order of a Go map.
        body.chunk_by_mut(|one, next| is_unknown_key(one) && is_unknown_key(next))
            .for_each(<[String]>::sort);
        Expected { outcome: Outcome::Status(response.status), headers, body }
    }

    fn index_name(&mut self, digits: &str, any_index: bool) -> String {
        match digits.parse::<u64>() {
            Ok(0 | 1) | Err(_) => digits.to_owned(),
            Ok(_) if any_index => "<index>".to_owned(),
            Ok(index) => {
                let next = self.indexes.len() + 1;
                format!("<i{}>", self.indexes.entry(index).or_insert(next))
            }
        }
    }

    fn hide_indexes(&mut self, text: &str, any_index: bool) -> String {
        const MARK: &str = "Index\":";
        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(at) = rest.find(MARK) {
            let is_lock = rest[..at].ends_with("Lock");
            let start = at + MARK.len();
            let start = start + rest[start..].len() - rest[start..].trim_start_matches(' ').len();
            let digits = rest[start..].len()
                - rest[start..].trim_start_matches(|c: char| c.is_ascii_digit()).len();
            out.push_str(&rest[..start]);
            let number = &rest[start..start + digits];
            if is_lock {
                out.push_str(number);
            } else {
                out.push_str(&self.index_name(number, any_index));
            }
            rest = &rest[start + digits..];
        }
        out.push_str(rest);
        out
    }
}

/// Replaces the description of an invalid body with its kind. Go's texts describe its own parser
/// and types, and Concord's name the position or the field; the tests of the decoder check those.
fn hide_decoder_details(text: String) -> String {
    const CONTEXTS: [&str; 6] = [
        "decode failed: ",
        "decoding config: ",
        "decoding failed: ",
        "request body: ",
        "parse body: ",
        "autopilot config: ",
    ];
    const SYNTAX: [&str; 4] = ["EOF", "unexpected EOF", "invalid character", "invalid JSON"];
    let Some(end) = CONTEXTS.iter().find_map(|context| Some(text.find(context)? + context.len()))
    else {
        return text;
    };
    let (context, reason) = text.split_at(end);
    // Consul reads config entries with another library, which has other words.
    let reason = reason.strip_prefix("1 error(s) decoding:\n\n* ").unwrap_or(reason);
    let reason = reason.strip_prefix("error decoding ").unwrap_or(reason);
    if reason.starts_with("cannot parse '") || reason.contains("' expected a map") {
        return format!("{context}<wrong type>");
    }
    let after_path = reason
        .split_once(": ")
        .filter(|(path, _)| !path.contains(' '))
        .map_or(reason, |(_, rest)| rest);
    if SYNTAX.iter().any(|start| reason.starts_with(start)) {
        format!("{context}<invalid JSON>")
    } else if after_path.starts_with("cannot unmarshal") || after_path.starts_with("expected ") {
        format!("{context}<wrong type>")
    } else if after_path.starts_with("time: ") {
        format!("{context}{after_path}")
    } else {
        text
    }
}

/// Replaces the error of Go's parsers for numbers and booleans with Concord's.
fn plain_parse_error(text: String) -> String {
    let parts = text.split_once("strconv.").and_then(|(context, rest)| {
        let (function, rest) = rest.split_once(": parsing ")?;
        Some((context, function, rest.rsplit_once(": ")?))
    });
    let Some((context, function, (value, cause))) = parts else { return text };
    let reason = match (function, cause) {
        ("ParseBool", _) => "is not true or false",
        (_, "value out of range") => "is out of range",
        _ => "is not a whole number",
    };
    format!("{}{value} {reason}", context.trim_end_matches("__builtin_StringToInt: "))
}

fn is_unknown_key(line: &str) -> bool {
    line.contains("* invalid config key")
}

fn without_newer_fields(text: &str) -> String {
    // This applies to an agent's services; nodes have the field in another position.
    let mut text = without_virtual_addresses(&without_newer_lines(text))
        .replace(r#","Datacenter":"dc1"}"#, "}");
    text = without_timing(&text);
    for (start, end) in NEWER_FIELDS {
        while let Some(at) = text.find(start) {
            let value = at + start.len();
            let length =
                text[value..].find(end).map_or(text.len() - value, |length| length + end.len());
            text.replace_range(at..value + length, "");
        }
    }
    text
}

/// Removes the interval and the timeout of checks, which stand between their type and their port.
fn without_timing(text: &str) -> String {
    const PORT: &str = r#""ExposedPort":"#;
    let parts = text.split_inclusive(PORT).map(|part| {
        let Some(mut rest) = part.strip_suffix(PORT) else { return part.to_owned() };
        for field in [r#""Timeout":""#, r#""Interval":""#] {
            if let Some((before, _)) =
                rest.rsplit_once(field).filter(|(_, value)| !value.contains(':'))
            {
                rest = before;
            }
        }
        format!("{rest}{PORT}")
    });
    parts.collect()
}

/// Removes the virtual addresses of services from their tagged addresses. If there are no others,
/// removes the whole field.
fn without_virtual_addresses(text: &str) -> String {
    let mut text = text.to_owned();
    while let Some(at) = text.find(r#""consul-virtual":{"#) {
        let Some(length) = text[at..].find('}') else { break };
        let (before, after) = (&text[..at], &text[at + length + 1..]);
        text = match after.strip_prefix('}') {
            Some(rest) => format!("{}{rest}", &before[..before.rfind(",\"").unwrap_or(at)]),
            None => format!("{before}{}", after.strip_prefix(',').unwrap_or(after)),
        };
    }
    text
}

/// Does the same for indented JSON, where each field is on its own line.
fn without_newer_lines(text: &str) -> String {
    let mut lines: Vec<&str> = Vec::new();
    for line in text.split('\n') {
        let field = line.trim_start();
        if field.starts_with("\"consul-version\": ") || field == "\"Datacenter\": \"dc1\"" {
            // The removed field was the last one of its object.
            if let Some(before) = lines.last_mut() {
                *before = before.trim_end_matches(',');
            }
        } else if field.starts_with("\"ExposedPort\": ") {
            for name in ["\"Timeout\": ", "\"Interval\": "] {
                lines.pop_if(|before| before.trim_start().starts_with(name));
            }
        } else {
            lines.push(line);
        }
    }
    lines.join("\n")
}

/// Escapes control characters that a line cannot contain.
fn escape_line(line: &str) -> String {
    line.replace('\r', "\\r").replace('\t', "\\t")
}

/// Replaces the Consul version that the agent reports.
fn hide_versions(text: &str) -> String {
    const MARKS: [&str; 2] = ["build\":\"", "ersion\":\""];
    MARKS.iter().fold(text.to_owned(), |text, mark| {
        let mut parts = text.split(mark);
        let mut out = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let rest = part.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
            let version = &part[..part.len() - rest.len()];
            let rendered = if version.matches('.').count() == 2 { "<version>" } else { version };
            out.extend([mark, rendered, rest]);
        }
        out
    })
}

fn hide_uuids(text: &str) -> String {
    let is_uuid = |bytes: &[u8]| {
        bytes.iter().enumerate().all(|(at, byte)| match at {
            8 | 13 | 18 | 23 => *byte == b'-',
            _ => byte.is_ascii_hexdigit(),
        })
    };
    let bytes = text.as_bytes();
    let mut out = String::with_capacity(text.len());
    let (mut at, mut copied) = (0, 0);
    while at + 36 <= bytes.len() {
        if is_uuid(&bytes[at..at + 36]) {
            out.push_str(&text[copied..at]);
            out.push_str("<uuid>");
            at += 36;
            copied = at;
        } else {
            at += 1;
        }
    }
    out.push_str(&text[copied..]);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_of_consul_are_hidden() {
        let text =
            r#"{"build":"2.0.0:","raft_version":"3","version":"1.8.7","consul-version":"2.0.0"}"#;
        let hidden = r#"{"build":"<version>:","raft_version":"3","version":"<version>","consul-version":"<version>"}"#;
        assert_eq!(hide_versions(text), hidden);
    }

    #[test]
    fn variable_values_get_placeholders() {
        let mut names = Names::default();
        let body = r#"[{"ID":"a91c1433-3ec1-31b7-c5c2-76238bff093d","A":"127.1.2.3:8300","LockIndex":3,"CreateIndex":7,"ModifyIndex": 9}]"#;
        let response = Response {
            status: 200,
            headers: vec![
                ("X-Consul-Index".into(), "9".into()),
                ("Date".into(), "now".into()),
                ("Content-Type".into(), "x".into()),
            ],
            body: body.into(),
        };
        let normal = names.normalize(&response, "127.1.2.3", &Case::default());
        assert_eq!(normal.headers, ["Content-Type: x", "X-Consul-Index: <i1>"]);
        let rendered = r#"[{"ID":"<uuid>","A":"<ip>:8300","LockIndex":3,"CreateIndex":<i2>,"ModifyIndex": <i1>}]"#;
        assert_eq!(normal.body, [rendered]);
        let case = Case { any_index: true, ..Case::default() };
        assert_eq!(
            names.normalize(&response, "127.1.2.3", &case).headers[1],
            "X-Consul-Index: <index>"
        );
    }

    #[test]
    fn fields_of_newer_versions_are_removed() {
        let text = r#"[{"Datacenter":"dc1","Meta":{"a":"","consul-version":"1.2"}},{"Type":"","ExposedPort":0,"D":{}},{"B":1,"Datacenter":"dc1"}]"#;
        let expected = r#"[{"Datacenter":"dc1","Meta":{"a":""}},{"Type":"","D":{}},{"B":1}]"#;
        assert_eq!(without_newer_fields(text), expected);
        let text = r#"{"A":1,"TaggedAddresses":{"consul-virtual":{"Address":"240.0.0.1","Port":1}},"Meta":null}"#;
        assert_eq!(without_newer_fields(text), r#"{"A":1,"Meta":null}"#);
        let text = r#"{"A":1,"TaggedAddresses":{"consul-virtual":{"Address":"240.0.0.1","Port":1},"lan":{}}}"#;
        assert_eq!(without_newer_fields(text), r#"{"A":1,"TaggedAddresses":{"lan":{}}}"#);
    }
}
