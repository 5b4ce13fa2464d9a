//! Escaping of request targets before the HTTP library parses them.
//!
//! People type `?filter=Node=="n1"` as it is, and Consul accepts it. The library refuses some of
//! these characters, and cuts a target at `#`.
//!
//! The library decides how a body is framed, and reports it through [`Progress`]. Bodies are passed
//! on unchanged. The library rejects malformed chunks, except for a bare line feed in the trailer,
//! which is rejected here.
//!
//! Only a large head makes the read buffer of the library grow, and is charged to a budget here.

use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use budget::Reservation;
use bytes::{Buf as _, Bytes};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use super::long_query::Withheld;
use crate::limits::{READ_AHEAD_BYTES, READ_BYTES_MAX};

/// Values of [`Progress::body_length`] that the library does not accept as lengths.
const UNKNOWN: u64 = u64::MAX;
const CHUNKED: u64 = u64::MAX - 1;

/// Returns whether the library mishandles this byte in a target.
pub(super) fn is_refused(byte: u8) -> bool {
    matches!(byte, b'"' | b'#' | b'<' | b'>' | b'`' | 0x80..)
}

/// State that a connection shares with its server while the library owns it.
pub(super) struct Progress {
    /// Length of the body that follows the last request head.
    body_length: AtomicU64,
    is_waiting: AtomicBool,
    end_delay: Mutex<EndDelay>,
    has_large_head: AtomicBool,
    pub(super) withheld: Mutex<Withheld>,
}

/// Time for a request to finish after its input has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EndDelay {
    None,
    For(Duration),
    Until(Instant),
}

impl Progress {
    /// Reports the length of a request whose head was just parsed; `None` if it is chunked.
    pub(super) fn report_body(&self, length: Option<u64>) {
        self.body_length.store(length.unwrap_or(CHUNKED), Ordering::Relaxed);
    }

    /// Returns whether a head has made the read buffer grow.
    pub(super) fn has_large_head(&self) -> bool {
        self.has_large_head.load(Ordering::Relaxed)
    }

    fn take_body(&self) -> Part {
        match self.body_length.swap(UNKNOWN, Ordering::Relaxed) {
            UNKNOWN => Part::Unknown,
            CHUNKED => Part::ChunkSize(0),
            length => Part::Body(length),
        }
    }

    /// Sets the delay of the end of the input, at which the library cancels the current request.
    pub(super) fn delay_end(&self, delay: EndDelay) {
        *self.end_delay.lock() = delay;
    }

    /// Reports whether a blocking query without a body waits for its response. Later requests are
    /// withheld meanwhile, because the library does not notice a disconnect once it has a part of
    /// one. It reads again after the response, to start the timeout for the next head.
    pub(super) fn set_waiting(&self, is_waiting: bool) {
        self.is_waiting.store(is_waiting, Ordering::Relaxed);
    }
}

/// Part of a request that the next byte belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Method,
    Target,
    Line,
    LineStart,
    /// The head is complete; the library must see it before anything else is read.
    HeadEnd,
    /// Body with its remaining length.
    Body(u64),
    /// Size of a chunk (RFC 9112, section 7.1), with the value of its digits so far.
    ChunkSize(u64),
    /// Rest of the line with this size.
    ChunkLine(u64),
    /// Data of a chunk with its remaining length, including the final CRLF.
    Chunk(u64),
    TrailerStart,
    Trailer,
    /// Line feed after a trailer field.
    TrailerEnd,
    /// A proxy could see another end of the request than the library, so nothing more is read.
    Ambiguous,
    /// The library reads on after a malformed end of the head, which it rejects only later.
    Unknown,
}

