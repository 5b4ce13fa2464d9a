//! Types of fields whose JSON form differs from the JSON form of the plain Rust type.

use std::borrow::Cow;
use std::fmt;
use std::ops::{Deref, DerefMut};

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Map;

use crate::Json;

/// Returns whether a field is left out of JSON.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Deserializes `null` as the default value.
///
/// # Errors
/// Fails if the value has another type.
pub fn null_as_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Ok(Option::<T>::deserialize(deserializer)?.unwrap_or_default())
}

pub(crate) fn lowercase<'de, D: Deserializer<'de>, T: for<'a> From<&'a str>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(String::deserialize(deserializer)?.to_lowercase().as_str().into())
}

pub(crate) fn all_uppercase<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<String>, D::Error> {
    Ok(Vec::<String>::deserialize(deserializer)?.iter().map(|text| text.to_uppercase()).collect())
}

/// Enum whose variants have names in the API.
pub trait Keyword: Copy + PartialEq + 'static {
    /// All variants.
    const ALL: &'static [Self];

    /// Returns the name in the API.
    fn keyword(self) -> &'static str;
}

/// Declares an enum that implements [`Keyword`].
macro_rules! keywords {
    ($(#[doc = $doc:literal])+ $name:ident { $($(#[doc = $variant_doc:literal])+ $variant:ident = $text:literal,)+ }) => {
        $(#[doc = $doc])+
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
        pub enum $name {
            $($(#[doc = $variant_doc])+ #[serde(rename = $text)] $variant,)+
        }

        impl $name {
            /// Returns the name in the API.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)+ }
            }
        }

        impl $crate::Keyword for $name {
            const ALL: &'static [Self] = &[$(Self::$variant),+];

            fn keyword(self) -> &'static str {
                self.as_str()
            }
        }

        impl From<$name> for $crate::Open<$name> {
            fn from(known: $name) -> Self {
                Self::Known(known)
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.write_str(self.as_str())
            }
        }
    };
}
pub(crate) use keywords;

/// Keyword in a field in which Consul accepts any text.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Open<T> {
    /// The empty text.
    #[default]
    Unset,
    /// A text with a meaning.
    Known(T),
    /// Any other text.
    Other(Box<str>),
}

impl<T: Keyword> Open<T> {
    /// Returns the keyword, if the text is one.
    #[must_use]
    pub fn known(&self) -> Option<T> {
        if let Self::Known(known) = self { Some(*known) } else { None }
    }

    /// Returns the text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match self {
            Self::Unset => "",
            Self::Known(known) => known.keyword(),
            Self::Other(text) => text,
        }
    }

    /// Returns whether the text is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Unset)
    }
}

impl<T: Keyword> From<&str> for Open<T> {
    fn from(text: &str) -> Self {
        match T::ALL.iter().find(|known| known.keyword() == text) {
            Some(known) => Self::Known(*known),
            None if text.is_empty() => Self::Unset,
            None => Self::Other(text.into()),
        }
    }
}

impl<T: Keyword> PartialEq<T> for Open<T> {
    fn eq(&self, other: &T) -> bool {
        self.known() == Some(*other)
    }
}

impl<T: Keyword> fmt::Display for Open<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.as_str())
    }
}

impl<T: Keyword> Serialize for Open<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de, T: Keyword> Deserialize<'de> for Open<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(null_as_default::<_, String>(deserializer)?.as_str().into())
    }
}

impl<T: Keyword> JsonSchema for Open<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Keyword".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let known: Vec<&str> = T::ALL.iter().map(|known| known.keyword()).collect();
        schemars::json_schema!({"type": "string", "examples": known})
    }
}

/// List that is `null` in JSON unless it was given. Consul's clients tell the two apart.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline)]
pub struct List<T>(Option<Vec<T>>);

impl<T> Default for List<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T> From<Vec<T>> for List<T> {
    fn from(items: Vec<T>) -> Self {
        Self(Some(items))
    }
}

impl<T> Deref for List<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        self.0.as_deref().unwrap_or_default()
    }
}

impl<T> DerefMut for List<T> {
    fn deref_mut(&mut self) -> &mut [T] {
        self.0.as_deref_mut().unwrap_or_default()
    }
}

