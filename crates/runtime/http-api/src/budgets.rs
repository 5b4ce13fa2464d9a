//! Budgets of requests: their memory and, for callers that have not authenticated, the size of a
//! body and the CPU time of filters.

use backend::acl_resolver::AclResolver;
use budget::Trust;
use budget::limits::{REQUEST_BYTES_MAX, REQUEST_ITEMS_MAX};
use model::Token;
use rpc::limits::{CONTENT_COPIES, ELEMENT_BYTES, FIELD_BYTES};

use super::limits::ROUTER_BYTES;

/// Part of a body that was read without checking the token.
#[derive(Default)]
pub(crate) struct Allowance {
    bytes: usize,
    items: usize,
}

impl Allowance {
    /// Adds a chunk. Returns whether any caller can send this much. `length` is the announced size
    /// of the body.
    pub(crate) fn admits(&mut self, chunk: &[u8], length: Option<u64>) -> bool {
        self.bytes += chunk.len();
        if length.unwrap_or(0).max(self.bytes as u64) > REQUEST_BYTES_MAX as u64 {
            return false;
        }
        self.items += item_starts(chunk).count();
        self.items <= REQUEST_ITEMS_MAX
    }
}

/// Returns the standing of a caller.
pub(crate) async fn trust(resolver: &AclResolver, token: &Token) -> Trust {
    match resolver.caller(token).await {
        Ok(caller) if caller.is_authenticated() => Trust::Authenticated,
        Ok(_) | Err(_) => Trust::Unauthenticated,
    }
}

/// Estimates the memory of a request with this body.
pub(crate) fn decoded_bytes(body: &[u8]) -> usize {
    item_starts(body)
        .map(|byte| if byte == b',' { FIELD_BYTES } else { ELEMENT_BYTES })
        .fold(body.len() * CONTENT_COPIES, usize::saturating_add)
}

/// Returns the characters of a body after which an element or a field of JSON can begin.
fn item_starts(body: &[u8]) -> impl Iterator<Item = u8> {
    memchr::memchr3_iter(b',', b'[', b'{', body).map(|at| body[at])
}

/// Returns the memory of the request line and the headers, with the copies of the former.
pub(crate) fn head_bytes(head: &http::request::Parts) -> usize {
    let query = crate::listener::long_query::query_of(&head.uri, &head.extensions);
    let target = head.uri.path().len() + query.len();
    let fields = head
        .headers
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len() + 2 * FIELD_BYTES);
    let pairs = query.matches(['&', ';']).count();
    target * CONTENT_COPIES + pairs * FIELD_BYTES + fields.sum::<usize>()
}

/// Returns the memory that the router and the connection keep while this request waits. In HTTP/2,
/// all requests of a connection share its buffers.
pub(crate) fn waiting_bytes(head: &http::request::Parts) -> usize {
    if head.version == http::Version::HTTP_2 {
        return ROUTER_BYTES;
    }
    // The read buffer has grown to the size of the head.
    let values: usize = head.headers.values().map(http::HeaderValue::len).sum();
    ROUTER_BYTES + values
}
