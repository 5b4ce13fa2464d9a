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
        let translated = with_ascii_classes(pattern);
        CompileCost::default().add(&translated)?;
        let mut builder = RegexBuilder::new(&translated);
        let built = builder.size_limit(REGEX_BYTES_MAX).dfa_size_limit(REGEX_CACHE_BYTES_MAX).build();
        built.map_err(|_| refusal(pattern))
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
        let translated = with_ascii_classes(pattern);
        self.cost.add(&translated)?;
        let syntax = regex_syntax::parse(&translated).map_err(|_| refusal(pattern))?;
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

/// Returns an expression whose classes `\d`, `\s` and `\w` contain only ASCII, as in Go. Those of Unicode are so large
/// that a few dozen of them exceed the limits.
fn with_ascii_classes(pattern: &str) -> String {
    let (mut translated, mut characters) = (String::with_capacity(pattern.len()), pattern.chars());
    while let Some(character) = characters.next() {
        let Some(escaped) = (character == '\\').then(|| characters.next()).flatten() else {
            translated.push(character);
            continue;
        };
        let class = match escaped.to_ascii_lowercase() {
            'd' => "0-9",
            's' => r"\t\n\f\r\x20",
            'w' => "0-9A-Z_a-z",
            _ => {
                translated.extend([character, escaped]);
                continue;
            }
        };
        translated.extend([if escaped.is_ascii_uppercase() { "[^" } else { "[" }, class, "]"]);
    }
    translated
}

/// Returns why an expression cannot be compiled, in the spelling of its author.
fn refusal(pattern: &str) -> String {
    match regex_syntax::ast::parse::Parser::new().parse(pattern) {
        Err(error) => reason(pattern, &Error::Parse(error)),
        Ok(_) => regex_syntax::parse(&with_ascii_classes(pattern))
            .map_or_else(|error| error.to_string(), |_| too_large(pattern)),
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
    fn predefined_classes_are_those_of_go() {
        for (pattern, matching, other) in [
            (r"^[\w-]{1,63}$", "web-1", "wéb"),
            (r"^\w{8}-\w{4}-\w{4}-\w{4}-\w{12}$", "11111111-0000-4000-8000-00000000000a", "1"),
            (r"^[\w-.]+$", "a-b.c", "a/b"),
            (r"^\d\s\D\W[^\S]$", "1 é. ", "١ é. "),
            (r"^\\w$", r"\w", r"\a"),
        ] {
            let regex = Compiler::default().compile(pattern).expect(pattern).regex;
            assert!(regex.is_match(matching) && !regex.is_match(other), "{pattern}");
        }
    }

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
