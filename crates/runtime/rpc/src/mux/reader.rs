//! Reading of frames, and assembly of messages from their chunks.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use budget::Reservation;
use bytes::{Bytes, BytesMut};
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

use super::Mux;
use crate::frame::{Frame, FrameError, Kind};
use crate::limits;
use crate::wire::Reader;

/// Reason why reading from a connection failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("timed out waiting for the rest of a message")]
    Slow,
    #[error("the connection ended in the middle of a frame")]
    Cut,
    #[error("the peer sent an unexpected frame of the kind {0:?}")]
    Unexpected(Kind),
}

/// Reading side of a connection.
pub(crate) struct FrameReader {
    reader: Reader,
    /// Received bytes, from the start of the next frame.
    buffer: BytesMut,
    /// True if the last frame was a full chunk, which further ones usually follow.
    expects_chunks: bool,
    mux: Arc<Mux>,
}

impl FrameReader {
    pub fn new(reader: Reader, mux: Arc<Mux>) -> Self {
        Self { reader, buffer: BytesMut::new(), expects_chunks: false, mux }
    }

    /// Reads the next frame. Returns `Ok(None)` at the end of the connection.
    pub async fn next(&mut self) -> Result<Option<Frame>, ReadError> {
        loop {
            if let Some(frame) = Frame::decode(&mut self.buffer, limits::FRAME_BYTES_MAX)? {
                self.shrink_after(&frame);
                return Ok(Some(frame));
            }
            // The buffer grows with the received data, by a factor of two at most, and not with the
            // length that the peer announces.
            let least = if self.expects_chunks {
                3 * limits::CHUNK_BYTES
            } else {
                limits::IDLE_BUFFER_BYTES
            };
            self.buffer.reserve(self.buffer.len().max(least));
            if !self.buffer.is_empty() {
                self.read_rest().await?;
                continue;
            }
            match self.read().await {
                Ok(0) => return Ok(None),
                // A killed process does not send the `close_notify` that TLS requires. Between
                // frames, no data is lost.
                Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => return Ok(None),
                read => read?,
            };
        }
    }

    /// Replaces a large buffer. An idle connection would otherwise keep the memory of its largest
    /// frame.
    fn shrink_after(&mut self, frame: &Frame) {
        let is_full_chunk = frame.kind == Kind::Chunk && frame.payload.len() == limits::CHUNK_BYTES;
        let had_chunks = std::mem::replace(&mut self.expects_chunks, is_full_chunk);
        let was_large = self.buffer.is_empty() && frame.payload.len() > limits::IDLE_BUFFER_BYTES;
        if !is_full_chunk && (had_chunks || was_large) {
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
    }

    async fn read(&mut self) -> std::io::Result<usize> {
        let count = self.reader.read_buf(&mut self.buffer).await?;
        self.mux.bytes_read.fetch_add(count, Ordering::Relaxed);
        Ok(count)
    }

    /// Reads further bytes of a frame that has begun.
    async fn read_rest(&mut self) -> Result<(), ReadError> {
        let count =
            timeout(limits::FRAME_TIMEOUT, self.read()).await.map_err(|_| ReadError::Slow)??;
        if count == 0 { Err(ReadError::Cut) } else { Ok(()) }
    }
}

/// Message of which some chunks have arrived.
pub(crate) struct PartialMessage {
    bytes: Vec<u8>,
    length: usize,
    memory: Reservation,
}

impl PartialMessage {
    /// Starts a message of `length` bytes. Beyond the reserved memory, the buffer only grows with
    /// the received data.
    pub fn new(length: usize, memory: Reservation) -> Self {
        Self { bytes: Vec::with_capacity(length.min(memory.bytes())), length, memory }
    }

    /// Adds a chunk. Returns the message and its memory once it is complete.
    ///
    /// # Errors
    /// Fails unless the chunk is full or ends the message. Tiny chunks would otherwise count as
    /// progress.
    pub fn push(&mut self, chunk: &[u8]) -> Result<Option<(Bytes, Reservation)>, FrameError> {
        if chunk.len() != (self.length - self.bytes.len()).min(limits::CHUNK_BYTES) {
            return Err(FrameError::Length(chunk.len()));
        }
        self.bytes.extend_from_slice(chunk);
        Ok((self.bytes.len() == self.length)
            .then(|| (std::mem::take(&mut self.bytes).into(), std::mem::take(&mut self.memory))))
    }
}
