//! Arguments of a call. A missing field has its default value, as in Go. A field of another type
//! is an error, because its default could mean "all keys".

use std::borrow::Cow;
use std::time::Duration;

use lenient::Node;
use model::{Key, NodeName, TextMap};
use serde::de::DeserializeOwned;
use server::request::{Consistency, ErrorKind, Form, Page, ReadOptions, RequestError};
use state::consul_format::{Reader, Value};
use telemetry::audit::AuditedObject;

use crate::Settings;
use crate::unknown::UnknownFields;

/// Result of reading arguments.
pub type Read<T> = Result<T, RequestError>;

/// Returns the error for a call that cannot be translated.
pub fn invalid(cause: impl std::fmt::Display) -> RequestError {
    RequestError::new(ErrorKind::BadRequest, format!("invalid request: {cause}"))
}

/// Decodes a value within the memory that any request of its size may use.
pub fn decode(bytes: &[u8]) -> Read<Value> {
    use rpc::limits::{DECODED_BYTES_MAX, DECODED_BYTES_PER_BYTE};
    let memory = DECODED_BYTES_MAX + DECODED_BYTES_PER_BYTE * bytes.len();
    Reader::new(bytes, memory as u64).value().map_err(|error| match error.kind() {
        std::io::ErrorKind::OutOfMemory => invalid("it has too many elements and fields"),
        _ => invalid(error),
    })
}

/// Fields of a map.
#[derive(Clone, Copy)]
pub struct Fields<'a>(pub &'a Value);

impl<'a> Fields<'a> {
    /// Returns a field, which `convert` must accept unless it is missing.
    fn get<T: Default>(self, name: &str, convert: impl FnOnce(&'a Value) -> Option<T>) -> Read<T> {
        match self.0.get(name) {
            Value::Nil => Ok(T::default()),
            value => {
                convert(value).ok_or_else(|| invalid(format_args!("{name} has the wrong type")))
            }
        }
    }

    pub fn bytes(self, name: &str) -> Read<&'a [u8]> {
        self.get(name, |value| matches!(value, Value::Bytes(_)).then(|| value.bytes()))
    }

    pub fn text(self, name: &str) -> Read<&'a str> {
        str::from_utf8(self.bytes(name)?).map_err(|_| invalid(format_args!("{name} is not UTF-8")))
    }

    /// Returns a text field as the type of a name or an ID.
    pub fn name<T: From<&'a str>>(self, name: &str) -> Read<T> {
        self.text(name).map(T::from)
    }

    /// Like [`Self::name`], for a field that must not be empty.
    pub fn required<T: From<&'a str>>(self, name: &str) -> Read<T> {
        match self.text(name)? {
            "" => Err(invalid(format_args!("{name} must not be empty"))),
            text => Ok(text.into()),
        }
    }

    pub fn key(self, name: &str) -> Read<Key> {
        self.bytes(name).map(Key::new)
    }

    pub fn flag(self, name: &str) -> Read<bool> {
        self.get(name, |value| if let Value::Bool(flag) = value { Some(*flag) } else { None })
    }

    pub fn number<T: Default + TryFrom<u64> + TryFrom<i64>>(self, name: &str) -> Read<T> {
        self.get(name, |value| match value {
            Value::Uint(number) => T::try_from(*number).ok(),
            Value::Int(number) => T::try_from(*number).ok(),
            _ => None,
        })
    }

    /// Returns a duration; `None` unless it is positive.
    pub fn duration(self, name: &str) -> Read<Option<Duration>> {
        let nanos = u64::try_from(self.number::<i64>(name)?).ok();
        Ok(nanos.filter(|nanos| *nanos > 0).map(Duration::from_nanos))
    }

    pub fn list(self, name: &str) -> Read<&'a [Value]> {
        self.get(name, |value| if let Value::List(items) = value { Some(&items[..]) } else { None })
    }

    /// Returns a nested map; `None` if it is missing.
    pub fn optional(self, name: &str) -> Read<Option<Self>> {
        self.get(name, |value| matches!(value, Value::Map(_)).then_some(Some(Self(value))))
    }

    /// Returns a nested map that must exist.
    pub fn nested(self, name: &str) -> Read<Self> {
        self.optional(name)?.ok_or_else(|| invalid(format_args!("{name} is missing")))
    }

    /// Decodes a field into a type of `model`.
    pub fn parsed<T: DeserializeOwned + Default>(self, name: &str) -> Read<T> {
        match self.0.get(name) {
            Value::Nil => Ok(T::default()),
            value => Self(value).parse(&[]),
        }
    }

    /// Decodes the map into a type of `model`, without the `skipped` fields.
    pub fn parse<T: DeserializeOwned>(self, skipped: &[&str]) -> Read<T> {
        let mut node = node(self.0);
        if let Node::Map(fields) = &mut node {
            fields.retain(|(name, _)| !skipped.contains(&&**name));
        }
        lenient::decode(&node, &lenient::ignore).map_err(invalid)
    }

    /// Refuses the namespaces and partitions of an Enterprise agent, whose objects would be taken
    /// for objects of the `default` namespace and partition.
    pub fn check_tenancy(self) -> Read<()> {
        const HOLDERS: &[&str] = &[
            "ACLToken",
            "Auth",
            "AuthMethod",
            "BindingRule",
            "Check",
            "DirEnt",
            "KV",
            "Policy",
            "Query",
            "Role",
            "Service",
            "Session",
        ];
        let is_default =
            |name| self.text(name).is_ok_and(|it| it == "*" || backend::is_default_tenancy(it));
        if !is_default("Namespace") || !is_default("Partition") {
            return Err(invalid("namespaces and partitions are a Consul Enterprise feature"));
        }
        let Value::Map(fields) = self.0 else { return Ok(()) };
        fields.iter().try_for_each(|(name, value)| match (str::from_utf8(name), value) {
            (Ok("Ops" | "Checks"), Value::List(items)) => {
                items.iter().try_for_each(|it| Self(it).check_tenancy())
            }
            (Ok(name), Value::Map(_)) if HOLDERS.contains(&name) => Self(value).check_tenancy(),
            _ => Ok(()),
        })
    }
}

