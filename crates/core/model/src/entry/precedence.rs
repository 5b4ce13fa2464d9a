//! Order of the rules of an API gateway. It depends only on the conditions that the user wrote, and
//! never on the routes of Envoy that rewrites, weights and routers turn them into.

use std::cmp::Reverse;

use super::{HttpRule, JwtRequirement, PathComparison, PathCondition, RuleMatch};

/// Ends of regular expressions that stand for the rest of a path.
const ANY_REST: [&str; 8] = [".*", ".+", ".*?", ".+?", "(.*)", "(.+)", "(/.*)?", "(/|$)(.*)"];

/// Position of a rule among the rules of a host. The lowest comes first, and earlier fields decide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    is_inexact: bool,
    path_length: Reverse<usize>,
    has_any_method: bool,
    headers: Reverse<usize>,
    parameters: Reverse<usize>,
    restriction: Restriction,
    /// True for a regular expression that is more than a prefix.
    is_expression: bool,
}

/// Restriction of the requests of a rule. Among equally specific rules, the stricter one wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Restriction {
    /// The rule requires a token or an external check.
    OfRule,
    /// Only its listener requires a token.
    OfListener,
    /// The route refuses the other spellings of a restricted request.
    OtherSpellings,
    /// The rule requires nothing.
    Open,
}

impl Rank {
    /// Rank before all others.
    pub const FIRST: Self = Self {
        is_inexact: false,
        path_length: Reverse(usize::MAX),
        has_any_method: false,
        headers: Reverse(0),
        parameters: Reverse(0),
        restriction: Restriction::OfRule,
        is_expression: false,
    };

    /// Returns the rank of one match of a rule.
    #[must_use]
    pub fn new(condition: &RuleMatch, restriction: Restriction) -> Self {
        let RuleMatch { headers, method, path, query } = condition;
        Self {
            is_inexact: path.comparison != PathComparison::Exact || path.value.is_empty(),
            path_length: Reverse(path_length(path)),
            has_any_method: method.is_empty(),
            headers: Reverse(headers.len()),
            parameters: Reverse(query.len()),
            restriction,
            is_expression: path.comparison == PathComparison::Regex
                && plain_prefix(&path.value).is_none(),
        }
    }
}

/// Sorts the rules of a host.
///
/// The length of an expression such as `.*/admin` does not say how specific it is, so no prefix may
/// hide its protection. It comes before all prefixes, together with the expressions that outrank
/// it.
pub fn sort<T>(rules: &mut [T], rank: impl Fn(&T) -> Rank) {
    let is_protected = |it: &Rank| it.is_expression && it.restriction == Restriction::OfRule;
    let shortest = rules.iter().map(&rank).filter(is_protected).map(|it| it.path_length).max();
    rules.sort_by_key(|rule| {
        let rank = rank(rule);
        let precedes_prefixes = rank.is_expression && Some(rank.path_length) <= shortest;
        (rank.is_inexact, !precedes_prefixes, rank)
    });
}

/// Returns the length by which Consul compares paths. No path counts as `/`, and an expression
/// such as `/api/.*` as the prefix that it is.
fn path_length(PathCondition { comparison, value, whole_segments }: &PathCondition) -> usize {
    let path = match comparison {
        PathComparison::Unset => "",
        PathComparison::Prefix if *whole_segments => value.trim_end_matches('/'),
        PathComparison::Exact | PathComparison::Prefix => value.as_str(),
        PathComparison::Regex => plain_prefix(value).unwrap_or(value),
    };
    path.len().max(1)
}

/// Returns the prefix that an expression such as `/api/.*` stands for.
#[must_use]
pub fn plain_prefix(pattern: &str) -> Option<&str> {
    let pattern = pattern.trim_start_matches('^').trim_end_matches('$');
    let end = pattern.find(|it: char| !it.is_ascii_alphanumeric() && !"/-_".contains(it))?;
    let (prefix, rest) = pattern.split_at(end);
    ANY_REST.contains(&rest).then_some(prefix)
}

impl HttpRule {
    /// Returns whether it or one of its services requires a token.
    #[must_use]
    pub fn needs_token(&self) -> bool {
        self.request_filters().any(|it| JwtRequirement::given(it.jwt.as_ref()).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_prefix_does_not_hide_a_protected_expression() {
        let expected = [
            (PathComparison::Exact, "/", Restriction::Open),
            (PathComparison::Regex, ".*/admin/help", Restriction::Open),
            (PathComparison::Regex, ".*/admin.*", Restriction::OfRule),
            (PathComparison::Prefix, "/api/v1/customers", Restriction::Open),
            (PathComparison::Regex, "/[a-z]*", Restriction::Open),
        ]
        .map(|(comparison, value, restriction)| {
            let path = PathCondition { comparison, value: value.into(), whole_segments: false };
            Rank::new(&RuleMatch { path, ..RuleMatch::default() }, restriction)
        });
        let mut ranks = expected;
        ranks.reverse();
        sort(&mut ranks, |rank| *rank);
        assert_eq!(ranks, expected);
    }
}
