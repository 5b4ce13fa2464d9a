//! Query parameters: each row of the route table lists those that its handler uses, and [`check`]
//! decides about the others.
//!
//! - A write refuses them. Otherwise `DELETE /v1/kv/a?cass=5` would delete without its condition.
//! - A read ignores those that Consul has anywhere, as Consul does, because programs pass the same
//!   options to all of their reads. It refuses near misses such as `?pasing`, and Concord's own
//!   parameters of other endpoints, such as `?at-index`.
//!
//! In a row, names are separated by spaces, and `*` follows a name that can be repeated. A write
//! accepts a name in parentheses without using it, because clients of Consul send it there.

mod table;

use table::OF_CONSUL;
pub(crate) use table::{Kind, PARAMETERS};

use crate::query::Query;
use crate::reply::Failure;
use crate::routes::Endpoint;

/// List of an endpoint that passes all parameters on to another server.
pub const ANY: &str = "*";

/// Parameters that every endpoint accepts. Client libraries add them to all requests from their
/// general options, and they select no rows and set no condition. `_` defeats a browser's cache.
const GENERAL: [&str; 22] = [
    "_",
    "authmethod-ns",
    "cached",
    "consistent",
    "dc",
    "global",
    "hash",
    "index",
    "leader",
    "local-only",
    "max_stale",
    "merge-central-config",
    "near",
    "ns",
    "partition",
    "pretty",
    "relay-factor",
    "segment",
    "stale",
    "token",
    "wait",
    "wan",
];

/// Error for a parameter that would have no effect.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadParameter {
    /// No endpoint has this parameter.
    #[error("unknown query parameter {name:?}; {advice}")]
    Unknown { name: String, advice: String },
    /// Only other endpoints have this parameter.
    #[error("this endpoint does not support the query parameter {name:?}; {advice}")]
    Unsupported { name: String, advice: String },
    /// The parameter, or one key of `node-meta`, has two values.
    #[error("the query parameter {0:?} has two different values; keep one of them")]
    Repeated(String),
}

impl From<BadParameter> for Failure {
    fn from(error: BadParameter) -> Self {
        Self::bad_request(format!("Bad request: {error}"))
    }
}

/// Returns the usual name of a parameter that was given under another one.
pub fn usual_name(name: &str) -> Option<&'static str> {
    match name {
        "datacenter" => Some("dc"),
        "namespace" => Some("ns"),
        "seperator" => Some("separator"),
        _ => None,
    }
}

/// Returns whether a pair such as `recurse=false` turns a flag off.
pub fn is_flag_turned_off(name: &str, value: &str) -> bool {
    is_off(value) && kind_of(name) == Some(Kind::Flag)
}

fn is_off(value: &str) -> bool {
    ["0", "f", "false", "no", "off"].iter().any(|off| off.eq_ignore_ascii_case(value))
}

fn kind_of(name: &str) -> Option<Kind> {
    PARAMETERS.binary_search_by_key(&name, |(name, ..)| name).ok().map(|at| PARAMETERS[at].1)
}

fn listed(endpoint: &Endpoint) -> impl Iterator<Item = &'static str> {
    endpoint.parameters.iter().flat_map(|names| names.split_ascii_whitespace())
}

/// Returns the names of the parameters that an endpoint uses.
pub fn names(endpoint: &Endpoint) -> impl Iterator<Item = &'static str> {
    let used = listed(endpoint).filter(|name| *name != ANY && !name.starts_with('('));
    used.map(|name| name.trim_end_matches('*'))
}

/// Returns whether the row of an endpoint has a name in parentheses.
fn tolerates(endpoint: &Endpoint, name: &str) -> bool {
    listed(endpoint).any(|own| own.starts_with('(') && own.trim_matches(['(', ')']) == name)
}

/// Returns whether an endpoint reads. Discovery chains and transactions do so with a body.
fn is_read(endpoint: &Endpoint) -> bool {
    endpoint.method.is_safe() || names(endpoint).any(|name| name == "stale")
}

/// Refuses a request with a parameter that its endpoint must not ignore.
///
/// A read may have a name that resembles no parameter, such as `?nocache=1`, because monitors and
/// proxies add such names and Consul accepts them.
pub fn check(endpoint: &Endpoint, query: &Query<'_>) -> Result<(), BadParameter> {
    check_as(is_read, endpoint, query)
}

