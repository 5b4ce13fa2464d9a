//! Order in which one side of a connection sends its messages and their chunks. It has no IO.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, BytesMut};
use tokio::time::Instant;

use super::window::Window;
use crate::frame::{ALL_CALLS, Frame, FrameError, Kind, PING_CALL};
use crate::limits::{
    CHUNK_BYTES, PROGRESS_INTERVAL, PROGRESS_REPORTS_MAX, SIZE_CLASSES, WRITE_BATCH_BYTES,
};

/// Messages of similar size, which are sent one after the other.
#[derive(Default)]
struct SizeClass {
    /// Rest of the message whose first chunk is sent.
    active: Option<Frame>,
    /// Further messages by call number.
    waiting: BTreeMap<u64, Frame>,
}

impl SizeClass {
    fn is_empty(&self) -> bool {
        self.active.is_none() && self.waiting.is_empty()
    }
}

/// Unsent large messages and control frames of a connection.
#[derive(Default)]
pub(crate) struct Outbox {
    /// True if no call may overtake another one.
    is_ordered: bool,
    /// Size classes that have a message.
    classes: BTreeMap<u32, SizeClass>,
    last_class: u32,
    /// Refusal of all calls, which must follow all replies.
    last_frame: Option<Frame>,
    window: Window,
    /// True if a chunk was acknowledged since the last [`Self::advance`].
    has_advanced: bool,
    /// Number of chunks that have arrived from the peer.
    received: u64,
    first_received_at: Option<Instant>,
    /// Time from the first of these chunks to the last one.
    last_arrival: Duration,
    pub owes_ack: bool,
    pub owes_ping: bool,
    /// Calls for which [`Kind::Progress`] is due.
    pub owed_progress: Vec<u64>,
    /// Time of the next report about the messages in the size classes.
    report_at: Option<Instant>,
}

impl Outbox {
    pub fn new(is_ordered: bool) -> Self {
        Self { is_ordered, ..Self::default() }
    }

    /// Adds a small frame to the batch, or keeps a large one for [`Self::fill`].
    pub fn push(&mut self, frame: Frame, batch: &mut BytesMut) {
        let must_wait = self.is_ordered && frame.kind == Kind::Call && !self.classes.is_empty();
        if frame.payload.len() > CHUNK_BYTES || must_wait {
            // Each class has sizes up to four times as large as the previous one.
            let class =
                if self.is_ordered { 0 } else { (frame.payload.len() / CHUNK_BYTES).ilog(4) };
            let class = self.classes.entry(class.min(SIZE_CLASSES as u32 - 1)).or_default();
            class.waiting.insert(frame.call, frame);
        } else if frame.kind == Kind::Refused && frame.call == ALL_CALLS {
            self.last_frame = Some(frame);
        } else {
            if frame.kind == Kind::Cancel {
                self.discard(frame.call);
            }
            frame.encode(batch);
        }
    }

    /// Drops the unsent part of a call's message.
    pub fn discard(&mut self, call: u64) {
        self.classes.retain(|_, class| {
            class.active.take_if(|frame| frame.call == call);
            class.waiting.remove(&call);
            !class.is_empty()
        });
    }

    /// Returns the time since which the sender waits for an acknowledgment, if it does.
    pub fn waiting_since(&self) -> Option<Instant> {
        self.window.waiting_since()
    }

    /// Records the arrival of a chunk, which is acknowledged even if it is discarded.
    pub fn note_chunk(&mut self, now: Instant) {
        self.received += 1;
        self.last_arrival = now - *self.first_received_at.get_or_insert(now);
        self.owes_ack = true;
    }

    /// Applies a frame of the kind [`Kind::Ack`].
    pub fn note_ack(&mut self, mut ack: Frame, now: Instant) -> Result<(), FrameError> {
        let micros = ack.payload.try_get_u64_le().map_err(|it| FrameError::Length(it.available))?;
        self.has_advanced |= self.window.acknowledge(ack.call, Duration::from_micros(micros), now);
        Ok(())
    }

    /// Returns the calls whose messages are unsent, at regular intervals while acknowledgments keep
    /// arriving, so that those calls do not time out.
    pub fn advance(&mut self, now: Instant) -> Vec<u64> {
        let has_advanced = std::mem::take(&mut self.has_advanced);
        if self.classes.is_empty() {
            self.report_at = None;
            return Vec::new();
        }
        if now < *self.report_at.get_or_insert(now + PROGRESS_INTERVAL) || !has_advanced {
            return Vec::new();
        }
        let frames =
            self.classes.values().flat_map(|it| it.active.iter().chain(it.waiting.values()));
        let calls = Vec::from_iter(frames.map(|frame| frame.call));
        let intervals = calls.len().div_ceil(PROGRESS_REPORTS_MAX) as u32;
        self.report_at = Some(now + PROGRESS_INTERVAL * intervals);
        calls
    }

    /// Adds the due control frames to the batch.
    pub fn push_control_frames(&mut self, batch: &mut BytesMut) {
        if std::mem::take(&mut self.owes_ping) {
            Frame::empty(Kind::Call, PING_CALL).encode(batch);
        }
        if std::mem::take(&mut self.owes_ack) {
            Frame::empty(Kind::Ack, self.received).encode_header(size_of::<u64>(), batch);
            batch.put_u64_le(self.last_arrival.as_micros() as u64);
        }
        for call in std::mem::take(&mut self.owed_progress) {
            Frame::empty(Kind::Progress, call).encode(batch);
        }
    }

    /// Returns whether [`Self::fill`] would add something.
    pub fn can_fill(&self) -> bool {
        if self.classes.is_empty() {
            return self.last_frame.is_some();
        }
        self.window.is_open()
    }

    /// Adds chunks to the batch, round robin between the size classes. Even a full batch gets one.
    pub fn fill(&mut self, batch: &mut BytesMut, now: Instant) {
        while self.can_fill() {
            let later = self.classes.range((Excluded(self.last_class), Unbounded)).next();
            let next = later.or_else(|| self.classes.first_key_value()).map(|(number, _)| *number);
            let Some((number, mut class)) = next.and_then(|it| self.classes.remove_entry(&it))
            else {
                if let Some(frame) = self.last_frame.take() {
                    frame.encode(batch);
                }
                return;
            };
            self.last_class = number;
            self.send_next(&mut class, batch, now);
            if !class.is_empty() {
                self.classes.insert(number, class);
            }
            if batch.len() >= WRITE_BATCH_BYTES {
                return;
            }
        }
    }

    fn send_next(&mut self, class: &mut SizeClass, batch: &mut BytesMut, now: Instant) {
        let next = class.active.take().or_else(|| Some(class.waiting.pop_first()?.1));
        let Some(mut frame) = next else { return };
        let length = frame.payload.len();
        if frame.kind == Kind::Chunk {
            frame.encode_header(length.min(CHUNK_BYTES), batch);
        } else if length <= CHUNK_BYTES {
            frame.encode(batch);
            return;
        } else {
            frame.kind = Kind::Begin;
            frame.encode_header(size_of::<u32>() + CHUNK_BYTES, batch);
            batch.put_u32_le(length as u32);
        }
        batch.put(frame.payload.split_to(length.min(CHUNK_BYTES)));
        self.window.send(now);
        class.active = (length > CHUNK_BYTES).then_some(Frame { kind: Kind::Chunk, ..frame });
    }
}