fn node(value: &Value) -> Node<'_> {
    match value {
        Value::Nil => Node::Null,
        Value::Bool(flag) => Node::Bool(*flag),
        Value::Int(_) | Value::Uint(_) | Value::Float(_) => match value.json() {
            model::Json::Number(number) => Node::Number(number),
            // As null, it would count as zero.
            _ => Node::Text(Cow::Borrowed("not finite")),
        },
        Value::Bytes(bytes) => Node::Text(String::from_utf8_lossy(bytes)),
        Value::List(items) => Node::List(items.iter().map(node).collect()),
        Value::Map(fields) => Node::Map(
            fields.iter().map(|(name, it)| (String::from_utf8_lossy(name), node(it))).collect(),
        ),
    }
}

/// Arguments of a call, with the settings that apply to them.
pub struct Args<'a> {
    pub fields: Fields<'a>,
    pub settings: &'a Settings,
    /// Objects for the audit log; `None` if that is off.
    pub audited: Option<Vec<AuditedObject>>,
    pub unknown: UnknownFields,
}

impl<'a> std::ops::Deref for Args<'a> {
    type Target = Fields<'a>;

    fn deref(&self) -> &Fields<'a> {
        &self.fields
    }
}

impl Args<'_> {
    /// Names objects of the call in the audit log.
    pub fn audit<I: IntoIterator<Item = AuditedObject>>(&mut self, objects: impl FnOnce() -> I) {
        if let Some(audited) = &mut self.audited {
            audited.extend(objects());
        }
    }

    /// Returns the options that all reads have.
    pub fn options(&self, form: Form) -> Read<ReadOptions> {
        let consistency = match (self.flag("RequireConsistent")?, self.flag("AllowStale")?) {
            (true, _) => Consistency::Consistent,
            (false, true) => Consistency::Stale,
            (false, false) => Consistency::Default,
        };
        // Zero would select a default.
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1);
        let wait = self.duration("MaxQueryTime")?.unwrap_or(self.settings.wait_default);
        let max_stale =
            self.duration("MaxStaleDuration")?.filter(|_| consistency == Consistency::Stale);
        Ok(ReadOptions {
            consistency,
            max_stale_ms: max_stale.map(millis),
            min_index: self.number("MinQueryIndex")?,
            wait_ms: millis(wait.min(self.settings.wait_max)),
            filter: self.name("Filter")?,
            form,
            page: Page { merges_config: self.flag("MergeCentralConfig")?, ..Page::default() },
            ..ReadOptions::default()
        })
    }

    /// Returns the node by whose distance rows are sorted.
    pub fn near(&self) -> Read<NodeName> {
        self.optional("Source")?.map_or(Ok(NodeName::default()), |source| source.name("Node"))
    }

    /// Returns the metadata that the nodes of the rows must have.
    pub fn meta(&self) -> Read<TextMap> {
        self.parsed("NodeMetaFilters")
    }
}
