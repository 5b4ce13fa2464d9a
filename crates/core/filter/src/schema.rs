//! Schemas of the rows of each endpoint: field names and their types.

use crate::FilterError;

/// Fields of a row or of a nested structure.
#[derive(Debug)]
pub struct Schema(pub &'static [(&'static str, Kind)]);

/// Type of a field.
#[derive(Debug)]
pub enum Kind {
    /// String.
    Text,
    /// Integer.
    Int,
    /// Boolean.
    Bool,
    /// List of strings.
    Texts,
    /// Map from strings to values of one type.
    Map(&'static Kind),
    /// Nested structure.
    Struct(&'static Schema),
    /// List of structures. A selector matches if it matches any element.
    List(&'static Schema),
}

impl Schema {
    /// Returns the type of the field at a path.
    ///
    /// # Errors
    /// Returns [`FilterError::Selector`] with the path up to its first unknown part.
    pub(crate) fn resolve(&self, path: &[String]) -> Result<&Kind, FilterError> {
        let wrong = |steps: usize| FilterError::Selector(path[..steps].join("."));
        let (first, rest) = path.split_first().ok_or_else(|| wrong(0))?;
        let mut kind = self.field(first).ok_or_else(|| wrong(1))?;
        for (i, step) in rest.iter().enumerate() {
            kind = match kind {
                Kind::Map(values) => values,
                Kind::Struct(schema) | Kind::List(schema) => {
                    schema.field(step).ok_or_else(|| wrong(i + 2))?
                }
                Kind::Text | Kind::Int | Kind::Bool | Kind::Texts => return Err(wrong(i + 2)),
            };
        }
        Ok(kind)
    }

    pub(crate) fn field(&self, name: &str) -> Option<&'static Kind> {
        self.0.iter().find(|(field, _)| *field == name).map(|(_, kind)| kind)
    }
}