impl Part {
    /// Moves over the bytes that can be passed on as they are, and returns their number.
    fn pass(&mut self, bytes: &[u8]) -> usize {
        let mut at = 0;
        while let Some(byte) = bytes.get(at) {
            let (next, length) = match (*self, byte) {
                (Self::HeadEnd | Self::Ambiguous, _) => break,
                (Self::Target, _) if is_refused(*byte) => break,
                (Self::Unknown, _) => return bytes.len(),
                (Self::Body(0), _) => (Self::Method, 0),
                (Self::Body(left), _) => skip(left, &bytes[at..], Self::Body),
                (Self::ChunkSize(size), _) => match char::from(*byte).to_digit(16) {
                    Some(digit) => (Self::ChunkSize(size.saturating_mul(16) | u64::from(digit)), 1),
                    None => (Self::ChunkLine(size), 0),
                },
                (Self::ChunkLine(0), b'\n') | (Self::TrailerEnd, _) => (Self::TrailerStart, 1),
                (Self::ChunkLine(size), b'\n') => (Self::Chunk(size.saturating_add(2)), 1),
                (Self::ChunkLine(size), _) => (Self::ChunkLine(size), 1),
                (Self::Chunk(0), _) => (Self::ChunkSize(0), 0),
                (Self::Chunk(left), _) => skip(left, &bytes[at..], Self::Chunk),
                // Only the last line feed is left.
                (Self::TrailerStart, b'\r') => (Self::Body(1), 1),
                (Self::Trailer, b'\r') => (Self::TrailerEnd, 1),
                (Self::TrailerStart | Self::Trailer, b'\n') => (Self::Ambiguous, 1),
                (Self::TrailerStart | Self::Trailer, _) => (Self::Trailer, 1),
                (Self::Method, b' ') => (Self::Target, 1),
                (Self::Target | Self::Line, b'\n') | (Self::LineStart, b'\r') => {
                    (Self::LineStart, 1)
                }
                (Self::LineStart, b'\n') => (Self::HeadEnd, 1),
                (Self::Target, b' ') | (Self::LineStart, _) => (Self::Line, 1),
                (Self::Method, _) => (Self::Method, 1),
                (Self::Target, _) => {
                    let ends = |byte: &u8| matches!(byte, b' ' | b'\n') || is_refused(*byte);
                    (Self::Target, bytes[at..].iter().take_while(|byte| !ends(byte)).count())
                }
                (Self::Line, _) => {
                    (Self::Line, bytes[at..].iter().take_while(|byte| **byte != b'\n').count())
                }
            };
            *self = next;
            at += length;
        }
        at
    }
}

/// Moves over at most `left` bytes. Returns the part with the rest, and their number.
fn skip(left: u64, bytes: &[u8], part: fn(u64) -> Part) -> (Part, usize) {
    let length = left.min(bytes.len() as u64);
    (part(left - length), length as usize)
}

/// Connection whose request targets are escaped.
pub(super) struct Escaping<S> {
    stream: S,
    part: Part,
    progress: Arc<Progress>,
    /// Escaped bytes that did not fit into the caller's buffer.
    escape: Bytes,
    /// Received bytes that were not passed on yet.
    held: Bytes,
    /// Bytes of the current head that were passed on.
    head_bytes: usize,
    head_bytes_max: usize,
    memory: Reservation,
    /// True from a write that had to wait until the next complete flush.
    is_congested: bool,
    /// Delay of the end of the input with its timer, once the input has ended.
    end_timer: Option<(EndDelay, Pin<Box<Sleep>>)>,
}

impl<S> Escaping<S> {
    /// Wraps a connection from which `received` was already read. The server must report each
    /// request to the [`Progress`].
    pub(super) fn new(
        stream: S,
        received: Bytes,
        memory: Reservation,
        head_bytes_max: usize,
    ) -> (Self, Arc<Progress>) {
        let shared = Arc::new(Progress {
            body_length: UNKNOWN.into(),
            is_waiting: false.into(),
            end_delay: Mutex::new(EndDelay::None),
            has_large_head: false.into(),
            withheld: Mutex::default(),
        });
        let progress = Arc::clone(&shared);
        let escape = Bytes::new();
        let part = Part::Method;
        let held = received;
        let head_bytes = 0;
        let is_congested = false;
        let connection = Self {
            stream,
            part,
            progress,
            escape,
            held,
            head_bytes,
            head_bytes_max,
            memory,
            is_congested,
            end_timer: None,
        };
        (connection, shared)
    }

