//! Escaping of strings.

use std::io::{self, Write};

/// Returns whether a byte can start a character that is escaped.
const fn is_special(byte: u8) -> bool {
    // Without branches, the compiler tests 16 bytes at a time.
    (byte < b' ')
        | (byte == b'"')
        | (byte == b'\\')
        | (byte == b'<')
        | (byte == b'>')
        | (byte == b'&')
        | (byte == 0xe2)
        | (byte == 0xef)
}

/// Results of [`is_special`], which are faster for single bytes.
const IS_SPECIAL: [bool; 256] = {
    let (mut table, mut byte) = ([false; 256], 0);
    while byte < table.len() {
        table[byte] = is_special(byte as u8);
        byte += 1;
    }
    table
};

/// Returns whether no byte is special.
#[inline(never)]
pub(crate) fn is_plain(text: &[u8]) -> bool {
    let Some(last) = text.last_chunk::<16>() else {
        return !text.iter().any(|byte| IS_SPECIAL[usize::from(*byte)]);
    };
    // The last block overlaps the others, so that no single bytes remain.
    let mut blocks = text.as_chunks::<16>().0.iter().chain([last]);
    !blocks.any(|block| block.iter().fold(false, |any, byte| any | is_special(*byte)))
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
