//! The rules for reading a value as an object, a list, a number or a boolean.

use std::borrow::Cow;

use serde::de::DeserializeOwned;
use serde_json::Number;

use crate::limits::NAME_CHARACTERS_MAX;
use crate::{Error, Node, parse_bool, same_name};

/// Largest whole number that a float holds exactly.
const EXACT_FLOAT_MAX: f64 = 9_007_199_254_740_991.0;

/// Function that gets each unknown or repeated field. An error ends the decoding.
pub type OnIgnored<'a> = dyn Fn(&Decoder<'_>) -> Result<(), Error> + 'a;

/// Value at its position in the input.
#[derive(Clone, Copy)]
pub struct Decoder<'a> {
    node: &'a Node<'a>,
    parent: Option<(&'a Decoder<'a>, Step<'a>)>,
    on_ignored: &'a OnIgnored<'a>,
}

#[derive(Clone, Copy)]
enum Step<'a> {
    Name(&'a str),
    Index(usize),
}

impl<'a> Decoder<'a> {
    /// Creates the decoder for a whole input.
    #[must_use]
    pub fn new(node: &'a Node<'a>, on_ignored: &'a OnIgnored<'a>) -> Self {
        Self { node, parent: None, on_ignored }
    }

    /// Returns the value as it was written.
    #[must_use]
    pub fn node(&self) -> &'a Node<'a> {
        self.node
    }

    /// Returns the name of the value in its object, as it was written; empty if it has none.
    #[must_use]
    pub fn name(&self) -> &'a str {
        match self.parent {
            Some((_, Step::Name(name))) => name,
            Some((_, Step::Index(_))) | None => "",
        }
    }

    /// Returns the path of the value, such as `Checks[0].Name`.
    #[must_use]
    pub fn path(&self) -> String {
        let Some((parent, step)) = self.parent else { return String::new() };
        let mut path = parent.path();
        match step {
            Step::Index(index) => path.push_str(&format!("[{index}]")),
            Step::Name(name) => {
                path.extend((!path.is_empty()).then_some('.'));
                path.extend(name.chars().take(NAME_CHARACTERS_MAX));
            }
        }
        path
    }

    /// Decodes the value.
    ///
    /// # Errors
    /// As [`crate::decode`].
    pub fn decode<T: DeserializeOwned>(self) -> Result<T, Error> {
        T::deserialize(self).map_err(|error| self.locate(error))
    }

    /// Returns an error about this value.
    #[must_use]
    pub fn error(&self, reason: impl std::fmt::Display) -> Error {
        Error::Value { path: self.path(), reason: reason.to_string() }
    }

    /// Returns the items of a list.
    ///
    /// # Errors
    /// If the whole input is not a list. Below it, a single value is a list of one.
    pub fn items(&self) -> Result<impl Iterator<Item = Decoder<'_>>, Error> {
        let items = match self.node {
            Node::List(items) => items.as_slice(),
            Node::Null => &[],
            single if self.parent.is_some() => std::slice::from_ref(single),
            _ => return Err(self.mismatch("a list")),
        };
        Ok(items.iter().enumerate().map(|(index, item)| self.child(Step::Index(index), item)))
    }

    /// Returns all entries of an object.
    ///
    /// # Errors
    /// If the value is not an object.
    pub fn entries(&self) -> Result<impl Iterator<Item = Decoder<'_>>, Error> {
        let pairs: &[(Cow<'_, str>, Node<'_>)] = match self.node {
            Node::Map(pairs) => pairs,
            Node::Null => &[],
            Node::List(items) if let ([Node::Map(pairs)], Some(_)) = (items.as_slice(), self.parent) => pairs,
            _ => return Err(self.mismatch("an object")),
        };
        Ok(pairs.iter().map(|(name, value)| self.child(Step::Name(name), value)))
    }

    /// Returns the fields of an object that are not `null`, each with the key that `known` pairs with its name. If a
    /// key occurs twice, the last value counts.
    ///
    /// # Errors
    /// If the value is not an object, or the caller refuses an unknown or repeated field.
    pub fn fields<'k, K: PartialEq>(
        &self,
        known: &(impl Iterator<Item = (&'k str, K)> + Clone),
    ) -> Result<Vec<(K, Decoder<'_>)>, Error> {
        let mut fields: Vec<(K, Decoder<'_>)> = Vec::new();
        for field in self.entries()? {
            let exact = known.clone().find(|(name, _)| *name == field.name());
            let Some((_, key)) = exact.or_else(|| known.clone().find(|(name, _)| same_name(name, field.name()))) else {
                (self.on_ignored)(&field)?;
                continue;
            };
            match fields.iter_mut().find(|(other, _)| *other == key) {
                _ if matches!(field.node, Node::Null) => {}
                Some((_, earlier)) => (self.on_ignored)(&std::mem::replace(earlier, field))?,
                None => fields.push((key, field)),
            }
        }
        Ok(fields)
    }

    pub(crate) fn text(&self) -> Result<&'a str, Error> {
        match self.node {
            Node::Text(text) => Ok(text),
            Node::Null => Ok(""),
            _ => Err(self.mismatch("a string")),
        }
    }

    pub(crate) fn boolean(&self) -> Result<bool, Error> {
        let value = match self.node {
            Node::Bool(value) => Some(*value),
            Node::Null => Some(false),
            Node::Text(text) => parse_bool(text),
            Node::Number(_) | Node::List(_) | Node::Map(_) => None,
        };
        value.ok_or_else(|| self.mismatch("true or false"))
    }

    pub(crate) fn float(&self) -> Result<f64, Error> {
        self.number().and_then(|number| number.as_f64()).ok_or_else(|| self.mismatch("a number"))
    }

    /// Returns a whole number, which must be within the `bounds` of its type.
    pub(crate) fn integer<T: TryFrom<i128> + std::fmt::Display>(&self, bounds: &(T, T)) -> Result<T, Error> {
        let exact = |float: f64| (float.fract() == 0.0 && float.abs() <= EXACT_FLOAT_MAX).then_some(float as i128);
        let number = self.number().ok_or_else(|| self.mismatch("a whole number"))?;
        let whole = number.as_i128().or_else(|| number.as_f64().and_then(exact));
        let outside = || self.error(format!("expected a whole number from {} to {}", bounds.0, bounds.1));
        whole.and_then(|whole| T::try_from(whole).ok()).ok_or_else(outside)
    }

    fn number(&self) -> Option<Number> {
        match self.node {
            Node::Number(number) => Some(number.clone()),
            Node::Null => Some(0.into()),
            Node::Text(text) => text.parse().ok(),
            Node::Bool(_) | Node::List(_) | Node::Map(_) => None,
        }
    }

    /// Gives the path of this value to an error that has none.
    pub(crate) fn locate(&self, error: Error) -> Error {
        match error {
            Error::Value { path, reason } if path.is_empty() => self.error(reason),
            located => located,
        }
    }

    fn child<'c>(&'c self, step: Step<'c>, node: &'c Node<'c>) -> Decoder<'c> {
        Decoder { node, parent: Some((self, step)), on_ignored: self.on_ignored }
    }

    fn mismatch(&self, expected: &str) -> Error {
        let found = match self.node {
            Node::Null => "null",
            Node::Bool(_) => "a boolean",
            Node::Number(_) => "a number",
            Node::Text(_) => "a string",
            Node::List(_) => "a list",
            Node::Map(_) => "an object",
        };
        self.error(format!("expected {expected}, found {found}"))
    }
}
