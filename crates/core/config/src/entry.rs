//! Normalization of config entries from HTTP requests, `consul config write` and the agent's configuration. The servers
//! validate the relations between entries.

use std::fmt::Write as _;
use std::time::Duration;

use model::{ConfigEntry, EntryKind, UnknownEntryKind, format_duration, parse_nanos};
use serde_json::{Map, Value};

use crate::schema::{EntryField, EntryShape, Show, entry_fields};
use crate::suggest::closest;

/// Deepest nesting of the free part of an entry that HCL blocks are unwrapped in.
const DEPTH_MAX: usize = 16;

/// Fields that protect a service, in entries that also have others. An unknown key in one of them, or with a similar name, is
/// an error.
const PROTECTIVE_FIELDS: [&str; 12] = [
    "Protocol",
    "Config",
    "UpstreamConfig",
    "MaxInboundConnections",
    "MaxRequestHeadersKB",
    "MutualTLSMode",
    "RateLimits",
    "EnvoyExtensions",
    "RequestHeaders",
    "ResponseHeaders",
    "JWT",
    "TLS",
];

/// Why something is no config entry. `Display` is Consul's wording.
#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    /// Not an object.
    #[error("'' expected a map, got '{0}'")]
    NotAnObject(&'static str),
    /// Without a kind.
    #[error("Payload does not contain a kind/Kind key at the top level")]
    NoKind,
    /// With a kind that is no text.
    #[error("Kind value in payload is not a string")]
    KindIsNoText,
    /// Of a kind that does not exist.
    #[error(transparent)]
    Unknown(#[from] UnknownEntryKind),
    /// Values of the wrong type, one line each.
    #[error("{}", types_text(.0))]
    Types(Vec<String>),
    /// A file that is neither HCL nor JSON.
    #[error("Failed to parse the config entry: {0}")]
    Syntax(String),
}

fn types_text(problems: &[String]) -> String {
    let mut text = format!("{} error(s) decoding:\n", problems.len());
    for problem in problems {
        let _ = write!(text, "\n* {problem}");
    }
    text
}

/// An entry as it was read.
#[derive(Clone, Debug, PartialEq)]
pub struct ParsedEntry {
    /// The entry.
    pub entry: ConfigEntry,
    /// Keys that no field has. They are left out of the entry.
    pub unknown_keys: Vec<String>,
}

impl ParsedEntry {
    /// Returns the error for unknown keys that may be meant to protect something; `None` if there are none.
    #[must_use]
    pub fn refusal(&self) -> Option<String> {
        use EntryKind::{ProxyDefaults, ServiceDefaults, ServiceResolver, ServiceRouter, ServiceSplitter};
        let has_harmless_fields = matches!(
            self.entry.kind,
            ProxyDefaults | ServiceDefaults | ServiceResolver | ServiceRouter | ServiceSplitter
        );
        let is_protective = |step: &str| closest(&normalize_name(step), PROTECTIVE_FIELDS).is_some();
        let key =
            self.unknown_keys.iter().find(|key| !has_harmless_fields || key.split(['.', '[']).any(is_protective))?;
        Some(format!(
            "invalid config key {key:?}: ignoring it could grant access or remove a limit; correct or remove it"
        ))
    }

    /// Returns a warning about the keys that were left out or are not supported; `None` when there are none.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        let keys = self.unknown_keys.iter().map(|key| format!("{key:?}")).collect::<Vec<_>>().join(", ");
        let ConfigEntry { kind, name, .. } = &self.entry;
        let unknown = (!keys.is_empty())
            .then(|| format!("the config entry {kind}/{name} has unknown keys, which are ignored: {keys}"));
        unknown
            .into_iter()
            .chain(model::protection::entry_warning(&self.entry))
            .reduce(|one, other| format!("{one}; {other}"))
    }
}

/// Parses HCL or JSON without normalization: HCL blocks become lists of objects.
///
/// # Errors
/// Returns the syntax error with its line.
pub fn parse_document(text: &str) -> Result<Value, String> {
    hcl::parse(text).map(|document| Value::Object(document.root)).map_err(|error| error.to_string())
}

