//! User-supplied regular expressions with error messages in Go's format.

use regex::{Regex, RegexBuilder};
use regex_automata::meta;
use regex_automata::nfa::thompson::WhichCaptures;
use regex_syntax::Error;
use regex_syntax::ast::ErrorKind;

use crate::cost::{CompileCost, positions};
use crate::limits::{REGEX_BYTES_MAX, REGEX_CACHE_BYTES_MAX};

/// Compiles an expression.
///
/// # Errors
/// Returns a message in Go's format, such as `error parsing regexp: missing closing ]: ...`.
pub fn compile(pattern: &str) -> Result<Regex, String> {
    let build = || {
        CompileCost::default().add(pattern)?;
        let mut builder = RegexBuilder::new(pattern);
        let built = builder.size_limit(REGEX_BYTES_MAX).dfa_size_limit(REGEX_CACHE_BYTES_MAX).build();
        built.map_err(|_| {
            regex_syntax::parse(pattern).map_or_else(|error| reason(pattern, &error), |_| too_large(pattern))
        })
    };
    build().map_err(|reason| format!("error parsing regexp: {reason}"))
}

/// Regular expression of a filter.
#[derive(Debug)]
pub(crate) struct Matcher {
    pub(crate) regex: meta::Regex,
    /// Steps for each byte of a text, in the worst case.
    pub(crate) positions: u64,
}

/// Compiler for the regular expressions of one filter, which share the limits.
#[derive(Default)]
pub(crate) struct Compiler {
    pub(crate) count: usize,
    cost: CompileCost,
    bytes: usize,
}

impl Compiler {
    /// Compiles the next expression.
    ///
    /// # Errors
    /// Returns the cause in Go's format.
    pub(crate) fn compile(&mut self, pattern: &str) -> Result<Matcher, String> {
        self.count += 1;
        self.cost.add(pattern)?;
        let syntax = regex_syntax::parse(pattern).map_err(|error| reason(pattern, &error))?;
        let config = meta::Config::new()
            .nfa_size_limit(Some(REGEX_BYTES_MAX.saturating_sub(self.bytes)))
            .hybrid_cache_capacity(REGEX_CACHE_BYTES_MAX)
            .which_captures(WhichCaptures::Implicit)
            .onepass(false)
            .backtrack(false);
        let regex = meta::Builder::new().configure(config).build_from_hir(&syntax).map_err(|_| too_large(pattern))?;
        self.bytes += regex.memory_usage();
        Ok(Matcher { regex, positions: positions(&syntax) })
    }
}

fn too_large(pattern: &str) -> String {
    format!("expression is too large: `{pattern}`")
}

/// Returns the cause of an error in Go's format.
fn reason(pattern: &str, error: &Error) -> String {
    let Error::Parse(parse) = error else { return error.to_string() };
    let span = parse.span();
    let part = pattern.get(span.start.offset..span.end.offset).unwrap_or(pattern);
    let rest = pattern.get(span.start.offset..).unwrap_or(pattern);
    match parse.kind() {
        ErrorKind::ClassUnclosed => format!("missing closing ]: `{rest}`"),
        ErrorKind::ClassRangeInvalid => format!("invalid character class range: `{part}`"),
        ErrorKind::GroupUnclosed => format!("missing closing ): `{pattern}`"),
        ErrorKind::GroupUnopened => format!("unexpected ): `{pattern}`"),
        ErrorKind::RepetitionMissing => format!("missing argument to repetition operator: `{}`", operator(rest)),
        ErrorKind::RepetitionCountInvalid => format!("invalid repeat count: `{part}`"),
        ErrorKind::EscapeUnrecognized => format!("invalid escape sequence: `{part}`"),
        ErrorKind::EscapeUnexpectedEof => "trailing backslash at end of expression: ``".to_owned(),
        kind => format!("{kind}: `{part}`"),
    }
}

fn operator(rest: &str) -> &str {
    let end = rest.char_indices().nth(1).map_or(rest.len(), |(at, _)| at);
    &rest[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_match_those_of_go() {
        for (pattern, wanted) in [
            ("[", "missing closing ]: `[`"),
            ("a[b", "missing closing ]: `[b`"),
            ("(", "missing closing ): `(`"),
            (")", "unexpected ): `)`"),
            ("*", "missing argument to repetition operator: `*`"),
            ("a{2,1}", "invalid repeat count: `{2,1}`"),
            ("\\", "trailing backslash at end of expression: ``"),
        ] {
            assert_eq!(compile(pattern).unwrap_err(), format!("error parsing regexp: {wanted}"));
        }
        assert!(compile("^a.*$").is_ok());
        assert!(compile("(((a{1000}){1000}){1000})").is_err());
    }
}