impl<'a, T> IntoIterator for &'a List<T> {
    type Item = &'a T;
    type IntoIter = std::slice::Iter<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

/// Object with any keys, stored as it was written; `null` unless it was given.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline)]
pub struct FreeForm(#[schemars(with = "Option<Map<String, Json>>")] Json);

impl FreeForm {
    /// Deepest nesting in which HCL blocks are unwrapped.
    const DEPTH_MAX: usize = 16;

    /// Returns whether it has no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.as_object().is_none_or(Map::is_empty)
    }

    /// Returns a copy of the keys and values.
    #[must_use]
    pub fn to_map(&self) -> Map<String, Json> {
        self.0.as_object().cloned().unwrap_or_default()
    }

    /// Sets a key.
    pub fn set(&mut self, key: &str, value: impl Into<Json>) {
        self.0[key] = value.into();
    }

    /// Sorts the keys, and replaces HCL blocks (lists of one object) with their objects.
    pub(crate) fn normalize(&mut self) {
        fn unwrap_blocks(value: &mut Json, depth: usize) {
            match value {
                Json::Object(map) if depth > 0 => {
                    map.values_mut().for_each(|inner| unwrap_blocks(inner, depth - 1));
                }
                Json::Array(items) if depth > 0 && items.len() == 1 && items[0].is_object() => {
                    *value = items.remove(0);
                    unwrap_blocks(value, depth - 1);
                }
                _ => {}
            }
        }
        unwrap_blocks(&mut self.0, Self::DEPTH_MAX);
        self.0.sort_all_objects();
    }
}

impl From<Map<String, Json>> for FreeForm {
    fn from(map: Map<String, Json>) -> Self {
        Self(map.into())
    }
}

impl Deref for FreeForm {
    type Target = Json;

    fn deref(&self) -> &Json {
        &self.0
    }
}

impl<'de> Deserialize<'de> for FreeForm {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Option::<Map<String, Json>>::deserialize(deserializer)?
            .map(Self::from)
            .unwrap_or_default())
    }
}

/// Number that JSON shows without a fraction if it has none, as Go does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline)]
pub struct Decimal(pub f64);

impl Decimal {
    /// Deserializes a number that Consul stores in 32 bits.
    pub(crate) fn single_precision<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Self, D::Error> {
        let number = f64::deserialize(deserializer)?;
        Ok(Self(
            (number as f32)
                .to_string()
                .parse()
                .ok()
                .filter(|it: &f64| it.is_finite())
                .unwrap_or(number),
        ))
    }
}

impl Serialize for Decimal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.fract() == 0.0 && self.0.abs() < 1e15 {
            return serializer.serialize_i64(self.0 as i64);
        }
        serializer.serialize_f64(self.0)
    }
}

/// Type with one shared default value.
pub trait SharedDefault: Default + PartialEq + 'static {
    /// Returns the default value.
    fn shared() -> &'static Self;
}

/// Implements [`SharedDefault`].
macro_rules! shared_default {
    ($name:ident) => {
        impl $crate::field::SharedDefault for $name {
            fn shared() -> &'static Self {
                static DEFAULT: std::sync::LazyLock<$name> =
                    std::sync::LazyLock::new($name::default);
                &DEFAULT
            }
        }
    };
}
pub(crate) use shared_default;

/// Large value that takes no memory while it is the default, as it is in most services and checks.
#[derive(Clone, Debug, Default)]
pub struct Sparse<T>(Option<Box<T>>);

impl<T: SharedDefault> From<T> for Sparse<T> {
    fn from(value: T) -> Self {
        Self((value != *T::shared()).then(|| Box::new(value)))
    }
}

impl<T: SharedDefault> Deref for Sparse<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_deref().unwrap_or_else(|| T::shared())
    }
}

impl<T: SharedDefault> DerefMut for Sparse<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.get_or_insert_default()
    }
}

impl<T: SharedDefault> PartialEq for Sparse<T> {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(&raw const **self, &raw const **other) || **self == **other
    }
}

impl<T: SharedDefault + Serialize> Serialize for Sparse<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        T::serialize(self, serializer)
    }
}

impl<'de, T: SharedDefault + Deserialize<'de>> Deserialize<'de> for Sparse<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        null_as_default::<_, T>(deserializer).map(Self::from)
    }
}

impl<T: JsonSchema> JsonSchema for Sparse<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        T::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        generator.subschema_for::<T>()
    }
}

/// Implements [`JsonSchema`] for types that are strings in JSON.
macro_rules! text_schemas {
    ($($name:ident => $schema:tt)+) => {$(
        impl JsonSchema for crate::$name {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                schemars::json_schema!($schema)
            }
        }
    )+};
}

text_schemas! {
    Blob => {"type": ["string", "null"], "contentEncoding": "base64"}
    Key => {"type": "string"}
    Timestamp => {"type": "string", "format": "date-time"}
    Token => {"type": "string"}
}
