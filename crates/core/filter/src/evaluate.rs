//! Validates an expression against a schema and evaluates it for each row.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::FilterError;
use crate::limits::REGEX_COUNT_MAX;
use crate::parse::{Comparison, Operator, Syntax, parse};
use crate::pattern::{Compiler, Pattern};
use crate::schema::{Kind, Schema};
use crate::values::{boolean, integer};

/// Value that a selector refers to in a row.
#[derive(Clone, Copy)]
pub enum Leaf<'a> {
    /// Missing map key.
    Missing,
    /// String.
    Text(&'a str),
    /// Integer.
    Int(i64),
    /// Boolean.
    Bool(bool),
    /// List of strings.
    Texts(&'a [String]),
    /// Map or list of structures.
    Collection {
        /// Number of entries.
        length: usize,
        /// Returns whether a key exists; always false for lists.
        has: &'a dyn Fn(&str) -> bool,
    },
}

/// Row that can be filtered.
pub trait Row {
    /// Calls `test` with the value at `path` and returns the result. If the path leads through a
    /// list of structures, returns whether `test` succeeds for any element. `path` was validated
    /// against the schema of the row. If it has no value nevertheless, `test` gets
    /// [`Leaf::Missing`].
    fn any(&self, path: &[String], test: &mut dyn FnMut(Leaf<'_>) -> bool) -> bool;
}

/// Validated expression for rows of one type.
#[derive(Debug)]
pub struct Filter {
    root: Node,
    /// Remaining steps, if they are limited; 0 once they are used up.
    steps: Option<AtomicU64>,
    compile_work: u64,
}

/// Steps for finding a value in a row.
const LOOKUP_STEPS: u64 = 8;

#[derive(Debug)]
enum Node {
    Or(Vec<Node>),
    And(Vec<Node>),
    Not(Box<Node>),
    Match { path: Vec<String>, negated: bool, test: Test },
}

#[derive(Debug)]
enum Test {
    EqualsText(String),
    EqualsInt(i64),
    EqualsBool(bool),
    Has(String),
    Contains(String),
    Empty,
    Matches(Pattern),
}

impl Filter {
    /// Parses an expression for rows with the given schema. An empty text is an error; callers
    /// treat it as "no filter".
    ///
    /// # Errors
    /// Returns the error message of the HTTP API.
    pub fn parse(text: &str, schema: &Schema) -> Result<Self, FilterError> {
        let mut compiler = Compiler::default();
        let root = build(parse(text)?, schema, &mut compiler)?;
        Ok(Self { root, steps: None, compile_work: compiler.work() })
    }

    /// Returns the work that its regular expressions have taken to compile, in visited characters.
    #[must_use]
    pub fn compile_work(&self) -> u64 {
        self.compile_work
    }

    /// Limits the steps of all evaluations together. A step takes about 10 ns at most. The caller
    /// must discard the results if [`Filter::is_exhausted`] returns true afterwards.
    #[must_use]
    pub fn with_steps_max(self, steps: u64) -> Self {
        Self { steps: Some(AtomicU64::new(steps)), ..self }
    }

    /// Returns the remaining steps; `u64::MAX` without a limit.
    #[must_use]
    pub fn steps_left(&self) -> u64 {
        self.steps.as_ref().map_or(u64::MAX, |steps| steps.load(Ordering::Relaxed))
    }

    /// Returns whether the steps were used up.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.steps_left() == 0
    }

    /// Returns whether the row matches the expression.
    #[must_use]
    pub fn matches(&self, row: &dyn Row) -> bool {
        !self.is_exhausted() && self.holds(&self.root, row)
    }

    fn holds(&self, node: &Node, row: &dyn Row) -> bool {
        match node {
            Node::Or(terms) => terms.iter().any(|term| self.holds(term, row)),
            Node::And(terms) => terms.iter().all(|term| self.holds(term, row)),
            Node::Not(inner) => !self.holds(inner, row),
            Node::Match { path, negated, test } => {
                row.any(path, &mut |leaf| self.spend(test, leaf) && test.holds(leaf) != *negated)
            }
        }
    }

    /// Takes the steps for a test. Returns false if too few are left.
    fn spend(&self, test: &Test, leaf: Leaf<'_>) -> bool {
        let Some(steps) = &self.steps else { return true };
        let needed = match (test, leaf) {
            (Test::Matches(matcher), Leaf::Text(text)) => matcher.steps(text),
            (Test::Contains(_), Leaf::Text(text)) => text.len() as u64,
            (Test::Has(_), Leaf::Texts(list)) => list.len() as u64,
            _ => 0,
        };
        let left =
            steps.load(Ordering::Relaxed).saturating_sub(needed).saturating_sub(LOOKUP_STEPS);
        steps.store(left, Ordering::Relaxed);
        left > 0
    }

    /// Returns whether the row matches the expression whatever the values of its missing map keys
    /// would be. A comparison with a missing key is neither true nor false.
    #[must_use]
    pub fn matches_certainly(&self, row: &dyn Row) -> bool {
        self.is_certainly(&self.root, true, row) && !self.is_exhausted()
    }

    fn is_certainly(&self, node: &Node, wanted: bool, row: &dyn Row) -> bool {
        let of_term = |term| self.is_certainly(term, wanted, row);
        match (node, wanted) {
            (Node::Or(terms), true) | (Node::And(terms), false) => terms.iter().any(of_term),
            (Node::Or(terms), false) | (Node::And(terms), true) => terms.iter().all(of_term),
            (Node::Not(inner), _) => self.is_certainly(inner, !wanted, row),
            (Node::Match { path, .. }, _) => {
                !row.any(path, &mut |leaf| matches!(leaf, Leaf::Missing))
                    && self.holds(node, row) == wanted
            }
        }
    }
}

fn build(syntax: Syntax, schema: &Schema, regexes: &mut Compiler) -> Result<Node, FilterError> {
    let mut all = |terms: Vec<Syntax>| {
        terms.into_iter().map(|term| build(term, schema, regexes)).collect::<Result<Vec<_>, _>>()
    };
    match syntax {
        Syntax::Or(terms) => Ok(Node::Or(all(terms)?)),
        Syntax::And(terms) => Ok(Node::And(all(terms)?)),
        Syntax::Not(inner) => Ok(Node::Not(Box::new(build(*inner, schema, regexes)?))),
        Syntax::Match(comparison) => build_match(comparison, schema, regexes),
    }
}

fn build_match(
    comparison: Comparison,
    schema: &Schema,
    regexes: &mut Compiler,
) -> Result<Node, FilterError> {
    let Comparison { path, operator, value } = comparison;
    let kind = schema.resolve(&path)?;
    let coerce =
        |reason| FilterError::Value { value: value.clone(), selector: path.join("."), reason };
    let test = match (operator, kind) {
        (Operator::Equal | Operator::NotEqual, Kind::Text) => Test::EqualsText(value),
        (Operator::Equal | Operator::NotEqual, Kind::Int) => {
            Test::EqualsInt(integer(&value).map_err(coerce)?)
        }
        (Operator::Equal | Operator::NotEqual, Kind::Bool) => {
            Test::EqualsBool(boolean(&value).map_err(coerce)?)
        }
        (Operator::In | Operator::NotIn, Kind::Text) => Test::Contains(value),
        (Operator::In | Operator::NotIn, Kind::Texts | Kind::Map(_)) => Test::Has(value),
        (Operator::IsEmpty | Operator::IsNotEmpty, Kind::Texts | Kind::Map(_) | Kind::List(_)) => {
            Test::Empty
        }
        (Operator::Matches | Operator::NotMatches, Kind::Text) => {
            Test::Matches(build_regex(&value, regexes)?)
        }
        _ => {
            return Err(FilterError::Operator {
                operator: operator.name(),
                selector: path.join("."),
            });
        }
    };
    let negated = matches!(
        operator,
        Operator::NotEqual | Operator::NotIn | Operator::IsNotEmpty | Operator::NotMatches
    );
    Ok(Node::Match { path, negated, test })
}

fn build_regex(pattern: &str, regexes: &mut Compiler) -> Result<Pattern, FilterError> {
    if regexes.count >= REGEX_COUNT_MAX {
        return Err(FilterError::TooBig(format!(
            "the expression has more than {REGEX_COUNT_MAX} regular expressions"
        )));
    }
    regexes
        .compile(pattern)
        .map_err(|reason| FilterError::Regex { pattern: pattern.to_owned(), reason })
}

impl Operator {
    fn name(self) -> &'static str {
        match self {
            Self::Equal => "Equal",
            Self::NotEqual => "Not Equal",
            Self::In => "In",
            Self::NotIn => "Not In",
            Self::IsEmpty => "Is Empty",
            Self::IsNotEmpty => "Is Not Empty",
            Self::Matches => "Matches",
            Self::NotMatches => "Not Matches",
        }
    }
}

impl Test {
    /// Evaluates the operator for one value. A missing map key never equals, contains or matches
    /// anything. (In Consul 1.8.7, `matches` succeeds for a missing key.)
    fn holds(&self, leaf: Leaf<'_>) -> bool {
        match (self, leaf) {
            (Self::EqualsText(value), Leaf::Text(text)) => text == value,
            (Self::EqualsInt(value), Leaf::Int(number)) => number == *value,
            (Self::EqualsBool(value), Leaf::Bool(flag)) => flag == *value,
            (Self::Contains(value), Leaf::Text(text)) => text.contains(value.as_str()),
            (Self::Has(value), Leaf::Texts(list)) => list.contains(value),
            (Self::Has(value), Leaf::Collection { has, .. }) => has(value),
            (Self::Empty, Leaf::Texts(list)) => list.is_empty(),
            (Self::Empty, Leaf::Collection { length, .. }) => length == 0,
            (Self::Empty, Leaf::Missing) => true,
            (Self::Matches(matcher), Leaf::Text(text)) => matcher.is_match(text),
            _ => false,
        }
    }
}
