//! Conditions of rules in the form of `service-router` entries.

use model::Json;
use model::entry::{
    HeaderComparison, HeaderCondition, HeaderMatch, HttpMatch, PathComparison, QueryComparison,
    QueryCondition, QueryMatch, RuleMatch,
};

use crate::envoy::literal_pattern;
use crate::intentions::is_host;
use crate::paths::{PathRule, query_spellings};
use crate::routes;

/// Condition of one route of Envoy.
pub(super) struct Condition {
    pub http: HttpMatch,
    /// Replacement of the matched part of the path; empty for none.
    pub replacement: String,
}

/// Returns whether Envoy accepts the names in a match.
pub(super) fn is_valid(given: &RuleMatch) -> bool {
    given.headers.iter().all(|it| !it.name.is_empty())
        && given.query.iter().all(QueryCondition::has_valid_name)
}

/// Returns the conditions for a match whose path gets a replacement. A prefix of whole segments
/// needs two, and so does a removed prefix: `/api/x` must become `/x`, not `//x`. Conditions whose
/// names Envoy would reject are left out.
pub(super) fn conditions(
    RuleMatch { headers, method, path, query }: &RuleMatch,
    replacement: &str,
) -> Vec<Condition> {
    let http = HttpMatch {
        header: headers
            .iter()
            .filter(|it| !it.name.is_empty())
            .cloned()
            .map(header_match)
            .collect(),
        query_param: query
            .iter()
            .filter(|it| it.has_valid_name())
            .cloned()
            .map(query_match)
            .collect(),
        methods: Vec::from_iter(
            Some(method.to_ascii_uppercase()).filter(|method| !method.is_empty()),
        ),
        ..HttpMatch::default()
    };
    let value = path.value.clone();
    let condition = |http| Condition { http, replacement: replacement.to_owned() };
    let adds_slash = !value.is_empty() && replacement.ends_with('/') && !value.ends_with('/');
    let http = match path.comparison {
        PathComparison::Prefix if path.whole_segments || adds_slash => {
            let start = value.trim_end_matches('/');
            let mut below =
                condition(HttpMatch { path_prefix: format!("{start}/"), ..http.clone() });
            if !replacement.is_empty() && !replacement.ends_with('/') {
                below.replacement.push('/');
            }
            let exact = condition(HttpMatch { path_exact: start.to_owned(), ..http });
            return if start.is_empty() { vec![below] } else { vec![exact, below] };
        }
        PathComparison::Prefix => HttpMatch { path_prefix: value, ..http },
        PathComparison::Exact => HttpMatch { path_exact: value, ..http },
        PathComparison::Regex => HttpMatch { path_regex: value, ..http },
        PathComparison::Unset => http,
    };
    vec![condition(http)]
}

fn header_match(
    HeaderCondition { comparison, name, value, invert }: HeaderCondition,
) -> HeaderMatch {
    let header = HeaderMatch { name, invert, ..HeaderMatch::default() };
    match comparison {
        HeaderComparison::Exact => HeaderMatch { exact: value, ..header },
        HeaderComparison::Prefix => HeaderMatch { prefix: value, ..header },
        HeaderComparison::Suffix => HeaderMatch { suffix: value, ..header },
        HeaderComparison::Regex => HeaderMatch { regex: value, ..header },
        HeaderComparison::Present | HeaderComparison::Unset => {
            HeaderMatch { present: true, ..header }
        }
    }
}

fn query_match(QueryCondition { comparison, name, value }: QueryCondition) -> QueryMatch {
    let parameter = QueryMatch { name, ..QueryMatch::default() };
    match comparison {
        QueryComparison::Exact => QueryMatch { exact: value, ..parameter },
        QueryComparison::Regex => QueryMatch { regex: value, ..parameter },
        QueryComparison::Present | QueryComparison::Unset => {
            QueryMatch { present: true, ..parameter }
        }
    }
}

/// Returns the route that keeps other spellings of a protected request away from more general
/// routes.
pub(super) fn other_spellings(http: &HttpMatch) -> Option<Json> {
    let others = in_any_spelling(http);
    (!others.path_regex.is_empty() || others.header != http.header)
        .then(|| routes::ambiguous(routes::matcher(&others)))
}

/// Returns the condition for all requests that a service may take for one that meets a condition.
/// It only has an expression for the path, and headers.
pub(super) fn in_any_spelling(http: &HttpMatch) -> HttpMatch {
    let path = PathRule::of(http);
    let path_regex = match (path, path.other_spellings()) {
        (PathRule::Pattern(own), Some(others)) => format!("(?:{own})|{others}"),
        (_, others) => others.unwrap_or_default(),
    };
    let of_query = http.query_param.iter().map(|parameter| HeaderMatch {
        name: ":path".to_owned(),
        regex: query_spellings(parameter),
        ..HeaderMatch::default()
    });
    let of_method = http.methods.iter().map(|method| HeaderMatch {
        name: ":method".to_owned(),
        regex: format!("(?i){}", literal_pattern(method)),
        ..HeaderMatch::default()
    });
    let header = http.header.iter().map(repeated_header).chain(of_query).chain(of_method).collect();
    HttpMatch { path_regex, header, ..HttpMatch::default() }
}

/// Returns the condition that also matches one of several values, which Envoy joins with commas,
/// and a host in any case and with a port.
fn repeated_header(header: &HeaderMatch) -> HeaderMatch {
    let HeaderMatch { name, present: _, exact, prefix, suffix, regex, invert } = header;
    let value = match [exact, prefix, suffix].map(|text| literal_pattern(text)) {
        _ if *invert => return header.clone(),
        [exact, ..] if !exact.is_empty() => exact,
        [_, prefix, _] if !prefix.is_empty() => format!(r"{prefix}\C*"),
        [.., suffix] if !suffix.is_empty() => format!(r"\C*{suffix}"),
        _ if !regex.is_empty() => regex.clone(),
        _ => return header.clone(),
    };
    let regex = if is_host(name) {
        format!(r"(?i:{value})\.*(?::\C*)?")
    } else {
        format!(r"(?:\C*, *)?(?:{value})(?: *,\C*)?")
    };
    HeaderMatch { name: name.clone(), regex, ..HeaderMatch::default() }
}

#[cfg(test)]
mod tests {
    use model::protection::decode;

    use super::*;

    #[test]
    fn a_replaced_prefix_leaves_one_slash() {
        let condition = json!({"Path": {"Match": "prefix", "Value": "/api"}});
        let paths = |rewrite: &str| -> Vec<String> {
            let path = |Condition { http, .. }| http.path_exact + &http.path_prefix;
            conditions(&decode(&condition).unwrap(), rewrite).into_iter().map(path).collect()
        };
        assert_eq!(paths("/"), ["/api", "/api/"]);
        assert_eq!(paths("/v2"), ["/api"]);
    }
}
