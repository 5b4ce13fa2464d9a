//! File of the audit log. Its hash chain continues over restarts and rotations.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use config::AuditSink;
use stored_file::LogFile;

use super::verify::{Link, read_link, sealed};
use crate::log::file::{rotated_files, rotated_path};

/// Maximum length of the last line in bytes.
const LINE_BYTES_MAX: u64 = 64 << 10;

/// Open file of the audit log.
pub struct Sink {
    path: PathBuf,
    bytes_max: u64,
    age_max: Duration,
    files_max: usize,
    file: LogFile,
    is_rotation_failing: bool,
    since: SystemTime,
    last: Link,
}

impl Sink {
    /// Opens the file and continues the hash chain of this or the last rotated file. An incomplete
    /// line at the end, which a power failure may cause, is removed.
    pub fn open(settings: &AuditSink) -> io::Result<Self> {
        let path = settings.path.clone();
        if let Some(dir) = path.parent().filter(|dir| !dir.as_os_str().is_empty()) {
            fs::create_dir_all(dir)?;
        }
        let file = LogFile::open(&path, 0o600)?;
        let last = match end_of(&mut File::options().read(true).append(true).open(&path)?)? {
            Some(last) => Some(last),
            None => end_of_rotated(&path)?,
        };
        Ok(Self {
            path,
            bytes_max: settings.rotate_bytes,
            age_max: settings.rotate_duration,
            files_max: settings.rotate_max_files,
            file,
            is_rotation_failing: false,
            since: SystemTime::now(),
            last: last.unwrap_or_default(),
        })
    }

    /// Appends an event. On failure, a partially written line is removed.
    pub fn append(&mut self, event: &str) -> io::Result<()> {
        let (line, link) = sealed(event, &self.last);
        let bytes = self.file.current()?.metadata()?.len();
        if self.is_due(bytes, line.len() as u64) {
            // A file that is too large is better than a lost event.
            let rotated = self.rotate();
            if let (Err(error), false) = (&rotated, self.is_rotation_failing) {
                tracing::error!(target: "agent::audit", %error, "failed to rotate the audit log; check the permissions of its directory");
            }
            self.is_rotation_failing = rotated.is_err();
        }
        let mut file = self.file.current()?;
        let bytes = file.metadata()?.len();
        if let Err(error) = file.write_all(line.as_bytes()) {
            file.set_len(bytes)?;
            return Err(error);
        }
        self.last = link;
        Ok(())
    }

    fn is_due(&self, bytes: u64, more: u64) -> bool {
        let age = SystemTime::now().duration_since(self.since).unwrap_or_default();
        let too_big = self.bytes_max > 0 && bytes + more > self.bytes_max;
        bytes > 0 && (too_big || (!self.age_max.is_zero() && age >= self.age_max))
    }

    fn rotate(&mut self) -> io::Result<()> {
        let full = self.file.current()?;
        let stamp = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        fs::rename(&self.path, rotated_path(&self.path, &stamp.to_string()))?;
        self.since = SystemTime::now();
        full.sync_data()?;
        if self.files_max > 0 {
            let mut old = rotated_files(&self.path)?;
            old.sort();
            let surplus = old.len().saturating_sub(self.files_max);
            old.iter().take(surplus).try_for_each(|(_, path)| fs::remove_file(path))?;
        }
        Ok(())
    }
}

/// Returns the end of the hash chain in the newest rotated file. The files of other programs have a
/// suffix such as `.1` or `-20260101`, and are skipped if they are compressed.
fn end_of_rotated(path: &Path) -> io::Result<Option<Link>> {
    let mut ends = Vec::new();
    if let Some((_, own)) = rotated_files(path)?.into_iter().max() {
        let mut file = File::options().read(true).append(true).open(own)?;
        ends.push((file.metadata()?.modified()?, end_of(&mut file)?));
    }
    let name = path.file_name().unwrap_or_default().as_encoded_bytes();
    for entry in fs::read_dir(path.with_file_name("."))? {
        let entry = entry?;
        if let Some([b'.' | b'-', b'0'..=b'9', ..]) = entry.file_name().as_encoded_bytes().strip_prefix(name)
            // Opened for reading only, so that it is never truncated.
            && let Ok(end) = File::open(entry.path()).and_then(|mut file| end_of(&mut file))
        {
            ends.push((entry.metadata()?.modified()?, end));
        }
    }
    let ends = ends.into_iter().filter_map(|(modified, end)| Some((modified, end?)));
    Ok(ends.max_by_key(|(modified, end)| (*modified, end.sequence)).map(|(_, end)| end))
}

