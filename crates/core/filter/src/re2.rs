//! Regular expressions that Concord does not run itself, but passes on to Envoy, which uses RE2.

use std::collections::BTreeSet;

use regex_syntax::ast::{self, Ast, ClassSetItem, RepetitionKind, RepetitionRange};
use regex_syntax::hir::{Class, Hir, HirKind};

use crate::cost::CompileCost;
use crate::go_syntax::translate;
use crate::limits::{
    RE2_BASIC_BYTES, RE2_INSTRUCTIONS_MAX, RE2_NAMED_CLASS_RANGES, RE2_POSITION_BYTES,
    RE2_REPETITIONS_MAX, RE2_SPELLED_CLASS_MAX, RE2_TABLE_BYTES_MAX,
};
use crate::pattern::{InvalidPattern, refusal};

fn parse(pattern: &str) -> Result<Hir, String> {
    let translated = translate(pattern);
    CompileCost::default().add(&translated)?;
    regex_syntax::parse(&translated).map_err(|error| refusal(pattern, &translated, &error))
}

/// Returns an upper bound of the work for the other functions of this module, in visited
/// characters.
#[must_use]
pub fn work(pattern: &str) -> u64 {
    let mut cost = CompileCost::default();
    // An expression that exceeds a limit is refused before any work.
    cost.add(&translate(pattern)).map_or(0, |()| cost.class_work)
}

/// Checks that RE2 can compile an expression.
///
/// # Errors
/// Returns the cause in Go's format.
pub fn check(pattern: &str) -> Result<(), InvalidPattern> {
    if let Some(part) = foreign_syntax(pattern) {
        return Err(InvalidPattern(format!("invalid or unsupported syntax: `{part}`")));
    }
    let cause = match instructions(&parse(pattern).map_err(InvalidPattern)?, 1) {
        None => format!("repetitions must multiply to at most {RE2_REPETITIONS_MAX}"),
        Some(count) if count > RE2_INSTRUCTIONS_MAX => "expression is too large".to_owned(),
        Some(_) => return Ok(()),
    };
    Err(InvalidPattern(cause))
}

/// Returns a part that the parser accepts and RE2 does not: some escapes, flags and classes, and a
/// repetition of a repetition.
fn foreign_syntax(pattern: &str) -> Option<&str> {
    let mut rest = pattern;
    let mut is_in_class = false;
    let mut is_repeated = false;
    while let Some(next) = rest.chars().next() {
        let through = |end: &str| rest.find(end).map_or(rest.len(), |at| at + end.len());
        let count = rest
            .strip_prefix('{')
            .map(|it| it.trim_start_matches(|c| matches!(c, '0'..='9' | ',')));
        let is_count = count.is_some_and(|it| {
            it.starts_with('}') && !rest.starts_with("{,") && !rest.starts_with("{}")
        });
        let repeats = !is_in_class && (is_count || matches!(next, '*' | '+' | '?'));
        let (length, is_foreign) = match (next, rest[next.len_utf8()..].chars().next()) {
            ('\\', Some('Q')) => (through(r"\E"), false),
            ('\\', Some('p' | 'P')) if rest[2..].starts_with('{') => {
                let name = rest[3..through("}")].trim_start_matches('^').trim_end_matches('}');
                (through("}"), !is_class_name(name))
            }
            ('\\', Some('p' | 'P')) => (2, !rest[2..].starts_with(char::is_uppercase)),
            ('\\', Some('x')) if rest[2..].starts_with('{') => {
                // Envoy matches bytes, not characters.
                let code = rest[3..through("}")].trim_end_matches('}');
                (through("}"), u8::from_str_radix(code, 16).is_err())
            }
            ('\\', Some('4'..='7')) => {
                let digits = rest[1..].bytes().take(3).take_while(|it| matches!(it, b'0'..=b'7'));
                let digits = digits.count();
                (1 + digits, digits == 3)
            }
            ('\\', Some(escaped)) => (1 + escaped.len_utf8(), matches!(escaped, 'u' | 'U')),
            ('[', Some(':')) if is_in_class && rest[2..].contains(":]") => {
                let name = rest[2..].split(":]").next().unwrap_or_default();
                let class = ast::ClassAsciiKind::from_name(name.strip_prefix('^').unwrap_or(name));
                (name.len() + 4, class.is_none())
            }
            ('[', _) if !is_in_class => {
                is_in_class = true;
                let start = ["[^]", "[]", "["].into_iter().find(|start| rest.starts_with(start));
                (start.map_or(1, str::len), false)
            }
            (']', _) => {
                is_in_class = false;
                (1, false)
            }
            ('(', Some('?')) if !is_in_class => {
                let flags = rest[2..].split([':', ')', 'P', '<']).next().unwrap_or_default();
                (2 + flags.len(), !flags.chars().all(|flag| "imsU-".contains(flag)))
            }
            _ if repeats => {
                let length = if is_count { through("}") } else { 1 };
                (length + usize::from(rest[length..].starts_with('?')), is_repeated)
            }
            _ => (next.len_utf8(), false),
        };
        if is_foreign {
            return Some(&rest[..length]);
        }
        (rest, is_repeated) = (&rest[length..], repeats);
    }
    None
}

