//! Isolation of the owners that share the route tables of a gateway.
//!
//! Envoy takes or rejects a table as a whole. A table consists of *parts*: the routes of one
//! `http-route` entry, which have its name, or a host without such routes. A part that is too
//! large, or that Envoy rejects, is closed: its requests get the status 503 instead of a more
//! general route. `search` finds the rejected parts.

mod search;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, HashSet};

use model::Json;

pub use self::search::Search;
use crate::api_gateway::own_condition;
use crate::envoy::{list, text};
use crate::limits::GATEWAY_ROUTES_BYTES_MAX;
use crate::meter;
use crate::owners::{Sizes, owner};

/// Response to the requests of a part that needs too much memory.
pub(crate) const TOO_LARGE: &str = "this route is too large";

/// Form of a part. Each keeps fewer of the conditions, which may be what Envoy rejects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Form {
    Open,
    /// It refuses exactly its requests.
    Closed,
    /// It refuses the literal starts of its expressions, and any value of their headers and
    /// parameters.
    WithoutExpressions,
    /// It refuses all requests for its paths.
    OnlyPaths,
    Absent,
}

/// Returns the routes and hosts of a table, each with the name of its part.
fn pieces(table: &Json) -> impl Iterator<Item = (&str, &Json)> {
    list(table, "virtual_hosts").iter().flat_map(|host| {
        let named = list(host, "routes").iter().filter_map(|it| Some((it["name"].as_str()?, it)));
        named.chain(is_one_part(host).then(|| (text(host, "name"), host)))
    })
}

fn is_one_part(host: &Json) -> bool {
    !list(host, "routes").iter().any(|route| route["name"].is_string())
}

/// Gives some parts of a table another form than [`Form::Open`], with `cause` as the response.
fn close(table: &mut Json, forms: &BTreeMap<String, Form>, cause: &str) {
    // Status 501 stands for a check that the gateway cannot make.
    let is_protected =
        |it: &Json| own_condition(it).is_some() || it["direct_response"]["status"] == 501;
    let protected: HashSet<String> =
        pieces(table).filter(|(_, it)| is_protected(it)).map(|(name, _)| name.to_owned()).collect();
    let refusal = |condition: Json| {
        let response = serde_json::json!({"status": 503, "body": {"inline_string": cause}});
        serde_json::json!({"match": condition, "direct_response": response})
    };
    for host in table.get_mut("virtual_hosts").and_then(Json::as_array_mut).into_iter().flatten() {
        if is_one_part(host) {
            // It keeps its names, or its requests would get the routes for other hosts.
            if forms.contains_key(text(host, "name")) {
                let routes = [refusal(everything())];
                *host = serde_json::json!({"name": host["name"], "domains": host["domains"], "routes": routes});
            }
            continue;
        }
        let Some(routes) = host["routes"].as_array_mut() else { continue };
        let mut seen = HashSet::new();
        routes.retain_mut(|route| {
            let Some((name, form)) = route["name"].as_str().and_then(|it| forms.get_key_value(it))
            else {
                return true;
            };
            let condition = widened(route["match"].take(), *form, protected.contains(name));
            let Some(condition) = condition.filter(|it| seen.insert(it.clone())) else {
                return false;
            };
            *route = refusal(condition);
            route["name"] = name.as_str().into();
            true
        });
    }
}

fn everything() -> Json {
    serde_json::json!({"prefix": "/"})
}

/// Returns the condition of a route in a closed form; `None` if the route is left out. An
/// expression without a literal start could take all requests from the other owners, which only a
/// protection justifies.
fn widened(mut condition: Json, form: Form, is_protected: bool) -> Option<Json> {
    condition.as_object_mut()?.remove("runtime_fraction");
    if form == Form::Closed {
        return Some(condition);
    }
    if is_protected {
        return Some(everything());
    }
    let is_expression = |it: &Json| !it["string_match"]["safe_regex"].is_null();
    // Such a route of a router is followed by the default route, which has all paths of the rule.
    let is_nested = |it: &Json| it["name"] == ":path" && is_expression(it);
    if form == Form::Absent || list(&condition, "headers").iter().any(is_nested) {
        return None;
    }
    for field in ["headers", "query_parameters"] {
        let Some(all) = condition.get_mut(field).and_then(Json::as_array_mut) else { continue };
        all.retain(|it| {
            form != Form::OnlyPaths && !(is_expression(it) && it["invert_match"] == true)
        });
        for it in all.iter_mut().filter(|it| is_expression(it) && it["name"] != ":method") {
            *it = serde_json::json!({"name": it["name"], "present_match": true});
        }
    }
    if let Some(expression) = condition.as_object_mut()?.remove("safe_regex") {
        let start = filter::re2::literal_start(text(&expression, "regex"));
        condition["prefix"] = Some(start).filter(|it| it.len() > 1)?.into();
    }
    Some(condition)
}

/// Closes and reports parts until the routes of all teams and namespaces fit into Envoy's memory.
/// The routes of administrators have no such limit, because they also choose the size of the
/// gateway.
pub(crate) fn limit_memory(tables: &mut [Json]) {
    let mut expressions = HashMap::new();
    let mut parts = BTreeMap::<&str, u64>::new();
    for (name, piece) in tables.iter().flat_map(pieces).filter(|(name, _)| owner(name).is_some()) {
        let bytes = expression_bytes(piece, &mut expressions);
        let sum = parts.entry(name).or_default();
        *sum = sum.saturating_add(bytes).saturating_add(meter::size(piece) as u64);
    }
    let parts = Vec::from_iter(parts);
    let (mut sizes, limit) = (Sizes::default(), GATEWAY_ROUTES_BYTES_MAX as usize);
    for (at, (name, bytes)) in parts.iter().enumerate() {
        // A larger size has the same effect, and could make the sums overflow.
        sizes.add(name, at, (*bytes).min(GATEWAY_ROUTES_BYTES_MAX + 1) as usize);
    }
    let closed = std::iter::from_fn(|| sizes.remove_above(limit));
    let forms =
        BTreeMap::from_iter(closed.map(|at| (parts[at].0.to_owned(), Form::WithoutExpressions)));
    if !forms.is_empty() {
        tables.iter_mut().for_each(|table| close(table, &forms, TOO_LARGE));
        meter::omit(Vec::from_iter(forms.into_keys()).join(", "));
    }
}

/// Returns the memory of Envoy for the regular expressions in a value. It compiles each copy.
fn expression_bytes<'j>(value: &'j Json, known: &mut HashMap<&'j str, u64>) -> u64 {
    if let Some(pattern) = value.get("regex").and_then(Json::as_str) {
        return *known.entry(pattern).or_insert_with(|| filter::re2::memory(pattern));
    }
    let items = value.as_array().into_iter().flatten();
    let fields = value.as_object().into_iter().flat_map(|it| it.values());
    items.chain(fields).map(|it| expression_bytes(it, known)).fold(0, u64::saturating_add)
}