/// Reads an entry from a file's text, HCL or JSON.
///
/// # Errors
/// Fails when the text has a syntax error or is not a config entry.
pub fn parse_entry(text: &str) -> Result<ParsedEntry, EntryError> {
    let document = hcl::parse(text).map_err(|error| EntryError::Syntax(error.to_string()))?;
    read_entry(&Value::Object(document.root))
}

/// Reads an entry from JSON: names in any case or with underscores, numbers and texts for each other as Consul takes
/// them, blocks of HCL (lists of one object) for objects.
///
/// # Errors
/// Fails when the kind is unknown or a field is invalid.
pub fn read_entry(value: &Value) -> Result<ParsedEntry, EntryError> {
    let Value::Object(given) = value else { return Err(EntryError::NotAnObject(go_kind(value))) };
    let kind = given.get("Kind").or_else(|| given.get("kind")).ok_or(EntryError::NoKind)?;
    let kind: EntryKind = kind.as_str().ok_or(EntryError::KindIsNoText)?.parse()?;
    let mut reading = Reading::default();
    let mut own = given.clone();
    let mut name = String::new();
    own.retain(|key, value| match normalize_name(key).as_str() {
        "kind" | "createindex" | "modifyindex" | "hash" => false,
        "namespace" | "partition" => {
            reading.value(EntryShape::Tenancy, value, key);
            false
        }
        "name" => {
            if let Some(Value::String(text)) = reading.value(EntryShape::Text, value, "Name") {
                name = text;
            }
            false
        }
        _ => true,
    });
    if let Some(only_name) = kind.only_name().filter(|_| name.is_empty()) {
        only_name.clone_into(&mut name);
    }
    let fields = reading.object(entry_fields(kind), &own, "");
    if !reading.types.is_empty() {
        return Err(EntryError::Types(reading.types));
    }
    let entry = ConfigEntry { kind, name, fields, create_index: 0, modify_index: 0 };
    Ok(ParsedEntry { entry, unknown_keys: reading.unknown_keys })
}

/// Normalizes the spelling of a field name.
fn normalize_name(name: &str) -> String {
    name.chars().filter(|letter| *letter != '_').map(|letter| letter.to_ascii_lowercase()).collect()
}

/// Returns Go's name for the type of a value.
fn go_kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "nil",
        Value::Bool(_) => "bool",
        Value::Number(_) => "float64",
        Value::String(_) => "string",
        Value::Array(_) => "slice",
        Value::Object(_) => "map",
    }
}

#[derive(Default)]
struct Reading {
    types: Vec<String>,
    unknown_keys: Vec<String>,
}

impl Reading {
    fn object(&mut self, fields: &[EntryField], given: &Map<String, Value>, path: &str) -> Map<String, Value> {
        let below = |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
        let mut done = Map::new();
        for field in fields {
            let mut all = given.iter().filter(|(key, value)| !value.is_null() && field.is_called(&normalize_name(key)));
            let found = all.next();
            if let Some((other, _)) = all.find(|(_, other)| found.is_some_and(|(_, value)| value != *other)) {
                self.refuse(format!("'{}' is also set as '{other}'; keep one of them", below(field.name)));
            }
            let value = found.and_then(|(_, value)| self.value(field.shape, value, &below(field.name)));
            let rendered = match (field.show, value) {
                (Show::Filled, value) => value.filter(|value| !is_left_out(field.shape, value)),
                (Show::Given, value) => value,
                (Show::Always, value) => Some(value.unwrap_or_else(|| zero(field.shape))),
                (Show::Nullable, value) => Some(value.unwrap_or_default()),
            };
            done.extend(rendered.map(|value| (field.name.to_owned(), value)));
        }
        // Newer clients send their new fields also when they are not set.
        let unknown = given.iter().filter(|(key, value)| {
            let simple = normalize_name(key);
            model::protection::is_set(value) && !fields.iter().any(|field| field.is_called(&simple))
        });
        self.unknown_keys.extend(unknown.map(|(key, _)| below(key)));
        done
    }

