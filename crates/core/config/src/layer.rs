//! One source of settings, checked against the schema for unknown keys, wrong types and unsupported
//! features.

use std::sync::Arc;

use lenient::parse_bool;
use serde_json::{Map, Value};

use crate::closest;
use crate::definition::{Diagnostics, definitions};
use crate::problem::{Origin, Problem};
use crate::schema::{Kind, Setting, Support, is_section, renamed, setting, settings};

/// The language of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// JSON.
    Json,
    /// HCL.
    Hcl,
}

impl Format {
    /// Returns the format for the extension of a file name.
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        match name.rsplit_once('.')?.1 {
            "json" => Some(Self::Json),
            "hcl" => Some(Self::Hcl),
            _ => None,
        }
    }
}

/// A file that was read.
#[derive(Clone, Debug)]
pub struct Source {
    /// Name for messages.
    pub name: String,
    /// Language.
    pub format: Format,
    /// Contents.
    pub text: String,
}

/// A setting's value and where it was written.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) setting: &'static Setting,
    pub(crate) value: Value,
    pub(crate) origin: Origin,
}

/// Values from one source.
#[derive(Debug, Default)]
pub(crate) struct Layer {
    pub(crate) entries: Vec<Entry>,
    pub(crate) problems: Vec<Problem>,
    pub(crate) warnings: Vec<String>,
    /// Keys that have no effect, each with the reason.
    pub(crate) without_effect: Vec<(&'static str, &'static str)>,
}

impl Layer {
    pub(crate) fn of_source(source: &Source) -> Self {
        let mut layer = Self::default();
        let name: Arc<str> = Arc::from(source.name.as_str());
        // An empty file is a placeholder.
        if source.format == Format::Json
            && !source.text.trim().is_empty()
            && let Err(error) = serde_json::from_str::<Value>(&source.text)
        {
            layer.refuse(Origin { source: name, line: None }, error.to_string(), true);
            return layer;
        }
        match hcl::parse(&source.text) {
            Ok(document) => {
                let mut walk = Walk { layer: &mut layer, lines: &document.lines, source: name };
                walk.object(&document.root, "", "");
            }
            Err(error) => {
                layer.refuse(Origin { source: name, line: None }, error.to_string(), true);
            }
        }
        layer
    }

    /// Creates a layer from a known command-line flag.
    pub(crate) fn of_flag(setting: &'static Setting, text: &str) -> Self {
        let mut layer = Self::default();
        let origin = Origin { source: Arc::from(format!("flag -{}", setting.flag)), line: None };
        match flag_value(setting.kind, text) {
            Ok(value) => layer.accept(setting, value, origin),
            Err(reason) => layer.refuse(
                Origin::default(),
                format!("invalid value {text:?} for flag -{}: {reason}", setting.flag),
                false,
            ),
        }
        layer
    }

    fn refuse(&mut self, origin: Origin, text: String, in_parsing: bool) {
        self.problems.push(Problem { origin, text, in_parsing });
    }

    fn accept(&mut self, setting: &'static Setting, value: Value, origin: Origin) {
        let default: Value = serde_json::from_str(setting.default).unwrap_or_default();
        let unchanged =
            value == default || value.as_f64().is_some_and(|n| Some(n) == default.as_f64());
        let is_empty = match &value {
            Value::Bool(value) => !value,
            Value::String(text) => text.is_empty(),
            Value::Array(items) => {
                items.iter().all(|item| item.as_object().is_some_and(Map::is_empty))
            }
            Value::Object(object) => object.is_empty(),
            Value::Null | Value::Number(_) => false,
        };
        match setting.support {
            _ if unchanged || is_empty => {}
            Support::Works | Support::NoOp => {}
            Support::NoEffect(reason) => self.without_effect.push((setting.key, reason)),
            Support::Refused(reason) => {
                self.refuse(
                    origin.clone(),
                    format!("{} is not supported: {reason}; remove it", setting.key),
                    true,
                );
            }
        }
        self.entries.push(Entry { setting, value, origin });
    }
}

struct Walk<'a> {
    layer: &'a mut Layer,
    lines: &'a std::collections::BTreeMap<String, usize>,
    source: Arc<str>,
}

