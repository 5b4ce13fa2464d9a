//! Cause of a check's result, for the log. The output itself can contain secrets: the body of a
//! response, the query string of a URL, or what a program prints.

use crate::entry::TTL_EXPIRED;

/// Maximum length of a cause in bytes.
const CAUSE_BYTES_MAX: usize = 300;

/// Returns the status or error in the output of a check. `kind` is the field `Type` of the check.
#[must_use]
pub fn of_output(kind: &str, output: &str) -> String {
    let mut cause = match kind {
        "http" => without_query(output.split(" Output: ").next().unwrap_or_default()),
        "tcp" | "udp" | "grpc" | "h2ping" | "os_service" => output.to_owned(),
        "ttl" if output.starts_with(TTL_EXPIRED) => TTL_EXPIRED.to_owned(),
        "ttl" => "reported by the application".to_owned(),
        "alias" => "status of the aliased checks".to_owned(),
        _ => "see the output of the check".to_owned(),
    };
    cause.truncate(cause.floor_char_boundary(CAUSE_BYTES_MAX));
    cause
}

/// Removes everything between the first `?` and the status or error that ends the text.
fn without_query(text: &str) -> String {
    let Some((start, rest)) = text.split_once('?') else { return text.to_owned() };
    // Errors quote the URL, and results do not.
    let url_end = if start.contains('"') { "\": " } else { ": " };
    format!("{start}{}", rest.rfind(url_end).map_or("", |end| &rest[end..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_have_no_bodies_and_no_query_strings() {
        for (kind, output, cause) in [
            (
                "http",
                "HTTP GET http://a/?k=x: y: 500 Error Output: z",
                "HTTP GET http://a/: 500 Error",
            ),
            ("http", r#"Get "http://a/?k=x": dial: refused"#, r#"Get "http://a/": dial: refused"#),
            ("http", "HTTP GET http://a/?k=truncat", "HTTP GET http://a/"),
            ("ttl", "TTL expired (last output before timeout follows): x", "TTL expired"),
            ("ttl", "x", "reported by the application"),
            ("script", "x", "see the output of the check"),
        ] {
            assert_eq!(of_output(kind, output), cause);
        }
    }
}