    /// Normalizes a value. Returns `None` for null and for invalid values, which are recorded.
    fn value(&mut self, shape: EntryShape, value: &Value, path: &str) -> Option<Value> {
        match (shape, value) {
            (_, Value::Null) => None,
            (EntryShape::Object(fields) | EntryShape::Maybe(fields), Value::Object(object)) => {
                Some(Value::Object(self.object(fields, object, path)))
            }
            (EntryShape::Object(_) | EntryShape::Maybe(_) | EntryShape::TextMap, Value::Array(items))
                if items.len() == 1 =>
            {
                self.value(shape, &items[0], path)
            }
            (EntryShape::List(fields), Value::Array(items)) => {
                let items = items.iter().enumerate().map(|(at, item)| {
                    let done = self.value(EntryShape::Object(fields), item, &format!("{path}[{at}]"));
                    done.unwrap_or_else(|| Value::Object(self.object(fields, &Map::new(), path)))
                });
                Some(items.collect())
            }
            (EntryShape::List(_), Value::Object(_)) => self.value(shape, &Value::Array(vec![value.clone()]), path),
            (EntryShape::ByName(fields), _) => {
                let objects = self.objects(value, path)?;
                let mut done = Map::new();
                for (name, item) in objects {
                    let item = self.value(EntryShape::Object(fields), &item, &format!("{path}[{name}]"));
                    done.insert(name, item.unwrap_or_else(|| Value::Object(Map::new())));
                }
                done.sort_keys();
                Some(Value::Object(done))
            }
            (EntryShape::TextMap, Value::Object(pairs)) => {
                let mut done = Map::new();
                for (name, item) in pairs {
                    if let Some(text) = self.value(EntryShape::Text, item, &format!("{path}[{name}]")) {
                        done.insert(name.clone(), text);
                    }
                }
                done.sort_keys();
                Some(Value::Object(done))
            }
            (EntryShape::Free, _) => Some(self.objects(value, path).map(|map| {
                let mut map = plain(Value::Object(map), DEPTH_MAX);
                map.sort_all_objects();
                map
            })?),
            (EntryShape::Object(_) | EntryShape::Maybe(_) | EntryShape::TextMap | EntryShape::List(_), _) => {
                self.refuse(format!("'{path}' expected a map, got '{}'", go_kind(value)))
            }
            (EntryShape::Texts | EntryShape::CapitalTexts | EntryShape::Uints, Value::Array(items)) => {
                let item_shape = if matches!(shape, EntryShape::Uints) { EntryShape::Uint } else { EntryShape::Text };
                let items = items.iter().enumerate();
                let items = items.filter_map(|(at, item)| self.value(item_shape, item, &format!("{path}[{at}]")));
                Some(
                    items
                        .map(|item| if matches!(shape, EntryShape::CapitalTexts) { capital(item) } else { item })
                        .collect(),
                )
            }
            (EntryShape::Texts | EntryShape::CapitalTexts | EntryShape::Uints, _) => {
                self.value(shape, &Value::Array(vec![value.clone()]), path)
            }
            _ => self.simple_value(shape, value, path),
        }
    }

