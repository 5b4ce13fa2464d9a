//! Query strings that the HTTP library cannot hold. Its URIs end at 65,534 bytes, which is too
//! little for the longest filter. So the library only gets the start of a long query string of
//! HTTP/1.1, and the whole string reaches the handler as an extension of the request.

use http::{Extensions, Request, Uri};

/// Size of a head from which its query string is withheld, in bytes. One more read still fits into
/// a URI.
const PASSED_BYTES: usize = 48 * 1024;

/// Whole query string of a request whose URI only has its start.
#[derive(Clone)]
pub(crate) struct LongQuery(String);

/// Returns the query string of a request; empty if it has none.
pub(crate) fn query_of<'a>(uri: &'a Uri, extensions: &'a Extensions) -> &'a str {
    extensions.get().map_or_else(|| uri.query().unwrap_or_default(), |LongQuery(query)| query)
}

/// End of the current query string, which the library does not see.
#[derive(Default)]
pub(super) struct Withheld {
    /// The current target has a `?`.
    has_query: bool,
    is_refused: bool,
    bytes: Vec<u8>,
}

impl Withheld {
    /// Notes bytes that the library gets, and that end within a target.
    pub(super) fn observe(&mut self, bytes: &[u8]) {
        let start = bytes.iter().rposition(|byte| *byte == b' ');
        let target = &bytes[start.unwrap_or(0)..];
        self.has_query = (self.has_query && start.is_none()) || target.contains(&b'?');
    }

    /// Takes the part of a read that continues a long query string, and returns the other part. The
    /// read must start within a target, after `head_bytes` of its head.
    pub(super) fn take<'a>(&mut self, read: &'a [u8], head_bytes: usize) -> &'a [u8] {
        if head_bytes < PASSED_BYTES || !self.has_query || self.is_refused {
            return read;
        }
        let length = read.iter().take_while(|byte| !matches!(byte, b' ' | b'\n')).count();
        self.bytes.extend_from_slice(&read[..length]);
        &read[length..]
    }

    /// Gives all bytes back if they exceed the limit for a head, so that the library refuses the
    /// request. An escape such as `%22` counts as one byte, as it does for the limit of a filter.
    pub(super) fn excess(&mut self, head_bytes_max: usize) -> Option<Vec<u8>> {
        let escapes = memchr::memchr_iter(b'%', &self.bytes).count().min(self.bytes.len() / 3);
        self.is_refused = PASSED_BYTES + self.bytes.len() - 2 * escapes > head_bytes_max;
        self.is_refused.then(|| std::mem::take(&mut self.bytes))
    }

    /// Adds the withheld bytes to the request that the library has parsed.
    pub(super) fn complete<T>(&mut self, request: &mut Request<T>) {
        let Self { bytes, .. } = std::mem::take(self);
        if !bytes.is_empty() {
            let start = request.uri().query().unwrap_or_default();
            let query = LongQuery(format!("{start}{}", String::from_utf8_lossy(&bytes)));
            request.extensions_mut().insert(query);
        }
    }
}
