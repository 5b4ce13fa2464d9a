//! The thread that owns the history file, and its reaction to a full disk and to damage.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use model::Timestamp;
use model::history::{EntryId, HistoryPage, HistoryQuery};
use parking_lot::Mutex;
use server::acl::{Caller, history as permissions};
use state::View;
use telemetry::Counter;
use tokio::sync::watch;

use crate::archive::{Archive, Retention};
use crate::buffer::{Buffer, Position};
use crate::checked_file::CheckedFile;
use crate::gaps::{Gap, Reason};
use crate::limits::{
    EXPIRY_DELAY_PART, FILE_OVERHEAD_FACTOR, IN_MEMORY_BYTES_MAX, REOPEN_INTERVAL, SAVE_INTERVAL,
    SYNC_INTERVAL, UNSAVED_COMMANDS_MAX, VOLUME_PART, delete_below, pause_below,
};
use crate::search::search;
use crate::tables::Result;

/// Path of the history in the data directory.
pub const FILE: &str = "history/changes.redb";
/// Path of the last file that was set aside.
pub const SET_ASIDE: &str = "history/set-aside.redb";
/// Number of the error for an unreadable block, on Linux and macOS.
const EIO: i32 = 5;

static RECORDED: Counter = Counter::new("history.recorded");
static DROPPED: Counter = Counter::new("history.dropped");
static DAMAGED: Counter = Counter::new("history.damaged");

/// Settings of a history.
#[derive(Clone, Debug)]
pub struct HistorySettings {
    /// Data directory of the server; `None` keeps a short history in memory.
    pub data_dir: Option<PathBuf>,
    /// Age at which entries are removed.
    pub retention: Duration,
    /// Maximum size on disk, in bytes. A tenth of the volume is a further limit.
    pub max_bytes: u64,
    /// Clock.
    pub now: fn() -> Timestamp,
}

/// State of a history, for metrics and blocking queries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistoryStatus {
    /// False while the disk is nearly full, or the file cannot be used.
    pub is_recording: bool,
    /// Space that the file takes on disk, in bytes.
    pub disk_bytes: u64,
    /// Raft index up to which changes were last recorded.
    pub index: u64,
}

/// Request to the worker.
pub enum Message {
    /// Write the buffer, which is filling up.
    Flush,
    /// Execute a query.
    Query(Box<dyn FnOnce(&mut Worker) + Send>),
    /// Write the buffer, and end.
    Close,
}

/// Size and free space of a volume, in bytes.
#[derive(Clone, Copy)]
pub struct Volume {
    pub total: u64,
    pub free: u64,
}

/// State of the thread.
pub struct Worker {
    settings: HistorySettings,
    buffer: Arc<Mutex<Buffer>>,
    /// Open file, or the reason why there is none.
    archive: std::result::Result<Archive, Reason>,
    /// Position of the last batch.
    position: Position,
    /// Index of the last batch with entries or gaps.
    recorded_index: u64,
    /// Earliest time at which few entries become durable.
    save_at: Instant,
    /// Index of the last durable batch.
    saved_index: u64,
    /// True if entries or gaps are not durable yet.
    is_dirty: bool,
    /// True while the disk is nearly full.
    is_paused: bool,
    /// Maximum size on this volume, in bytes.
    max_bytes: u64,
    /// Size on disk after the last compaction, in bytes.
    compacted_bytes: u64,
    /// Earliest time of the next attempt to open the file.
    reopen_at: Instant,
}

impl Worker {
    pub fn new(settings: HistorySettings, buffer: Arc<Mutex<Buffer>>) -> Self {
        let limit = if settings.data_dir.is_some() { u64::MAX } else { IN_MEMORY_BYTES_MAX };
        Self {
            max_bytes: settings.max_bytes.min(limit),
            settings,
            buffer,
            archive: Err(Reason::Missed),
            position: Position::default(),
            recorded_index: 0,
            save_at: Instant::now(),
            saved_index: 0,
            is_dirty: false,
            is_paused: false,
            compacted_bytes: 0,
            reopen_at: Instant::now(),
        }
    }

