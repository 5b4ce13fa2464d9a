//! JSON in Consul's format, and two types for opaque data: bytes that JSON contains as base64, and
//! unchanged JSON values.

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// Any JSON value, stored unchanged. Used for structures that Concord does not interpret.
pub type Json = serde_json::Value;

/// Bytes: base64 in JSON (`null` if empty, as in Consul), raw bytes in the binary format. Clones
/// share the bytes.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub struct Blob(pub Bytes);

impl Blob {
    /// Creates a blob without copying the bytes.
    #[must_use]
    pub fn new(bytes: impl Into<Bytes>) -> Self {
        Self(bytes.into())
    }
}

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match (serializer.is_human_readable(), self.0.is_empty()) {
            (true, true) => serializer.serialize_none(),
            (true, false) => serializer.serialize_str(&crate::encode_base64(&self.0)),
            (false, _) => serializer.serialize_bytes(&self.0),
        }
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            let text = Option::<String>::deserialize(deserializer)?.unwrap_or_default();
            let bytes = crate::decode_base64(text).map_err(D::Error::custom)?;
            Ok(Self(bytes.into()))
        } else {
            let bytes = serde_bytes::ByteBuf::deserialize(deserializer)?;
            Ok(Self(bytes.into_vec().into()))
        }
    }
}

/// Encodes compact JSON with the same escaping as Consul; see [`json_encoder::write`].
///
/// # Errors
/// If the value cannot be represented in JSON, such as a map whose keys are not text.
pub fn to_json(value: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    let mut json = Vec::with_capacity(256);
    json_encoder::write(&mut json, value)?;
    Ok(json)
}

/// Converts a document of the API to JSON. Such types have only strings as keys, so that this
/// cannot fail.
#[must_use]
pub fn to_value(document: &impl Serialize) -> Json {
    serde_json::to_value(document).unwrap_or_default()
}

/// Returns the JSON of each element of a list, so that they can be decoded one at a time. As a
/// [`Json`], a whole list can need thirty times its size. `null` is an empty list; `None` if the
/// text is something else.
#[must_use]
pub fn json_items(json: &[u8]) -> Option<Vec<&[u8]>> {
    let mut rest = match json.trim_ascii() {
        b"null" => return Some(Vec::new()),
        list => list.strip_prefix(b"[")?.strip_suffix(b"]")?.trim_ascii(),
    };
    let mut items = Vec::new();
    while !rest.is_empty() {
        let mut values =
            serde_json::Deserializer::from_slice(rest).into_iter::<serde::de::IgnoredAny>();
        values.next()?.ok()?;
        let (item, others) = rest.split_at(values.byte_offset());
        items.push(item.trim_ascii());
        rest = match others.trim_ascii() {
            b"" => break,
            others => others.strip_prefix(b",").filter(|rest| !rest.is_empty())?,
        };
    }
    Some(items)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_list_has_items() {
        let items = |json: &'static str| json_items(json.as_bytes());
        assert_eq!(
            items(" [ {} , 7,{\"a\":\"],\"} ]\n"),
            Some(vec![&b"{}"[..], b"7", br#"{"a":"],"}"#])
        );
        assert_eq!([items("null"), items("[ ]")], [Some(Vec::new()), Some(Vec::new())]);
        for invalid in ["{}", "[{} {}]", "[{},{]", "[{},]", "[[],[]", ""] {
            assert_eq!(items(invalid), None, "{invalid}");
        }
    }
}
