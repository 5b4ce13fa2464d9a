//! Query strings: pairs in their original order, decoded only where necessary.

use std::borrow::Cow;

use super::limits::QUERY_PAIRS_MAX;
use super::{escape, parameters};

/// Error for an invalid query string.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadQuery {
    /// A `%` is not followed by two hexadecimal digits.
    #[error("invalid URL escape {0:?}")]
    Escape(String),
    /// There are too many pairs.
    #[error("more than {QUERY_PAIRS_MAX} query parameters")]
    TooMany,
}

/// Decoded pairs of a query string.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Query<'a> {
    pairs: Vec<Pair<'a>>,
}

#[derive(Debug, PartialEq, Eq)]
struct Pair<'a> {
    name: Cow<'a, str>,
    value: Cow<'a, str>,
    /// Value as it was sent.
    encoded: &'a str,
}

impl<'a> Query<'a> {
    /// Returns all names with their values.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs.iter().map(|pair| (&*pair.name, &*pair.value))
    }

    /// Parses the text after the `?`. Parameters get their usual names, and a flag that is turned
    /// off, as in `?recurse=false`, counts as absent.
    pub fn parse(raw: &'a str) -> Result<Self, BadQuery> {
        let mut pairs = Vec::new();
        for (at, pair) in raw.split('&').filter(|pair| !pair.is_empty()).enumerate() {
            if at == QUERY_PAIRS_MAX {
                return Err(BadQuery::TooMany);
            }
            let (name, encoded) = pair.split_once('=').unwrap_or((pair, ""));
            let (name, value) = (decode(name)?, decode(encoded)?);
            let name = parameters::usual_name(&name).map_or(name, Cow::Borrowed);
            if !parameters::is_flag_turned_off(&name, &value) {
                pairs.push(Pair { name, value, encoded });
            }
        }
        Ok(Self { pairs })
    }

    /// Returns whether the parameter is present, with any value.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Returns the first value, or `None` if the parameter is missing.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    /// Returns the first value, or an empty string if the parameter is missing.
    #[must_use]
    pub fn text(&self, name: &str) -> &str {
        self.get(name).unwrap_or_default()
    }

    /// Returns the bytes of the first value, which may be invalid UTF-8, or an empty vector if the
    /// parameter is missing.
    #[must_use]
    pub fn bytes(&self, name: &str) -> Vec<u8> {
        let pair = self.pairs.iter().find(|pair| pair.name == name);
        pair.and_then(|pair| decode_bytes(pair.encoded).ok()).unwrap_or_default()
    }

    /// Returns all values of a parameter in their original order.
    pub fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.pairs().filter(move |(key, _)| *key == name).map(|(_, value)| value)
    }

    /// Returns the encoded pairs sorted by name, as shown in error messages.
    #[must_use]
    pub fn to_sorted_text(&self) -> String {
        let mut sorted: Vec<_> = self.pairs().collect();
        sorted.sort_by_key(|(name, _)| *name);
        encode(sorted.into_iter())
    }

    /// Returns the encoded pairs without the parameters with these names.
    #[must_use]
    pub fn to_text_without(&self, names: &[&str]) -> String {
        encode(self.pairs().filter(|(name, _)| !names.contains(name)))
    }
}

fn encode<'p>(pairs: impl Iterator<Item = (&'p str, &'p str)>) -> String {
    let mut text = String::new();
    for (name, value) in pairs {
        if !text.is_empty() {
            text.push('&');
        }
        escape::push_form(&mut text, name);
        text.push('=');
        escape::push_form(&mut text, value);
    }
    text
}

fn decode_bytes(text: &str) -> Result<Vec<u8>, BadQuery> {
    let spaced = text.replace('+', " ");
    escape::decode(spaced.as_bytes())
        .map(Cow::into_owned)
        .map_err(|invalid| BadQuery::Escape(invalid.0))
}

fn decode(text: &str) -> Result<Cow<'_, str>, BadQuery> {
    if !text.bytes().any(|byte| matches!(byte, b'%' | b'+')) {
        return Ok(Cow::Borrowed(text));
    }
    Ok(Cow::Owned(String::from_utf8_lossy(&decode_bytes(text)?).into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_are_decoded_and_found() {
        let query = Query::parse("tag=a%20b&tag=c+d&raw&near=&x&y=%C3%A9").expect("valid");
        assert_eq!(query.all("tag").collect::<Vec<_>>(), ["a b", "c d"]);
        assert!(query.has("raw") && query.has("near") && query.has("x") && !query.has("z"));
        assert_eq!((query.get("near"), query.get("z"), query.text("y")), (Some(""), None, "é"));
    }

    #[test]
    fn flags_can_be_turned_off_and_semicolons_are_text() {
        let query = "recurse=false&stale=0&raw=No&keys=yes&enable=false&note=a;b&datacenter=x";
        let query = Query::parse(query).expect("valid");
        let expected = [("keys", "yes"), ("enable", "false"), ("note", "a;b"), ("dc", "x")];
        assert_eq!(query.pairs().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn bad_escapes_and_floods_are_refused() {
        assert_eq!(Query::parse("a=%zz"), Err(BadQuery::Escape("%zz".to_owned())));
        assert_eq!(Query::parse("a=%2"), Err(BadQuery::Escape("%2".to_owned())));
        assert_eq!(Query::parse(&"a&".repeat(QUERY_PAIRS_MAX + 1)), Err(BadQuery::TooMany));
    }

    #[test]
    fn sorted_text_is_encoded_as_a_form() {
        let query = Query::parse("cas=1&b=%20&acquire=a%26&b=2").expect("valid");
        assert_eq!(query.to_sorted_text(), "acquire=a%26&b=+&b=2&cas=1");
    }
}
