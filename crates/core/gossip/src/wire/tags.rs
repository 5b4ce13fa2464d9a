//! Tags of a node in their wire format: the metadata of an `alive` message, which is 0xff and a
//! msgpack map.

use super::WireError;
use super::msgpack::{Reader, Writer};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// Byte that precedes the map.
const MAP: u8 = 0xff;

/// Tags of a node by name, such as its role. An agent stores the tags of every member, so they are
/// kept in their encoded form, which needs a tenth of a map's memory. A lookup scans them, which is
/// fast because agents have about a dozen. Cheap to clone.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Tags(Arc<[u8]>);

impl Tags {
    /// Parses the encoded tags. Without the byte before the map they are the single tag `role`, as
    /// in the oldest protocol.
    ///
    /// # Errors
    /// If the bytes are not valid tags or contain invalid UTF-8.
    pub fn read(meta: &[u8]) -> Result<Self, WireError> {
        if let Some(map) = meta.strip_prefix(&[MAP]) {
            let mut reader = Reader::new(map);
            for _ in 0..reader.map()? {
                reader.str()?;
                reader.str()?;
            }
        } else {
            std::str::from_utf8(meta).map_err(|_| WireError::NotUtf8)?;
        }
        Ok(Self(meta.into()))
    }

    /// Returns the value of a tag.
    pub fn get(&self, name: &str) -> Option<&str> {
        // If a name occurs twice, the last value counts, as in a map.
        let (_, value) = self.pairs().filter(|(known, _)| *known == name.as_bytes()).last()?;
        std::str::from_utf8(value).ok()
    }

    /// Returns all names and values, in the order in which the node sent them.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let text = |bytes| std::str::from_utf8(bytes).ok();
        self.pairs().filter_map(move |(name, value)| Some((text(name)?, text(value)?)))
    }

    fn pairs(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let map = self.0.strip_prefix(&[MAP]);
        let role = (map.is_none() && !self.0.is_empty()).then_some((&b"role"[..], &*self.0));
        let mut reader = Reader::new(map.unwrap_or_default());
        let count = reader.map().unwrap_or_default();
        let pairs = (0..count).map_while(move |_| Some((reader.raw().ok()?, reader.raw().ok()?)));
        role.into_iter().chain(pairs)
    }

    /// Returns the encoded tags.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl From<&BTreeMap<String, String>> for Tags {
    /// Encodes the tags. Empty tags still have two bytes, as with HashiCorp's agents.
    fn from(tags: &BTreeMap<String, String>) -> Self {
        let mut writer = Writer::message(MAP);
        writer.map(tags.len());
        for (name, value) in tags {
            writer.text(name).text(value);
        }
        Self(writer.finish().into())
    }
}

impl fmt::Debug for Tags {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_survive_a_round_trip() {
        let map = BTreeMap::from([("dc".into(), "dc1".into()), ("segment".into(), String::new())]);
        let tags = Tags::from(&map);
        assert_eq!(Tags::read(tags.as_bytes()), Ok(tags.clone()));
        assert_eq!(tags.iter().collect::<Vec<_>>(), [("dc", "dc1"), ("segment", "")]);
        assert_eq!(
            (tags.get("dc"), tags.get("segment"), tags.get("id")),
            (Some("dc1"), Some(""), None)
        );
        assert_eq!(Tags::read(b"web").unwrap().get("role"), Some("web"));
        assert_eq!(Tags::read(b"").unwrap().iter().count(), 0);
    }

    #[test]
    fn invalid_tags_are_rejected_and_the_last_duplicate_counts() {
        assert!(Tags::read(&[0xff, 0x81, 0xa1]).is_err());
        assert!(Tags::read(&[0xff, 0xdf, 0xff, 0xff, 0xff, 0xff]).is_err());
        assert_eq!(Tags::read(&[0xff, 0x81, 0xa1, 0x80, 0xa0]), Err(WireError::NotUtf8));
        let twice = Tags::read(b"\xff\x82\xa1a\xa11\xa1a\xa12").unwrap();
        assert_eq!(twice.get("a"), Some("2"));
    }
}
