//! Summary of the health of a datacenter. Its size does not depend on the size of the catalog, so
//! that many browsers can follow it during an incident.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use model::HealthCheck;
use schemars::JsonSchema;
use serde::Serialize;
use state::View;
use verdict::{Health, ServiceHealth};

use super::health::HealthEvaluator;
use super::instances::of_check;
use super::summary::{ServiceKey, Summary};

/// Maximum number of listed services, and of listed nodes.
const LISTED_MAX: usize = 8;
/// Maximum number of failing checks of a listed service or node.
const CHECKS_MAX: usize = 100;
/// Maximum length of the name, and of the output, of a failing check in bytes.
const TEXT_BYTES_MAX: usize = 200;

/// Health of the services and nodes that the token can read.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Overview<'a> {
    /// Number of services by health. Sidecars count as part of their service.
    services: BTreeMap<Health, usize>,
    /// Number of nodes by health.
    nodes: BTreeMap<Health, usize>,
    /// Up to eight services that are down, degraded or outdated, the worst first.
    failing_services: Vec<FailingService<'a>>,
    /// Up to eight critical nodes, sorted by their number of instances, the highest first.
    failing_nodes: Vec<FailingNode<'a>>,
    /// Up to eight nodes in maintenance mode, in the same order.
    nodes_in_maintenance: Vec<FailingNode<'a>>,
}

/// Service that is down, degraded or outdated.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct FailingService<'a> {
    /// Health of the service.
    service: ServiceHealth<'a>,
    /// Up to 100 failing checks of its instances, their nodes and their sidecars. Empty for an
    /// imported service.
    checks: Vec<FailingCheck<'a>>,
}

/// Node with a critical check.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct FailingNode<'a> {
    /// Name of the node.
    name: &'a str,
    /// Number of service instances on the node.
    instances: usize,
    /// Up to 100 failing checks of the node itself.
    checks: Vec<FailingCheck<'a>>,
}

/// Check that keeps an instance or a node from receiving traffic.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct FailingCheck<'a> {
    /// ID of the affected instance; empty in the list of a node.
    instance: &'a str,
    /// Node of the check.
    node: &'a str,
    /// Service or sidecar of the check; empty for a check of the node.
    service_name: &'a str,
    /// ID of the check.
    #[serde(rename = "CheckID")]
    check_id: &'a str,
    /// First 200 bytes of the name of the check.
    name: &'a str,
    /// First 200 bytes of the output of the check, or of the reason for maintenance.
    output: &'a str,
}

/// Selects the failing checks. Each check comes with the ID of the instance that it affects.
fn failing<'a>(checks: impl Iterator<Item = (&'a str, &'a HealthCheck)>) -> Vec<FailingCheck<'a>> {
    let truncate = |text: &'a str| &text[..text.floor_char_boundary(TEXT_BYTES_MAX)];
    checks
        .filter(|(_, check)| !of_check(check).receives_traffic())
        .take(CHECKS_MAX)
        .map(|(instance, check)| FailingCheck {
            instance,
            node: &check.node,
            service_name: &check.service_name,
            check_id: &check.check_id,
            name: truncate(&check.name),
            output: truncate(match of_check(check) {
                Health::Maintenance => &check.notes,
                _ => &check.output,
            }),
        })
        .collect()
}

/// Returns the overview for a caller.
pub(crate) fn of<'a>(health: &HealthEvaluator<'a>) -> Overview<'a> {
    health.observed.summaries.with(health, |summary| Overview {
        services: summary.services.counts(),
        nodes: summary.nodes.counts(),
        failing_services: failing_services(&health.renewed(), summary),
        failing_nodes: nodes_with(health.view, summary, Health::Critical),
        nodes_in_maintenance: nodes_with(health.view, summary, Health::Maintenance),
    })
}

fn failing_services<'a>(
    health: &HealthEvaluator<'a>,
    summary: &Summary,
) -> Vec<FailingService<'a>> {
    let worst = [Health::Critical, Health::Degraded, Health::Outdated].into_iter().flat_map(|it| {
        let mut services = Vec::from_iter(summary.services.with(it));
        // Compares the shares of healthy instances without a division.
        services.sort_by(|(_, a), (_, b)| {
            (a.healthy * b.instances.max(1)).cmp(&(b.healthy * a.instances.max(1)))
        });
        services
    });
    let describe = |ServiceKey { peer, name }: &ServiceKey| {
        if !peer.is_empty() {
            let service = health.imported(health.view.imported_service(peer, name)?)?;
            return Some(FailingService { service, checks: Vec::new() });
        }
        let name = health.spelling(name)?;
        let service = health.listed(name, health.routing(name))?;
        Some(FailingService { service, checks: failing(health.checks_of(name)) })
    };
    worst.take(LISTED_MAX).filter_map(|(key, _)| describe(key)).collect()
}

fn nodes_with<'a>(view: &'a View, summary: &Summary, wanted: Health) -> Vec<FailingNode<'a>> {
    let mut nodes = Vec::from_iter(summary.nodes.with(wanted));
    nodes.sort_by_key(|(_, instances)| Reverse(**instances));
    Vec::from_iter(nodes.into_iter().take(LISTED_MAX).filter_map(|(name, &instances)| {
        let name: &'a str = &view.node(name)?.node;
        let checks = failing(view.checks_at(name, "").map(|check| ("", &**check)));
        Some(FailingNode { name, instances, checks })
    }))
}