    /// Handles messages until the history is closed.
    pub fn run(mut self, messages: &Receiver<Message>, status: &watch::Sender<HistoryStatus>) {
        self.start(self.volume());
        status.send_replace(self.status());
        let mut next_sync = Instant::now() + SYNC_INTERVAL;
        loop {
            match messages.recv_timeout(next_sync.saturating_duration_since(Instant::now())) {
                Ok(Message::Flush) => self.flush(),
                Ok(Message::Query(query)) => query(&mut self),
                Ok(Message::Close) | Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) => {}
            }
            if Instant::now() >= next_sync {
                self.sync(self.volume());
                let new = self.status();
                status.send_if_modified(|old| std::mem::replace(old, new) != new);
                next_sync = Instant::now() + SYNC_INTERVAL;
            }
        }
        (self.is_dirty, self.save_at) = (true, Instant::now());
        self.sync(self.volume());
        self.close(Reason::Unavailable);
    }

    /// Opens the file, and lets the buffer continue at its position.
    pub fn start(&mut self, volume: Option<Volume>) {
        self.check_space(volume);
        self.open();
        if matches!(self.archive, Err(Reason::Damaged)) {
            // The replay of the log fills a new file with the changes since the last snapshot.
            self.position.open_gap = Some(Reason::Damaged);
            self.open();
        } else if let Ok(archive) = &self.archive {
            self.position = archive.summary.position;
        }
        self.saved_index = self.position.index;
        self.buffer.lock().start(self.position);
    }

    /// Applies the limits, and makes the entries durable when that is due.
    pub fn sync(&mut self, volume: Option<Volume>) {
        self.check_space(volume);
        if self.archive.is_err() && !self.is_paused && Instant::now() >= self.reopen_at {
            self.reopen_at = Instant::now() + REOPEN_INTERVAL;
            self.open();
        }
        self.flush();
        if self.is_paused {
            return;
        }
        let is_behind = self.position.index.abs_diff(self.saved_index) >= UNSAVED_COMMANDS_MAX;
        if is_behind || self.is_dirty && Instant::now() >= self.save_at {
            self.save();
        }
    }

    fn save(&mut self) {
        self.with_archive(Archive::save);
        self.is_dirty = false;
        self.saved_index = self.position.index;
        self.save_at = Instant::now() + SAVE_INTERVAL;
        // A compaction that has not helped is only repeated after the file has grown.
        if self.disk_bytes() > self.max_bytes.max(self.compacted_bytes) {
            self.with_archive(Archive::compact);
            self.compacted_bytes = self.disk_bytes();
        }
        let age = || fs::metadata(self.path(SET_ASIDE)?).ok()?.modified().ok()?.elapsed().ok();
        if age() > Some(self.settings.retention) {
            self.delete(SET_ASIDE);
        }
    }

    /// Moves the contents of the buffer into the archive, and removes entries beyond the retention.
    fn flush(&mut self) {
        let mut batch = self.buffer.lock().take();
        if batch.has_diverged {
            tracing::warn!(target: "agent::history", "the history belongs to another Raft log; moving it to {SET_ASIDE}");
            self.set_aside(Reason::OtherLog);
            self.position = Position::default();
            self.open();
        }
        let previous = std::mem::replace(&mut self.position, batch.position);
        if !self.is_recording() && !batch.entries.is_empty() {
            batch.gaps.add(Gap::new(previous.time, batch.position.time, Reason::DiskFull));
            batch.dropped += std::mem::take(&mut batch.entries).len() as u64;
        }
        if batch.dropped > 0 {
            DROPPED.add(batch.dropped);
        }
        if !batch.entries.is_empty() || !batch.gaps.0.is_empty() {
            (self.is_dirty, self.recorded_index) = (true, batch.position.index);
        }
        if batch.has_restore {
            // A snapshot may follow, after which the log cannot replace lost entries.
            self.save_at = Instant::now();
        }
        let (retention, is_paused) = (self.retention(), self.is_paused);
        self.with_archive(|archive| {
            batch.gaps.0.into_iter().for_each(|gap| archive.summary.gaps.add(gap));
            if !batch.entries.is_empty() {
                RECORDED.add(batch.entries.len() as u64);
                archive.append(batch.entries, retention)?;
            }
            // The position must not become durable before its entries.
            archive.summary.position = batch.position;
            if is_paused { Ok(()) } else { archive.prune(retention) }
        });
    }

    /// Executes a query. Without a file, the whole history is a gap.
    pub fn read(&mut self, view: &View, caller: &Caller, query: &HistoryQuery) -> HistoryPage {
        self.flush();
        let now = (self.settings.now)();
        let found = self.with_archive(|archive| search(archive, view, caller, query, now));
        let mut page =
            HistoryPage { end: EntryId::end_of(self.position.index), ..found.unwrap_or_default() };
        if let Err(reason) = self.archive {
            page.gaps.push(Gap::new(Timestamp(0), now, reason).into());
        }
        page.callers_hidden = !permissions::can_read_callers(caller);
        page
    }

    pub fn status(&self) -> HistoryStatus {
        HistoryStatus {
            is_recording: self.is_recording(),
            disk_bytes: self.disk_bytes(),
            index: self.recorded_index.max(self.saved_index),
        }
    }

    fn is_recording(&self) -> bool {
        self.archive.is_ok() && !self.is_paused
    }

    fn retention(&self) -> Retention {
        let earlier =
            |time: Timestamp, age| Timestamp(time.0.saturating_sub(Timestamp(0).plus(age).0));
        let since = earlier((self.settings.now)(), self.settings.retention);
        let overdue = earlier(since, self.settings.retention / EXPIRY_DELAY_PART);
        Retention { since, overdue, bytes: self.max_bytes / FILE_OVERHEAD_FACTOR }
    }

    fn path(&self, name: &str) -> Option<PathBuf> {
        Some(self.settings.data_dir.as_ref()?.join(name))
    }

    fn disk_bytes(&self) -> u64 {
        self.path(FILE).and_then(|path| fs::metadata(path).ok()).map_or(0, |it| it.blocks() * 512)
    }

    fn volume(&self) -> Option<Volume> {
        let usage = platform::disk_usage(self.settings.data_dir.as_ref()?).ok()?;
        // Some file systems report no size.
        (usage.total > 0).then_some(Volume { total: usage.total, free: usage.free })
    }

    /// Leaves the last space of the volume to the Raft log.
    fn check_space(&mut self, volume: Option<Volume>) {
        let Some(Volume { total, free }) = volume else { return };
        self.max_bytes = self.settings.max_bytes.min(total / VOLUME_PART);
        let needed = pause_below(total);
        match (std::mem::replace(&mut self.is_paused, free < needed), self.is_paused) {
            (false, true) => {
                tracing::warn!(target: "agent::history", free, needed, "the disk is nearly full, so no history is recorded; free space in the data directory");
            }
            (true, false) => {
                tracing::info!(target: "agent::history", "recording the history again");
            }
            _ => {}
        }
        if free < delete_below(total) || self.is_paused && self.disk_bytes() == 0 {
            self.release_space();
        }
    }

    fn release_space(&mut self) {
        self.close(Reason::DiskFull);
        self.delete(SET_ASIDE);
        if self.delete(FILE) {
            tracing::warn!(target: "agent::history", "deleted the history, because the Raft log needs its space");
        }
    }

    /// Deletes a file, and returns whether it did.
    fn delete(&self, name: &str) -> bool {
        self.path(name).is_some_and(|path| fs::remove_file(path).is_ok())
    }

    /// Opens or creates the file. The changes between its end and the current position are a gap.
    fn open(&mut self) {
        let Err(reason) = self.archive else { return };
        if self.is_paused && reason == Reason::DiskFull {
            return;
        }
        let path = self.path(FILE);
        match contain_panic(|| Archive::open(path.as_deref().map(CheckedFile::open).transpose()?)) {
            Ok(mut archive) => {
                let stored = archive.summary.position;
                if stored.index < self.position.index {
                    archive.summary.gaps.add(Gap::new(stored.time, self.position.time, reason));
                    self.is_dirty = true;
                }
                self.archive = Ok(archive);
            }
            Err(error) => self.fail(&error),
        }
    }

    fn close(&mut self, reason: Reason) {
        let archive = std::mem::replace(&mut self.archive, Err(reason));
        // Closing writes to the file, which may be damaged.
        let _ = catch_unwind(AssertUnwindSafe(|| drop(archive)));
    }

    fn set_aside(&mut self, reason: Reason) {
        self.close(reason);
        if let Some((from, to)) = self.path(FILE).zip(self.path(SET_ASIDE))
            && fs::rename(from, to).is_err()
        {
            self.delete(FILE);
        }
    }

    /// Uses the file. Returns `None` if it is not open, or if it fails and is closed.
    fn with_archive<T>(&mut self, work: impl FnOnce(&mut Archive) -> Result<T>) -> Option<T> {
        let archive = self.archive.as_mut().ok()?;
        contain_panic(|| work(archive)).inspect_err(|error| self.fail(error)).ok()
    }

    fn fail(&mut self, error: &redb::Error) {
        let is_intact = match error {
            redb::Error::Io(it)
                if [ErrorKind::StorageFull, ErrorKind::QuotaExceeded].contains(&it.kind()) =>
            {
                return self.release_space();
            }
            redb::Error::Io(it) => it.raw_os_error().is_some_and(|number| number != EIO),
            other => matches!(other, redb::Error::DatabaseAlreadyOpen),
        };
        if !is_intact {
            DAMAGED.count();
            tracing::error!(target: "agent::history", %error, "the history is damaged; moving it to {SET_ASIDE} and starting a new one. Check the disk");
            self.set_aside(Reason::Damaged);
        } else if !matches!(self.archive, Err(Reason::Unavailable)) {
            tracing::error!(target: "agent::history", %error, "cannot use {FILE} in the data directory, will retry");
            self.close(Reason::Unavailable);
        }
    }
}

/// Converts a panic into an error. The database can panic on a damaged file.
fn contain_panic<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|_| Err(redb::Error::Corrupted("a page cannot be decoded".to_owned())))
}
