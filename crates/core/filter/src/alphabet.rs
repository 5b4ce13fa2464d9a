//! Small alphabet for regular expressions with large Unicode classes.
//!
//! An automaton over UTF-8 needs about 40 KB for each repetition of `\pL`, where Go needs one
//! instruction. But an expression distinguishes only a few groups of characters. So each character
//! outside of ASCII is replaced with the first one of its group, in the expression and in the text.

use std::collections::{BTreeMap, BTreeSet};

use regex_syntax::hir::{
    Capture, Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind, Repetition,
};

use crate::limits::{REGEX_ALPHABET_WORK_MAX, REGEX_SMALL_CLASS_RANGES_MAX};

const FIRST_NOT_ASCII: char = '\u{80}';

/// Inclusive ranges of characters, in ascending order.
type Ranges = Vec<(char, char)>;

/// Groups of characters that an expression cannot distinguish.
#[derive(Debug)]
pub(crate) struct Alphabet {
    /// First character of each interval, with the character that represents the interval.
    intervals: Vec<(char, char)>,
    representatives: BTreeSet<char>,
}

impl Alphabet {
    /// Returns the alphabet of an expression, or `None` if it has no large class or too many
    /// different ones.
    pub(crate) fn of(regex: &Hir) -> Option<Self> {
        let mut sets = BTreeSet::new();
        collect(regex, &mut sets);
        if sets.iter().all(|set| set.len() <= REGEX_SMALL_CLASS_RANGES_MAX) {
            return None;
        }
        let bounds = sets
            .iter()
            .flatten()
            .flat_map(|(first, last)| [Some(*first), (*last..=char::MAX).nth(1)]);
        let starts: BTreeSet<char> =
            bounds.flatten().chain([FIRST_NOT_ASCII]).filter(|it| !it.is_ascii()).collect();
        if sets.len() * starts.len() > REGEX_ALPHABET_WORK_MAX {
            return None;
        }
        let mut groups: BTreeMap<Vec<bool>, char> = BTreeMap::new();
        let mut represent = |start| {
            let memberships = sets.iter().map(|set| contains(set, start)).collect();
            *groups.entry(memberships).or_insert(start)
        };
        let intervals = starts.into_iter().map(|start| (start, represent(start))).collect();
        Some(Self { intervals, representatives: groups.into_values().collect() })
    }

    /// Returns the expression for texts in this alphabet. Literals represent themselves.
    pub(crate) fn reduce(&self, regex: &Hir) -> Hir {
        let all = |parts: &[Hir]| parts.iter().map(|part| self.reduce(part)).collect();
        match regex.kind() {
            HirKind::Empty
            | HirKind::Literal(_)
            | HirKind::Look(_)
            | HirKind::Class(Class::Bytes(_)) => regex.clone(),
            HirKind::Class(Class::Unicode(class)) => {
                let set = ranges(class);
                let ascii = set.iter().take_while(|(first, _)| first.is_ascii());
                let ascii =
                    ascii.map(|(first, last)| ClassUnicodeRange::new(*first, (*last).min('\x7f')));
                let others = self.representatives.iter().filter(|it| contains(&set, **it));
                let members = ascii.chain(others.map(|it| ClassUnicodeRange::new(*it, *it)));
                Hir::class(Class::Unicode(ClassUnicode::new(members)))
            }
            HirKind::Repetition(it) => {
                Hir::repetition(Repetition { sub: Box::new(self.reduce(&it.sub)), ..*it })
            }
            HirKind::Capture(it) => Hir::capture(Capture {
                index: it.index,
                name: None,
                sub: Box::new(self.reduce(&it.sub)),
            }),
            HirKind::Concat(parts) => Hir::concat(all(parts)),
            HirKind::Alternation(parts) => Hir::alternation(all(parts)),
        }
    }

    /// Returns a text in this alphabet, with the same number of characters.
    pub(crate) fn spell(&self, text: &str) -> String {
        let represent = |character: char| {
            let after = self.intervals.partition_point(|(start, _)| *start <= character);
            after.checked_sub(1).map_or(character, |at| self.intervals[at].1)
        };
        text.chars().map(represent).collect()
    }
}

/// Collects the classes of an expression, and each literal outside of ASCII as a separate class.
fn collect(regex: &Hir, sets: &mut BTreeSet<Ranges>) {
    match regex.kind() {
        HirKind::Class(Class::Unicode(class)) => drop(sets.insert(ranges(class))),
        HirKind::Literal(literal) => {
            let text = String::from_utf8_lossy(&literal.0);
            sets.extend(text.chars().filter(|it| !it.is_ascii()).map(|it| vec![(it, it)]));
        }
        other => other.subs().iter().for_each(|part| collect(part, sets)),
    }
}

fn ranges(class: &ClassUnicode) -> Ranges {
    class.iter().map(|range| (range.start(), range.end())).collect()
}

fn contains(set: &Ranges, character: char) -> bool {
    set.get(set.partition_point(|(_, last)| *last < character))
        .is_some_and(|(first, _)| *first <= character)
}
