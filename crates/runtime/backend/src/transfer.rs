//! Transfer of snapshots in chunks, to or from this server. A request opens a transfer, and further
//! requests refer to it by number.
//!
//! An idle transfer expires, and the data of an incomplete restore is discarded.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use model::{ServerId, Token};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use server::request::RequestError;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

/// Maximum number of concurrent transfers per server. Each holds a few chunks in memory, and a
/// restore also holds the new state.
const TRANSFERS_MAX: usize = 8;

/// Approximate size of a chunk, in bytes.
pub const PIECE_BYTES: usize = 256 * 1024;

/// Number of chunks buffered between sender and receiver.
const PIECES_WAITING: usize = 4;

/// Time after which a transfer expires if its client does not continue it.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Chunk of a transfer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Piece {
    /// Data.
    Bytes(Bytes),
    /// End of a complete transfer.
    End,
}

/// Server to which chunks are forwarded or from which they are fetched.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RemoteTarget {
    /// Datacenter of the server. It is empty if a server of that datacenter has already forwarded
    /// the chunk, which may then only go directly to its destination.
    pub datacenter: String,
    /// ID of the server.
    pub server: ServerId,
}

/// Request for the next chunk. The token is checked for each chunk, so that a token that is revoked
/// during the transfer loses access.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Pull {
    /// Number of the transfer.
    pub transfer: u64,
    /// Secret ID of the caller's token.
    pub token: Token,
    /// Destination of the request, if it is not the server that receives it.
    #[serde(default)]
    pub elsewhere: Option<RemoteTarget>,
}

/// Request that sends a chunk.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Push {
    /// Number of the transfer.
    pub transfer: u64,
    /// Secret ID of the caller's token, as in [`Pull`].
    pub token: Token,
    /// Destination of the request, as in [`Pull`].
    #[serde(default)]
    pub elsewhere: Option<RemoteTarget>,
    /// Chunk to send.
    pub piece: Piece,
}

type Finish = JoinHandle<Result<(), RequestError>>;

enum TransferKind {
    Out(tokio::sync::Mutex<mpsc::Receiver<Piece>>),
    In(mpsc::Sender<Piece>, tokio::sync::Mutex<Option<Finish>>),
}

struct Open {
    /// Each call in progress holds a clone.
    way: Arc<TransferKind>,
    used: Instant,
}

impl Open {
    /// Returns the start of the time in which the transfer has waited for its client.
    fn idle_since(&self) -> Instant {
        if Arc::strong_count(&self.way) > 1 { Instant::now() } else { self.used }
    }
}

/// Open transfers of a server. Clones share the same state.
#[derive(Clone)]
pub struct Transfers {
    open: Arc<Mutex<HashMap<u64, Open>>>,
    idle_max: Duration,
}

impl Default for Transfers {
    fn default() -> Self {
        Self { open: Arc::default(), idle_max: IDLE_MAX }
    }
}

impl Transfers {
    fn with<R>(&self, act: impl FnOnce(&mut HashMap<u64, Open>) -> R) -> R {
        act(&mut self.open.lock())
    }

    fn open(&self, number: u64, way: TransferKind) -> Result<u64, RequestError> {
        let is_open = self.with(|open| {
            let has_capacity = open.len() < TRANSFERS_MAX;
            if has_capacity {
                open.insert(number, Open { way: Arc::new(way), used: Instant::now() });
            }
            has_capacity
        });
        if !is_open {
            return Err(RequestError::failed(
                "too many snapshots are being saved or restored by this server; try again later",
            ));
        }
        tokio::spawn(self.clone().watch(number));
        Ok(number)
    }

    /// Closes a transfer once it has been idle for [`IDLE_MAX`].
    async fn watch(self, number: u64) {
        while let Some(used) = self.with(|open| open.get(&number).map(Open::idle_since)) {
            if used.elapsed() >= self.idle_max {
                self.with(|open| open.remove(&number));
                return;
            }
            sleep_until(used + self.idle_max).await;
        }
    }

