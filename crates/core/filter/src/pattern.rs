//! User-supplied regular expressions, with the syntax and the error messages of Go.

use regex_automata::nfa::thompson::WhichCaptures;
use regex_automata::{Input, meta};
use regex_syntax::Error;
use regex_syntax::ast::ErrorKind;

use crate::alphabet::Alphabet;
use crate::cost::{CompileCost, positions};
use crate::go_syntax::translate;
use crate::limits::{
    REGEX_BYTE_WORK, REGEX_BYTES_MAX, REGEX_CACHE_BYTES_MAX, REGEX_GROUP_BYTES_MAX,
};

/// Reason why a regular expression cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidPattern(pub(crate) String);

/// Compiles an expression, without its groups.
///
/// # Errors
/// Returns a message in Go's format, such as `error parsing regexp: missing closing ]: ...`.
pub fn compile(pattern: &str) -> Result<Pattern, InvalidPattern> {
    compile_alone(pattern, WhichCaptures::Implicit)
}

/// Compiles an expression for [`Pattern::groups`].
///
/// # Errors
/// See [`compile`]. An expression with many groups must be smaller.
pub fn compile_with_groups(pattern: &str) -> Result<Pattern, InvalidPattern> {
    compile_alone(pattern, WhichCaptures::All)
}

fn compile_alone(pattern: &str, captures: WhichCaptures) -> Result<Pattern, InvalidPattern> {
    Compiler::default()
        .build(pattern, captures)
        .map_err(|reason| InvalidPattern(format!("error parsing regexp: {reason}")))
}

/// Compiled regular expression.
#[derive(Debug)]
pub struct Pattern {
    regex: meta::Regex,
    alphabet: Option<Alphabet>,
    /// Steps for each byte of a text, in the worst case.
    positions: u64,
}

impl Pattern {
    /// Returns the steps for searching a text, in the worst case. A step takes about 10 ns at most.
    #[must_use]
    pub fn steps(&self, text: &str) -> u64 {
        self.positions.saturating_mul(text.len() as u64 + 1)
    }

    /// Returns whether a part of the text matches.
    #[must_use]
    pub fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(self.spell(text).as_deref().unwrap_or(text))
    }

    /// Returns the first match, followed by its groups; empty if there is no match.
    #[must_use]
    pub fn groups<'t>(&self, text: &'t str) -> Vec<Option<&'t str>> {
        let spelled = self.spell(text);
        let searched = spelled.as_deref().unwrap_or(text);
        let mut captures = self.regex.create_captures();
        // The memory for the groups is not kept, because it can exceed the memory for the
        // expression.
        let mut cache = self.regex.create_cache();
        self.regex.search_captures_with(&mut cache, &Input::new(searched), &mut captures);
        // Both texts have the same number of characters, but not of bytes.
        let original = |offset: usize| {
            let mut starts = searched.char_indices().zip(text.char_indices());
            starts.find(|((at, _), _)| *at >= offset).map_or(text.len(), |(_, (at, _))| at)
        };
        captures
            .iter()
            .map(|span| span.and_then(|span| text.get(original(span.start)..original(span.end))))
            .collect()
    }

    fn spell(&self, text: &str) -> Option<String> {
        self.alphabet.as_ref().filter(|_| !text.is_ascii()).map(|alphabet| alphabet.spell(text))
    }
}

/// Compiler for the regular expressions of one filter, which share the limits.
#[derive(Default)]
pub(crate) struct Compiler {
    pub(crate) count: usize,
    cost: CompileCost,
    bytes: usize,
}

impl Compiler {
    /// Compiles the next expression, without its groups.
    ///
    /// # Errors
    /// Returns the cause in Go's format.
    pub(crate) fn compile(&mut self, pattern: &str) -> Result<Pattern, String> {
        self.build(pattern, WhichCaptures::Implicit)
    }

    /// Returns the work for the expressions so far, in visited characters.
    pub(crate) fn work(&self) -> u64 {
        self.cost.class_work + REGEX_BYTE_WORK * self.bytes as u64
    }

    fn build(&mut self, pattern: &str, captures: WhichCaptures) -> Result<Pattern, String> {
        self.count += 1;
        let translated = translate(pattern);
        self.cost.add(&translated)?;
        let syntax = regex_syntax::parse(&translated)
            .map_err(|error| refusal(pattern, &translated, &error))?;
        let positions = positions(&syntax);
        let alphabet = Alphabet::of(&syntax);
        let syntax = alphabet.as_ref().map(|alphabet| alphabet.reduce(&syntax)).unwrap_or(syntax);
        let config = meta::Config::new()
            .nfa_size_limit(Some(REGEX_BYTES_MAX.saturating_sub(self.bytes)))
            .hybrid_cache_capacity(REGEX_CACHE_BYTES_MAX)
            .which_captures(captures)
            .onepass(false)
            .backtrack(false);
        let regex = meta::Builder::new()
            .configure(config)
            .build_from_hir(&syntax)
            .map_err(|_| too_large(pattern))?;
        let groups = regex.group_info().all_group_len();
        if regex.memory_usage().saturating_mul(groups) > REGEX_GROUP_BYTES_MAX {
            return Err(format!("{}; use fewer groups", too_large(pattern)));
        }
        self.bytes += regex.memory_usage();
        Ok(Pattern { regex, alphabet, positions })
    }
}

