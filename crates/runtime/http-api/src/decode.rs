//! Decoding of JSON requests with the `lenient` crate.
//!
//! [`read`] decodes a body into a type, and is the way to add a body.
//!
//! An unknown or repeated field is an error, because the rest of the request can mean something
//! else without it: `{"Node": "a", "Service": "web"}` would deregister the whole node. Only the
//! fields in [`UNUSED_FIELDS`] and empty ones are skipped.
//!
//! Consul skips unknown fields in a few objects, and its clients rely on that. In those, only a
//! field that resembles a known one is an error: see [`OPEN_OBJECTS`] and [`read_open`].

use backend::is_default_tenancy;
pub use lenient::Error as DecodeError;
use lenient::{Decoder, Node, same_name};

use serde::de::DeserializeOwned;

/// Fields that Consul accepts and does not use, by the name of the struct that lacks them. Most
/// arrive when a client writes an object back as it has read it.
const UNUSED_FIELDS: [(&str, &[&str]); 6] = [
    ("CaBody", &["ClusterID", "CreateIndex", "ModifyIndex"]),
    ("CheckSpec", &["ServiceID", "ProxyHTTP", "ProxyGRPC", "CreateIndex", "ModifyIndex"]),
    ("Deregistration", &["Address"]),
    ("NodeService", &["ContentHash", "Datacenter"]),
    ("Registration", &["CreateIndex", "ModifyIndex"]),
    ("ServiceSpec", &["ContentHash", "CreateIndex", "ModifyIndex"]),
];

/// Structs in which Consul skips unknown fields, although it refuses them in the rest of the body.
/// Concord must have each field of Consul that has an effect there, or it would drop that field.
const OPEN_OBJECTS: [&str; 4] = ["CheckDefinition", "ConnectSettings", "ConnectSpec", "PeerMeta"];

/// Fields that only Concord has, in objects like the open ones. A client that sends one relies on it.
const OWN_FIELDS: [&str; 1] = ["TagWhilePassing"];

/// Structs in which a missing field deletes more. An unknown field is an error here even if it is
/// empty, as `{"Node": "a", "ServiceName": "$UNSET"}` would deregister the node.
const WITHOUT_EMPTY_FIELDS: [&str; 2] = ["Deregistration", "KvOperation"];

/// Other names of the fields of a check.
const CHECK_ALIASES: [(&str, &str); 2] = [("ID", "CheckID"), ("Args", "ScriptArgs")];

/// Returns the text of a body, which is often a file: `curl --data @policy.json`.
pub fn text(body: &[u8]) -> Result<String, DecodeError> {
    text_file::decode(body).map_err(|error| DecodeError::Syntax(error.to_string()))
}

/// Decodes a body into a type.
pub fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, DecodeError> {
    read_with(body, |body| rest(body))
}

/// Like [`read`], for a body in all of whose objects Consul skips unknown fields.
pub fn read_open<T: DeserializeOwned>(body: &[u8]) -> Result<T, DecodeError> {
    read_with(body, |body| lenient::decode(body, &refuse_near_miss))
}

/// Parses a body for a function that calls [`take`] or [`discard`] before it decodes the [`rest`].
pub fn read_with<T>(
    body: &[u8],
    decode: impl FnOnce(&mut Node<'_>) -> Result<T, DecodeError>,
) -> Result<T, DecodeError> {
    decode(&mut Node::parse(text(body)?.as_bytes())?)
}

/// Decodes a definition of a service or check.
pub fn definition<T: DeserializeOwned>(body: &Node<'_>) -> Result<T, DecodeError> {
    Decoder::new(body, &refuse).with_aliases(&CHECK_ALIASES).decode()
}

/// Decodes what is left of a body after [`take`].
pub fn rest<T: DeserializeOwned>(body: &Node<'_>) -> Result<T, DecodeError> {
    lenient::decode(body, &refuse)
}

/// Removes a field that the type of a body does not have, and decodes it. Two spellings of it are
/// an error.
pub fn take<T: DeserializeOwned + Default>(
    body: &mut Node<'_>,
    name: &str,
) -> Result<T, DecodeError> {
    let Node::Map(pairs) = body else { return Ok(T::default()) };
    let taken = pairs.extract_if(.., |(key, _)| same_name(key, name));
    let taken = Node::Map(taken.filter(|(_, value)| *value != Node::Null).collect());
    let taken = Decoder::new(&taken, &refuse);
    match taken.entries()?.collect::<Vec<_>>()[..] {
        [] => Ok(T::default()),
        [field] => field.decode(),
        [field, ..] => Err(DecodeError::Repeated(field.path())),
    }
}

/// Removes fields that only the servers set.
pub fn discard(body: &mut Node<'_>, names: &[&str]) {
    if let Node::Map(pairs) = body {
        pairs.retain(|(key, _)| !names.iter().any(|name| same_name(key, name)));
    }
}

/// Returns whether a field names the namespace or partition. Others than the default one are
/// errors, because the request would affect the wrong object.
fn is_tenancy(field: &Decoder<'_>) -> Result<bool, DecodeError> {
    let names = [
        ("Namespace", "Namespaces"),
        ("AuthMethodNamespace", "Namespaces"),
        ("Partition", "Partitions"),
        ("DestinationPartition", "Partitions"),
    ];
    let Some((_, units)) = names.into_iter().find(|(name, _)| same_name(name, field.name())) else {
        return Ok(false);
    };
    match field.node() {
        Node::Null => Ok(true),
        Node::Text(text) if is_default_tenancy(text) => Ok(true),
        _ => Err(field.error(format!("{units} are a Consul Enterprise feature"))),
    }
}

fn is_unused(field: &Decoder<'_>) -> bool {
    let unused = UNUSED_FIELDS.iter().find(|(object, _)| field.unknown_in() == Some(object));
    // The name of a template identifies it.
    let names = unused.into_iter().flat_map(|(_, names)| *names).chain(&["TemplateID"]);
    names.into_iter().any(|name| same_name(name, field.name()))
}

fn refuse_near_miss(field: &Decoder<'_>) -> Result<(), DecodeError> {
    let is_own = OWN_FIELDS.iter().any(|name| same_name(name, field.name()));
    let is_foreign = !is_own && !field.is_repeated() && field.meant().is_none();
    if is_tenancy(field)? || is_foreign || field.states_nothing() {
        Ok(())
    } else {
        lenient::refuse(field)
    }
}

fn refuse(field: &Decoder<'_>) -> Result<(), DecodeError> {
    if field.unknown_in().is_some_and(|object| OPEN_OBJECTS.contains(&object)) {
        return refuse_near_miss(field);
    }
    let may_be_empty = field.unknown_in().is_none_or(|it| !WITHOUT_EMPTY_FIELDS.contains(&it));
    if is_tenancy(field)? || is_unused(field) || (may_be_empty && field.states_nothing()) {
        Ok(())
    } else {
        lenient::refuse(field)
    }
}
