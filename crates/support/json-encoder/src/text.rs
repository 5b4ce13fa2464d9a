//! Escaping of strings.

use std::io::{self, Write};

/// Returns whether a byte can start a character that is escaped.
fn is_special(byte: u8) -> bool {
    matches!(byte, ..b' ' | b'"' | b'\\' | b'<' | b'>' | b'&' | 0xe2 | 0xef)
}

/// Returns whether eight bytes are ASCII, and none is special. This is written out because the
/// release profile does not vectorize loops.
fn is_plain_word(word: u64) -> bool {
    let each = |byte: u8| u64::from_ne_bytes([byte; 8]);
    // A subtraction sets the top bit of a byte that is too small, as in 0x00 - 0x01 = 0xff.
    let equals = |word: u64, byte: u8| (word ^ each(byte)).wrapping_sub(each(1));
    let control = word.wrapping_sub(each(b' '));
    // `"` and `&` differ in one bit, and so do `<` and `>`.
    let pairs = equals(word | each(4), b'&') | equals(word | each(2), b'>');
    (word | control | pairs | equals(word, b'\\')) & each(0x80) == 0
}

/// Returns whether a text is ASCII without special bytes.
#[inline(never)]
pub(crate) fn is_plain(text: &[u8]) -> bool {
    let Some(last) = text.last_chunk::<8>() else {
        let padding = u64::from_ne_bytes([b' '; 8]);
        return is_plain_word(text.iter().fold(padding, |word, it| word << 8 | u64::from(*it)));
    };
    // The last word overlaps the others, so that no single bytes remain.
    let is_plain = |bytes: &[u8; 8]| is_plain_word(u64::from_ne_bytes(*bytes));
    text.as_chunks().0.iter().all(is_plain) && is_plain(last)
}

/// Writes a string with its quotes.
#[inline(never)]
pub(crate) fn write(out: &mut impl Write, text: &str) -> io::Result<()> {
    out.write_all(b"\"")?;
    if is_plain(text.as_bytes()) { out.write_all(text.as_bytes()) } else { escape(out, text) }?;
    out.write_all(b"\"")
}

fn escape(out: &mut impl Write, mut text: &str) -> io::Result<()> {
    while let Some(at) = text.bytes().position(is_special) {
        let (plain, rest) = text.split_at(at);
        out.write_all(plain.as_bytes())?;
        let (special, rest) = rest.split_at(rest.ceil_char_boundary(1));
        match special {
            "\"" => out.write_all(br#"\""#),
            "\\" => out.write_all(br"\\"),
            "\n" => out.write_all(br"\n"),
            "\r" => out.write_all(br"\r"),
            "\t" => out.write_all(br"\t"),
            "\u{2028}" => out.write_all(br"\u2028"),
            "\u{2029}" => out.write_all(br"\u2029"),
            // Usually the replacement for invalid UTF-8, which Go escapes.
            "\u{fffd}" => out.write_all(br"\ufffd"),
            _ if special.is_ascii() => write!(out, r"\u{:04x}", special.as_bytes()[0]),
            _ => out.write_all(special.as_bytes()),
        }?;
        text = rest;
    }
    out.write_all(text.as_bytes())
}
