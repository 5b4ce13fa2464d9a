//! The admission controller of this agent, and its metrics.

use std::sync::Arc;
use std::time::Duration;

use backend::cache::ResponseCache;
use budget::{AdmissionController, AdmissionSettings, Class};
use config::Config;
use platform::ProcessMemory;
use telemetry::Gauge;
use tokio::time::Instant;

/// Lowest effective value of `limits.request_memory_max_bytes`. The largest request must fit.
const LIMIT_BYTES_MIN: usize = 8 << 20;

/// Interval of the background tasks in this module.
const INTERVAL: Duration = Duration::from_secs(1);
/// Interval of the measurements while requests hold a notable part of the memory.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);

/// Interval at which freed memory returns to the system while enough is left.
const RELEASE_INTERVAL: Duration = Duration::from_secs(30);
/// Minimum of that interval in multiples of the last release's duration, which grows with the heap.
const RELEASE_BACKOFF: u32 = 500;

/// Reports the real memory of the process to the controller, and logs the refusals that no warning
/// has covered. `memory` is the limit in bytes.
async fn monitor(controller: AdmissionController, memory: u64) {
    loop {
        if tokio::time::timeout(INTERVAL, controller.until_busy()).await.is_ok() {
            tokio::time::sleep(BUSY_INTERVAL).await;
        }
        let process = ProcessMemory::measure().unwrap_or_default();
        let counts_data = process.data_limit == Some(memory);
        controller.observe_memory(if counts_data { process.data } else { process.resident });
        controller.flush_warning();
    }
}

/// Returns freed memory to the system: periodically, and each second when little is left.
async fn release_memory(controller: AdmissionController) {
    let mut due = Instant::now() + RELEASE_INTERVAL;
    loop {
        tokio::time::sleep(INTERVAL).await;
        if controller.is_process_full() || Instant::now() >= due {
            let release = tokio::task::spawn_blocking(|| {
                let started = Instant::now();
                platform::release_freed_memory();
                started.elapsed()
            });
            let Ok(duration) = release.await else { return };
            due = Instant::now() + RELEASE_INTERVAL.max(duration * RELEASE_BACKOFF);
        }
    }
}

/// Drops unused results from the cache while memory is short. Never returns.
pub(crate) async fn shrink_cache(controller: AdmissionController, cache: Arc<ResponseCache>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if controller.should_shrink_caches() {
            cache.shrink();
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
    tokio::spawn(monitor(controller.clone(), crate::memory::of_process()));
    tokio::spawn(release_memory(controller.clone()));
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