    /// Completes when the library may learn that the input has ended.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let delay = *self.progress.end_delay.lock();
        let time = match delay {
            EndDelay::None => Duration::ZERO,
            EndDelay::For(time) => time,
            EndDelay::Until(deadline) => deadline.saturating_duration_since(Instant::now()),
        };
        if time.is_zero() || !matches!(self.part, Part::HeadEnd | Part::Body(0) | Part::Method) {
            return Poll::Ready(());
        }
        self.end_timer.take_if(|(earlier, _)| *earlier != delay);
        let start = || (delay, Box::pin(sleep(time)));
        self.end_timer.get_or_insert_with(start).1.as_mut().poll(cx)
    }

    /// Charges the bytes of a read that has ended in a head.
    fn charge(&mut self, length: usize) -> io::Result<()> {
        use Part::{HeadEnd, Line, LineStart, Method, Target, Unknown};
        if !matches!(self.part, Method | Target | Line | LineStart | HeadEnd | Unknown) {
            return Ok(());
        }
        self.head_bytes += length;
        if self.head_bytes > READ_BYTES_MAX {
            self.progress.has_large_head.store(true, Ordering::Relaxed);
            // The buffer grows by doubling.
            if self.memory.grow(2 * length).is_err() {
                return Err(io::ErrorKind::OutOfMemory.into());
            }
        }
        Ok(())
    }

    /// Returns the part of a read that the library gets. `in_target` has the size of the head before
    /// the read, if the read has started within a target.
    fn withhold<'a>(&mut self, read: &'a [u8], in_target: Option<usize>) -> &'a [u8] {
        if in_target.is_none() && self.part != Part::Target {
            return read;
        }
        let mut withheld = self.progress.withheld.lock();
        let passed = in_target.map_or(read, |head_bytes| withheld.take(read, head_bytes));
        if passed.is_empty() {
            if let Some(bytes) = withheld.excess(self.head_bytes_max) {
                self.escape = [&bytes, &*self.escape].concat().into();
            }
        } else if self.part == Part::Target {
            withheld.observe(passed);
        }
        passed
    }

    fn pass_held(&mut self, buffer: &mut ReadBuf<'_>) {
        while buffer.remaining() > 0 {
            if !self.escape.is_empty() {
                buffer.put_slice(&self.escape.split_to(self.escape.len().min(buffer.remaining())));
            } else if self.held.is_empty() || matches!(self.part, Part::HeadEnd | Part::Ambiguous) {
                break;
            } else {
                match self.part.pass(&self.held[..self.held.len().min(buffer.remaining())]) {
                    0 => self.escape = format!("%{:02X}", self.held.get_u8()).into(),
                    length => buffer.put_slice(&self.held.split_to(length)),
                }
            }
        }
        if self.held.is_empty() {
            // Frees the memory.
            self.held = Bytes::new();
        }
    }
}

impl<S: AsyncRead + Unpin> Escaping<S> {
    /// Reads into an empty buffer.
    fn poll_escaped(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.held.is_empty() && self.escape.is_empty() {
            ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
            let end = self.part.pass(buffer.filled());
            self.held = Bytes::copy_from_slice(&buffer.filled()[end..]);
            buffer.set_filled(end);
        }
        self.pass_held(buffer);
        Poll::Ready(Ok(()))
    }

    /// Reads ahead without passing anything on. Completes when the client has disconnected.
    fn poll_disconnect(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.held.len() < READ_AHEAD_BYTES {
            let mut chunk = [0; 512];
            let mut chunk = ReadBuf::new(&mut chunk);
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut chunk))?;
            if chunk.filled().is_empty() {
                return self.poll_end(cx).map(Ok);
            }
            self.held = [&self.held, chunk.filled()].concat().into();
        }
        Poll::Pending
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Escaping<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.part == Part::Ambiguous {
            let cause = "a line of the trailer does not end with CRLF";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, cause)));
        }
        if this.progress.is_waiting.load(Ordering::Relaxed) {
            return this.poll_disconnect(cx);
        }
        // The library would collect any number of unread responses that have no body.
        if this.is_congested {
            return Poll::Pending;
        }
        if this.part == Part::HeadEnd {
            this.part = this.progress.take_body();
            if this.part != Part::Unknown {
                this.head_bytes = 0;
            }
        }
        let mut limited = [MaybeUninit::uninit(); READ_BYTES_MAX];
        let mut limited = ReadBuf::uninit(&mut limited[..buffer.remaining().min(READ_BYTES_MAX)]);
        loop {
            let in_target = (this.part == Part::Target).then_some(this.head_bytes);
            ready!(this.poll_escaped(cx, &mut limited))?;
            let read = limited.filled();
            if read.is_empty() {
                return this.poll_end(cx).map(Ok);
            }
            this.charge(read.len())?;
            let passed = this.withhold(read, in_target);
            if !passed.is_empty() {
                buffer.put_slice(passed);
                return Poll::Ready(Ok(()));
            }
            limited.clear();
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Escaping<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.is_congested |= written.is_pending();
        written
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        self.is_congested |= written.is_pending();
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        if std::mem::take(&mut self.is_congested) {
            // The same task reads.
            cx.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
