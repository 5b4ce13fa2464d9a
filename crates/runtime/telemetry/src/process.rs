//! Metrics of this process: memory, file descriptors, CPU time and tasks.

use nix::sys::resource::{RLIM_INFINITY, Resource, UsageWho, getrlimit, getrusage};
use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

use super::registry::Gauge;

/// Adds the gauges of the process. Those that the system does not report are omitted.
pub fn collect_process(gauges: &mut Vec<Gauge>) {
    let pid = Pid::from_u32(std::process::id());
    let mut system = System::new().ok();
    let process = system.as_mut().and_then(|system| {
        let parts = ProcessRefreshKind::nothing().without_tasks().with_memory();
        system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, parts);
        system.process(pid)
    });
    if let Some(process) = process {
        let resident_bytes = process.memory() as f64;
        let virtual_bytes = process.virtual_memory() as f64;
        gauges.push(Gauge::new("runtime.alloc_bytes", resident_bytes));
        gauges.push(Gauge::new("runtime.sys_bytes", virtual_bytes));
        gauges.push(Gauge::new("process.resident_memory_bytes", resident_bytes));
        gauges.push(Gauge::new("process.virtual_memory_bytes", virtual_bytes));
        gauges.push(Gauge::new("process.start_time_seconds", process.start_time() as f64));
        if let Some(open) = process.open_files() {
            gauges.push(Gauge::new("process.open_fds", open as f64));
        }
    }
    if let Ok(handle) = tokio::runtime::Handle::try_current() {
        gauges
            .push(Gauge::new("runtime.num_goroutines", handle.metrics().num_alive_tasks() as f64));
    }
    if let Ok((soft, _)) = getrlimit(Resource::RLIMIT_AS) {
        // -1 means unlimited, as in other programs.
        let most = if soft == RLIM_INFINITY { -1.0 } else { soft as f64 };
        gauges.push(Gauge::new("process.virtual_memory_max_bytes", most));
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
