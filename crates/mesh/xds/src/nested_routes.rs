//! Routes of a service within a rule of an API gateway. Envoy routes a request only once, so both
//! become one route.

use model::Json;

use crate::envoy::{list, literal_pattern, text};
use crate::meter;
use crate::paths::PathRule;

/// Fields of a match that concern the path.
const PATH_FIELDS: [&str; 4] = ["path", "prefix", "safe_regex", "case_sensitive"];
/// Pattern of a rewrite that replaces the whole path.
pub(crate) const WHOLE_PATH: &str = r"^\C+";

/// Restricts a route to the requests that `outer` matches, and adds the action of `outer`, which
/// takes precedence. Both conditions apply to the path before any rewrite.
pub(crate) fn nest(route: &mut Json, outer: &Json) {
    // A match has one path, so the other becomes a condition on a header. That is inexact for a
    // pattern, and the outer path decides what callers can reach.
    let keeps_outer = matches!(path(outer), PathRule::Pattern(_)) || path(route) == PathRule::Any;
    let other: &Json = if keeps_outer { &*route } else { outer };
    let condition = path_header(other);
    let rewrite = pattern_rewrite(other);
    if keeps_outer && let Some(own) = route["match"].as_object_mut() {
        for field in PATH_FIELDS {
            own.remove(field);
            if let Some(value) = outer["match"].get(field) {
                own.insert(field.to_owned(), meter::copy(value));
            }
        }
    }
    for field in ["headers", "query_parameters"] {
        append(&mut route["match"], field, list(&outer["match"], field));
    }
    append(&mut route["match"], "headers", condition.as_slice());
    if let Some(action) = route.get_mut("route").and_then(Json::as_object_mut) {
        for (field, value) in outer["route"].as_object().into_iter().flatten() {
            action.insert(field.clone(), meter::copy(value));
        }
        // `prefix_rewrite` only works for the path that the match has kept.
        let outer_rewrites = outer["route"].get("prefix_rewrite").is_some();
        if let Some(rewrite) = rewrite.filter(|_| outer_rewrites != keeps_outer) {
            action.remove("prefix_rewrite");
            action.insert("regex_rewrite".to_owned(), rewrite);
        }
    }
}

/// Adds the header changes of `later` after the header changes of a route.
pub(crate) fn append_header_changes(route: &mut Json, later: &Json) {
    for (add, remove) in [
        ("request_headers_to_add", "request_headers_to_remove"),
        ("response_headers_to_add", "response_headers_to_remove"),
    ] {
        // Envoy removes headers before it adds any.
        if let Some(added) = route.get_mut(add).and_then(Json::as_array_mut) {
            for name in list(later, remove).iter().filter_map(Json::as_str) {
                meter::compare(added.len());
                added.retain(|it| !text(&it["header"], "key").eq_ignore_ascii_case(name));
            }
        }
        append(route, add, list(later, add));
        append(route, remove, list(later, remove));
    }
}

fn append(object: &mut Json, field: &str, values: &[Json]) {
    for value in values.iter().map(meter::copy) {
        match &mut object[field] {
            Json::Array(all) => all.push(value),
            unset => *unset = Json::Array(vec![value]),
        }
    }
}

fn path(route: &Json) -> PathRule<'_> {
    let own = &route["match"];
    PathRule::new(text(own, "path"), text(own, "prefix"), text(&own["safe_regex"], "regex"))
}

/// Returns the pattern for the exact path or the prefix of a route.
fn literal(route: &Json, path: &str) -> String {
    let ignores_case = route["match"]["case_sensitive"].as_bool() == Some(false);
    format!("(?{}:{})", if ignores_case { "i" } else { "" }, literal_pattern(path))
}

/// Returns the path of a route as a condition on the header `:path`, which includes the query.
fn path_header(route: &Json) -> Option<Json> {
    let pattern = match path(route) {
        PathRule::Any => return None,
        PathRule::Exact(exact) => literal(route, exact),
        PathRule::Prefix(prefix) => format!(r"{}\C*", literal(route, prefix)),
        PathRule::Pattern(own) => {
            own.strip_suffix('$').filter(|it| !it.ends_with('\\')).unwrap_or(own).to_owned()
        }
    };
    let regex = format!(r"(?:{pattern})(?:\?\C*)?");
    Some(json!({"name": ":path", "string_match": {"safe_regex": {"regex": regex}}}))
}

/// Returns the `prefix_rewrite` of a route in a form that does not depend on its match.
fn pattern_rewrite(route: &Json) -> Option<Json> {
    let replacement = route["route"]["prefix_rewrite"].as_str()?;
    let regex = match path(route) {
        PathRule::Any => "^/".to_owned(),
        PathRule::Exact(start) | PathRule::Prefix(start) => format!("^{}", literal(route, start)),
        PathRule::Pattern(_) => WHOLE_PATH.to_owned(),
    };
    Some(regex_rewrite(&regex, replacement))
}

/// Returns the rewrite that replaces the match of a pattern with a literal text.
pub(crate) fn regex_rewrite(regex: &str, replacement: &str) -> Json {
    json!({"pattern": {"regex": regex}, "substitution": replacement.replace('\\', r"\\")})
}