    /// Starts a transfer from this server. `make` runs on its own thread and writes the data.
    ///
    /// # Errors
    /// Returns an error if there are too many transfers.
    pub fn send(
        &self,
        make: impl FnOnce(PieceWriter) -> io::Result<()> + Send + 'static,
    ) -> Result<u64, RequestError> {
        let (sender, pieces) = mpsc::channel(PIECES_WAITING);
        let number = self.open(rand::random(), TransferKind::Out(pieces.into()))?;
        tokio::task::spawn_blocking(move || {
            // Without the end marker, the receiver knows that the transfer is incomplete.
            if make(PieceWriter { pieces: sender.clone(), buffer: Vec::new() }).is_ok() {
                let _ = sender.blocking_send(Piece::End);
            }
        });
        Ok(number)
    }

    /// Starts a transfer to this server. `take` receives the data, and its result is the response
    /// to the last chunk.
    ///
    /// # Errors
    /// Returns an error if there are too many transfers.
    pub fn receive<F>(&self, take: impl FnOnce(PieceReader) -> F) -> Result<u64, RequestError>
    where
        F: Future<Output = Result<(), RequestError>> + Send + 'static,
    {
        let (sender, pieces) = mpsc::channel(PIECES_WAITING);
        let transfer = rand::random();
        let reader = PieceReader { transfer, pieces, current: Bytes::new(), is_whole: false };
        let done = tokio::spawn(take(reader));
        self.open(transfer, TransferKind::In(sender, Some(done).into()))
    }

    /// Starts the idle time of a transfer again, and returns the transfer if it is open.
    fn touch(&self, number: u64) -> Option<Arc<TransferKind>> {
        self.with(|open| {
            let open = open.get_mut(&number)?;
            open.used = Instant::now();
            Some(Arc::clone(&open.way))
        })
    }

    /// Returns the next chunk of a transfer from this server.
    ///
    /// # Errors
    /// Returns an error if the transfer does not exist or was interrupted.
    pub async fn pull(&self, number: u64) -> Result<Piece, RequestError> {
        let way = self.touch(number).ok_or_else(is_over)?;
        let TransferKind::Out(pieces) = &*way else {
            return Err(RequestError::failed("the transfer is a restore and cannot be read"));
        };
        let piece = pieces.lock().await.recv().await;
        self.touch(number);
        match piece {
            Some(piece @ Piece::Bytes(_)) => return Ok(piece),
            Some(Piece::End) | None => self.with(|open| open.remove(&number)),
        };
        piece.ok_or_else(|| {
            RequestError::failed("the snapshot is incomplete because the server failed to write it")
        })
    }

    /// Accepts a chunk of a transfer to this server. The response to the last chunk contains the
    /// result.
    ///
    /// # Errors
    /// Returns an error if the transfer does not exist or the data could not be processed.
    pub async fn push(&self, Push { transfer, piece, .. }: Push) -> Result<(), RequestError> {
        let way = self.touch(transfer).ok_or_else(is_over)?;
        let TransferKind::In(pieces, done) = &*way else {
            return Err(RequestError::failed(
                "the transfer is a snapshot download and accepts no data",
            ));
        };
        let is_end = piece == Piece::End;
        // The receiver may have stopped early. In this case its result explains why.
        let is_taken = pieces.send(piece).await.is_ok();
        self.touch(transfer);
        if is_taken && !is_end {
            return Ok(());
        }
        let done = done.lock().await.take();
        self.with(|open| open.remove(&transfer));
        match done {
            Some(done) => done.await.map_err(|error| RequestError::failed(error.to_string()))?,
            None => Err(is_over()),
        }
    }
}

fn is_over() -> RequestError {
    RequestError::failed("the transfer of the snapshot is over; begin again")
}

/// Writer that sends data in chunks. It blocks while the receiver is too slow.
pub struct PieceWriter {
    pieces: mpsc::Sender<Piece>,
    buffer: Vec<u8>,
}

