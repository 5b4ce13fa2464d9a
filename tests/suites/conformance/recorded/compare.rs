//! Comparison of a response with the recorded one. Of an error, only the status counts.

use std::collections::BTreeSet;

use model::valid::is_uuid;
use serde_json::Value;

use super::server::Response;

/// Fields whose values differ between runs or versions. They must still exist.
const VARIABLE: [&str; 23] = [
    "BuildDate",
    "ContentHash",
    "CreateIndex",
    "CreateTime",
    "CreatedAt",
    "ExpirationTime",
    "Hash",
    "HumanVersion",
    "Index",
    "LastIndex",
    "LastTerm",
    "LastTransitionTime",
    "LegacyCreateTime",
    "LegacyUpdateTime",
    "ModifyIndex",
    "Output",
    "PeeringToken",
    "Revision",
    "StableSince",
    "UpdatedAt",
    "Version",
    "build",
    "consul-version",
];
/// Headers whose values differ between runs.
const VARIABLE_HEADERS: [&str; 2] = ["x-cache", "x-consul-index"];
/// Text that stands for a part of a response that was not recorded.
const OMITTED: &str = "…";

/// Describes the differences, each as `KIND PLACE: RECORDED -> OURS`.
pub fn responses(recorded: &Response, ours: &Response) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    if recorded.status != ours.status {
        let error = if recorded.is_ok() { ours } else { recorded }.body.as_ref();
        let error = short(error.unwrap_or_default());
        found.insert(format!("status {} -> {}: {error}", recorded.status, ours.status));
    } else if recorded.is_ok() {
        for (name, wanted) in &recorded.headers {
            let got = ours.headers.get(name);
            if got.is_none_or(|got| got != wanted && !VARIABLE_HEADERS.contains(&&**name)) {
                found.insert(format!("header {name}: {wanted} -> {}", got.map_or("none", |it| it)));
            }
        }
        if let Some((wanted, got)) = recorded.body.as_ref().zip(ours.body.as_ref()) {
            found.extend(values("", wanted, got));
        }
    }
    found
}

fn values(path: &str, wanted: &Value, got: &Value) -> Vec<String> {
    match (wanted, got) {
        _ if wanted == got || wanted == OMITTED => Vec::new(),
        (Value::Object(wanted), Value::Object(got)) => {
            let is_variable = |name: &str| VARIABLE.contains(&name);
            let recorded = wanted.iter().flat_map(|(name, value)| match got.get(name) {
                None if is_empty(value) => vec![format!("empty {path}.{name}")],
                None => vec![format!("missing {path}.{name}: {}", short(value))],
                Some(_) if is_variable(name) => Vec::new(),
                Some(other) => values(&format!("{path}.{name}"), value, other),
            });
            let extra = got.iter().filter(|(name, value)| {
                !wanted.contains_key(*name) && !is_empty(value) && !is_variable(name)
            });
            recorded.chain(extra.map(|(name, _)| format!("extra {path}.{name}"))).collect()
        }
        (Value::Array(wanted), Value::Array(got)) if wanted.len() == got.len() => {
            lists(path, wanted, got)
        }
        (Value::String(wanted), Value::String(got)) if path.is_empty() => output(wanted, got),
        (Value::String(wanted), Value::String(got)) if is_uuid(wanted) && is_uuid(got) => vec![],
        _ if is_empty(wanted) && is_empty(got) => vec![format!("empty {path}")],
        _ => vec![format!("value {path}: {} -> {}", short(wanted), short(got))],
    }
}

/// Compares two lists of the same length, and reports another order as one difference.
fn lists(path: &str, wanted: &[Value], got: &[Value]) -> Vec<String> {
    let items = |wanted, got| values(&format!("{path}[]"), wanted, got);
    let in_order = Vec::from_iter(wanted.iter().zip(got).flat_map(|(a, b)| items(a, b)));
    let cost = |found: &Vec<String>| found.iter().filter(|it| !it.starts_with("empty")).count();
    if wanted.len() == 1 || !in_order.iter().any(|it| it.starts_with("value")) {
        return in_order;
    }
    let closest = |wanted| got.iter().map(|it| items(wanted, it)).min_by_key(cost);
    let mut reordered = Vec::from_iter(wanted.iter().filter_map(closest).flatten());
    reordered.push(format!("order {path}"));
    if cost(&reordered) <= cost(&in_order) { reordered } else { in_order }
}

/// Compares the lines that a command prints, without their order, IDs, times and column widths.
fn output(wanted: &str, got: &str) -> Vec<String> {
    let lines = |text: &str| {
        let lines = text.lines().map(|line| match line.split_once(':') {
            Some((label, _)) if line.ends_with(" UTC") => label.to_owned(),
            _ => {
                let words = line.split_whitespace().map(|it| if is_uuid(it) { "ID" } else { it });
                Vec::from_iter(words).join(" ")
            }
        });
        BTreeSet::from_iter(lines.filter(|line| !line.is_empty()))
    };
    let (wanted, got) = (lines(wanted), lines(got));
    let missing = wanted.difference(&got).map(|line| format!("missing line: {line}"));
    missing.chain(got.difference(&wanted).map(|line| format!("extra line: {line}"))).collect()
}

/// Returns whether Go decodes a value like an absent field.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => matches!(&**text, "" | "0s"),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_empty),
    }
}

fn short(value: &Value) -> String {
    value.to_string().chars().take(160).collect()
}
