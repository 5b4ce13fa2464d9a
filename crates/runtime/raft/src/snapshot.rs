//! Snapshot storage on disk, or in memory with `-dev`. There is one current snapshot, which is only
//! replaced by a complete newer one.
//!
//! A snapshot file consists of a magic number (8 bytes), the length of the metadata (u32), its
//! checksum (u32), the metadata (MessagePack) and the state in the format of the state store, which
//! ends with its own checksum. Followers receive an exact copy of this file.

use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use rpc::message;

use super::private;
use super::types::SnapshotMeta;
use super::wal::WalError;
use super::wal::files::failed;

const MAGIC: [u8; 8] = *b"CNRDSNP1";

/// Maximum size of the metadata, in bytes.
const META_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Location of a snapshot's data. Clones share it. A file stays readable after it is replaced.
#[derive(Clone, Debug)]
pub enum SnapshotData {
    /// In a file.
    File {
        /// Open file.
        file: Arc<File>,
        /// Temporary path until it becomes the current snapshot.
        temporary: Option<PathBuf>,
    },
    /// In memory.
    Memory(Bytes),
}

impl SnapshotData {
    /// Returns the total size in bytes.
    ///
    /// # Errors
    /// Returns an error if the size of the file cannot be read.
    pub fn length(&self) -> io::Result<u64> {
        match self {
            Self::File { file, .. } => Ok(file.metadata()?.len()),
            Self::Memory(bytes) => Ok(bytes.len() as u64),
        }
    }

    /// Reads up to `length` bytes at an offset.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read.
    pub fn read_at(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        match self {
            Self::File { file, .. } => {
                let mut bytes = vec![0; length];
                let count = file.read_at(&mut bytes, offset)?;
                bytes.truncate(count);
                Ok(bytes.into())
            }
            Self::Memory(bytes) => {
                let start = (offset as usize).min(bytes.len());
                Ok(bytes.slice(start..(start + length).min(bytes.len())))
            }
        }
    }

    /// Reads the metadata and returns it with a reader for the state.
    ///
    /// # Errors
    /// Returns an error if the data is not a valid snapshot.
    pub fn open(&self) -> io::Result<(SnapshotMeta, impl Read + Send + 'static)> {
        let mut reader =
            io::BufReader::with_capacity(256 * 1024, Cursor { data: self.clone(), offset: 0 });
        let mut head = [0; 16];
        reader.read_exact(&mut head)?;
        let length = u32_at(&head, 8) as usize;
        let checksum = u32_at(&head, 12);
        if head[..8] != MAGIC || length > META_BYTES_MAX {
            return Err(invalid("it is not a snapshot of Concord"));
        }
        let mut meta = vec![0; length];
        reader.read_exact(&mut meta)?;
        if crc32fast::hash(&meta) != checksum {
            return Err(invalid("the checksum of its metadata does not match"));
        }
        let meta = message::decode(&meta).map_err(|error| invalid(&error.to_string()))?;
        Ok((meta, reader))
    }

    /// Verifies both checksums without decoding the state, and returns the metadata.
    ///
    /// # Errors
    /// Returns an error if the data cannot be read or is damaged.
    pub fn verify(&self) -> io::Result<SnapshotMeta> {
        // The CRC-32 of any data that ends with its own CRC-32.
        const RESIDUE: u32 = 0x2144_DF1C;
        let (meta, mut state) = self.open()?;
        let mut hasher = crc32fast::Hasher::new();
        let mut buffer = vec![0; 256 * 1024];
        while let count @ 1.. = state.read(&mut buffer)? {
            hasher.update(&buffer[..count]);
        }
        if hasher.finalize() == RESIDUE {
            Ok(meta)
        } else {
            Err(invalid("the checksum of its state does not match"))
        }
    }
}

/// Opens and verifies a snapshot file. Returns `None` if it does not exist.
pub(crate) fn verify_file(path: &Path) -> Result<Option<(SnapshotMeta, SnapshotData)>, WalError> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file.map_err(failed("open", path))?,
    };
    let data = SnapshotData::File { file: Arc::new(file), temporary: None };
    match data.verify() {
        Ok(meta) => Ok(Some((meta, data))),
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
            ) =>
        {
            Err(WalError::damaged(path, 0, error.to_string()))
        }
        Err(error) => Err(failed("read", path)(error)),
    }
}

fn u32_at(bytes: &[u8; 16], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

fn invalid(cause: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("invalid snapshot: {cause}"))
}

struct Cursor {
    data: SnapshotData,
    offset: u64,
}

impl Read for Cursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.data.read_at(self.offset, buffer.len())?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        self.offset += bytes.len() as u64;
        Ok(bytes.len())
    }
}

/// Snapshot store of a server. Clones share it.
#[derive(Clone)]
pub struct SnapshotStore {
    dir: Option<PathBuf>,
    current: Arc<Mutex<Option<(SnapshotMeta, SnapshotData)>>>,
    generation: Arc<AtomicU64>,
}

impl SnapshotStore {
    /// Returns the folder; `None` if snapshots are kept in memory.
    pub(crate) fn dir(&self) -> Option<&Path> {
        self.dir.as_deref()
    }

    /// Opens the snapshot store in a folder, which is created if it does not exist. `None` keeps
    /// snapshots in memory.
    ///
    /// # Errors
    /// Returns an error if the folder cannot be used or its snapshot cannot be read.
    pub fn open(dir: Option<PathBuf>) -> io::Result<Self> {
        let mut current = None;
        if let Some(dir) = &dir {
            private::create_dir(dir)?;
            remove_leftovers(dir)?;
            // An earlier process may have been killed between renaming the snapshot and syncing its
            // name.
            File::open(dir)?.sync_all()?;
            let path = dir.join(CURRENT);
            match File::open(&path) {
                Ok(file) => {
                    let data = SnapshotData::File { file: Arc::new(file), temporary: None };
                    let (meta, _) = data.open().map_err(|error| naming(&path, &error))?;
                    current = Some((meta, data));
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(naming(&path, &error)),
            }
        }
        Ok(Self { dir, current: Arc::new(Mutex::new(current)), generation: Arc::default() })
    }

    /// Returns the number of times that the snapshot was replaced.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Relaxed)
    }

