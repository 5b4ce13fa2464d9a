//! Evaluation of the conditions in Envoy's routes and access rules.
//!
//! A result is `None` if it depends on something unknown: a request that was not given, a JWT, or a
//! condition that this module does not know.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;

use filter::pattern::{InvalidPattern, Pattern, compile, compile_with_groups};
use model::Json;
use model::digest::sha256;

use super::request::Request;
use crate::envoy::{list, text};
use crate::intentions::is_host;
use crate::limits::{CALL_COMPILATION_STEPS, CALL_STEPS_MAX};

/// Evaluator whose regular expressions share one limit.
#[derive(Default)]
pub(crate) struct Matcher {
    steps: Cell<u64>,
    /// Results by the digest of the expression and the text.
    results: RefCell<HashMap<Vec<u8>, Option<bool>>>,
}

impl Matcher {
    /// Returns whether access rules admit a request of the caller with this URI.
    pub(crate) fn admits(&self, rbac: &Json, uri: &str, request: Option<&Request>) -> Option<bool> {
        let any_in = |policy, field| any(list(policy, field), |it| self.rule(it, uri, request));
        any(rbac["policies"].as_object()?.values(), |policy| {
            all(["principals", "permissions"], |field| any_in(policy, field))
        })
    }

    /// Evaluates a principal or a permission.
    pub(crate) fn rule(&self, rule: &Json, uri: &str, request: Option<&Request>) -> Option<bool> {
        let (kind, rule) = rule.as_object()?.iter().next()?;
        let parts = list(rule, "rules").iter().chain(list(rule, "ids"));
        let holds = |part| self.rule(part, uri, request);
        match kind.as_str() {
            "any" => Some(true),
            "not_rule" | "not_id" => holds(rule).map(|it| !it),
            "or_rules" | "or_ids" => any(parts, holds),
            "and_rules" | "and_ids" => all(parts, holds),
            "authenticated" => self.string(&rule["principal_name"], uri),
            "url_path" => self.string(&rule["path"], request?.target().0),
            "header" => self.header(rule, request?),
            _ => None,
        }
    }

    /// Evaluates the match of a route, apart from its share of the requests.
    pub(super) fn route(&self, condition: &Json, request: &Request) -> Option<bool> {
        let (path, _) = request.target();
        let ignores_case = condition["case_sensitive"] == false;
        all(condition.as_object()?, |(field, given)| match field.as_str() {
            _ if given.is_null() => Some(true),
            "case_sensitive" | "runtime_fraction" => Some(true),
            "headers" => all(given.as_array()?, |it| self.header(it, request)),
            "query_parameters" => {
                all(given.as_array()?, |it| self.value(it, request.parameter(text(it, "name"))))
            }
            kind => self.compare(kind, given, path, ignores_case),
        })
    }

    /// Returns the path after the rewrite of a route that matches it.
    pub(super) fn rewritten(&self, route: &Json, path: &str) -> Option<String> {
        let (condition, action) = (&route["match"], &route["route"]);
        if let Some(start) = action["prefix_rewrite"].as_str() {
            let prefix = condition["prefix"].as_str();
            return Some(format!("{start}{}", path.get(prefix.unwrap_or(path).len()..)?));
        }
        let rewrite = &action["regex_rewrite"];
        let Some(pattern) = rewrite["pattern"]["regex"].as_str() else {
            return Some(path.to_owned());
        };
        let groups = self.compile(compile_with_groups, pattern, path)?.groups(path);
        let Some(Some(whole)) = groups.first() else { return Some(path.to_owned()) };
        let mut characters = text(rewrite, "substitution").chars();
        let mut replacement = String::new();
        while let Some(next) = characters.next() {
            let escaped = if next == '\\' { characters.next() } else { None };
            match escaped.and_then(|it| it.to_digit(10)) {
                Some(group) => replacement.extend(*groups.get(group as usize)?),
                None => replacement.push(next),
            }
        }
        Some(path.replacen(whole, &replacement, 1))
    }

    fn header(&self, condition: &Json, request: &Request) -> Option<bool> {
        let name = text(condition, "name");
        match request.header(name) {
            // Each real request has these headers.
            None if is_host(name) || name.starts_with(':') => None,
            value => self.value(condition, value),
        }
    }

    /// Evaluates a condition on a header or parameter. No comparison matches a missing value, not
    /// even an inverted one.
    fn value(&self, condition: &Json, value: Option<&str>) -> Option<bool> {
        let inverts = condition["invert_match"] == true;
        match (value, condition.get("string_match")) {
            (Some(value), Some(matcher)) => Some(self.string(matcher, value)? != inverts),
            (None, Some(_)) => Some(false),
            (value, None) => {
                Some((value.is_some() == condition["present_match"].as_bool()?) != inverts)
            }
        }
    }

    fn string(&self, matcher: &Json, value: &str) -> Option<bool> {
        let (kind, given) = matcher.as_object()?.iter().find(|(it, _)| *it != "ignore_case")?;
        self.compare(kind, given, value, matcher["ignore_case"] == true)
    }

    fn compare(&self, kind: &str, given: &Json, value: &str, ignores_case: bool) -> Option<bool> {
        if kind == "safe_regex" {
            return self.matches_whole(text(given, "regex"), value);
        }
        let [given, value] = [given.as_str()?, value]
            .map(|it| if ignores_case { it.to_ascii_lowercase() } else { it.to_owned() });
        match kind {
            "exact" | "path" => Some(value == given),
            "prefix" => Some(value.starts_with(&given)),
            "suffix" => Some(value.ends_with(&given)),
            "contains" => Some(value.contains(&given)),
            _ => None,
        }
    }

    fn matches_whole(&self, pattern: &str, value: &str) -> Option<bool> {
        let key = [sha256(pattern).as_ref(), sha256(value).as_ref()].concat();
        let search =
            || Some(self.compile(compile, &format!("^(?:{pattern})$"), value)?.is_match(value));
        *self.results.borrow_mut().entry(key).or_insert_with(search)
    }

    /// Compiles an expression of RE2; `None` if a search in `value` would exceed the limit.
    fn compile(
        &self,
        compile: fn(&str) -> Result<Pattern, InvalidPattern>,
        pattern: &str,
        value: &str,
    ) -> Option<Pattern> {
        let charge = |steps: u64| {
            self.steps.set(self.steps.get().saturating_add(steps));
            (self.steps.get() <= CALL_STEPS_MAX).then_some(())
        };
        // Only RE2 has `\C` for any byte.
        let parts = Vec::from_iter(pattern.split(r"\\").map(|it| it.replace(r"\C", "(?s:.)")));
        let pattern = parts.join(r"\\");
        charge(CALL_COMPILATION_STEPS)?;
        charge(filter::re2::work(&pattern))?;
        let compiled = compile(&pattern).ok()?;
        charge(compiled.steps(value)).map(|()| compiled)
    }
}

fn any<T>(items: impl IntoIterator<Item = T>, holds: impl Fn(T) -> Option<bool>) -> Option<bool> {
    let mut result = Some(false);
    for item in items {
        match holds(item) {
            Some(true) => return Some(true),
            Some(false) => {}
            None => result = None,
        }
    }
    result
}

fn all<T>(items: impl IntoIterator<Item = T>, holds: impl Fn(T) -> Option<bool>) -> Option<bool> {
    any(items, |item| holds(item).map(|it| !it)).map(|it| !it)
}