    fn simple_value(&mut self, shape: EntryShape, value: &Value, path: &str) -> Option<Value> {
        match (shape, value) {
            (_, Value::Array(items)) if items.len() == 1 => self.simple_value(shape, &items[0], path),
            (EntryShape::Text, Value::String(_)) => Some(value.clone()),
            (EntryShape::SmallText, Value::String(text)) => Some(text.to_lowercase().into()),
            (EntryShape::Text | EntryShape::SmallText, Value::Number(number)) => Some(number.to_string().into()),
            (EntryShape::Text | EntryShape::SmallText, Value::Bool(value)) => {
                Some(if *value { "1".into() } else { "0".into() })
            }
            (EntryShape::Bool, Value::Bool(_)) => Some(value.clone()),
            (EntryShape::Bool, Value::String(text)) => match crate::parse_bool(text) {
                Some(value) => Some(value.into()),
                None => self.refuse(format!(
                    "cannot parse '{path}' as bool: strconv.ParseBool: parsing {text:?}: invalid syntax"
                )),
            },
            (EntryShape::Bool, Value::Number(number)) => Some((number.as_f64() != Some(0.0)).into()),
            (EntryShape::OneOf(_) | EntryShape::Tenancy, Value::String(text)) => self.named_value(shape, text, path),
            (EntryShape::Double, Value::Number(number)) => Some(match number.as_f64() {
                Some(float) if float.fract() == 0.0 && float.abs() < 1e15 => (float as i64).into(),
                _ => value.clone(),
            }),
            (EntryShape::Float, Value::Number(number)) => Some(short_number(number.as_f64().unwrap_or_default())),
            (EntryShape::Float, Value::String(text)) => match text.parse::<f64>() {
                Ok(number) => Some(short_number(number)),
                Err(_) => self.refuse(format!(
                    "cannot parse '{path}' as float: strconv.ParseFloat: parsing {text:?}: invalid syntax"
                )),
            },
            (EntryShape::Int, Value::Number(number)) => Some(whole(number).into()),
            (EntryShape::Uint, Value::Number(number)) if whole(number) >= 0 => Some(whole(number).into()),
            (EntryShape::Uint, Value::Number(number)) => {
                self.refuse(format!("cannot parse '{path}', {}.000000 overflows uint", whole(number)))
            }
            (EntryShape::Int, Value::String(text)) => match text.parse::<i64>() {
                Ok(number) => Some(number.into()),
                Err(_) => self.refuse(format!(
                    "cannot parse '{path}' as int: strconv.ParseInt: parsing {text:?}: invalid syntax"
                )),
            },
            (EntryShape::Uint, Value::String(text)) => match text.parse::<u64>() {
                Ok(number) => Some(number.into()),
                Err(_) => self.refuse(format!(
                    "cannot parse '{path}' as uint: strconv.ParseUint: parsing {text:?}: invalid syntax"
                )),
            },
            (EntryShape::Duration | EntryShape::Nanos, Value::String(text)) => match parse_nanos(text) {
                Ok(nanos) => Some(duration(shape, nanos)),
                Err(error) => self.refuse(format!("error decoding '{path}': {error}")),
            },
            (EntryShape::Duration | EntryShape::Nanos, Value::Number(number)) => Some(duration(shape, whole(number))),
            _ => self.refuse_type(shape, value, path),
        }
    }

    /// Reads an enum value, or the name of the default namespace or partition, which is not stored.
    fn named_value(&mut self, shape: EntryShape, text: &str, path: &str) -> Option<Value> {
        match shape {
            EntryShape::OneOf(texts) if !text.is_empty() && !texts.contains(&text) => {
                self.refuse(format!("'{path}' must be one of '{}', not '{text}'", texts.join("', '")))
            }
            EntryShape::Tenancy if text.is_empty() || text == model::DEFAULT_NAMESPACE => None,
            EntryShape::Tenancy => self
                .refuse(format!("'{path}': namespaces and partitions are a Consul Enterprise feature; leave it out")),
            _ => Some(text.into()),
        }
    }

    fn refuse_type(&mut self, shape: EntryShape, value: &Value, path: &str) -> Option<Value> {
        let wanted = match shape {
            EntryShape::Bool => "bool",
            EntryShape::Int | EntryShape::Duration | EntryShape::Nanos => "int",
            EntryShape::Uint => "uint",
            EntryShape::Float => "float32",
            EntryShape::Double => "float64",
            _ => "string",
        };
        let got = match value {
            Value::Object(_) => "map[string]interface {}",
            Value::Array(_) => "[]interface {}",
            other => go_kind(other),
        };
        self.refuse(format!("'{path}' expected type '{wanted}', got unconvertible type '{got}'"))
    }

