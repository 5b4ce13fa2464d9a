//! Decoding of opaque configuration (`Config`, `Arguments`), which is stored as it was written.
//!
//! As in Consul, names ignore case and underscores, numbers and booleans may be text, a single value stands for a list,
//! and a list of objects stands for one object, which is how HCL writes blocks.

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor};
use serde_json::Error;

use crate::Json;

/// Returns a value of an opaque configuration, where `max_connections` may also be written `MaxConnections`.
#[must_use]
pub fn setting(config: &Json, name: &str) -> Json {
    spellings(config, name).find(|value| !value.is_null()).cloned().unwrap_or_default()
}

/// Returns the values of all spellings of a name.
pub(crate) fn spellings<'c>(config: &'c Json, name: &str) -> impl Iterator<Item = &'c Json> {
    let name = plain(name);
    pairs(config).filter(move |(key, _)| plain(key) == name).map(|(_, value)| value)
}

/// Removes underscores and case. Like Consul, it takes the long s and the Kelvin sign for the letters that they fold to.
pub(crate) fn plain(name: &str) -> String {
    name.replace('_', "").to_uppercase().to_lowercase()
}

/// Returns a limit of an opaque configuration, which may be written as text; `None` if it is zero or not set.
#[must_use]
pub fn limit(config: &Json, name: &str) -> Option<u64> {
    let number = |value: &Json| value.as_f64().or_else(|| value.as_str()?.trim().parse().ok());
    spellings(config, name).filter_map(number).filter(|number| *number > 0.0).map(|number| number.ceil() as u64).min()
}

/// Returns whether a value contains anything but null, false, zero and empty values.
#[must_use]
pub fn is_set(value: &Json) -> bool {
    match value {
        Json::Null => false,
        Json::Bool(value) => *value,
        Json::Number(number) => number.as_f64() != Some(0.0),
        Json::String(text) => !text.is_empty(),
        Json::Array(items) => items.iter().any(is_set),
        Json::Object(fields) => fields.values().any(is_set),
    }
}

/// Decodes a value.
///
/// # Errors
/// Fails when a part of it has another type.
pub fn decode<T: DeserializeOwned>(value: &Json) -> Result<T, Error> {
    T::deserialize(Opaque(value))
}

/// Decodes an object without the keys whose values have another type, and returns these keys too.
#[must_use]
pub fn decode_valid<T: DeserializeOwned + Default>(value: &Json) -> (T, Vec<String>) {
    if let Ok(decoded) = decode(value) {
        return (decoded, Vec::new());
    }
    let single = |(key, value): (&String, &Json)| (key.clone(), serde_json::json!({ key: value }));
    let (valid, invalid): (Vec<_>, Vec<_>) = pairs(value).map(single).partition(|(_, one)| decode::<T>(one).is_ok());
    let decoded = decode(&valid.into_iter().map(|(_, one)| one).collect()).unwrap_or_default();
    (decoded, invalid.into_iter().map(|(key, _)| key).collect())
}

/// Returns the keys and values of an object, or of all objects in a list.
fn pairs(value: &Json) -> impl Iterator<Item = (&String, &Json)> {
    elements(value).iter().filter_map(Json::as_object).flatten()
}

fn elements(value: &Json) -> &[Json] {
    match value {
        Json::Null => &[],
        Json::Array(items) => items,
        single => std::slice::from_ref(single),
    }
}

struct Opaque<'de>(&'de Json);

impl<'de> IntoDeserializer<'de, Error> for Opaque<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl Opaque<'_> {
    fn unexpected(&self, expected: &str) -> Error {
        Error::custom(format!("{} is not {expected}", self.0))
    }

    fn require_objects(&self) -> Result<(), Error> {
        if elements(self.0).iter().all(Json::is_object) { Ok(()) } else { Err(self.unexpected("an object")) }
    }
}

macro_rules! integers {
    ($($method:ident)+) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.deserialize_i64(visitor)
        }
    )+};
}

impl<'de> Deserializer<'de> for Opaque<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.0.deserialize_any(visitor)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0.as_str().map(str::to_ascii_lowercase).as_deref() {
            None if self.0.is_boolean() || self.0.is_number() => visitor.visit_bool(is_set(self.0)),
            Some("1" | "t" | "true") => visitor.visit_bool(true),
            Some("" | "0" | "f" | "false") => visitor.visit_bool(false),
            _ => Err(self.unexpected("a boolean")),
        }
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let number = match self.0.as_str().map(str::trim) {
            Some("") => Some(0.0),
            Some(text) => text.parse().ok(),
            None => self.0.as_f64(),
        };
        let number = number.filter(|number: &f64| number.is_finite()).ok_or_else(|| self.unexpected("a number"))?;
        // A limit below one must not become zero, which is no limit.
        visitor.visit_i64(number.ceil() as i64)
    }

    integers!(deserialize_i32 deserialize_u16 deserialize_u32 deserialize_u64);

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Json::Number(number) => visitor.visit_string(number.to_string()),
            other => other.deserialize_string(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() || self.0 == "" { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(SeqDeserializer::new(elements(self.0).iter().map(Opaque)))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.require_objects()?;
        visitor.visit_map(MapDeserializer::new(pairs(self.0).map(|(key, value)| (key.as_str(), Opaque(value)))))
    }

    /// Of several spellings of a field, uses the first one that is set.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.require_objects()?;
        let mut found: Vec<(&str, &Json)> = Vec::new();
        for (key, value) in pairs(self.0).filter(|(_, value)| !value.is_null()) {
            let given = plain(key);
            let letters =
                |field: &'static str| field.bytes().filter(|it| *it != b'_').map(|it| it.to_ascii_lowercase());
            let name = fields.iter().copied().find(|field| letters(field).eq(given.bytes())).unwrap_or(key);
            match found.iter_mut().find(|(other, _)| *other == name) {
                Some((_, earlier)) if !is_set(earlier) => *earlier = value,
                Some(_) => {}
                None => found.push((name, value)),
            }
        }
        visitor.visit_map(MapDeserializer::new(found.into_iter().map(|(name, value)| (name, Opaque(value)))))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let given = self.0.as_str().map(plain);
        let variant = variants.iter().find(|variant| Some(plain(variant)) == given);
        let variant = variant.ok_or_else(|| self.unexpected(&format!("one of {}", variants.join(", "))))?;
        visitor.visit_enum((*variant).into_deserializer())
    }

    serde::forward_to_deserialize_any! {
        i8 i16 u8 f32 f64 char str bytes byte_buf unit unit_struct newtype_struct tuple tuple_struct identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[derive(Debug, Default, PartialEq, serde::Deserialize)]
    #[serde(default)]
    struct Sample {
        time_ms: u64,
        is_on: bool,
        tags: Vec<String>,
        inner: Option<Box<Sample>>,
    }

    #[test]
    fn any_spelling_is_decoded_and_invalid_values_are_named() {
        let inner = Some(Box::new(Sample { time_ms: 5, ..Sample::default() }));
        let expected = Sample { time_ms: 12, is_on: true, tags: vec!["a".to_owned()], inner };
        let mut given = json!({"time_ms": 0, "TimeMs": "12", "ison": "true", "tags": "a", "Inner": [{"time_ms": 5.0}]});
        assert_eq!(decode::<Sample>(&given).unwrap(), expected);
        given["ison"] = "perhaps".into();
        assert_eq!(decode_valid(&given), (Sample { is_on: false, ..expected }, vec!["ison".to_owned()]));
    }
}