/// Returns why an expression is invalid, in the spelling of its author if that has the same fault.
pub(crate) fn refusal(pattern: &str, translated: &str, error: &Error) -> String {
    match (regex_syntax::ast::parse::Parser::new().parse(pattern), error) {
        (Err(own), Error::Parse(found)) if own.kind() == found.kind() => {
            reason(pattern, &Error::Parse(own))
        }
        _ => reason(translated, error),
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
        ErrorKind::RepetitionMissing => {
            format!("missing argument to repetition operator: `{}`", operator(rest))
        }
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
            let regex = Compiler::default().compile(pattern).expect(pattern);
            assert!(regex.is_match(matching) && !regex.is_match(other), "{pattern}");
        }
    }

    #[test]
    fn the_syntax_is_that_of_go() {
        for (pattern, matching, other) in [
            (r"^\Qa.b\E+$", "a.bb", "axb"),
            (r"\Q(a", "(a", "a"),
            ("^{a}$", "{a}", "a"),
            ("^a{,3}b{01}c{1", "a{,3}b{01}c{1", "abc"),
            ("^a{2}b{1,}c{0,1}$", "aab", "ab"),
            (r"^[[][]a][^]]$", "[]x", "[]]"),
            (r"^[a&&b~~]+$", "a&b~", "c"),
            (r"^[\d-z][+--][a-][\x41-\x43-e]$", "-,--", "a,--"),
            (r"^[[:alpha:]-][[:^digit:]]$", "-a", "a1"),
            (r"^\<a\>\_$", "<a>_", "a"),
            (r"^\101\0[\60-\71]\x{42}$", "A\x005B", "A05B"),
            (r"^\p{^Greek}\P{^Greek}\PL$", "aβ1", "ββ1"),
            (r"a\b", "aé", "ab"),
            (r"a\b{start}", "a{start}", "a"),
            (r"^(?P<1a>x)(?P<n>y)(?<n>z)(?)$", "xyz", "xy"),
            (r"^(?ii)a(?i-i:b)(?:c)$", "AbC", "ABC"),
            (r"^\pL{1,30}$", "Größe", "Größe1"),
            (r"^[\pL\pN]{1,255}$", "語٣", "語。"),
            (r"(?i)^é\pL{1,63}$", "Éa", "Èa"),
        ] {
            let regex = compile(pattern).expect(pattern);
            assert!(regex.is_match(matching) && !regex.is_match(other), "{pattern}");
        }
    }

    #[test]
    fn groups_are_parts_of_the_original_text() {
        let regex = compile_with_groups(r"(\pL{1,100})-(x)?(\pN+)").unwrap();
        assert_eq!(regex.groups("€語é-٣1!"), [Some("語é-٣1"), Some("語é"), None, Some("٣1")]);
        assert!(regex.groups("-").is_empty());
    }

    #[test]
    fn groups_cannot_multiply_the_size_of_an_expression() {
        let pattern = format!("{}|(?:b{{1000}}){{5}}", "()".repeat(1000));
        assert!(compile_with_groups(&pattern).unwrap_err().0.contains("use fewer groups"));
        assert_eq!(compile(&pattern).unwrap().groups("b"), [Some("")]);
        assert!(compile_with_groups(r"^(.{1,63})\.(.{1,63})\.(\w+)$").is_ok());
    }

    proptest::proptest! {
        #[test]
        fn a_smaller_alphabet_matches_the_same_texts(
            pattern in r"(\(\?i\))?((\\p\{Greek\}|\\P\{Nd\}|\[\^β\]|\[α-γ\]|[aβé語.])[?+]?){1,3}",
            texts in proptest::collection::vec("[aAα-εΒéÉ語٣1\u{7f}\u{80}\u{d7ff}\u{e000}\u{10ffff}]{0,3}", 20),
        ) {
            let pattern = format!("^(?:{pattern})$");
            let ours = compile(&pattern).unwrap();
            let plain = meta::Regex::new(&pattern).unwrap();
            for text in texts {
                proptest::prop_assert_eq!(ours.is_match(&text), plain.is_match(&text), "{}", text);
            }
        }

        #[test]
        fn any_expression_is_compiled_or_refused(pattern in r"[\[\](){}\\?:^<>PQEpxi01,é-]{0,12}") {
            let _outcome = compile(&pattern);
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
            assert_eq!(compile(pattern).unwrap_err().0, format!("error parsing regexp: {wanted}"));
        }
        assert!(compile("^a.*$").is_ok());
        assert!(compile("(((a{1000}){1000}){1000})").is_err());
    }
}
