//! The admission controller of this agent, and its metrics.

use budget::{AdmissionController, AdmissionSettings, Class};
use config::Config;
use telemetry::Gauge;

/// Lowest effective value of `limits.request_memory_max_bytes`. The largest request must fit.
const LIMIT_BYTES_MIN: usize = 8 << 20;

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
