//! Removal of the usual forms of secrets from the outputs of checks, and from descriptions.

use crate::limits::DETAIL_BYTES_MAX;

/// Shape of a UUID, which may be a token.
const UUID: &[u8] = b"00000000-0000-0000-0000-000000000000";
/// Endings of the names of fields, headers and variables that hold secrets, in any case.
const SECRET_NAMES: [&str; 8] =
    ["password", "passwd", "pwd", "secret", "token", "apikey", "_key", "-key"];

/// Returns the start of a text on one line, without query strings, credentials in URLs, bearer
/// tokens, the values of fields such as `password`, UUIDs and PEM blocks.
pub fn redact(text: &str) -> String {
    let start = &text[..text.floor_char_boundary(4 * DETAIL_BYTES_MAX)];
    let words = start.split("-----BEGIN").take(1).flat_map(str::split_whitespace);
    // JSON often has no spaces, so a quote also ends a URL.
    hide_values(&words.collect::<Vec<_>>().join(" "))
        .split_inclusive([' ', '"'])
        .map(redact_word)
        .collect()
}

/// Hides the values that are recognizable by the text before them.
fn hide_values(mut rest: &str) -> String {
    let mut shown = String::new();
    while let Some(at) = rest.find(['?', ':', '=', ' ']) {
        let (before, after) = rest.split_at(at + 1);
        let name = before[..at].trim_end_matches(['"', '\'', '\\']).to_ascii_lowercase();
        shown.push_str(before);
        rest = after;
        let length = match &before[at..] {
            "?" => unquoted_length(rest),
            " " if name.ends_with("bearer") || before.ends_with("Basic ") => unquoted_length(rest),
            ":" | "=" if SECRET_NAMES.iter().any(|it| name.ends_with(it)) => {
                rest = after.trim_start();
                shown.push_str(&after[..after.len() - rest.len()]);
                value_length(rest)
            }
            _ => 0,
        };
        if length > 0 {
            shown.push_str("<hidden>");
            rest = &rest[length..];
        }
    }
    shown + rest
}

/// Returns the size of the value of a field at the start of a text, with its quotes, in bytes.
fn value_length(text: &str) -> usize {
    if let Some(token) = text.strip_prefix("Bearer ") {
        return text.len() - token.len() + unquoted_length(token);
    }
    let Some(quote @ ('"' | '\'')) = text.chars().next() else { return unquoted_length(text) };
    let end = text.match_indices(quote).skip(1).find(|(at, _)| !text[..*at].ends_with('\\'));
    end.map_or(text.len(), |(at, _)| at + 1)
}

/// Returns the number of bytes before a space, or before the end of the enclosing string.
fn unquoted_length(text: &str) -> usize {
    let word = text.split(' ').next().unwrap_or_default();
    // A query string can itself contain JSON.
    let is_end = |at: &usize| word[at + 1..].starts_with([',', ':', '}', ']']);
    word.find('"').filter(is_end).unwrap_or(word.len())
}

fn redact_word(word: &str) -> String {
    let mut word = word.to_owned();
    if let Some((scheme, rest)) = word.split_once("://")
        && let Some((_, host)) = rest.rsplit_once('@')
    {
        word = format!("{scheme}://{host}");
    }
    let is_uuid = |window: &[u8]| {
        window.iter().map(|it| if it.is_ascii_hexdigit() { &b'0' } else { it }).eq(UUID)
    };
    while let Some(start) = word.as_bytes().windows(UUID.len()).position(is_uuid) {
        word.replace_range(start..start + UUID.len(), "<uuid>");
    }
    word
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outputs_lose_the_usual_places_of_secrets() {
        for (output, expected) in [
            (
                "GET http://me:pw@host/ping?token=x: 503\nbusy?",
                "GET http://host/ping?<hidden> 503 busy?",
            ),
            (r#"http://host/?q={"a":"b"}&p=x 503"#, "http://host/?<hidden> 503"),
            ("ü=5ec2e700-0000-4000-8000-000000000001,", "ü=<uuid>,"),
            ("authorization: bearer abc rejected", "authorization: bearer <hidden> rejected"),
            ("X-Token: Bearer abc DB_PASSWORD=ü up", "X-Token: <hidden> DB_PASSWORD=<hidden> up"),
            (r#"{"password":"a \" b","db":"down"}"#, r#"{"password":<hidden>,"db":"down"}"#),
            ("{'api_key': 'truncat", "{'api_key': <hidden>"),
            ("bad key -----BEGIN EC PRIVATE KEY----- abc", "bad key"),
        ] {
            assert_eq!(redact(output), expected);
        }
    }

    #[test]
    fn the_fields_after_a_url_in_json_remain() {
        let output = r#"{"url":"http://db/?x","status":"DOWN","owner":"a@b.example"}"#;
        assert_eq!(redact(output), output.replace("?x", "?<hidden>"));
    }
}
