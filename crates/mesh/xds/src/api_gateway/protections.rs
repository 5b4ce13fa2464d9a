//! Protections that apply beyond the rule that gets a request.
//!
//! If every `POST` needs a token and `/shop` is open, the rule for `/shop` gets `POST /shop/order`,
//! but must ask for the token. Only a rule that lies inside the protected one, such as
//! `POST /shop/login`, is a deliberate exception.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::rc::Rc;

use filter::re2;
use model::Json;
use model::entry::precedence::{Restriction, plain_prefix};
use model::entry::{
    HeaderComparison, HeaderCondition, PathComparison, PathCondition, QueryComparison,
    QueryCondition, RuleMatch,
};

use super::access::Access;
use super::conditions::{conditions, in_any_spelling};
use super::rules::Rule;
use crate::envoy::{all_of, any_of, list};
use crate::paths::PathRule;
use crate::{meter, routes};

/// What a restricted rule demands of its requests.
pub(super) struct Protection {
    matches: Vec<RuleMatch>,
    restriction: Restriction,
    /// False if no token helps, because the rule refuses all requests.
    has_tokens: bool,
    /// Condition of an access rule: the request is none of this rule's, or has its tokens.
    demand: Json,
}

/// The match of a rule from which a route of Envoy comes.
pub(super) struct Origin {
    pub given: RuleMatch,
    /// `None` for an open rule.
    pub protection: Option<Rc<Protection>>,
}

impl Protection {
    /// Returns `None` for an open rule.
    pub(super) fn new(matches: &[RuleMatch], access: &Access<'_>) -> Option<Rc<Self>> {
        (access.restriction != Restriction::Open).then(|| {
            let others = json!({"not_rule": any_of(matches.iter().flat_map(requests).collect())});
            let tokens = access.permission().filter(|_| access.refused.is_none());
            let has_tokens = tokens.is_some();
            let demand = any_of([others].into_iter().chain(tokens).collect());
            Rc::new(Self {
                matches: matches.to_vec(),
                restriction: access.restriction,
                has_tokens,
                demand,
            })
        })
    }

    /// Returns whether the requests of another rule must meet the demand.
    fn covers(&self, Origin { given, protection }: &Origin) -> bool {
        meter::compare(self.matches.len());
        // The token of a rule replaces the default of its listener.
        (self.restriction == Restriction::OfRule || protection.is_none())
            && self
                .matches
                .iter()
                .any(|it| it.method.is_empty() || given.method.is_empty() || has_method(given, it))
            && !self.matches.iter().any(|it| is_inside(given, it))
    }
}

impl Origin {
    /// Returns its memory, with its share of the protection, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let RuleMatch { headers, method, path, query } = &self.given;
        let headers = headers.iter().map(|it| size_of_val(it) + it.name.len() + it.value.len());
        let query = query.iter().map(|it| size_of_val(it) + it.name.len() + it.value.len());
        let own = size_of::<Self>()
            + method.len()
            + path.value.len()
            + headers.chain(query).sum::<usize>();
        let shared = self.protection.as_ref();
        own + shared.map_or(0, |it| own + meter::size(&it.demand) / it.matches.len())
    }
}

/// Returns the conditions of an access rule for the requests of a match, in any spelling. An
/// expression that Envoy would reject counts as met, because it would close the other rule too.
fn requests(given: &RuleMatch) -> Vec<Json> {
    let is_valid = |pattern: &str| re2::check(pattern).is_ok();
    let mut given = given.clone();
    if given.path.comparison == PathComparison::Regex && !is_valid(&given.path.value) {
        let value = re2::literal_start(&given.path.value).to_owned();
        given.path =
            PathCondition { comparison: PathComparison::Prefix, value, whole_segments: false };
    }
    let headers = given
        .headers
        .iter()
        .filter(|it| it.comparison != HeaderComparison::Regex || is_valid(&it.value));
    let query = given
        .query
        .iter()
        .filter(|it| it.comparison != QueryComparison::Regex || is_valid(&it.value));
    (given.headers, given.query) =
        (Vec::from_iter(headers.cloned()).into(), Vec::from_iter(query.cloned()).into());
    let of_condition = |http| {
        let wide = in_any_spelling(&http);
        let matcher = routes::matcher(&wide);
        let headers = list(&matcher, "headers").iter().map(|it| json!({"header": meter::copy(it)}));
        all_of([PathRule::of(&wide).permission()].into_iter().chain(headers).collect())
    };
    conditions(&given, "").into_iter().map(|it| of_condition(it.http)).collect()
}

