//! Decoding of opaque configuration (`Config`, `Arguments`), which is stored as it was written.
//!
//! It is read with the rules of [`lenient::Decoder::weak`].

use std::collections::BTreeSet;

use lenient::{Decoder, Error, Node, same_name};
use serde::de::DeserializeOwned;

use crate::Json;

/// Returns a value of an opaque configuration, where `max_connections` may also be written
/// `MaxConnections`.
#[must_use]
pub fn setting(config: &Json, name: &str) -> Json {
    spellings(config, name).find(|value| !value.is_null()).cloned().unwrap_or_default()
}

/// Returns the values of all spellings of a name.
pub(crate) fn spellings<'c>(config: &'c Json, name: &str) -> impl Iterator<Item = &'c Json> {
    pairs(config).filter(move |(key, _)| same_name(key, name)).map(|(_, value)| value)
}

/// Returns a limit of an opaque configuration, which may be written as text; `None` if it is zero
/// or not set.
#[must_use]
pub fn limit(config: &Json, name: &str) -> Option<u64> {
    spellings(config, name)
        .filter_map(number)
        .filter(|number| *number > 0.0)
        .map(|number| number.ceil() as u64)
        .min()
}

/// Returns a number, which may be written as text.
pub(crate) fn number(value: &Json) -> Option<f64> {
    value.as_f64().or_else(|| value.as_str()?.trim().parse().ok()).filter(|it| it.is_finite())
}

/// Returns the keys with a value that are no spelling of a known name.
#[must_use]
pub fn unknown_keys(config: &Json, known: &BTreeSet<&str>) -> Vec<String> {
    let is_known = |key: &str| known.iter().any(|name| same_name(key, name));
    let unknown = pairs(config).filter(|(key, value)| is_set(value) && !is_known(key));
    unknown.map(|(key, _)| key.clone()).collect()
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
    Decoder::new(&Node::from(value), &lenient::ignore).weak().decode()
}

/// Decodes an object without the keys whose values have another type, and returns these keys too.
#[must_use]
pub fn decode_valid<T: DeserializeOwned + Default>(value: &Json) -> (T, Vec<String>) {
    if let Ok(decoded) = decode(value) {
        return (decoded, Vec::new());
    }
    let single = |(key, value): (&String, &Json)| {
        (key.clone(), Json::from_iter([(key.clone(), value.clone())]))
    };
    let (valid, invalid): (Vec<_>, Vec<_>) =
        pairs(value).map(single).partition(|(_, one)| decode::<T>(one).is_ok());
    let decoded = decode(&valid.into_iter().map(|(_, one)| one).collect()).unwrap_or_default();
    (decoded, invalid.into_iter().map(|(key, _)| key).collect())
}

/// Returns the keys and values of an object, or of all objects in a list.
pub(crate) fn pairs(value: &Json) -> impl Iterator<Item = (&String, &Json)> {
    elements(value).iter().filter_map(Json::as_object).flatten()
}

fn elements(value: &Json) -> &[Json] {
    match value {
        Json::Null => &[],
        Json::Array(items) => items,
        single => std::slice::from_ref(single),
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
        assert_eq!(
            decode_valid(&given),
            (Sample { is_on: false, ..expected }, vec!["ison".to_owned()])
        );
    }
}
