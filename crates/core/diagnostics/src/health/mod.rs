//! Health of services: their instances and failing checks.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::fmt;

use model::history::HistoryEntry;
use model::{CheckServiceNode, HealthCheck, Timestamp, printable};
use serde::Serialize;

use crate::Severity;
use crate::text::{duration, excerpt, table};

/// Advice for a lookup without results.
pub const NO_INSTANCES: &str = "Nothing is registered under this name, or your token lacks service:read or \
    node:read. `consul history service NAME` shows deregistrations, and `consul troubleshoot cluster` shows \
    agents whose registrations are refused.";

/// Advice for a failing check without an output. A new check stays so until a result reaches the catalog.
const NO_OUTPUT: &str =
    "no output (`consul troubleshoot cluster` shows agents whose updates are refused)";

/// Health of one service, or of all.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct HealthReport {
    pub status: Severity,
    /// The worst service comes first.
    services: Vec<Service>,
    pub notes: Vec<String>,
    /// True if the text also lists passing instances.
    #[serde(skip)]
    pub is_detailed: bool,
    #[serde(skip)]
    now: Timestamp,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Service {
    name: String,
    /// Critical if no instance is healthy.
    status: Severity,
    /// Number of instances without a critical check.
    healthy: usize,
    instances: Vec<Instance>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Instance {
    #[serde(rename = "ID")]
    id: String,
    node: String,
    address: String,
    port: i64,
    status: Severity,
    failing_checks: Vec<FailingCheck>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct FailingCheck {
    #[serde(rename = "CheckID")]
    id: String,
    status: Severity,
    output: String,
    /// `None` if the history does not have the change.
    since: Option<Timestamp>,
}

pub(crate) fn is_maintenance(check: &HealthCheck) -> bool {
    check.kind == "maintenance"
}

/// Returns the output of a check, or the reason for a maintenance.
pub(crate) fn output_of(check: &HealthCheck) -> &str {
    if is_maintenance(check) { &check.notes } else { &check.output }
}

/// Returns the start of the output of a failing check, or advice if it has none.
pub(crate) fn shown_output(output: &str) -> String {
    if output.is_empty() { NO_OUTPUT.to_owned() } else { excerpt(output) }
}

/// Returns the address of an instance, which defaults to the address of its node.
#[must_use]
pub fn address_of(row: &CheckServiceNode) -> &str {
    if row.service.address.is_empty() { &row.node.address } else { &row.service.address }
}

impl HealthReport {
    /// Creates the report. `changes` are the entries with which checks have got their status.
    pub fn new(rows: &[CheckServiceNode], changes: &[HistoryEntry], now: Timestamp) -> Self {
        let times: HashMap<_, _> =
            changes.iter().map(|it| ((&*it.node, &*it.name, &*it.status), it.time)).collect();
        let mut by_name = BTreeMap::<String, Vec<Instance>>::new();
        for row in rows {
            let failing =
                row.checks.iter().filter(|it| !it.is_passing()).map(|check| FailingCheck {
                    id: check.check_id.to_string(),
                    status: if check.is_critical() {
                        Severity::Critical
                    } else {
                        Severity::Warning
                    },
                    output: output_of(check).to_owned(),
                    since: times
                        .get(&(&*check.node, &*check.check_id, check.status.as_str()))
                        .copied(),
                });
            let failing_checks = Vec::from_iter(failing);
            // Names that differ only in case are one service.
            by_name.entry(row.service.service.to_lowercase()).or_default().push(Instance {
                id: row.service.id.to_string(),
                node: row.node.node.to_string(),
                address: address_of(row).to_owned(),
                port: row.service.port,
                status: failing_checks
                    .iter()
                    .map(|it| it.status)
                    .max()
                    .unwrap_or(Severity::Passing),
                failing_checks,
            });
        }
        let mut services = Vec::from_iter(by_name.into_iter().map(|(name, mut instances)| {
            instances.sort_by_key(|it| Reverse(it.status));
            let healthy = instances.iter().filter(|it| it.status != Severity::Critical).count();
            let limit = if healthy == 0 { Severity::Critical } else { Severity::Warning };
            Service { name, status: instances[0].status.min(limit), healthy, instances }
        }));
        services.sort_by_key(|it| Reverse(it.status));
        let status = services.first().map_or(Severity::Critical, |worst| worst.status);
        Self { status, services, notes: Vec::new(), is_detailed: false, now }
    }

    fn since(&self, time: Option<Timestamp>) -> String {
        const SECOND: u64 = 1_000_000_000;
        let Some(Timestamp(time)) = time else { return "an unknown time".to_owned() };
        let age = duration(self.now.0.saturating_sub(time) / SECOND);
        format!("{} ({age})", Timestamp(time - time % SECOND).to_rfc3339())
    }
}

impl fmt::Display for HealthReport {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rows = Vec::from_iter(self.services.iter().map(|it| {
            let healthy = format!("{} of {}", it.healthy, it.instances.len());
            vec![it.name.clone(), it.status.as_str().to_owned(), healthy]
        }));
        writeln!(out, "{}", table(&["Service", "Status", "Healthy instances"], &rows))?;
        let is_shown = |status| self.is_detailed || status != Severity::Passing;
        for service in self.services.iter().filter(|it| is_shown(it.status)) {
            writeln!(out, "\n{}:", printable::line(&service.name))?;
            for instance in service.instances.iter().filter(|it| is_shown(it.status)) {
                let Instance { id, node, address, port, status, failing_checks } = instance;
                let [id, node, address] =
                    [printable::line(id), printable::line(node), printable::line(address)];
                writeln!(out, "  {:8}  {id} on {node} ({address}, port {port})", status.as_str())?;
                for FailingCheck { id, status, output, since } in failing_checks {
                    let id = printable::line(id);
                    let state = format!("{} since {}", status.as_str(), self.since(*since));
                    writeln!(out, "{:12}check {id} is {state}: {}", "", shown_output(output))?;
                }
            }
        }
        self.notes.iter().try_for_each(|note| writeln!(out, "\n{}", printable::line(note)))
    }
}