/// The protections of a host's rules with their positions, by the text with which their paths start.
pub(super) struct Protections<'r>(BTreeMap<&'r str, Vec<(usize, &'r Protection)>>);

impl<'r> Protections<'r> {
    /// Returns `None` if all rules are open.
    pub(super) fn new(rules: &'r [Rule]) -> Option<Self> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for (position, rule) in rules.iter().enumerate() {
            if let Some(Origin { given, protection: Some(protection) }) = rule.origin.as_deref() {
                all.entry(start(&given.path)).or_default().push((position, &**protection));
            }
        }
        (!all.is_empty()).then_some(Self(all))
    }

    /// Returns the protections whose paths can overlap with those of a match.
    fn near(&self, given: &'r RuleMatch) -> impl Iterator<Item = (usize, &'r Protection)> {
        let own = start(&given.path);
        meter::compare(own.len());
        let shorter = (0..=own.len()).filter_map(move |end| self.0.get(own.get(..end)?));
        let is_exact = given.path.comparison == PathComparison::Exact && !own.is_empty();
        let longer = self.0.range::<&str, _>((Excluded(own), Unbounded));
        let longer = longer.take_while(move |(it, _)| !is_exact && it.starts_with(own));
        shorter
            .chain(longer.map(|(_, it)| it))
            .inspect(|it| meter::compare(it.len()))
            .flatten()
            .copied()
    }
}

/// Returns for each rule of a host the demands of the rules from which it takes requests: the later
/// rules of the host, and for an open rule also the rules with tokens of `wider` host names.
pub(super) fn demands<'r>(
    rules: &'r [Rule],
    own: Option<&Protections<'r>>,
    wider: &[&Protections<'r>],
) -> Vec<Vec<Json>> {
    let of_rule = |(position, rule): (usize, &'r Rule)| {
        let Some(origin) = rule.origin.as_deref() else { return Vec::new() };
        let later =
            own.into_iter().flat_map(|it| it.near(&origin.given)).filter(|(at, _)| *at > position);
        let wider = wider.iter().filter(|_| origin.protection.is_none());
        let wider = wider.flat_map(|it| it.near(&origin.given)).filter(|(_, it)| it.has_tokens);
        let mut seen = BTreeSet::from_iter(origin.protection.as_ref().map(Rc::as_ptr));
        let all =
            later.chain(wider).map(|(_, it)| it).filter(|it| seen.insert(std::ptr::from_ref(*it)));
        all.filter(|it| it.covers(origin)).map(|it| meter::copy(&it.demand)).collect()
    };
    rules.iter().enumerate().map(of_rule).collect()
}

/// Returns a text with which all matching paths start.
fn start(path: &PathCondition) -> &str {
    match path.comparison {
        PathComparison::Prefix if path.whole_segments => path.value.trim_end_matches('/'),
        PathComparison::Exact | PathComparison::Prefix => &path.value,
        PathComparison::Regex => re2::literal_start(&path.value),
        PathComparison::Unset => "",
    }
}

fn has_method(one: &RuleMatch, other: &RuleMatch) -> bool {
    one.method.eq_ignore_ascii_case(&other.method)
}

/// Returns whether `wide` is known to match all requests of `narrow`.
fn is_inside(narrow: &RuleMatch, wide: &RuleMatch) -> bool {
    let implies_header = |own: &HeaderCondition, it: &HeaderCondition| {
        let is_same = (own.comparison, &own.value) == (it.comparison, &it.value);
        own.name.eq_ignore_ascii_case(&it.name)
            && own.invert == it.invert
            && (is_same || !it.invert && it.comparison == HeaderComparison::Present)
    };
    let implies_parameter = |own: &QueryCondition, it: &QueryCondition| {
        own == it || own.name == it.name && it.comparison == QueryComparison::Present
    };
    meter::compare(
        narrow.headers.len() * wide.headers.len() + narrow.query.len() * wide.query.len(),
    );
    (wide.method.is_empty() || has_method(narrow, wide))
        && wide.headers.iter().all(|it| narrow.headers.iter().any(|own| implies_header(own, it)))
        && wide.query.iter().all(|it| narrow.query.iter().any(|own| implies_parameter(own, it)))
        && is_inside_path(&narrow.path, &wide.path)
}

