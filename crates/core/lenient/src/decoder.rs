//! The rules for reading a value as an object, a list, a number or a boolean.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::Number;

use crate::limits::NAME_CHARACTERS_MAX;
use crate::{Error, Node, closest, letters, parse_bool, same_name};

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
    aliases: &'a [(&'a str, &'a str)],
    is_weak: bool,
    merges_blocks: bool,
    ignored: Option<Ignored>,
}

/// Reason why a field is passed to [`OnIgnored`].
#[derive(Clone, Copy, PartialEq)]
enum Ignored {
    Repeated,
    /// The struct with this name only has the `known` fields.
    Unknown {
        object: &'static str,
        known: &'static [&'static str],
    },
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
        Self {
            node,
            parent: None,
            on_ignored,
            aliases: &[],
            is_weak: false,
            merges_blocks: false,
            ignored: None,
        }
    }

    /// Adds the conversions with which Consul reads config entries and free-form configuration:
    ///
    /// - Numbers and booleans stand for strings, and numbers for booleans. A fraction is cut off,
    ///   but never to zero.
    /// - An empty string is zero, `false` or absent.
    /// - Lists are read as by [`Self::with_blocks`].
    /// - Variants of enums match like names of fields.
    /// - Of several spellings of a field, the first one that is set counts.
    #[must_use]
    pub fn weak(self) -> Self {
        Self { is_weak: true, ..self.with_blocks() }
    }

    /// Reads a list of objects as one object, which is how HCL writes repeated blocks, and a list
    /// of one as its value.
    #[must_use]
    pub fn with_blocks(self) -> Self {
        Self { merges_blocks: true, ..self }
    }

    /// Adds other names of fields, each with the name that it stands for in objects that have no
    /// such field.
    #[must_use]
    pub fn with_aliases(self, aliases: &'a [(&'a str, &'a str)]) -> Self {
        Self { aliases, ..self }
    }

    /// Returns the decoder for another value at the same position.
    #[must_use]
    pub fn with_node(self, node: &'a Node<'a>) -> Self {
        Self { node, ..self }
    }

    /// Returns whether the value is ignored because another spelling of its field counts.
    #[must_use]
    pub fn is_repeated(&self) -> bool {
        self.ignored == Some(Ignored::Repeated)
    }

    /// Returns the name of the struct that lacks this field, such as `Registration`.
    #[must_use]
    pub fn unknown_in(&self) -> Option<&'static str> {
        match self.ignored? {
            Ignored::Unknown { object, .. } => Some(object),
            Ignored::Repeated => None,
        }
    }

    /// Returns the known field that this unknown one misspells or abbreviates, such as `Filter` for
    /// `Filtr`, `Name` for `Nmae` and `Value` for `Val`.
    #[must_use]
    pub fn meant(&self) -> Option<&'static str> {
        let Some(Ignored::Unknown { known, .. }) = self.ignored else { return None };
        let name = String::from_iter(letters(self.name()));
        let continues = |known: &&str| letters(known).take(name.len()).eq(name.chars());
        let is_swapped = |known: &&str| {
            known.len() == name.len()
                && strsim::osa_distance(&name, &known.to_ascii_lowercase()) == 1
        };
        closest(&name, known.iter().copied())
            .or_else(|| known.iter().copied().find(|it| is_swapped(it) || continues(it)))
    }

    /// Returns whether nothing is lost with this unknown or repeated field.
    ///
    /// Clients for newer versions send their new fields also when they are not set. An empty value
    /// under a misspelled name does count: `"Sidecar": {}` asks for a sidecar.
    #[must_use]
    pub fn states_nothing(&self) -> bool {
        match self.node {
            Node::Null => true,
            node if self.is_repeated() && !self.is_weak => node.is_empty_text(),
            node => !node.is_set() && self.meant().is_none(),
        }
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
        let objects = match self.node {
            Node::Null => &[],
            Node::List(items)
                if self.merges_blocks || (items.len() == 1 && self.parent.is_some()) =>
            {
                items.as_slice()
            }
            single => std::slice::from_ref(single),
        };
        if !objects.iter().all(|object| matches!(object, Node::Map(_))) {
            return Err(self.mismatch("an object"));
        }
        Ok(objects
            .iter()
            .flat_map(Node::pairs)
            .map(|(name, value)| self.child(Step::Name(name), value)))
    }

    /// Reports each key of a map that a later one with another value replaces.
    pub(crate) fn report_repeated_keys(&self) -> Result<(), Error> {
        let mut seen = BTreeMap::new();
        for entry in self.entries()? {
            if let Some(node) = seen.insert(entry.name(), entry.node).filter(|it| *it != entry.node)
            {
                (self.on_ignored)(&Decoder { node, ignored: Some(Ignored::Repeated), ..entry })?;
            }
        }
        Ok(())
    }

    /// Returns the fields of the struct `object` that are not `null`, each with its name in `known`.
    pub(crate) fn fields(
        &self,
        object: &'static str,
        known: &'static [&'static str],
    ) -> Result<Vec<(&'static str, Decoder<'_>)>, Error> {
        let mut fields: Vec<(&str, Decoder<'_>)> = Vec::new();
        for field in self.entries()? {
            let alias = || self.aliases.iter().find(|(alias, _)| same_name(alias, field.name()));
            let Some(name) =
                find_name(known, field.name()).or_else(|| find_name(known, alias()?.1))
            else {
                let ignored = Some(Ignored::Unknown { object, known });
                (self.on_ignored)(&Decoder { ignored, ..field })?;
                continue;
            };
            let ignored = match fields.iter_mut().find(|(other, _)| *other == name) {
                _ if matches!(field.node, Node::Null) => continue,
                Some((_, earlier)) if earlier.node == field.node => continue,
                Some((_, earlier)) if self.is_weak && earlier.node.is_set() => field,
                Some(_) if field.node.is_empty_text() => field,
                Some((_, earlier)) => std::mem::replace(earlier, field),
                None => {
                    fields.push((name, field));
                    continue;
                }
            };
            (self.on_ignored)(&Decoder { ignored: Some(Ignored::Repeated), ..ignored })?;
        }
        Ok(fields)
    }

    /// Returns the value for a field that holds one string, number or boolean.
    fn scalar(&self) -> &'a Node<'a> {
        match self.node {
            Node::List(items) if self.merges_blocks && items.len() == 1 => &items[0],
            other => other,
        }
    }

    pub(crate) fn is_absent(&self) -> bool {
        *self.node == Node::Null || (self.is_weak && self.node.is_empty_text())
    }

    /// Returns the name of the variant of an enum.
    pub(crate) fn variant(&self, variants: &[&'static str]) -> Result<Cow<'a, str>, Error> {
        let text = self.text()?;
        Ok(find_name(variants, &text).filter(|_| self.is_weak).map_or(text, Cow::Borrowed))
    }

    pub(crate) fn text(&self) -> Result<Cow<'a, str>, Error> {
        match self.scalar() {
            Node::Text(text) => Ok(Cow::Borrowed(text)),
            Node::Null => Ok("".into()),
            Node::Number(number) if self.is_weak => Ok(number.to_string().into()),
            Node::Bool(value) if self.is_weak => Ok(u8::from(*value).to_string().into()),
            _ => Err(self.mismatch("a string")),
        }
    }

    pub(crate) fn boolean(&self) -> Result<bool, Error> {
        let value = match self.scalar() {
            Node::Bool(value) => Some(*value),
            Node::Null => Some(false),
            Node::Text(text) if self.is_weak && text.is_empty() => Some(false),
            Node::Text(text) if self.is_weak => parse_bool(&text.to_ascii_lowercase()),
            Node::Text(text) => parse_bool(text),
            number @ Node::Number(_) if self.is_weak => Some(number.is_set()),
            Node::Number(_) | Node::List(_) | Node::Map(_) => None,
        };
        value.ok_or_else(|| self.mismatch("true or false"))
    }

    pub(crate) fn float(&self) -> Result<f64, Error> {
        self.number().and_then(|number| number.as_f64()).ok_or_else(|| self.mismatch("a number"))
    }

    /// Returns a whole number, which must be within the `bounds` of its type.
    pub(crate) fn integer<T: TryFrom<i128> + std::fmt::Display>(
        &self,
        bounds: &(T, T),
    ) -> Result<T, Error> {
        let exact = |float: f64| {
            (float.fract() == 0.0 && float.abs() <= EXACT_FLOAT_MAX).then_some(float as i128)
        };
        let number = self.number().ok_or_else(|| self.mismatch("a whole number"))?;
        // A limit below one must not become zero, which is no limit.
        let cut = |float: f64| if float > 0.0 { float.trunc().max(1.0) } else { float.trunc() };
        let float = || number.as_f64().map(|float| if self.is_weak { cut(float) } else { float });
        let whole = number.as_i128().or_else(|| float().and_then(exact));
        let outside =
            || self.error(format!("expected a whole number from {} to {}", bounds.0, bounds.1));
        whole.and_then(|whole| T::try_from(whole).ok()).ok_or_else(outside)
    }

    fn number(&self) -> Option<Number> {
        match self.scalar() {
            Node::Number(number) => Some(number.clone()),
            Node::Null => Some(0.into()),
            Node::Text(text) if self.is_weak && text.trim().is_empty() => Some(0.into()),
            Node::Text(text) if self.is_weak => {
                text.parse().ok().or_else(|| Number::from_f64(text.trim().parse().ok()?))
            }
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
        Decoder { node, parent: Some((self, step)), ignored: None, ..*self }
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

fn find_name(known: &[&'static str], name: &str) -> Option<&'static str> {
    let exact = known.iter().find(|known| **known == name);
    exact.or_else(|| known.iter().find(|known| same_name(known, name))).copied()
}
