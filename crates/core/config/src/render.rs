//! A configuration file written by a program: settings checked against the schema, rendered as
//! JSON.

use serde_json::{Map, Value};

use crate::host::Host;
use crate::layer::{Format, Source};
use crate::load::{Inputs, load};
use crate::problem::Problems;

/// Builder for a configuration file. The operator uses it, so that its files always match the
/// agent's schema.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Draft {
    root: Map<String, Value>,
}

impl Draft {
    /// Creates an empty file.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets or replaces a key by its full name (`ports.http`).
    #[must_use]
    pub fn set(mut self, key: &str, value: impl Into<Value>) -> Self {
        let mut sections: Vec<&str> = key.split('.').collect();
        let last = sections.pop().unwrap_or_default();
        let mut object = &mut self.root;
        for section in sections {
            let slot = object.entry(section).or_insert_with(|| Value::Object(Map::new()));
            if !slot.is_object() {
                *slot = Value::Object(Map::new());
            }
            let Value::Object(inner) = slot else { return self };
            object = inner;
        }
        object.insert(last.to_owned(), value.into());
        self
    }

    /// Validates the file like the agent does, and returns its text. `host` supplies the host name
    /// and addresses.
    pub fn render(&self, host: &Host) -> Result<String, Problems> {
        let text = format!("{:#}\n", Value::Object(self.root.clone()));
        let source =
            Source { name: "rendered".to_owned(), format: Format::Json, text: text.clone() };
        load(&Inputs { files: vec![source], ..Inputs::default() }, host)?;
        Ok(text)
    }
}