fn is_inside_path(narrow: &PathCondition, wide: &PathCondition) -> bool {
    let own = start(narrow);
    let has_prefix = |prefix: &str| prefix == "/" || own.starts_with(prefix);
    let is_exact = narrow.comparison == PathComparison::Exact && !own.is_empty();
    match wide.comparison {
        _ if wide.value.is_empty() || narrow == wide => true,
        PathComparison::Unset => true,
        PathComparison::Exact => false,
        PathComparison::Prefix if wide.whole_segments => {
            let ends = |rest: &str| {
                rest.starts_with('/') || rest.is_empty() && (is_exact || narrow.whole_segments)
            };
            start(wide).is_empty() || own.strip_prefix(start(wide)).is_some_and(ends)
        }
        PathComparison::Prefix => has_prefix(&wide.value),
        PathComparison::Regex => match plain_prefix(&wide.value) {
            Some(prefix) => has_prefix(prefix),
            None if narrow.comparison == PathComparison::Regex => {
                continues(&narrow.value, &wide.value)
            }
            None => is_exact && matches_whole(&wide.value, own),
        },
    }
}

/// Returns whether an expression replaces the final `.*` of another, as `/v[12]/public/.*` does in
/// `/v[12]/.*`.
fn continues(narrow: &str, wide: &str) -> bool {
    let stem = wide.trim_end_matches('$').strip_suffix(".*").filter(|it| !it.ends_with('\\'));
    let rest = stem.and_then(|it| narrow.strip_prefix(it));
    rest.is_some_and(|it| !it.starts_with(['*', '?', '{']) && !it.contains('|'))
}

fn matches_whole(pattern: &str, path: &str) -> bool {
    meter::compare(usize::try_from(re2::memory(pattern)).unwrap_or(usize::MAX));
    filter::pattern::compile(&format!("^(?:{pattern})$")).is_ok_and(|it| it.is_match(path))
}

#[cfg(test)]
mod tests {
    use model::protection::decode;

    use super::*;

    #[test]
    fn only_a_rule_inside_a_protected_one_is_an_exception() {
        let path = |kind: &str, value: &str| json!({"Path": {"Match": kind, "Value": value}});
        let segments = json!({"Path": {"Match": "prefix", "Value": "/api", "WholeSegments": true}});
        let header = |kind: &str, name: &str| json!({"Headers": [{"Match": kind, "Name": name, "Value": "1"}]});
        let post = json!({"Method": "POST"});
        for (wide, narrow, expected) in [
            (path("prefix", "/api"), path("exact", "/api/login"), true),
            (path("prefix", "/api"), path("regex", "/api/(a|b)/public"), true),
            (path("prefix", "/api"), path("regex", "/api/public|/other"), false),
            (path("prefix", "/api"), path("regex", "/[a-z]+/public"), false),
            (path("prefix", "/"), path("regex", ".*/public"), true),
            (path("regex", "/api/.*"), path("prefix", "/api/public"), true),
            (path("regex", ".*/admin/.*"), path("exact", "/a/admin/help"), true),
            (path("regex", ".*/admin/.*"), path("exact", "/a/admins"), false),
            (path("regex", "/v(1|2)/.*"), path("regex", "/v(1|2)/public/.*"), true),
            (path("regex", "/v[12]/.*"), path("regex", "/v[12]/public|/other"), false),
            (segments.clone(), path("prefix", "/api/public"), true),
            (segments, path("prefix", "/api"), false),
            (post.clone(), path("prefix", "/shop"), false),
            (post, json!({"Method": "post", "Path": {"Match": "exact", "Value": "/a"}}), true),
            (header("present", "X-A"), header("exact", "x-a"), true),
            (header("exact", "x-a"), header("present", "x-a"), false),
            (json!({"Query": [{"Match": "present", "Name": "a"}]}), path("exact", "/a"), false),
        ] {
            let found = is_inside(&decode(&narrow).unwrap(), &decode(&wide).unwrap());
            assert_eq!(found, expected, "{narrow} in {wide}");
        }
    }
}
