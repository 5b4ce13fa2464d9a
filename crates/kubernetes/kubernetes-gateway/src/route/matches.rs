//! Conditions of HTTP and gRPC rules.

use std::collections::BTreeSet;

use model::entry::{
    HeaderComparison, HeaderCondition, PathComparison, PathCondition, QueryComparison,
    QueryCondition, RuleMatch,
};

use crate::api::route::{GrpcMethod, Match, Method, PathMatchKind, ValueMatch, ValueMatchKind};

/// Translates a condition. Of several headers or parameters with one name, the API uses the first.
pub(super) fn translate(source: &Match) -> Result<RuleMatch, String> {
    let Match { path, method, headers, query_params } = source;
    let (mut header_names, mut query_names) = (BTreeSet::new(), BTreeSet::new());
    let headers = headers.iter().filter(|it| header_names.insert(it.name.to_ascii_lowercase()));
    let mut headers = headers.map(header).collect::<Result<Vec<_>, _>>()?;
    let query = query_params.iter().filter(|it| query_names.insert(it.name.clone()));
    let query = query.map(parameter).collect::<Result<Vec<_>, _>>()?;
    let path = (path.kind, path.value.as_deref().unwrap_or("/").to_owned());
    let (method, (kind, value)) = match method {
        None => (String::new(), path),
        Some(Method::Http(name)) => (name.clone(), path),
        Some(Method::Grpc(call)) => (String::new(), grpc_path(call, &mut headers)),
    };
    // In an entry, an empty path matches all requests.
    if value.is_empty() {
        return Err("the path of a match is empty".to_owned());
    }
    check_value(&value, kind == PathMatchKind::RegularExpression)?;
    let comparison = match kind {
        PathMatchKind::Exact => PathComparison::Exact,
        PathMatchKind::PathPrefix => PathComparison::Prefix,
        PathMatchKind::RegularExpression => PathComparison::Regex,
    };
    let path =
        PathCondition { comparison, value, whole_segments: kind == PathMatchKind::PathPrefix };
    Ok(RuleMatch { headers: headers.into(), method, path, query: query.into() })
}

/// Returns the requests that an invalid condition can mean, so that they get no more general rule:
/// all paths that start like an invalid expression, and all values of a header or parameter with
/// one. Returns `None` for a path that can start with anything, which would take all requests from
/// other routes, unless the rule has a filter that may protect them.
pub(super) fn widened(source: &Match, is_protected: bool) -> Option<RuleMatch> {
    let is_invalid = |it: &ValueMatch| header(it).is_err();
    let mut valid = source.clone();
    valid.headers.retain(|it| !is_invalid(it));
    valid.query_params.retain(|it| !is_invalid(it));
    let path = source.path.value.as_deref().unwrap_or_default();
    if source.path.kind == PathMatchKind::RegularExpression && check_value(path, true).is_err() {
        let start = filter::re2::literal_start(path);
        if start.len() <= 1 && !is_protected {
            return None;
        }
        // `.*` ranks like a prefix, but a protected expression must stay ahead of all prefixes.
        let rest = if is_protected { "(?:.*)" } else { ".*" };
        valid.path.value = Some(format!("{start}{rest}"));
    }
    let mut found = translate(&valid).ok().filter(|it| {
        it.path.value.starts_with('/') || it.path.comparison == PathComparison::Regex
    })?;
    let headers = source.headers.iter().filter(|it| is_invalid(it)).map(|it| HeaderCondition {
        comparison: HeaderComparison::Present,
        name: it.name.clone(),
        value: String::new(),
        invert: false,
    });
    let query = source.query_params.iter().filter(|it| is_invalid(it)).map(|it| QueryCondition {
        comparison: QueryComparison::Present,
        name: it.name.clone(),
        value: String::new(),
    });
    found.headers = Vec::from_iter(found.headers.iter().cloned().chain(headers)).into();
    found.query = Vec::from_iter(found.query.iter().cloned().chain(query)).into();
    Some(found)
}

/// Returns the condition on the path of a gRPC call. A method of any service becomes a condition on
/// a header instead, so that it ranks below a service and above a rule for all calls.
fn grpc_path(call: &GrpcMethod, headers: &mut Vec<HeaderCondition>) -> (PathMatchKind, String) {
    match (call.kind, call.service.as_str(), call.method.as_str()) {
        (ValueMatchKind::RegularExpression, service, method) => {
            let [service, method] = [service, method].map(|pattern| match pattern {
                "" => "[^/]+",
                _ => pattern.trim_start_matches('^').trim_end_matches('$'),
            });
            (PathMatchKind::RegularExpression, format!("/(?:{service})/(?:{method})"))
        }
        (_, service, "") => (PathMatchKind::PathPrefix, format!("/{service}")),
        (_, "", method) => {
            headers.push(HeaderCondition {
                comparison: HeaderComparison::Suffix,
                name: ":path".to_owned(),
                value: format!("/{method}"),
                invert: false,
            });
            (PathMatchKind::PathPrefix, "/".to_owned())
        }
        (_, service, method) => (PathMatchKind::Exact, format!("/{service}/{method}")),
    }
}

fn header(ValueMatch { kind, name, value }: &ValueMatch) -> Result<HeaderCondition, String> {
    let is_regex = *kind == ValueMatchKind::RegularExpression;
    check_value(value, is_regex)?;
    let comparison = if is_regex { HeaderComparison::Regex } else { HeaderComparison::Exact };
    Ok(HeaderCondition { comparison, name: name.clone(), value: value.clone(), invert: false })
}

fn parameter(ValueMatch { kind, name, value }: &ValueMatch) -> Result<QueryCondition, String> {
    let is_regex = *kind == ValueMatchKind::RegularExpression;
    check_value(value, is_regex)?;
    let comparison = if is_regex { QueryComparison::Regex } else { QueryComparison::Exact };
    Ok(QueryCondition { comparison, name: name.clone(), value: value.clone() })
}

/// Fails for a value because of which the servers would refuse the whole route.
fn check_value(value: &str, is_regex: bool) -> Result<(), String> {
    if value.contains(['\0', '\r', '\n']) {
        return Err(format!("{value:?} contains a line break or a null character"));
    }
    if is_regex && let Err(cause) = filter::re2::check(value) {
        return Err(format!("{value:?} is not a valid RE2 expression: {cause}"));
    }
    Ok(())
}