    /// Returns the current snapshot.
    #[must_use]
    pub fn current(&self) -> Option<(SnapshotMeta, SnapshotData)> {
        self.current.lock().clone()
    }

    /// Writes a state with its metadata and makes it the current snapshot, unless a newer one
    /// exists by then. Returns the current snapshot. Blocks on disk I/O.
    ///
    /// # Errors
    /// Returns an error if writing fails. The current snapshot does not change in this case.
    pub fn build(
        &self,
        meta: &SnapshotMeta,
        state: &state::Snapshot,
    ) -> io::Result<(SnapshotMeta, SnapshotData)> {
        let data = match &self.dir {
            None => {
                let mut bytes = Vec::new();
                write(&mut bytes, meta, state)?;
                SnapshotData::Memory(bytes.into())
            }
            Some(dir) => {
                let path = dir.join(format!("building-{:08x}.tmp", rand::random::<u32>()));
                let file = private::options().create_new(true).open(&path)?;
                let mut writer = BufWriter::with_capacity(256 * 1024, &file);
                let written = write(&mut writer, meta, state).and_then(|()| writer.flush());
                drop(writer);
                if let Err(error) = written {
                    // The disk may be full. If this fails too, the file is deleted at the next
                    // start.
                    let _ = std::fs::remove_file(&path);
                    return Err(error);
                }
                file.sync_all()?;
                SnapshotData::File { file: Arc::new(file), temporary: Some(path) }
            }
        };
        self.adopt(meta, data)
    }

    /// Makes verified data the current snapshot, unless the existing one is newer.
    ///
    /// # Errors
    /// Returns an error if the file cannot be renamed.
    pub fn adopt(
        &self,
        meta: &SnapshotMeta,
        data: SnapshotData,
    ) -> io::Result<(SnapshotMeta, SnapshotData)> {
        let mut current = self.current.lock();
        let is_older =
            current.as_ref().is_some_and(|(other, _)| other.last_log_id > meta.last_log_id);
        let data = match (data, &self.dir) {
            (SnapshotData::File { file, temporary: Some(path) }, Some(dir)) => {
                if is_older {
                    std::fs::remove_file(&path)?;
                } else {
                    std::fs::rename(&path, dir.join(CURRENT))?;
                    File::open(dir)?.sync_all()?;
                }
                SnapshotData::File { file, temporary: None }
            }
            (data, _) => data,
        };
        if !is_older {
            *current = Some((meta.clone(), data));
            self.generation.fetch_add(1, Ordering::Relaxed);
        }
        current.clone().ok_or_else(|| invalid("there is none"))
    }

    /// Starts to receive a snapshot.
    ///
    /// # Errors
    /// Returns an error if its file cannot be created.
    pub fn receive(&self) -> io::Result<IncomingSnapshot> {
        let target = match &self.dir {
            None => Target::Memory(Vec::new()),
            Some(dir) => {
                let path = dir.join(format!("receiving-{:08x}.tmp", rand::random::<u32>()));
                Target::File(private::options().create_new(true).open(&path)?, path)
            }
        };
        Ok(IncomingSnapshot { target, length: 0 })
    }
}

/// File name of the current snapshot.
pub(crate) const CURRENT: &str = "current.snap";

enum Target {
    Memory(Vec<u8>),
    File(File, PathBuf),
}

/// Incoming snapshot. Dropping it deletes its file.
pub struct IncomingSnapshot {
    target: Target,
    length: u64,
}

impl IncomingSnapshot {
    /// Returns the number of received bytes.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Appends received data.
    ///
    /// # Errors
    /// Returns an error if the data cannot be written.
    pub fn add(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.target {
            Target::Memory(memory) => memory.extend_from_slice(bytes),
            Target::File(file, _) => file.write_all_at(bytes, self.length)?,
        }
        self.length += bytes.len() as u64;
        Ok(())
    }

    /// Syncs the file and returns the data.
    ///
    /// # Errors
    /// Returns an error if the sync fails.
    pub fn finish(mut self) -> io::Result<SnapshotData> {
        match std::mem::replace(&mut self.target, Target::Memory(Vec::new())) {
            Target::Memory(bytes) => Ok(SnapshotData::Memory(bytes.into())),
            Target::File(file, path) => {
                file.sync_all()?;
                Ok(SnapshotData::File { file: Arc::new(file), temporary: Some(path) })
            }
        }
    }
}

impl Drop for IncomingSnapshot {
    fn drop(&mut self) {
        if let Target::File(_, path) = &self.target {
            // If this fails, the file is deleted at the next start.
            let _ = std::fs::remove_file(path);
        }
    }
}

fn write(output: &mut impl Write, meta: &SnapshotMeta, state: &state::Snapshot) -> io::Result<()> {
    let meta = message::encode(meta);
    output.write_all(&MAGIC)?;
    output.write_all(&(meta.len() as u32).to_le_bytes())?;
    output.write_all(&crc32fast::hash(&meta).to_le_bytes())?;
    output.write_all(&meta)?;
    state.write_to(output)?;
    Ok(())
}

fn remove_leftovers(dir: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "tmp") {
            std::fs::remove_file(path)?;
        }
    }
    Ok(())
}

fn naming(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
