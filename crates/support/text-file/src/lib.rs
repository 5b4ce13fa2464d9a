//! The text of files that users write: configuration, rules, tokens and PEM. Start reading at
//! [`decode`].
//!
//! Notepad and PowerShell add a byte order mark, save UTF-16, and end lines with CRLF. All of these
//! give the same text as a file in UTF-8 with LF. Other encodings are refused, because a file does
//! not say which one it has.
//!
//! Errors never quote the file, which can contain secrets. The caller adds the name of the file.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

/// Size limit of [`read`], in bytes.
pub const FILE_BYTES_MAX: u64 = 16 << 20;

/// Returns the text of a file's contents, without a byte order mark and with LF as line end.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] unless the bytes are text in UTF-8, or in UTF-16 with its mark.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let (text, encoding, is_malformed) = decode_parts(bytes);
    // No text format allows NUL, but it is valid UTF-8: `a` in UTF-16 without a mark is `a\0`.
    let defect = if is_malformed { char::REPLACEMENT_CHARACTER } else { '\0' };
    let Some((before, _)) = text.split_once(defect) else { return Ok(text) };
    let line = 1 + before.matches('\n').count();
    Err(invalid(format!(
        "line {line} is not {encoding} text; save the file as UTF-8 (Windows-1252, UTF-16 without \
         a byte order mark and other encodings are not supported)"
    )))
}

/// Like [`decode`], but replaces invalid bytes with U+FFFD. It is for formats whose own parser
/// refuses that character where it matters, such as base64, UUIDs and PEM. For example, PEM ignores
/// the name of a certificate in Latin-1 before its section.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> String {
    decode_parts(bytes).0
}

/// Returns the text, the name of its encoding, and whether invalid bytes were replaced.
fn decode_parts(bytes: &[u8]) -> (String, &'static str, bool) {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    (text.replace("\r\n", "\n").replace('\r', "\n"), encoding.name(), is_malformed)
}

/// Returns the text of a file.
///
/// # Errors
/// See [`read_bytes`] and [`decode`].
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&read_bytes(path)?)
}

/// Returns the contents of a file, which can also be a pipe or a device.
///
/// # Errors
/// If the file cannot be read or is larger than [`FILE_BYTES_MAX`].
pub fn read_bytes(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(invalid(format!("the file has more than {FILE_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

/// Returns the token in a file, without the white space around it.
///
/// # Errors
/// See [`read`] and [`token`].
pub fn read_token(path: impl AsRef<Path>) -> io::Result<String> {
    token(&read(path)?).map(str::to_owned)
}

/// Returns the token in the text of a file, without the white space around it.
///
/// # Errors
/// If the text is empty or has several lines. A request without its token would not fail, but run
/// with the permissions of the default token.
pub fn token(text: &str) -> io::Result<&str> {
    match text.trim() {
        "" => Err(invalid("the file is empty; it must contain the token")),
        token if token.contains('\n') => {
            Err(invalid("the file has several lines; it must contain only the token"))
        }
        token => Ok(token),
    }
}

fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn marks_and_line_ends_give_the_text_of_a_clean_file() {
        let clean = "# caf\u{e9} \u{1f600} \u{fffd}\n\na = 1\n";
        for line_end in ["\n", "\r\n", "\r"] {
            let text = clean.replace('\n', line_end);
            let marked = format!("\u{feff}{text}");
            let wide = [u16::to_le_bytes, u16::to_be_bytes].map(|order| utf16(&marked, order));
            for bytes in [text.into_bytes(), marked.into_bytes()].into_iter().chain(wide) {
                assert_eq!(decode(&bytes).unwrap(), clean, "{bytes:?}");
            }
        }
    }

    #[test]
    fn other_bytes_are_refused_with_their_line() {
        for (bytes, start) in [
            (b"a\r\n# caf\xe9\r\n".to_vec(), "line 2 is not UTF-8 text"),
            (utf16("a = 1", u16::to_le_bytes), "line 1 is not UTF-8 text"),
            (b"\xff\xfea\0\n\0b".to_vec(), "line 2 is not UTF-16LE text"),
            (b"\xff\xfe\0\0a\0\0\0".to_vec(), "line 1 is not UTF-16LE text"),
        ] {
            let message = decode(&bytes).unwrap_err().to_string();
            assert!(message.starts_with(start), "{message}");
        }
    }

    #[test]
    fn a_token_file_has_exactly_one_token() {
        assert_eq!(token("\n secret \n\n").unwrap(), "secret");
        assert!(token(" \n").unwrap_err().to_string().contains("is empty"));
        assert!(token("one\ntwo").unwrap_err().to_string().contains("several lines"));
    }

    #[test]
    fn an_endless_file_is_refused() {
        assert!(read("/dev/zero").unwrap_err().to_string().contains("has more than"));
    }
}
