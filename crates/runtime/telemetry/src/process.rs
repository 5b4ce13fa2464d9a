//! Metrics of this process from `/proc`: memory, file descriptors, threads and tasks.

use std::fs;

use nix::sys::resource::{RLIM_INFINITY, Resource, UsageWho, getrlimit, getrusage};

use super::registry::Gauge;

/// Clock ticks per second in `/proc`, which do not depend on the kernel's timer frequency.
const TICKS_A_SECOND: f64 = 100.0;

/// Adds the gauges of the process. Those that cannot be read from `/proc` are omitted.
pub fn collect_process(gauges: &mut Vec<Gauge>) {
    if let Some((virtual_bytes, resident_bytes)) = memory() {
        gauges.push(Gauge::new("runtime.alloc_bytes", resident_bytes));
        gauges.push(Gauge::new("runtime.sys_bytes", virtual_bytes));
        gauges.push(Gauge::new("process.resident_memory_bytes", resident_bytes));
        gauges.push(Gauge::new("process.virtual_memory_bytes", virtual_bytes));
    }
    if let Ok(handle) = tokio::runtime::Handle::try_current() {
        gauges
            .push(Gauge::new("runtime.num_goroutines", handle.metrics().num_alive_tasks() as f64));
    }
    if let Some(open) = fs::read_dir("/proc/self/fd").ok().map(Iterator::count) {
        gauges.push(Gauge::new("process.open_fds", open as f64));
    }
    if let Ok((soft, _)) = getrlimit(Resource::RLIMIT_AS) {
        // -1 means unlimited, as in other programs.
        let most = if soft == RLIM_INFINITY { -1.0 } else { soft as f64 };
        gauges.push(Gauge::new("process.virtual_memory_max_bytes", most));
    }
    if let Some(started) = started() {
        gauges.push(Gauge::new("process.start_time_seconds", started));
    }
    if let Ok((soft, _)) = getrlimit(Resource::RLIMIT_NOFILE) {
        gauges.push(Gauge::new("process.max_fds", soft as f64));
    }
    if let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) {
        let seconds = [usage.user_time(), usage.system_time()];
        let total =
            seconds.iter().map(|time| time.tv_sec() as f64 + time.tv_usec() as f64 / 1e6).sum();
        gauges.push(Gauge::new("process.cpu_seconds_total", total));
    }
}

/// Returns the start time of this process in seconds since 1970. The system reports it relative to
/// the boot time.
fn started() -> Option<f64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The program name may contain spaces. It ends with the last parenthesis, and the start time is
    // 20 fields later.
    let ticks: f64 = stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse().ok()?;
    let system = fs::read_to_string("/proc/stat").ok()?;
    let boot: f64 = system.lines().find_map(|line| line.strip_prefix("btime "))?.parse().ok()?;
    Some(boot + ticks / TICKS_A_SECOND)
}

/// Returns the virtual and resident memory in bytes.
fn memory() -> Option<(f64, f64)> {
    let text = fs::read_to_string("/proc/self/status").ok()?;
    let bytes = |name: &str| {
        let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
        let kibibytes = rest.split_whitespace().next()?.parse::<f64>().ok()?;
        Some(kibibytes * 1024.0)
    };
    Some((bytes("VmSize:")?, bytes("VmRSS:")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_has_memory_and_descriptors() {
        let mut gauges = Vec::new();
        collect_process(&mut gauges);
        let value =
            |name: &str| gauges.iter().find(|gauge| gauge.name == name).map(|gauge| gauge.value);
        assert!(value("runtime.alloc_bytes").is_some_and(|bytes| bytes > 1e6));
        assert!(value("process.open_fds").is_some_and(|open| open >= 3.0));
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
        assert!(
            value("process.start_time_seconds")
                .is_some_and(|started| (now - started).abs() < 86_400.0)
        );
        assert!(value("process.max_fds").is_some_and(|most| most > 3.0));
    }
}
