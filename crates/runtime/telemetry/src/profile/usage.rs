//! Threads and memory of this process, as the kernel reports them in `/proc`.

use std::collections::BTreeMap;
use std::{fs, io};

/// Unit of CPU times in `/proc`, in nanoseconds.
pub const TICK_NANOS: u64 = 10_000_000;

/// CPU usage of a thread.
#[derive(Debug, PartialEq, Eq)]
pub struct Thread {
    /// Name, which all threads of a pool share.
    pub name: String,
    /// CPU time since its start, in nanoseconds.
    pub cpu_nanos: u64,
}

/// Returns the threads by ID.
pub fn threads() -> io::Result<BTreeMap<u32, Thread>> {
    let read = |entry: fs::DirEntry| {
        // The thread may have ended.
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        Some((entry.file_name().to_str()?.parse().ok()?, parse_thread(&stat)?))
    };
    Ok(fs::read_dir("/proc/self/task")?.flatten().filter_map(read).collect())
}

pub(super) fn parse_thread(stat: &str) -> Option<Thread> {
    let (name, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let ticks = |at: usize| fields.get(at)?.parse::<u64>().ok();
    Some(Thread { name: name.to_owned(), cpu_nanos: (ticks(11)? + ticks(12)?) * TICK_NANOS })
}

/// Returns the resident bytes by mapped file.
pub fn memory() -> io::Result<BTreeMap<String, u64>> {
    Ok(parse_memory(&fs::read_to_string("/proc/self/smaps")?))
}

pub(super) fn parse_memory(smaps: &str) -> BTreeMap<String, u64> {
    let mut resident = BTreeMap::new();
    let mut mapping = "";
    for line in smaps.lines() {
        let mut words = line.split_whitespace();
        match words.next() {
            Some("Rss:") => {
                let kilobytes: u64 =
                    words.next().and_then(|number| number.parse().ok()).unwrap_or(0);
                *resident.entry(mapping.to_owned()).or_default() += kilobytes * 1024;
            }
            Some(first) if !first.ends_with(':') => mapping = words.nth(4).unwrap_or("[anonymous]"),
            _ => {}
        }
    }
    resident
}
