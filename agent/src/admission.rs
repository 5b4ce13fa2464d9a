//! The admission controller of this agent, and its metrics.

use std::time::Duration;

use budget::{AdmissionController, AdmissionSettings, Class};
use config::Config;
use telemetry::Gauge;

/// Lowest effective value of `limits.request_memory_max_bytes`. The largest request must fit.
const LIMIT_BYTES_MIN: usize = 8 << 20;

/// Interval at which the memory of a busy agent is measured.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// Reports the real memory of the process to the controller. Ends on systems without `/proc`.
async fn sample_memory(controller: AdmissionController, memory: u64) -> Option<()> {
    let number = |path: &str, label: &str| {
        let text = std::fs::read_to_string(path).ok()?;
        text.lines()
            .find_map(|line| line.strip_prefix(label))?
            .split_whitespace()
            .next()?
            .parse::<u64>()
            .ok()
    };
    // A resource limit also counts pages that are not resident.
    let label = if number("/proc/self/limits", "Max data size") == Some(memory) {
        "VmData:"
    } else {
        "RssAnon:"
    };
    loop {
        let mut bytes = 0;
        for _ in 0..10 {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            let is_busy = controller.usage().by_class.iter().sum::<usize>() as u64 > memory / 32;
            bytes = if is_busy { number("/proc/self/status", label)? << 10 } else { 0 };
            // Below this mark, the estimates alone decide.
            controller.observe_memory(if bytes > memory / 4 * 3 { bytes } else { 0 });
        }
        if bytes > memory / 4 * 3 {
            tokio::task::spawn_blocking(platform::release_freed_memory).await.ok()?;
        }
    }
}

/// Creates the controller, and publishes its metrics.
pub(crate) fn start(config: &Config) -> AdmissionController {
    let configured = usize::try_from(config.limits.request_memory_max_bytes).unwrap_or(usize::MAX);
    let controller = AdmissionController::new(AdmissionSettings {
        agent: config.node_name.clone(),
        memory_bytes: crate::memory::of_process(),
        limit_bytes: (configured > 0).then_some(configured.max(LIMIT_BYTES_MIN)),
        cores: tokio::runtime::Handle::current().metrics().num_workers(),
        count_rejection: |class, reason| {
            telemetry::count("admission.rejected", &[("class", class), ("reason", reason)]);
        },
        record_wait: |class, time| telemetry::measure("admission.wait", &[("class", class)], time),
    });
    // A dashboard can then tell an agent without refusals from one without metrics.
    telemetry::add("admission.rejected", &[("class", "watch"), ("reason", "memory")], 0);
    tokio::spawn(sample_memory(controller.clone(), crate::memory::of_process()));
    let measured = controller.clone();
    telemetry::collect(move |gauges| {
        let usage = measured.usage();
        gauges.push(Gauge::new("admission.limit_bytes", usage.limit as f64));
        for (class, bytes) in Class::ALL.into_iter().zip(usage.by_class) {
            let labels = vec![("class", class.name().to_owned())];
            gauges.push(Gauge { labels, ..Gauge::new("admission.used_bytes", bytes as f64) });
        }
    });
    controller
}
