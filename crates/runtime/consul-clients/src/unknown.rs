//! Fields of requests that are set, and that Concord does not know.
//!
//! A newer Consul can move work from its agents to its servers with a new field. Its own older
//! servers ignore such a field too, so the request is still answered, but operators get a report.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use bytes::{Buf, BufMut};
use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType};
use state::consul_format::{Type, Value};

use crate::Agent;
use crate::limits::{FIELD_NAME_BYTES_MAX, LOGGED_FIELDS_MAX, UNKNOWN_FIELDS_MAX};
use crate::methods::fields::{is_common, is_unstored};

/// Paths of the unknown fields of one request, such as `Service.AI`. They never contain a value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnknownFields(BTreeSet<String>);

/// Position of an object in the arguments: the name of its field, and the object with that field.
struct Place<'a>(&'a str, Option<&'a Self>);

impl Place<'_> {
    fn path(&self) -> String {
        self.1.map_or_else(|| self.0.to_owned(), |outer| format!("{}.{}", outer.path(), self.0))
    }
}

impl UnknownFields {
    /// Returns the fields of arguments that are set and not in `known`.
    pub fn of(arguments: &Value, known: Type) -> Self {
        let mut found = Self::default();
        found.search(arguments, known, None);
        found
    }

    pub fn paths(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    fn add(&mut self, path: impl FnOnce() -> String) {
        if self.0.len() < UNKNOWN_FIELDS_MAX {
            self.0.insert(path());
        }
    }

    fn search(&mut self, value: &Value, kind: Type, place: Option<&Place<'_>>) {
        match (value, kind) {
            (Value::List(items), Type::List(kind)) => {
                items.iter().for_each(|item| self.search(item, *kind, place));
            }
            (Value::Map(pairs), Type::Map(kind)) => {
                pairs.iter().for_each(|(_, item)| self.search(item, *kind, place));
            }
            (Value::Map(fields), Type::Record(_)) => {
                for (name, value) in fields.iter().filter(|(_, value)| is_set(value)) {
                    let name = str::from_utf8(name).unwrap_or_default();
                    if place.is_none() && is_common(name) {
                        continue;
                    }
                    match kind.field(name) {
                        Some(kind) => self.search(value, kind, Some(&Place(name, place))),
                        None if is_unstored(place.map_or("", |it| it.0), name) => {}
                        None => self.add(|| Place(shown(name), place).path()),
                    }
                }
            }
            _ => {}
        }
    }
}

/// Returns a name if Go could have it for a field. Any caller can choose it.
fn shown(name: &str) -> &str {
    let is_plain = name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_');
    if is_plain && (1..=FIELD_NAME_BYTES_MAX).contains(&name.len()) { name } else { "?" }
}

/// Version and seconds of Go's zero time.
pub const ZERO_TIME: &[u8] = b"\x01\0\0\0\0\0\0\0\0";

/// Returns whether a value differs from Go's zero value. Agents also send the fields that they do
/// not use.
fn is_set(value: &Value) -> bool {
    match value {
        Value::Nil => false,
        Value::Bool(flag) => *flag,
        Value::Int(number) => *number != 0,
        Value::Uint(number) => *number != 0,
        Value::Float(number) => *number != 0.0,
        Value::Bytes(bytes) => !bytes.is_empty() && !bytes.starts_with(ZERO_TIME),
        Value::List(items) => !items.is_empty(),
        Value::Map(fields) => fields.iter().any(|(_, value)| is_set(value)),
    }
}

/// Message of Protocol Buffers, in which the fields with a number above `LAST` are unknown. Its
/// sender omits the fields that are not set.
#[derive(Clone, Default, PartialEq)]
pub struct WithUnknown<M, const LAST: u32> {
    pub message: M,
    pub unknown: UnknownFields,
}

impl<M, const LAST: u32> std::ops::Deref for WithUnknown<M, LAST> {
    type Target = M;

    fn deref(&self) -> &M {
        &self.message
    }
}

impl<M: prost::Message, const LAST: u32> prost::Message for WithUnknown<M, LAST> {
    fn merge_field(
        &mut self,
        number: u32,
        kind: WireType,
        input: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        if number > LAST {
            self.unknown.add(|| format!("#{number}"));
        }
        self.message.merge_field(number, kind, input, context)
    }

    fn encode_raw(&self, output: &mut impl BufMut) {
        self.message.encode_raw(output);
    }

    fn encoded_len(&self) -> usize {
        self.message.encoded_len()
    }

    fn clear(&mut self) {
        self.message.clear();
        self.unknown = UnknownFields::default();
    }
}

/// Methods and fields that the log has named.
struct Logged(BTreeSet<(&'static str, String)>);

impl Logged {
    /// Returns whether the log must name a field.
    fn add(&mut self, method: &'static str, path: &str) -> bool {
        self.0.len() < LOGGED_FIELDS_MAX && self.0.insert((method, path.to_owned()))
    }
}

impl Agent {
    /// Counts a request if it has unknown fields, and names them in the log and in the reports.
    pub fn report_unknown(&self, method: &'static str, fields: &UnknownFields) {
        static LOGGED: Mutex<Logged> = Mutex::new(Logged(BTreeSet::new()));
        if fields.0.is_empty() {
            return;
        }
        telemetry::count("rpc.unknown_field", &[("method", method)]);
        let all = Vec::from_iter(fields.paths()).join(", ");
        self.context.server.note_unknown_fields(self.address, method, &all);
        for field in fields.paths() {
            let is_new = LOGGED.lock().unwrap_or_else(PoisonError::into_inner).add(method, field);
            if is_new {
                tracing::warn!(
                    target: "agent::server::rpc", agent = %self.address, method, field,
                    "ignoring an unknown field from an agent of Consul; upgrade the servers, or replace that agent with Concord"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::wire::protobuf::Message;

    #[test]
    fn the_log_names_a_limited_number_of_fields_once() {
        let mut logged = Logged(BTreeSet::new());
        assert_eq!(["A", "A", "B"].map(|path| logged.add("KVS.Get", path)), [true, false, true]);
        let others = (0..10_000).filter(|number| logged.add("KVS.List", &number.to_string()));
        assert_eq!(others.count(), LOGGED_FIELDS_MAX - 2);
    }

    #[test]
    fn a_message_keeps_the_numbers_of_newer_fields() {
        let mut message = Message::default();
        message.text(1, "web").number(2, 1).text(3, "secret");
        let decoded = WithUnknown::<String, 2>::decode(&message.0[..]).unwrap();
        assert_eq!(
            (decoded.as_str(), Vec::from_iter(decoded.unknown.paths())),
            ("web", vec!["#3"])
        );
    }
}