    /// Returns an object, or the merged objects of several HCL blocks.
    fn objects(&mut self, value: &Value, path: &str) -> Option<Map<String, Value>> {
        match value {
            Value::Object(object) => Some(object.clone()),
            Value::Array(items) if items.iter().all(Value::is_object) => {
                Some(items.iter().filter_map(Value::as_object).flatten().map(|(k, v)| (k.clone(), v.clone())).collect())
            }
            other => {
                self.refuse(format!("'{path}' expected a map, got '{}'", go_kind(other)));
                None
            }
        }
    }

    fn refuse(&mut self, text: String) -> Option<Value> {
        self.types.push(text);
        None
    }
}

/// Converts HCL blocks (lists with one object) in free-form values to objects.
fn plain(value: Value, depth: usize) -> Value {
    match value {
        Value::Object(map) if depth > 0 => {
            Value::Object(map.into_iter().map(|(name, value)| (name, plain(value, depth - 1))).collect())
        }
        Value::Array(mut items) if items.len() == 1 && items[0].is_object() && depth > 0 => {
            plain(items.remove(0), depth - 1)
        }
        other => other,
    }
}

fn capital(value: Value) -> Value {
    match value {
        Value::String(text) => text.to_uppercase().into(),
        other => other,
    }
}

fn whole(number: &serde_json::Number) -> i64 {
    number.as_i64().unwrap_or_else(|| number.as_f64().unwrap_or_default() as i64)
}

/// Formats a number like Consul: with 32-bit precision, and integers without a fraction.
fn short_number(number: f64) -> Value {
    if number.fract() == 0.0 && number.abs() < 1e15 {
        return (number as i64).into();
    }
    (number as f32).to_string().parse::<f64>().unwrap_or(number).into()
}

/// Formats a duration like Go; empty for zero.
fn duration_text(nanos: i64) -> String {
    let text = format_duration(Duration::from_nanos(nanos.unsigned_abs()));
    match nanos {
        0 => String::new(),
        1.. => text,
        _ => format!("-{text}"),
    }
}

fn duration(shape: EntryShape, nanos: i64) -> Value {
    if matches!(shape, EntryShape::Nanos) { nanos.into() } else { duration_text(nanos).into() }
}

fn is_left_out(shape: EntryShape, value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(pairs) => pairs.is_empty() && !matches!(shape, EntryShape::Maybe(_)),
        Value::Bool(true) => false,
    }
}

