//! Percent-encoding of paths and query strings.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};

/// Characters that are encoded in a form: all but the unreserved ones (RFC 3986).
const ESCAPED_IN_FORM: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// Characters that are encoded in a path.
const ESCAPED_IN_PATH: &AsciiSet = &ESCAPED_IN_FORM
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b'/')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'@');

/// Percent sign that two hexadecimal digits do not follow, with the text in their place.
#[derive(Debug, PartialEq, Eq)]
pub struct InvalidEscape(pub String);

/// Decodes `%XX` sequences.
pub fn decode(text: &[u8]) -> Result<Cow<'_, [u8]>, InvalidEscape> {
    let starts = (0..text.len()).filter(|at| text[*at] == b'%');
    let mut escapes = starts.map(|at| &text[at..text.len().min(at + 3)]);
    match escapes.find(|it| it.len() < 3 || !it[1..].iter().all(u8::is_ascii_hexdigit)) {
        Some(invalid) => Err(InvalidEscape(String::from_utf8_lossy(invalid).into_owned())),
        None => Ok(percent_decode(text).into()),
    }
}

/// Appends form-encoded text: letters, digits and `-_.~` are unchanged, a space becomes `+`.
pub fn push_form(out: &mut String, text: &str) {
    let parts = percent_encode(text.as_bytes(), ESCAPED_IN_FORM);
    out.extend(parts.map(|part| if part == "%20" { "+" } else { part }));
}

/// Percent-encodes the bytes of a path where necessary.
#[must_use]
pub fn encode_path(path: &[u8]) -> String {
    percent_encode(path, ESCAPED_IN_PATH).to_string()
}

/// Escapes a text for HTML.
pub fn html_text(text: &str) -> Cow<'_, str> {
    if !text.contains(['&', '<', '>', '"', '\'']) {
        return Cow::Borrowed(text);
    }
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    Cow::Owned(text.replace('"', "&#34;").replace('\'', "&#39;"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoding_borrows_where_nothing_is_encoded() {
        assert!(matches!(decode(b"plain"), Ok(Cow::Borrowed(_))));
        assert_eq!(decode(b"a%2Fb%ff").expect("valid").as_ref(), b"a/b\xff");
        assert_eq!(decode(b"a%2"), Err(InvalidEscape("%2".to_owned())));
        assert_eq!(decode(b"%zz1"), Err(InvalidEscape("%zz".to_owned())));
    }

    #[test]
    fn paths_are_encoded_as_locations() {
        assert_eq!(encode_path(b"/v1/<a&'\"> \xff"), "/v1/%3Ca&%27%22%3E%20%FF");
    }
}