impl Walk<'_> {
    /// `path` is the key in the schema, `key_path` the path in the document (with the indexes of
    /// repeated blocks).
    fn object(&mut self, object: &Map<String, Value>, path: &str, key_path: &str) {
        for (key, value) in object {
            let join =
                |path: &str| if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
            let (path, key_path) = (join(path), join(key_path));
            if value.is_null() {
                continue;
            }
            if let Some(setting) = setting(&path) {
                self.setting(setting, value, &key_path);
            } else if let Some((row, setting)) =
                renamed(&path).and_then(|row| Some((row, setting(row.new)?)))
            {
                self.setting(setting, &(row.convert)(value), &key_path);
            } else if is_section(&path) {
                self.section(value, &path, &key_path);
            } else {
                self.unknown(&path, &key_path);
            }
        }
    }

    fn section(&mut self, value: &Value, path: &str, key_path: &str) {
        match value {
            Value::Object(object) => self.object(object, path, key_path),
            Value::Array(items) if items.iter().all(Value::is_object) => {
                for item in items.iter().filter_map(Value::as_object) {
                    self.object(item, path, key_path);
                }
            }
            other => self.refuse(
                key_path,
                format!("'{key_path}' expected a map, got '{}'", type_name(other)),
            ),
        }
    }

    fn setting(&mut self, setting: &'static Setting, value: &Value, key_path: &str) {
        let mut notes = Diagnostics::default();
        let value = match setting.kind {
            Kind::Definitions(fields) => definitions(fields, value, key_path, &mut notes),
            kind => typed(kind, value, key_path).unwrap_or_else(|text| {
                notes.wrong.push((key_path.to_owned(), text));
                Value::Null
            }),
        };
        self.layer.warnings.extend(notes.warnings);
        if notes.wrong.is_empty() {
            let origin = self.origin(key_path);
            self.layer.accept(setting, value, origin);
        }
        for (key_path, text) in notes.wrong {
            self.refuse(&key_path, text);
        }
    }

    fn unknown(&mut self, path: &str, key_path: &str) {
        let (parent, last) = path.rsplit_once('.').unwrap_or(("", path));
        let siblings = settings().flat_map(|row| [row.key, row.alias]).filter_map(|key| {
            let rest = if parent.is_empty() {
                key
            } else {
                key.strip_prefix(parent)?.strip_prefix('.')?
            };
            rest.split('.').next().filter(|name| !name.is_empty())
        });
        let hint = closest(last, siblings)
            .map(|name| format!("; did you mean {name:?}?"))
            .unwrap_or_default();
        self.refuse(key_path, format!("invalid config key {key_path}{hint}"));
    }

    fn refuse(&mut self, key_path: &str, text: String) {
        let origin = self.origin(key_path);
        self.layer.refuse(origin, text, true);
    }

    fn origin(&self, key_path: &str) -> Origin {
        Origin { source: self.source.clone(), line: self.lines.get(key_path).copied() }
    }
}

/// Checks a value's type; single values of structured kinds may come as a list of blocks.
fn typed(kind: Kind, value: &Value, key_path: &str) -> Result<Value, String> {
    let expected = |name: &str| {
        format!(
            "'{key_path}' expected type '{name}', got unconvertible type '{}'",
            type_name(value)
        )
    };
    match kind {
        Kind::Bool if !value.is_boolean() => Err(expected("bool")),
        Kind::Int => whole(value).map(Value::from).ok_or_else(|| expected("int")),
        Kind::Float if !value.is_number() => Err(expected("float64")),
        Kind::Text | Kind::Duration if !value.is_string() => Err(expected("string")),
        Kind::TextList => match value {
            Value::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    typed(Kind::Text, item, &format!("{key_path}[{index}]"))?;
                }
                Ok(value.clone())
            }
            other => Err(format!(
                "'{key_path}': source data must be an array or slice, got {}",
                type_name(other)
            )),
        },
        Kind::TextMap | Kind::DurationMap => {
            let mut merged = Map::new();
            for object in objects(value)
                .ok_or_else(|| format!("'{key_path}' expected a map, got '{}'", type_name(value)))?
            {
                for (key, item) in object {
                    merged.insert(
                        key.clone(),
                        typed(Kind::Text, item, &format!("{key_path}[{key}]"))?,
                    );
                }
            }
            Ok(Value::Object(merged))
        }
        _ => Ok(value.clone()),
    }
}

/// Returns the objects of a value that is an object or a list of objects.
pub(crate) fn objects(value: &Value) -> Option<Vec<&Map<String, Value>>> {
    match value {
        Value::Object(object) => Some(vec![object]),
        Value::Array(items) => items.iter().map(Value::as_object).collect(),
        _ => None,
    }
}

/// Reads an integer, which can be written as `8500.0`.
pub(crate) fn whole(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| {
        value.as_f64().filter(|n| n.fract() == 0.0 && n.abs() < 9.0e15).map(|n| n as i64)
    })
}

/// Returns Go's name for the type of a value, as in Consul's messages.
pub(crate) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "nil",
        Value::Bool(_) => "bool",
        Value::Number(_) => "float64",
        Value::String(_) => "string",
        Value::Array(_) => "[]interface {}",
        Value::Object(_) => "map[string]interface {}",
    }
}

fn flag_value(kind: Kind, text: &str) -> Result<Value, String> {
    match kind {
        Kind::Bool => parse_bool(text).map(Value::Bool).ok_or_else(|| "parse error".to_owned()),
        Kind::Int => text.parse::<i64>().map(Value::from).map_err(|_| "parse error".to_owned()),
        Kind::Float => text.parse::<f64>().map(Value::from).map_err(|_| "parse error".to_owned()),
        Kind::TextList => Ok(Value::Array(vec![Value::from(text)])),
        Kind::TextMap | Kind::DurationMap => {
            let (key, value) = text.split_once(':').unwrap_or((text, ""));
            Ok(Value::Object(Map::from_iter([(key.to_owned(), Value::from(value))])))
        }
        Kind::Text | Kind::Duration | Kind::Definitions(_) | Kind::Any => Ok(Value::from(text)),
    }
}
