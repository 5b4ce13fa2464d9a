//! `DATA` frames that the HTTP library has received, and that no handler has read yet.
//!
//! Flow control only counts their payload, but each one keeps a whole read buffer.

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use budget::{Charge, Transit};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Frame, Incoming};
use parking_lot::Mutex;

use crate::limits::{HTTP2_FRAME_BYTES, HTTP2_FREE_FRAMES};

/// Unread frames of one connection.
#[derive(Clone)]
pub(super) struct Backlog(Arc<Mutex<Unread>>);

struct Unread {
    client: Option<IpAddr>,
    frames: Vec<Charge>,
    /// Number of bodies that can have such frames.
    bodies: usize,
}

impl Backlog {
    /// Creates an empty backlog that counts for this address.
    pub(super) fn new(client: Option<IpAddr>) -> Self {
        Self(Arc::new(Mutex::new(Unread { client, frames: Vec::new(), bodies: 0 })))
    }

    /// Counts a frame that is not empty. Returns whether there is memory for it.
    pub(super) fn add(&self) -> bool {
        let mut unread = self.0.lock();
        let mut charge = Transit::get().unverified.open(unread.client);
        let fits = unread.frames.len() < HTTP2_FREE_FRAMES || charge.add(HTTP2_FRAME_BYTES);
        unread.frames.push(charge);
        fits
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
