//! Default quota for the state and budgets for requests, from the memory that this process can use.

use std::path::Path;

use budget::limits::MEMORY_BYTES_DEFAULT;
use config::MEMORY_PER_STATE_BYTE;
use state::Quota;

/// Resource limit for each byte of the default quota. It exceeds [`MEMORY_PER_STATE_BYTE`], because
/// resource limits also count memory that is only reserved, such as the stacks of threads.
const RESOURCE_LIMIT_PER_STATE_BYTE: u64 = 4;

/// Tokio's default for the number of threads for blocking work.
const BLOCKING_THREADS_MAX: u64 = 512;

/// Returns the maximum number of threads for blocking work. On a busy machine, Tokio starts dozens
/// before the first one runs. A resource limit counts their whole stacks, so they get an eighth of it.
pub(crate) fn blocking_threads_max(stack_bytes: usize) -> usize {
    let fitting = resource_limit(read_file).unwrap_or(u64::MAX) / 8 / stack_bytes as u64;
    fitting.clamp(8, BLOCKING_THREADS_MAX) as usize
}

/// Returns the configured quota, or the default if that is 0.
pub(crate) fn quota(configured: u64) -> Quota {
    if configured > 0 {
        return Quota(configured);
    }
    let max = resource_limit(read_file).map_or(u64::MAX, |it| it / RESOURCE_LIMIT_PER_STATE_BYTE);
    Quota((of_process() / MEMORY_PER_STATE_BYTE).min(max))
}

/// Returns the memory that this process can use, in bytes.
pub(crate) fn of_process() -> u64 {
    available(read_file).unwrap_or(MEMORY_BYTES_DEFAULT)
}

/// Returns the lowest of the machine's memory and the limits of the process and its control groups.
fn available(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let machine =
        number(&read, "/proc/meminfo".as_ref(), "MemTotal:").map(|kilobytes| kilobytes << 10);
    let mut limits = vec![machine, resource_limit(&read)];
    for line in read("/proc/self/cgroup".as_ref()).iter().flat_map(|text| text.lines()) {
        let (root, group, file) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", group, "memory.max"),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", group, "memory.limit_in_bytes"),
            _ => continue,
        };
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        limits
            .extend(groups.map(|group| number(&read, &Path::new(root).join(group).join(file), "")));
    }
    limits.into_iter().flatten().min()
}

/// Returns the lower of the limits that `ulimit -d` and `ulimit -v` set, in bytes.
fn resource_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limit = |label| number(&read, "/proc/self/limits".as_ref(), label);
    ["Max data size", "Max address space"].into_iter().filter_map(limit).min()
}

/// Returns the number after a label at the start of a line of a file.
fn number(read: impl Fn(&Path) -> Option<String>, path: &Path, label: &str) -> Option<u64> {
    let text = read(path)?;
    let rest = text.lines().find_map(|line| line.strip_prefix(label))?;
    rest.split_whitespace().next()?.parse().ok()
}

fn read_file(path: &Path) -> Option<String> {
    std::fs::read_to_string(path).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_applies() {
        let mut files = vec![("/proc/self/cgroup", "4:memory:/pod\n0::/a/b\n")];
        for (path, text, expected) in [
            ("/sys/fs/cgroup/a/b/memory.max", "max\n", None),
            ("/proc/meminfo", "MemTotal:   8 kB\nMemFree: 1 kB\n", Some(8192)),
            ("/sys/fs/cgroup/a/memory.max", "5000\n", Some(5000)),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "4000\n", Some(4000)),
            ("/proc/self/limits", "Max data size  3000  unlimited  bytes\n", Some(3000)),
        ] {
            files.push((path, text));
            let read = |path: &Path| files.iter().find(|it| path == it.0).map(|it| it.1.to_owned());
            assert_eq!(available(read), expected, "{path}");
        }
    }
}