/// Like [`check`], for a request to a reading endpoint whose body has turned out to write.
pub fn check_write(endpoint: &Endpoint, query: &Query<'_>) -> Result<(), BadParameter> {
    check_as(|_| false, endpoint, query)
}

fn check_as(
    is_read: impl Fn(&Endpoint) -> bool,
    endpoint: &Endpoint,
    query: &Query<'_>,
) -> Result<(), BadParameter> {
    if endpoint.parameters == [ANY] {
        return Ok(());
    }
    for (name, value) in query.pairs() {
        if GENERAL.contains(&name) || names(endpoint).any(|own| own == name) {
            check_repetition(endpoint, query, name, value)?;
            continue;
        }
        let own = || match Vec::from_iter(names(endpoint)).join(", ") {
            own if own.is_empty() => "it has no parameters".to_owned(),
            own => format!("its parameters are {own}"),
        };
        let shown = || name.chars().take(64).collect();
        match kind_of(name) {
            _ if is_read(endpoint) && OF_CONSUL.binary_search(&name).is_ok() => {}
            _ if tolerates(endpoint, name) => {}
            _ if (name, value) == ("format", "json") => {}
            Some(Kind::Boolean) if is_off(value) => {}
            Some(Kind::Integer | Kind::Text) if value.is_empty() => {}
            Some(_) => return Err(BadParameter::Unsupported { name: shown(), advice: own() }),
            None => match meant(endpoint, name) {
                None if is_read(endpoint) => {}
                meant => {
                    let advice = meant.map_or_else(own, |meant| format!("did you mean {meant}?"));
                    return Err(BadParameter::Unknown { name: shown(), advice });
                }
            },
        }
    }
    Ok(())
}

/// Returns the parameter that an unknown name misspells.
fn meant(endpoint: &Endpoint, name: &str) -> Option<&'static str> {
    // Every name of two letters, such as `ts`, would resemble `dc` or `ns`.
    let is_distinct = |known: &&str| known.len() > 2 || known.eq_ignore_ascii_case(name);
    // As in `passingOnly`. A short name is part of too many words, as `times` is of `timestamp`.
    let lower = name.to_ascii_lowercase();
    let is_part = |own: &&str| own.len() > "times".len() && lower.contains(own);
    lenient::closest(name, names(endpoint).chain(GENERAL).filter(is_distinct))
        .or_else(|| names(endpoint).find(is_part))
}

/// Refuses a value that the handler would not see because of an earlier one.
fn check_repetition(
    endpoint: &Endpoint,
    query: &Query<'_>,
    name: &str,
    value: &str,
) -> Result<(), BadParameter> {
    fn key(pair: &str) -> &str {
        pair.split_once(':').map_or(pair, |(key, _)| key)
    }
    let is_hidden = match name {
        "node-meta" => query.all(name).find(|other| key(other) == key(value)) != Some(value),
        _ if query.text(name) == value => false,
        _ if matches!(kind_of(name), Some(Kind::Flag | Kind::Boolean)) => {
            is_off(query.text(name)) != is_off(value)
        }
        _ => !listed(endpoint).any(|own| own.strip_suffix('*') == Some(name)),
    };
    if is_hidden { Err(BadParameter::Repeated(name.to_owned())) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::ROUTES;

    #[test]
    fn reads_accept_each_parameter_of_consul() {
        assert!(OF_CONSUL.is_sorted());
        let lines = include_str!("../../../../../tests/data/consul-api/endpoints.txt").lines();
        let lists = lines.filter(|it| !it.starts_with('#')).filter_map(|it| it.split_once(':'));
        let of_consul = Vec::from_iter(lists.flat_map(|(_, names)| names.split_whitespace()));
        for endpoint in ROUTES.iter().flat_map(|it| it.endpoints).filter(|it| is_read(it)) {
            assert!(
                !listed(endpoint).any(|name| name.starts_with('(')),
                "a read needs no exception"
            );
            for name in &of_consul {
                let query = format!("{name}=a");
                assert_eq!(check(endpoint, &Query::parse(&query).expect("valid")), Ok(()));
            }
        }
    }

    #[test]
    fn the_table_is_sorted_and_has_the_parameters_of_all_routes() {
        assert!(PARAMETERS.is_sorted_by_key(|(name, ..)| name));
        for route in ROUTES {
            for name in route.endpoints.iter().flat_map(names) {
                assert!(kind_of(name).is_some(), "{}: describe {name}", route.pattern.path);
            }
        }
    }
}