/// Returns the position in the hash chain after the last line, or `None` if the file is empty.
fn end_of(file: &mut File) -> io::Result<Option<Link>> {
    let length = file.metadata()?.len();
    let start = length.saturating_sub(LINE_BYTES_MAX);
    file.seek(SeekFrom::Start(start))?;
    let mut end = Vec::new();
    file.take(LINE_BYTES_MAX).read_to_end(&mut end)?;
    let Some(whole) = end.iter().rposition(|byte| *byte == b'\n') else {
        if length > 0 {
            file.set_len(start)?;
        }
        return Ok(None);
    };
    if whole + 1 < end.len() {
        file.set_len(start + whole as u64 + 1)?;
    }
    let line = end[..whole].rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
    let wrong = |reason: String| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("the last line of the audit log: {reason}"),
        )
    };
    std::str::from_utf8(line)
        .map_err(|error| wrong(error.to_string()))
        .and_then(|line| read_link(line).map_err(wrong))
        .map(Some)
}

#[cfg(test)]
mod tests {
    use super::super::verify::verify;
    use super::*;

    fn settings(path: PathBuf) -> AuditSink {
        AuditSink { path, rotate_bytes: 1000, rotate_duration: Duration::ZERO, rotate_max_files: 3 }
    }

    fn files(path: &Path) -> Vec<PathBuf> {
        let mut old = rotated_files(path).expect("a list");
        old.sort();
        old.into_iter().map(|(_, path)| path).chain([path.to_path_buf()]).collect()
    }

    #[test]
    fn the_hash_chain_continues_over_rotations_and_restarts() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("audit/audit.json");
        for round in 0..5 {
            let mut sink = Sink::open(&settings(path.clone())).expect("open");
            for number in 0..7 {
                sink.append(&format!(r#"{{"a":"{round}-{number}"}}"#)).expect("written");
            }
        }
        let files = files(&path);
        assert_eq!(files.len(), 4, "no more than three are kept");
        let checked = verify(&files).expect("whole");
        assert_eq!(checked.last().map(|file| file.last.sequence), Some(35));
        // A single file is valid on its own, but a missing file between others is detected.
        verify(&files[1..2]).expect("whole");
        let error =
            verify(&[files[0].clone(), files[2].clone()]).expect_err("one is missing").to_string();
        assert!(error.contains("is missing"), "{error}");
    }

    #[test]
    fn an_incomplete_line_is_removed() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("audit.json");
        let mut sink = Sink::open(&settings(path.clone())).expect("open");
        sink.append(r#"{"a":1}"#).expect("written");
        File::options()
            .append(true)
            .open(&path)
            .and_then(|mut file| file.write_all(br#"{"seq":2,"pr"#))
            .expect("written");
        let mut sink = Sink::open(&settings(path.clone())).expect("open");
        sink.append(r#"{"a":2}"#).expect("written");
        assert_eq!(verify(&[path]).expect("whole")[0].last.sequence, 2);
    }

    #[test]
    fn a_full_disk_leaves_no_partial_line() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("audit.json");
        let mut sink = Sink::open(&settings(path.clone())).expect("open");
        sink.append(r#"{"a":1}"#).expect("written");
        let good = std::mem::replace(
            &mut sink.file,
            LogFile::open(Path::new("/dev/full"), 0).expect("a full disk"),
        );
        assert!(sink.append(r#"{"a":2}"#).is_err());
        sink.file = good;
        sink.append(r#"{"a":3}"#).expect("written");
        let text = fs::read_to_string(&path).expect("the log");
        assert!(text.contains(r#""a":3"#) && !text.contains(r#""a":2"#));
        assert_eq!(verify(&[path]).expect("whole")[0].last.sequence, 2);
    }

    #[test]
    fn the_hash_chain_continues_when_another_program_rotates() {
        let dir = tempfile::tempdir().expect("a folder");
        let [moved, copied, path, compressed] =
            [".2", ".1", "", ".3.gz"].map(|suffix| dir.path().join(format!("audit.json{suffix}")));
        let mut sink = Sink::open(&settings(path.clone())).expect("open");
        sink.append(r#"{"a":1}"#).expect("written");
        fs::rename(&path, &moved).expect("moved");
        sink.append(r#"{"a":2}"#).expect("written");
        fs::copy(&path, &copied).and_then(|_| fs::write(&path, "")).expect("truncated");
        fs::write(&compressed, b"\x1f\x8b").expect("written");
        let mut sink = Sink::open(&settings(path.clone())).expect("open");
        sink.append(r#"{"a":3}"#).expect("written");
        assert_eq!(verify(&[moved, copied, path]).expect("whole")[2].last.sequence, 3);
        assert_eq!(fs::read(compressed).expect("kept").len(), 2);
    }
}