/// Returns the default value of a field that is always present.
fn zero(shape: EntryShape) -> Value {
    match shape {
        EntryShape::Text | EntryShape::SmallText | EntryShape::OneOf(_) | EntryShape::Duration => "".into(),
        EntryShape::Int | EntryShape::Uint | EntryShape::Float | EntryShape::Double | EntryShape::Nanos => 0.into(),
        EntryShape::Bool => false.into(),
        EntryShape::Object(fields) => Value::Object(
            fields
                .iter()
                .filter_map(|field| match field.show {
                    Show::Always => Some((field.name.to_owned(), zero(field.shape))),
                    Show::Nullable => Some((field.name.to_owned(), Value::Null)),
                    Show::Given | Show::Filled => None,
                })
                .collect(),
        ),
        _ => Value::Null,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normalize(text: &str) -> String {
        let parsed = parse_entry(text).expect("a test's own entry");
        serde_json::to_string(&parsed.entry.fields).expect("JSON")
    }

    fn refused(json: &str) -> String {
        read_entry(&serde_json::from_str(json).expect("JSON")).expect_err("wrong").to_string()
    }

    #[test]
    fn both_spellings_and_languages_give_the_same() {
        let json = r#"{"Kind":"service-defaults","Name":"web","Protocol":"HTTP","MeshGateway":{"Mode":"local"},
            "Expose":{"Paths":[{"Path":"/a","LocalPathPort":3}]}}"#;
        let hcl = "kind = \"service-defaults\"\nname = \"web\"\nprotocol = \"http\"\nmesh_gateway { mode = \"local\" }\n\
            expose { paths = [ { path = \"/a\" local_path_port = 3 } ] }";
        let expected = concat!(
            r#"{"Protocol":"http","TransparentProxy":{},"MeshGateway":{"Mode":"local"},"#,
            r#""Expose":{"Paths":[{"Path":"/a","LocalPathPort":3,"ParsedFromCheck":false}]}}"#
        );
        assert_eq!(normalize(json), expected);
        assert_eq!(normalize(hcl), expected);
    }

    #[test]
    fn empty_fields_are_shown_as_answers_do() {
        assert_eq!(
            normalize(r#"{"Kind":"proxy-defaults","Name":"global"}"#),
            r#"{"TransparentProxy":{},"Config":null,"MeshGateway":{},"Expose":{},"AccessLogs":{}}"#
        );
        assert_eq!(
            normalize(r#"{"Kind":"service-router","Name":"a","Routes":[{},{"Match":{"HTTP":{}}}]}"#),
            r#"{"Routes":[{},{"Match":{"HTTP":{}}}]}"#
        );
        assert_eq!(
            normalize(r#"{"Kind":"ingress-gateway","Name":"a","Listeners":[{"Port":1,"Services":[{"Name":"x"}]}]}"#),
            r#"{"TLS":{"Enabled":false},"Listeners":[{"Port":1,"Protocol":"","Services":[{"Name":"x","Hosts":null}]}]}"#
        );
        assert_eq!(
            normalize(r#"{"Kind":"service-resolver","Name":"a","connect_timeout":3}"#),
            r#"{"ConnectTimeout":"3ns"}"#
        );
    }

    #[test]
    fn unknown_keys_are_left_out_and_named() {
        let json = serde_json::json!({"Kind": "service-defaults", "Name": "x", "Foo": 1, "Expose": {"Baz": 1}});
        let parsed = read_entry(&json).expect("only its keys are unknown");
        assert_eq!(parsed.unknown_keys, ["Expose.Baz", "Foo"]);
        assert!(!parsed.entry.fields.contains_key("Foo"));
        assert!(parsed.warning().is_some_and(|warning| warning.contains("service-defaults/x")));
    }

    #[test]
    fn durations_and_numbers_keep_the_form_that_clients_read() {
        let resolver = r#"{"Kind":"service-resolver","Name":"a","RequestTimeout":10000000000,
            "LoadBalancer":{"Policy":"maglev","HashPolicies":[{"Field":"cookie","FieldValue":"x","CookieConfig":{"TTL":"20ms"}}]}}"#;
        let expected = concat!(
            r#"{"RequestTimeout":"10s","LoadBalancer":{"Policy":"maglev","HashPolicies":"#,
            r#"[{"Field":"cookie","FieldValue":"x","CookieConfig":{"TTL":20000000}}]}}"#
        );
        assert_eq!(normalize(resolver), expected);
        let limits = r#"{"Kind":"rate-limit","Name":"global","config":{"ReadRate":0.5}}"#;
        let expected = r#"{"config":{"ReadRate":0.5,"WriteRate":null,"priority":false,"excludeEndpoints":null}}"#;
        assert_eq!(normalize(limits), expected);
        let other = refused(r#"{"Kind":"exported-services","Name":"default","Partition":"other"}"#);
        assert!(other.contains("Consul Enterprise feature"), "{other}");
    }

    #[test]
    fn mistakes_are_named() {
        assert_eq!(refused("[]"), "'' expected a map, got 'slice'");
        assert_eq!(refused("{}"), "Payload does not contain a kind/Kind key at the top level");
        assert_eq!(refused(r#"{"Kind":"x"}"#), "invalid config entry kind: x");
        let types = refused(r#"{"Kind":"service-resolver","Name":"x","ConnectTimeout":"abc"}"#);
        assert_eq!(types, "1 error(s) decoding:\n\n* error decoding 'ConnectTimeout': time: invalid duration \"abc\"");
    }
}