/// Returns whether a name denotes a general category or a common script.
fn is_class_name(name: &str) -> bool {
    const CATEGORIES: &str = "C Cc Cf Co L Ll Lm Lo Lt Lu M Mc Me Mn N Nd Nl No P Pc Pd Pe Pf Pi Po \
                              Ps S Sc Sk Sm So Z Zl Zp Zs Any Arabic Armenian Bengali Cyrillic \
                              Devanagari Georgian Greek Han Hangul Hebrew Hiragana Katakana Latin \
                              Tamil Thai";
    CATEGORIES.split(' ').any(|known| known == name)
}

/// Returns an upper bound of the instructions for a part that is repeated `times`, or `None` if it
/// is repeated too often.
fn instructions(syntax: &Hir, times: u64) -> Option<u64> {
    match syntax.kind() {
        HirKind::Empty | HirKind::Look(_) => Some(times),
        HirKind::Literal(literal) => Some(literal.0.len() as u64 * times),
        // A range of characters needs a few ranges of bytes.
        HirKind::Class(Class::Unicode(class)) => Some(8 * class.ranges().len() as u64 * times),
        HirKind::Class(Class::Bytes(class)) => Some(2 * class.ranges().len() as u64 * times),
        HirKind::Repetition(repetition) => {
            let times = times * u64::from(repetition.max.unwrap_or(repetition.min).max(1));
            (times <= RE2_REPETITIONS_MAX).then(|| instructions(&repetition.sub, times))?
        }
        kind => kind.subs().iter().map(|part| Some(instructions(part, times)? + times)).sum(),
    }
}

/// Returns the text with which all matches of an expression for paths start, even if it is invalid.
#[must_use]
pub fn literal_start(pattern: &str) -> &str {
    let pattern = pattern.strip_prefix('^').unwrap_or(pattern);
    let rest = pattern.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "/-_".contains(c));
    if has_outer_alternative(rest) {
        return "";
    }
    // A repetition can remove the last character.
    let optional = usize::from(rest.starts_with(['*', '?', '{']));
    &pattern[..(pattern.len() - rest.len()).saturating_sub(optional)]
}

/// Returns whether a `|` may stand outside of all groups, so that a match can start with anything.
fn has_outer_alternative(pattern: &str) -> bool {
    let mut depth = 0;
    let mut is_plain = true;
    for character in pattern.chars() {
        match character {
            // After these, a parenthesis can be a literal.
            '[' | '\\' => is_plain = false,
            '(' if is_plain => depth += 1,
            ')' => depth -= 1,
            '|' if depth <= 0 => return true,
            _ => {}
        }
    }
    false
}

/// Returns the directories of the [`literal_start`].
#[must_use]
pub fn directory(pattern: &str) -> &str {
    literal_start(pattern).rsplit_once('/').map_or("", |(start, _)| start)
}

/// Returns an estimate of the memory that Envoy needs for an expression, in bytes. It takes linear
/// time.
#[must_use]
pub fn memory(pattern: &str) -> u64 {
    // Only RE2 has `\C` for any byte.
    let translated = translate(pattern).replace(r"\C", r"\d");
    let mut bounds = BTreeSet::new();
    let positions = match ast::parse::Parser::new().parse(&translated) {
        Ok(syntax) => positions(&syntax, &mut bounds),
        Err(_) => (pattern.len() as u64).saturating_mul(RE2_REPETITIONS_MAX),
    };
    // RE2 builds a table with a row for each position, and a column of four bytes for each range of
    // characters that the expression distinguishes.
    let table = positions.saturating_mul(8 * (bounds.len() as u64 + 8)).min(RE2_TABLE_BYTES_MAX);
    positions.saturating_mul(RE2_POSITION_BYTES).saturating_add(table + RE2_BASIC_BYTES)
}