impl Write for PieceWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= PIECE_BYTES {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let bytes = std::mem::take(&mut self.buffer);
        if bytes.is_empty() {
            return Ok(());
        }
        self.pieces
            .blocking_send(Piece::Bytes(bytes.into()))
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

/// Reader for received chunks. It blocks until data arrives, so it must run on its own thread.
pub struct PieceReader {
    /// Number of the transfer.
    pub transfer: u64,
    pieces: mpsc::Receiver<Piece>,
    current: Bytes,
    is_whole: bool,
}

impl Read for PieceReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() && !self.is_whole {
            match self.pieces.blocking_recv() {
                Some(Piece::Bytes(bytes)) => self.current = bytes,
                Some(Piece::End) => self.is_whole = true,
                None => return Err(io::Error::other("the sender stopped before the end")),
            }
        }
        let count = self.current.len().min(buffer.len());
        self.current.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(transfer: u64, piece: Piece) -> Push {
        Push { transfer, token: Token::default(), elsewhere: None, piece }
    }

    #[tokio::test]
    async fn chunks_are_sent_and_received() {
        let transfers = Transfers::default();
        let out = transfers
            .send(|mut to| to.write_all(&vec![7; 3 * PIECE_BYTES + 1]).and_then(|()| to.flush()));
        let out = out.unwrap();
        let all = transfers.receive(|mut from| async move {
            let read = tokio::task::spawn_blocking(move || {
                let mut all = Vec::new();
                from.read_to_end(&mut all).map(|_| all)
            });
            let all =
                read.await.unwrap().map_err(|error| RequestError::failed(error.to_string()))?;
            Err(RequestError::failed(format!("{} bytes", all.len())))
        });
        let all = all.unwrap();
        loop {
            let piece = transfers.pull(out).await.unwrap();
            let is_end = piece == Piece::End;
            let pushed = transfers.push(push(all, piece)).await;
            if is_end {
                assert_eq!(pushed.unwrap_err().message, format!("{} bytes", 3 * PIECE_BYTES + 1));
                break;
            }
            pushed.unwrap();
        }
        assert!(transfers.pull(out).await.is_err());
        assert!(transfers.push(push(all, Piece::End)).await.is_err());
    }

    #[tokio::test]
    async fn an_incomplete_restore_is_discarded() {
        let transfers = Transfers { idle_max: Duration::from_millis(20), ..Transfers::default() };
        let (sender, outcome) = tokio::sync::oneshot::channel();
        let number = transfers
            .receive(|mut from| async move {
                let read = tokio::task::spawn_blocking(move || from.read_to_end(&mut Vec::new()))
                    .await
                    .unwrap();
                let _ = sender.send(read.map_err(|error| error.to_string()));
                Ok(())
            })
            .unwrap();
        transfers.push(push(number, Piece::Bytes(Bytes::from_static(b"half")))).await.unwrap();
        assert_eq!(outcome.await.unwrap(), Err("the sender stopped before the end".to_owned()));
    }

    #[tokio::test]
    async fn a_transfer_does_not_expire_while_its_client_waits() {
        let transfers = Transfers { idle_max: Duration::from_millis(20), ..Transfers::default() };
        let (resume, paused) = std::sync::mpsc::channel::<()>();
        let slow = transfers.send(move |mut to| {
            assert!(paused.recv().is_err());
            to.write_all(&vec![7; PIECE_BYTES])
        });
        let slow = slow.unwrap();
        // The slow one continues when this later one has expired.
        let later = transfers.receive(|mut from| async move {
            assert_eq!(from.pieces.recv().await, None);
            drop(resume);
            Ok(())
        });
        later.unwrap();
        assert!(matches!(transfers.pull(slow).await, Ok(Piece::Bytes(_))));
        assert_eq!(transfers.pull(slow).await.unwrap(), Piece::End);
    }

    #[tokio::test]
    async fn an_interrupted_download_has_no_end_marker() {
        let transfers = Transfers::default();
        let number = transfers.send(|_| Err(io::ErrorKind::StorageFull.into())).unwrap();
        assert!(transfers.pull(number).await.is_err());
    }
}
