//! Log file with rotation by size or age. The oldest files are removed.
//!
//! As in Consul, the name of each file contains its creation time: `consul-NANOSECONDS.log`. Log
//! shippers match `consul-*.log`.

use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use stored_file::LogFile;

/// Settings of the log file and its rotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileSettings {
    /// File name before the time is added. A directory with a trailing slash uses the name
    /// `consul.log`.
    pub path: PathBuf,
    /// Maximum size of a file in bytes; 0 disables the limit.
    pub bytes_max: u64,
    /// Maximum age of a file before it is rotated; zero disables the limit.
    pub age_max: Duration,
    /// Number of rotated files to keep: 0 keeps all, a negative number none.
    pub files_max: i64,
}

/// Open log file.
pub struct RotatingFile {
    settings: FileSettings,
    /// File name before the time is added.
    base: PathBuf,
    path: PathBuf,
    file: LogFile,
    bytes: u64,
    since: SystemTime,
}

impl RotatingFile {
    /// Creates a new file.
    ///
    /// # Errors
    /// If the file cannot be created.
    pub fn open(settings: FileSettings) -> io::Result<Self> {
        let is_dir = settings.path.as_os_str().as_bytes().ends_with(b"/");
        let mut base =
            if is_dir { settings.path.join("consul.log") } else { settings.path.clone() };
        if base.extension().is_none() {
            base.set_extension("log");
        }
        let since = SystemTime::now();
        let (path, file) = create(&base, since)?;
        Ok(Self { settings, base, path, file, bytes: 0, since })
    }

    /// Appends a line.
    ///
    /// # Errors
    /// If writing fails, so that the line may be incomplete, or if the rotation fails.
    pub fn write(&mut self, line: &[u8]) -> io::Result<()> {
        self.write_at(line, SystemTime::now())
    }

    fn write_at(&mut self, line: &[u8], now: SystemTime) -> io::Result<()> {
        let rotated = if self.is_due(line.len() as u64, now) { self.rotate(now) } else { Ok(()) };
        self.bytes += line.len() as u64;
        self.file.append(line).and(rotated)
    }

    fn is_due(&self, more: u64, now: SystemTime) -> bool {
        let bytes_max = self.settings.bytes_max;
        let age_max = self.settings.age_max;
        let age = now.duration_since(self.since).unwrap_or_default();
        let too_big = bytes_max > 0 && self.bytes + more > bytes_max;
        self.bytes > 0 && (too_big || (!age_max.is_zero() && age >= age_max))
    }

    fn rotate(&mut self, now: SystemTime) -> io::Result<()> {
        (self.path, self.file) = create(&self.base, now)?;
        self.bytes = 0;
        self.since = now;
        self.prune()
    }

    fn prune(&self) -> io::Result<()> {
        let keep = match self.settings.files_max {
            0 => return Ok(()),
            count => usize::try_from(count).unwrap_or_default(),
        };
        let mut old = rotated_files(&self.base)?;
        old.retain(|(_, path)| path.file_name() != self.path.file_name());
        old.sort();
        let surplus = old.len().saturating_sub(keep);
        old.iter().take(surplus).try_for_each(|(_, path)| fs::remove_file(path))
    }
}

/// Creates the file for the given time.
fn create(base: &Path, now: SystemTime) -> io::Result<(PathBuf, LogFile)> {
    let stamp = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
    let path = rotated_path(base, &stamp.to_string());
    let file = LogFile::open(&path, 0o640)?;
    Ok((path, file))
}

/// Returns the name of a rotated file: `dir/name-STAMP.ext`.
pub fn rotated_path(path: &Path, stamp: &str) -> PathBuf {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let name = match path.extension() {
        Some(ending) => format!("{stem}-{stamp}.{}", ending.to_string_lossy()),
        None => format!("{stem}-{stamp}"),
    };
    path.with_file_name(name)
}

/// Returns the rotated files with their times.
pub fn rotated_files(path: &Path) -> io::Result<Vec<(u128, PathBuf)>> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let other = entry?.path();
        let stem = other.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let stamp = stem.rsplit('-').next().and_then(|digits| digits.parse::<u128>().ok());
        if let Some(stamp) = stamp
            .filter(|stamp| rotated_path(path, &stamp.to_string()).file_name() == other.file_name())
        {
            found.push((stamp, other));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<_> = fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned())
            .collect();
        names.sort();
        names
    }

    fn settings(dir: &Path, files_max: i64) -> FileSettings {
        FileSettings {
            path: dir.join(""),
            bytes_max: 10,
            age_max: Duration::from_secs(60),
            files_max,
        }
    }

    #[test]
    fn full_or_old_files_are_rotated_and_the_oldest_removed() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("consul-other.log"), "not ours").unwrap();
        let mut log = RotatingFile::open(settings(dir.path(), 2)).unwrap();
        let start = log.since;
        let after = |seconds: u64| start + Duration::from_secs(seconds);
        for (line, seconds) in
            [("12345678", 1), ("abcdef", 2), ("z", 70), ("12345678901", 71), ("x", 72)]
        {
            log.write_at(line.as_bytes(), after(seconds)).unwrap();
        }
        let names = names(dir.path());
        assert_eq!(names.len(), 4, "{names:?}");
        assert!(names.contains(&"consul-other.log".to_owned()));
        // The name of the newest file has the latest time.
        assert_eq!(fs::read_to_string(dir.path().join(&names[2])).unwrap(), "x");
    }

    #[test]
    fn names_are_consuls() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("sub")).unwrap();
        for (path, begin, end) in [
            ("", "consul-", ".log"),
            ("sub", "sub-", ".log"),
            ("sub/", "sub/consul-", ".log"),
            ("agent.log", "agent-", ".log"),
            ("x.y.txt", "x.y-", ".txt"),
        ] {
            let settings = FileSettings {
                path: format!("{}/{path}", dir.path().display()).into(),
                ..settings(dir.path(), 0)
            };
            let log = RotatingFile::open(settings).unwrap();
            let name = log.path.strip_prefix(dir.path()).unwrap().to_str().unwrap();
            let stamp =
                name.strip_prefix(begin).and_then(|name| name.strip_suffix(end)).unwrap_or(name);
            let nanoseconds = log.since.duration_since(UNIX_EPOCH).unwrap().as_nanos().to_string();
            assert_eq!(stamp, nanoseconds, "{path}");
        }
    }

    #[test]
    fn a_negative_number_keeps_none_and_zero_all() {
        for (files_max, retained) in [(-1, 1), (0, 4)] {
            let dir = tempfile::tempdir().unwrap();
            let mut log = RotatingFile::open(settings(dir.path(), files_max)).unwrap();
            for second in 1..5 {
                log.write_at(b"12345678", log.since + Duration::from_secs(second)).unwrap();
            }
            assert_eq!(names(dir.path()).len(), retained);
        }
    }
}
