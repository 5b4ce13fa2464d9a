//! Estimate of the memory that the texts, lists and maps of a value need.
//!
//! It follows from the serialized form, so it covers new fields by itself. Numbers and empty fields
//! weigh nothing, so a new field does not change the weight of existing data. Weights decide
//! whether a command is applied: any other change needs a new [`crate::Level`].

use std::fmt::Error;

use serde::Serialize;
use serde::ser::{self, Serializer};

/// Allocation of a text.
const TEXT: u64 = 24;
/// Element of a list.
const ELEMENT: u64 = 32;
/// First node of a map.
const MAP: u64 = 512;
/// Pair in a map.
const PAIR: u64 = 96;
/// Fields of a struct in a list or map.
const STRUCT: u64 = 256;

/// Returns the weight of a value in bytes, without its fixed part.
#[must_use]
pub fn weight(value: &(impl Serialize + ?Sized)) -> u64 {
    measure(value).bytes
}

/// Returns the number of levels of structs, lists and maps in a value.
pub(crate) fn depth(value: &impl Serialize) -> u64 {
    measure(value).depth
}

/// Returns the length of a text in the JSON of a response, without the quotes.
#[must_use]
pub fn escaped_len(text: &str) -> usize {
    // Without an early exit, this compares many bytes at once.
    let may_grow = text.bytes().fold(false, |found, byte| {
        found | matches!(byte, 0..0x20 | b'"' | b'\\' | b'<' | b'>' | b'&' | 0xe2 | 0xef)
    });
    if may_grow { text.chars().map(escaped_char_len).sum() } else { text.len() }
}

pub(crate) fn escaped_char_len(character: char) -> usize {
    match character {
        '"' | '\\' | '\n' | '\r' | '\t' => 2,
        '\0'..' ' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' | '\u{fffd}' => 6,
        other => other.len_utf8(),
    }
}

#[derive(Default)]
struct Totals {
    bytes: u64,
    depth: u64,
}

fn measure(value: &(impl Serialize + ?Sized)) -> Totals {
    let mut totals = Totals::default();
    // A value that cannot be serialized can be neither stored nor sent.
    let _ = value.serialize(Scale { totals: &mut totals, depth: 0, is_element: false });
    totals
}

struct Scale<'a> {
    totals: &'a mut Totals,
    depth: u64,
    is_element: bool,
}

impl Scale<'_> {
    fn plus(self, bytes: u64) -> Self {
        self.totals.bytes += bytes;
        self
    }

    fn part(&mut self, slot: u64, value: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        self.totals.bytes += slot;
        let depth = self.depth + 1;
        self.totals.depth = self.totals.depth.max(depth);
        value.serialize(Scale { totals: self.totals, depth, is_element: slot > 0 })
    }
}

macro_rules! weightless {
    ($($method:ident($($kind:ty),*) -> $result:ident),*) => {
        $(weightless!(@$result $method $($kind),*);)*
    };
    (@done $method:ident $($kind:ty),*) => {
        fn $method(self $(, _: $kind)*) -> Result<(), Error> {
            Ok(())
        }
    };
    (@parts $method:ident $($kind:ty),*) => {
        fn $method(self $(, _: $kind)*) -> Result<Self, Error> {
            Ok(self)
        }
    };
}

type Name = &'static str;

impl Serializer for Scale<'_> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    weightless! {
        serialize_bool(bool) -> done, serialize_char(char) -> done,
        serialize_i8(i8) -> done, serialize_i16(i16) -> done, serialize_i32(i32) -> done,
        serialize_u8(u8) -> done, serialize_u16(u16) -> done, serialize_u32(u32) -> done,
        serialize_i64(i64) -> done, serialize_i128(i128) -> done, serialize_f32(f32) -> done,
        serialize_u64(u64) -> done, serialize_u128(u128) -> done, serialize_f64(f64) -> done,
        serialize_none() -> done, serialize_unit() -> done, serialize_unit_struct(Name) -> done,
        serialize_unit_variant(Name, u32, Name) -> done,
        serialize_seq(Option<usize>) -> parts, serialize_tuple(usize) -> parts,
        serialize_tuple_struct(Name, usize) -> parts,
        serialize_tuple_variant(Name, u32, Name, usize) -> parts,
        serialize_struct_variant(Name, u32, Name, usize) -> parts
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_str(self, text: &str) -> Result<(), Error> {
        // Responses and their caches hold the escaped form.
        self.plus((escaped_len(text) - text.len()) as u64).serialize_bytes(text.as_bytes())
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<(), Error> {
        if !bytes.is_empty() {
            self.totals.bytes += TEXT + bytes.len() as u64;
        }
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: Name,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        _: Name,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Self, Error> {
        Ok(self.plus(if length == Some(0) { 0 } else { MAP }))
    }

    fn serialize_struct(self, _: Name, _: usize) -> Result<Self, Error> {
        Ok(if self.is_element { self.plus(STRUCT) } else { self })
    }
}

macro_rules! parts {
    ($($kind:ident { $($method:ident($($name:ty)?) = $slot:expr),* })*) => {
        $(impl ser::$kind for Scale<'_> {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(
                &mut self,
                $(_: $name,)?
                value: &T,
            ) -> Result<(), Error> {
                self.part($slot, value)
            })*

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        })*
    };
}

parts! {
    SerializeSeq { serialize_element() = ELEMENT }
    SerializeTuple { serialize_element() = 0 }
    SerializeTupleStruct { serialize_field() = 0 }
    SerializeTupleVariant { serialize_field() = 0 }
    SerializeMap { serialize_key() = 0, serialize_value() = PAIR }
    SerializeStruct { serialize_field(Name) = 0 }
    SerializeStructVariant { serialize_field(Name) = 0 }
}
