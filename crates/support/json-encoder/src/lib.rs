//! Encoder for compact JSON with the escaping of Go. Start at [`write`].
//!
//! Encoding is most of the cost of a list. `serde_json` examines each byte of a string for
//! characters to escape, also in field names, and Go's further escapes then need a second pass. This
//! encoder copies field names, and examines other strings once, eight bytes at a time.
//!
//! Apart from the escapes, the result is the same as that of `serde_json`, which encodes the rare
//! kinds of values.

#[cfg(test)]
mod tests;
mod text;

use std::io::Write;

use serde::ser::{self, Serialize, Serializer};
use serde_json::{Error, Result};

/// Encodes a value. Characters that could end a script in a web page are escaped (`<`, `>`, `&`,
/// U+2028 and U+2029), as are U+FFFD and control characters without a short form in Go.
///
/// # Errors
/// Returns the error of the writer or the value, or an error for a map whose keys are not scalars.
pub fn write(out: &mut impl Write, value: &(impl Serialize + ?Sized)) -> Result<()> {
    value.serialize(Encoder { out, is_key: false })
}

struct Encoder<'a, W> {
    out: &'a mut W,
    /// True for the key of a map, which must become a string.
    is_key: bool,
}

/// Open array or object.
struct Children<'a, W> {
    out: &'a mut W,
    is_empty: bool,
    /// Closing brackets.
    end: &'static [u8],
}

#[inline]
fn put(out: &mut impl Write, bytes: &[u8]) -> Result<()> {
    out.write_all(bytes).map_err(Error::io)
}

impl<'a, W: Write> Encoder<'a, W> {
    /// Writes a number or a boolean.
    #[inline]
    fn scalar(self, write: impl FnOnce(&mut W) -> Result<()>) -> Result<()> {
        if !self.is_key {
            return write(self.out);
        }
        put(self.out, b"\"")?;
        write(self.out)?;
        put(self.out, b"\"")
    }

    /// Writes the start of a value that cannot be a key.
    #[inline]
    fn start(self, bytes: &[u8]) -> Result<&'a mut W> {
        if self.is_key {
            return Err(ser::Error::custom("key must be a string"));
        }
        put(self.out, bytes)?;
        Ok(self.out)
    }

    #[inline]
    fn open(self, start: &[u8], end: &'static [u8]) -> Result<Children<'a, W>> {
        Ok(Children { out: self.start(start)?, is_empty: true, end })
    }

    /// Opens the object around the data of a variant.
    fn variant(self, name: &str) -> Result<Self> {
        let out = self.start(b"{")?;
        text::write(out, name).map_err(Error::io)?;
        put(out, b":")?;
        Ok(Self { out, is_key: false })
    }
}

impl<W: Write> Children<'_, W> {
    #[inline]
    fn separate(&mut self) -> Result<()> {
        if std::mem::take(&mut self.is_empty) { Ok(()) } else { put(self.out, b",") }
    }

    fn element(&mut self, value: &(impl Serialize + ?Sized)) -> Result<()> {
        self.separate()?;
        write(self.out, value)
    }

    /// Writes a field. Its name is from the source code, and needs no escapes.
    #[inline]
    fn field(&mut self, name: &'static str, value: &(impl Serialize + ?Sized)) -> Result<()> {
        self.name(name)?;
        write(self.out, value)
    }

    fn name(&mut self, name: &'static str) -> Result<()> {
        // Only `serde_json` can encode its raw values, which have such a field.
        debug_assert!(text::is_plain(name.as_bytes()) && !name.starts_with("$serde_json"));
        self.separate()?;
        put(self.out, b"\"")?;
        put(self.out, name.as_bytes())?;
        put(self.out, b"\":")
    }
}

/// Defines the methods for scalars that need no escapes.
macro_rules! scalars {
    ($($method:ident($type:ty),)*) => {$(
        fn $method(self, value: $type) -> Result<()> {
            self.scalar(|out| serde_json::to_writer(out, &value))
        }
    )*};
}

impl<'a, W: Write> Serializer for Encoder<'a, W> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Children<'a, W>;
    type SerializeTuple = Children<'a, W>;
    type SerializeTupleStruct = Children<'a, W>;
    type SerializeTupleVariant = Children<'a, W>;
    type SerializeMap = Children<'a, W>;
    type SerializeStruct = Children<'a, W>;
    type SerializeStructVariant = Children<'a, W>;

    scalars! {
        serialize_bool(bool),
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64),
        serialize_i128(i128), serialize_u128(u128), serialize_f32(f32), serialize_f64(f64),
    }

    fn serialize_char(self, value: char) -> Result<()> {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    #[inline]
    fn serialize_str(self, value: &str) -> Result<()> {
        text::write(self.out, value).map_err(Error::io)
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<()> {
        self.collect_seq(value)
    }

    fn serialize_none(self) -> Result<()> {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<()> {
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<()> {
        self.start(b"null").map(drop)
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<()> {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, name: &'static str) -> Result<()> {
        self.serialize_str(name)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<()> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        name: &'static str,
        value: &T,
    ) -> Result<()> {
        let out = self.variant(name)?.out;
        write(out, value)?;
        put(out, b"}")
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Children<'a, W>> {
        self.open(b"[", b"]")
    }

    fn serialize_tuple(self, _: usize) -> Result<Children<'a, W>> {
        self.open(b"[", b"]")
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Children<'a, W>> {
        self.open(b"[", b"]")
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Children<'a, W>> {
        self.variant(name)?.open(b"[", b"]}")
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Children<'a, W>> {
        self.open(b"{", b"}")
    }

    #[inline]
    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Children<'a, W>> {
        self.open(b"{", b"}")
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Children<'a, W>> {
        self.variant(name)?.open(b"{", b"}}")
    }
}

/// Implements the traits for children with a single method, and with or without a `name`.
macro_rules! children {
    ($($trait:ident::$method:ident => $write:ident($($name:ident)?),)*) => {$(
        impl<W: Write> ser::$trait for Children<'_, W> {
            type Ok = ();
            type Error = Error;

            #[inline]
            fn $method<T: Serialize + ?Sized>(
                &mut self,
                $($name: &'static str,)?
                value: &T,
            ) -> Result<()> {
                self.$write($($name,)? value)
            }

            fn end(self) -> Result<()> {
                put(self.out, self.end)
            }
        }
    )*};
}

children! {
    SerializeSeq::serialize_element => element(),
    SerializeTuple::serialize_element => element(),
    SerializeTupleStruct::serialize_field => element(),
    SerializeTupleVariant::serialize_field => element(),
    SerializeStruct::serialize_field => field(name),
    SerializeStructVariant::serialize_field => field(name),
}

impl<W: Write> ser::SerializeMap for Children<'_, W> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.separate()?;
        key.serialize(Encoder { out: self.out, is_key: true })?;
        put(self.out, b":")
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        write(self.out, value)
    }

    fn end(self) -> Result<()> {
        put(self.out, self.end)
    }
}