/// Returns the number of characters and ranges in an expression whose repetitions are written out,
/// and collects the characters at which they start and end.
fn positions(syntax: &Ast, bounds: &mut BTreeSet<char>) -> u64 {
    let mut sum =
        |parts: &[Ast]| parts.iter().map(|it| positions(it, bounds)).fold(0, u64::saturating_add);
    match syntax {
        Ast::Concat(all) => sum(&all.asts),
        Ast::Alternation(all) => sum(&all.asts),
        Ast::Group(group) => positions(&group.ast, bounds).saturating_add(1),
        Ast::Repetition(repetition) => {
            let times = match repetition.op.kind {
                RepetitionKind::Range(
                    RepetitionRange::Exactly(times)
                    | RepetitionRange::AtLeast(times)
                    | RepetitionRange::Bounded(_, times),
                ) => times.max(1),
                _ => 1,
            };
            positions(&repetition.ast, bounds).saturating_mul(times.into())
        }
        Ast::Literal(literal) => {
            bounds.insert(literal.c);
            literal.c.len_utf8() as u64
        }
        Ast::ClassBracketed(class) => match &class.kind {
            ast::ClassSet::Item(item) => ranges(item, bounds).div_ceil(2),
            ast::ClassSet::BinaryOp(_) => RE2_NAMED_CLASS_RANGES,
        },
        Ast::ClassUnicode(_) | Ast::ClassPerl(_) => RE2_NAMED_CLASS_RANGES / 2,
        Ast::Empty(_) | Ast::Flags(_) | Ast::Dot(_) | Ast::Assertion(_) => 1,
    }
}

fn ranges(item: &ClassSetItem, bounds: &mut BTreeSet<char>) -> u64 {
    let (start, end) = match item {
        ClassSetItem::Union(all) => return all.items.iter().map(|it| ranges(it, bounds)).sum(),
        ClassSetItem::Literal(literal) => (literal.c, literal.c),
        ClassSetItem::Range(range) => (range.start.c, range.end.c),
        _ => return RE2_NAMED_CLASS_RANGES,
    };
    bounds.extend([start, end]);
    end.len_utf8() as u64
}

/// Returns the characters that an expression names, alone or in a small class; `None` if it is
/// invalid.
#[must_use]
pub fn named_characters(pattern: &str) -> Option<BTreeSet<char>> {
    let syntax = parse(pattern).ok()?;
    let mut found = BTreeSet::new();
    let mut pending = vec![&syntax];
    while let Some(part) = pending.pop() {
        match part.kind() {
            HirKind::Literal(literal) => found.extend(String::from_utf8_lossy(&literal.0).chars()),
            HirKind::Class(Class::Unicode(class)) => {
                let members = || class.iter().flat_map(|range| range.start()..=range.end());
                if members().nth(RE2_SPELLED_CLASS_MAX).is_none() {
                    found.extend(members());
                }
            }
            kind => pending.extend(kind.subs()),
        }
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_that_envoy_rejects_are_refused() {
        for valid in [
            r"/users/[0-9a-f]{8}(?:-[0-9a-f]{4}){3}/.{1,200}?",
            r"(?i)a+?[]*+][[:alpha:]+*]\Q**\u\E\\u\p{Greek}+\x{41}{2}(?P<n>x)?a{,}*",
            r"\pL{1,20}",
            r"[[:^word:]][[:]\377\40\x{ff}語",
        ] {
            assert_eq!(check(valid), Ok(()), "{valid}");
        }
        for invalid in [
            "(",
            "a**",
            "a{2}{3}",
            "a{1001}",
            "(a{40}){40}",
            r"\pL{1000}",
            r"\u0041",
            "(?x)a",
            r"\p{Alphabetic}",
            "(?=a)",
            "/[[:ALPHA:]]+",
            "[[:a]b:]",
            "[[:]a**:]",
            "[[:]a**",
            r"\x{100}",
            r"\400",
        ] {
            assert!(check(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn all_matches_have_the_literal_start() {
        for (pattern, start) in [
            ("^/admin(", "/admin"),
            ("/admins?/x", "/admin"),
            ("/admin/(a|b)", "/admin/"),
            ("/admin/(a)|/b", ""),
            (r"/admin/\(|/b", ""),
            ("/admin/[(]|/b", ""),
        ] {
            assert_eq!(literal_start(pattern), start, "{pattern}");
        }
    }

    #[test]
    fn operators_and_large_classes_name_no_characters() {
        let named = named_characters(r"(?:a|[@:])[^/]+\.{1,2}").map(String::from_iter);
        assert_eq!(named.as_deref(), Some(".:@a"));
    }

    #[test]
    fn the_estimate_is_a_little_above_the_memory_in_envoy() {
        let letters = String::from_iter(('a'..='z').chain('A'..='Z').chain('0'..='9'));
        // Measured with Envoy 1.40.
        for (pattern, measured) in [
            ("/users/[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}".to_owned(), 3900),
            ("/[^/]{1,1000}".to_owned(), 42_000),
            (format!("/{letters}a{{1000}}b{{1000}}c{{1000}}d{{1000}}"), 1_090_000),
        ] {
            let estimate = memory(&pattern);
            assert!((measured..5 * measured).contains(&estimate), "{pattern}: {estimate}");
        }
    }
}
