//! `DATA` frames that the HTTP library has received, and that no handler has read yet.
//!
//! Flow control only counts their payload, but each one keeps a whole read buffer. The library also
//! keeps a slot for each frame and request that it has held at once, until the connection ends.

use std::sync::Arc;

use axum::body::Body;
use budget::{Account, Class, Overloaded, Reservation};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Frame, Incoming};
use parking_lot::Mutex;

use crate::limits::{
    HTTP2_FRAME_BYTES, HTTP2_FREE_FRAMES, HTTP2_QUEUED_MAX, HTTP2_SLOT_BYTES, HTTP2_SLOTS_STEP,
};

/// Unread frames of one connection.
#[derive(Clone)]
pub(super) struct Backlog(Arc<Mutex<Unread>>);

struct Unread {
    frames: Vec<Reservation>,
    /// Number of bodies that can have such frames.
    bodies: usize,
    /// Last verified caller, or else the address of the connection.
    account: Account,
    /// One reservation for each further [`HTTP2_SLOTS_STEP`].
    slots: Vec<Reservation>,
}

impl Unread {
    /// Takes the memory for this many slots, unless the connection has it.
    fn reserve(&mut self, count: usize) -> Result<(), Overloaded> {
        while self.slots.len() < count / HTTP2_SLOTS_STEP {
            let bytes = HTTP2_SLOTS_STEP * HTTP2_SLOT_BYTES;
            self.slots.push(self.account.try_reserve(Class::Request, bytes)?);
        }
        Ok(())
    }
}

impl Backlog {
    /// Creates an empty backlog that counts for this account.
    pub(super) fn new(account: Account) -> Self {
        let frames = Vec::new();
        let slots = Vec::new();
        Self(Arc::new(Mutex::new(Unread { frames, bodies: 0, account, slots })))
    }

    /// Takes the slot for a request, with which the connection has `requests` in progress.
    pub(super) fn admit(&self, requests: usize, account: &Account) -> Result<(), Overloaded> {
        let mut unread = self.0.lock();
        if account.flow().is_verified() {
            unread.account = account.clone();
        }
        // The body of a refused upload outlasts its response.
        let count = requests.max(unread.bodies);
        unread.reserve(count)
    }

    /// Takes the slots for requests whose responses cannot be sent. Returns whether they fit.
    pub(super) fn admit_queued(&self, requests: usize) -> bool {
        requests <= HTTP2_QUEUED_MAX && self.0.lock().reserve(requests).is_ok()
    }

    /// Counts a frame that is not empty. Returns whether there is memory for it.
    pub(super) fn add(&self) -> bool {
        let mut unread = self.0.lock();
        let memory = if unread.frames.len() < HTTP2_FREE_FRAMES {
            Ok(Reservation::default())
        } else {
            unread.account.try_reserve(Class::Request, HTTP2_FRAME_BYTES)
        };
        let Ok(memory) = memory else { return false };
        unread.frames.push(memory);
        let count = unread.frames.len();
        unread.reserve(count).is_ok()
    }

    /// Returns a body whose frames leave the backlog when they are read.
    pub(super) fn track(&self, body: Incoming) -> Body {
        if body.is_end_stream() {
            return Body::new(body);
        }
        self.0.lock().bodies += 1;
        let open = OpenBody(Arc::clone(&self.0));
        Body::new(body.map_frame(move |frame| open.release(frame)))
    }
}

/// One of [`Unread::bodies`], until it is dropped.
struct OpenBody(Arc<Mutex<Unread>>);

impl OpenBody {
    /// Returns a frame that no longer counts. A short one is copied out of its read buffer.
    fn release(&self, frame: Frame<Bytes>) -> Frame<Bytes> {
        frame.map_data(|data| {
            if !data.is_empty() {
                self.0.lock().frames.pop();
            }
            if data.len() < HTTP2_FRAME_BYTES / 2 { Bytes::copy_from_slice(&data) } else { data }
        })
    }
}

impl Drop for OpenBody {
    fn drop(&mut self) {
        let mut unread = self.0.lock();
        unread.bodies -= 1;
        // The library discards the frames of dropped bodies without reporting their number.
        if unread.bodies == 0 {
            unread.frames = Vec::new();
        }
    }
}
