//! Bodies that count toward the budget for unsent responses.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::Body;
use budget::limits::MESSAGE_FREE_BYTES;
use budget::{Account, Overloaded, RevocableResponse, Unsent};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};

/// Function that returns the account for a response; `None` for a fixed text. Only large responses
/// call it.
pub type Recipient<'a> = &'a (dyn Fn() -> Option<Account> + Sync);

/// Returns a body whose bytes count until they are sent.
pub(crate) fn body(bytes: Bytes, recipient: Recipient<'_>) -> Result<Body, Overloaded> {
    let Some(account) = (bytes.len() > MESSAGE_FREE_BYTES).then(recipient).flatten() else {
        return Ok(Body::from(bytes));
    };
    Ok(match account.hold_response(bytes)? {
        Unsent::Whole(bytes) => Body::from(bytes),
        Unsent::Revocable(response) => Body::new(RevocableBody(response)),
    })
}

/// Body that fails if its bytes are taken back. The client sees that it is shorter than announced.
struct RevocableBody(RevocableResponse);

impl hyper::body::Body for RevocableBody {
    type Data = Bytes;
    type Error = Overloaded;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Overloaded>>> {
        Poll::Ready((self.0.remaining() > 0).then(|| self.0.next_chunk().map(Frame::data)))
    }

    fn is_end_stream(&self) -> bool {
        self.0.remaining() == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.remaining() as u64)
    }
}
