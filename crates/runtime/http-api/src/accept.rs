//! Content negotiation with the `Accept` header.

use http::HeaderMap;
use http::header::ACCEPT;

/// Returns the format that the client prefers. The first one is returned if several are equally
/// preferred, or if the header is missing or matches none of them.
#[must_use]
pub fn preferred(headers: &HeaderMap, formats: &[&'static str]) -> &'static str {
    let texts: Vec<&str> =
        headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok()).collect();
    let ranges: Vec<(&str, f32)> =
        texts.iter().flat_map(|text| text.split(',')).map(range).collect();
    let mut best = (formats.first().copied().unwrap_or_default(), 0.0);
    for format in formats {
        let quality = quality(format, &ranges);
        if quality > best.1 {
            best = (format, quality);
        }
    }
    best.0
}

/// Parses a media range and its quality.
fn range(text: &str) -> (&str, f32) {
    let mut parts = text.split(';').map(str::trim);
    let name = parts.next().unwrap_or_default();
    let quality = parts.find_map(|parameter| parameter.strip_prefix("q=")?.parse().ok());
    (name, quality.unwrap_or(1.0))
}

/// Returns the quality of a format: the quality of the most specific matching range.
fn quality(format: &str, ranges: &[(&str, f32)]) -> f32 {
    let kind = format.split('/').next().unwrap_or_default();
    let precision = |name: &str| match name.split_once('/') {
        _ if name.eq_ignore_ascii_case(format) => 3,
        Some((group, "*")) if group.eq_ignore_ascii_case(kind) => 2,
        Some(("*", "*")) => 1,
        _ => 0,
    };
    let fitting = ranges
        .iter()
        .map(|(name, quality)| (precision(name), *quality))
        .filter(|(fit, _)| *fit > 0);
    fitting.max_by_key(|(fit, _)| *fit).map_or(0.0, |(_, quality)| quality)
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn the_client_chooses() {
        let prometheus = "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.1";
        let cases = [
            (None, "application/json"),
            (Some("*/*"), "application/json"),
            (Some("text/html,*/*;q=0.8"), "application/json"),
            (Some("image/png"), "application/json"),
            (Some("text/plain"), "text/plain"),
            (Some("text/*"), "text/plain"),
            (Some("application/json;q=0.1, TEXT/plain"), "text/plain"),
            (Some("text/plain;q=0.1, */*"), "application/json"),
            (Some(prometheus), "text/plain"),
        ];
        for (accept, expected) in cases {
            let headers =
                accept.map(|text| (ACCEPT, HeaderValue::from_static(text))).into_iter().collect();
            assert_eq!(
                preferred(&headers, &["application/json", "text/plain"]),
                expected,
                "{accept:?}"
            );
        }
    }
}
