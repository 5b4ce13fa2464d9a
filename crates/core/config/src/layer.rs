//! One source of settings, checked against the schema for unknown keys, wrong types and unsupported
//! features.

use std::sync::Arc;

use lenient::{Decoder, Node, parse_bool, same_name};
use serde_json::{Map, Value};

use crate::decode::{Diagnostics, setting_value, two_spellings, unknown_key};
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

impl Source {
    /// Returns the `data_dir` that the file sets. It ignores all errors of the file.
    #[must_use]
    pub fn data_dir(&self) -> Option<String> {
        let entry =
            Layer::of_source(self).entries.into_iter().rfind(|it| it.setting.key == "data_dir");
        entry?.value.as_str().map(str::to_owned)
    }
}

/// A setting's value and where it was written.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) setting: &'static Setting,
    /// Key as it was written.
    pub(crate) key: String,
    pub(crate) value: Value,
    pub(crate) origin: Origin,
}

impl Entry {
    /// Returns whether it was written with an older name of its setting.
    pub(crate) fn has_old_name(&self) -> bool {
        !same_name(&self.key, self.setting.key)
    }

    /// Returns whether it would replace the value of an earlier entry with another one.
    pub(crate) fn contradicts(&self, earlier: &Self) -> bool {
        self.setting.key == earlier.setting.key
            && match (&self.value, &earlier.value) {
                _ if is_list(self.setting) => false,
                (Value::Object(new), Value::Object(old)) => {
                    new.iter().any(|(key, value)| old.get(key).is_some_and(|old| old != value))
                }
                (new, old) => new != old,
            }
    }
}

/// Returns whether the values of a setting are appended to each other.
pub(crate) fn is_list(setting: &Setting) -> bool {
    match setting.kind {
        Kind::TextList | Kind::Definitions(_) => true,
        Kind::Any => setting.default == "[]",
        Kind::Bool
        | Kind::Int
        | Kind::Float
        | Kind::Text
        | Kind::Duration
        | Kind::TextMap
        | Kind::DurationMap => false,
    }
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
        match parse(source) {
            Ok(hcl::Document { root, lines }) => {
                let mut walk = Walk { layer: &mut layer, lines: &lines, source: name };
                let root = Value::Object(root);
                walk.section(&Decoder::new(&Node::from(&root), &lenient::refuse).with_blocks());
            }
            Err(text) => layer.refuse(Origin { source: name, line: None }, text, true),
        }
        layer
    }

    /// Creates a layer from a known command-line flag.
    pub(crate) fn of_flag(setting: &'static Setting, text: &str) -> Self {
        let mut layer = Self::default();
        let origin = Origin { source: Arc::from(format!("flag -{}", setting.flag)), line: None };
        match flag_value(setting.kind, text) {
            Ok(value) => {
                layer.accept(Entry { setting, key: setting.key.to_owned(), value, origin });
            }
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

    fn accept(&mut self, entry: Entry) {
        let Entry { setting, key, value, origin } = &entry;
        if let Some(earlier) = self.entries.iter().rfind(|earlier| entry.contradicts(earlier)) {
            let other = &earlier.key;
            if other != key && same_name(other, key) {
                return self.refuse(origin.clone(), two_spellings(other, key), true);
            }
            if entry.has_old_name() && !earlier.has_old_name() {
                return self.warnings.push(format!("{key:?} will have no effect: {other} is set"));
            }
        }
        let default: Value = serde_json::from_str(setting.default).unwrap_or_default();
        let unchanged =
            *value == default || value.as_f64().is_some_and(|n| Some(n) == default.as_f64());
        let is_empty = match value {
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
        self.entries.push(entry);
    }
}

/// Parses a file.
fn parse(source: &Source) -> Result<hcl::Document, String> {
    // An error about the type would quote a file that is one string, with its secrets.
    let describe = |error: serde_json::Error| {
        if error.is_data() {
            "the file must be a JSON object".to_owned()
        } else {
            error.to_string()
        }
    };
    // An empty file is a placeholder.
    let json: Option<Map<String, Value>> = (source.format == Format::Json
        && !source.text.trim().is_empty())
    .then(|| serde_json::from_str(&source.text).map_err(describe))
    .transpose()?;
    let dialect = if json.is_some() { hcl::Dialect::Json } else { hcl::Dialect::Hcl };
    let document =
        hcl::parse_with_lines(&source.text, dialect).map_err(|error| error.to_string())?;
    Ok(hcl::Document { root: json.unwrap_or(document.root), lines: document.lines })
}

struct Walk<'a> {
    layer: &'a mut Layer,
    lines: &'a std::collections::BTreeMap<String, Vec<usize>>,
    source: Arc<str>,
}

impl Walk<'_> {
    fn section(&mut self, section: &Decoder<'_>) {
        let entries = match section.entries() {
            Ok(entries) => entries,
            Err(error) => return self.refuse(&section.path(), error.to_string()),
        };
        for entry in entries.filter(|entry| *entry.node() != Node::Null) {
            let path = entry.path();
            if let Some(setting) = setting(&path) {
                self.setting(setting, entry);
            } else if let Some((row, setting)) =
                renamed(&path).and_then(|row| Some((row, setting(row.new)?)))
            {
                match entry.decode().map(|old| (row.convert)(&old)) {
                    Ok(new) => self.setting(setting, entry.with_node(&Node::from(&new))),
                    Err(error) => self.refuse(&path, error.to_string()),
                }
            } else if is_section(&path) {
                self.section(&entry);
            } else {
                self.refuse(&path, unknown_key(&path, siblings(&path)));
            }
        }
    }

    fn setting(&mut self, setting: &'static Setting, given: Decoder<'_>) {
        let mut notes = Diagnostics::default();
        let value = setting_value(setting.kind, given, &mut notes);
        self.layer.warnings.extend(notes.warnings);
        if notes.wrong.is_empty() {
            let key = given.path();
            self.accept(Entry { setting, value, origin: self.origin(&key), key });
        }
        for (key_path, text) in notes.wrong {
            self.refuse(&key_path, text);
        }
    }

    /// Adds an entry, unless an earlier block of the file has given its key another value.
    fn accept(&mut self, entry: Entry) {
        let key = &entry.key;
        if !self.layer.entries.iter().any(|it| it.key == *key && entry.contradicts(it)) {
            return self.layer.accept(entry);
        }
        let lines = Vec::from_iter(self.lines.get(key).into_iter().flatten().map(usize::to_string));
        let lines = if lines.len() > 1 {
            format!(", in lines {}", lines.join(" and "))
        } else {
            String::new()
        };
        self.refuse(key, format!("{key} is set more than once{lines}; keep only one"));
    }

    fn refuse(&mut self, key_path: &str, text: String) {
        let origin = self.origin(key_path);
        self.layer.refuse(origin, text, true);
    }

    fn origin(&self, key_path: &str) -> Origin {
        Origin {
            source: self.source.clone(),
            line: self.lines.get(key_path).and_then(|lines| lines.first().copied()),
        }
    }
}

/// Returns the known names in the section of a key.
fn siblings(path: &str) -> impl Iterator<Item = &'static str> {
    let parent = path.rsplit_once('.').map(|(parent, _)| parent);
    settings().flat_map(|row| [row.key, row.alias]).filter_map(move |key| {
        let rest = parent.map_or(Some(key), |it| key.strip_prefix(it)?.strip_prefix('.'))?;
        rest.split('.').next().filter(|name| !name.is_empty())
    })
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
