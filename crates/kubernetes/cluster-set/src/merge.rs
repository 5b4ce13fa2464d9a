//! Combination of the exports of all clusters, with the conflict rules of KEP-1645.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::export::{Export, Properties, can_coexist};
use crate::limits::PORTS_MAX;

/// Part of one cluster in an import.
#[derive(Clone, Debug, PartialEq)]
pub struct Source {
    /// Name of the cluster.
    pub cluster: String,
    /// Its export.
    pub export: Arc<Export>,
    /// The endpoints may be out of date.
    pub is_stale: bool,
}

/// Difference between two exports.
#[derive(Clone, Debug, PartialEq)]
pub struct Conflict {
    /// Reason of the condition.
    pub reason: &'static str,
    /// Cluster whose export differs from the oldest one.
    pub cluster: String,
}

/// Service of the cluster set.
#[derive(Clone, Debug, PartialEq)]
pub struct Merged {
    /// Properties of the oldest export, with the ports and IP families of all.
    pub properties: Properties,
    /// Exports, oldest first; never empty.
    pub sources: Vec<Source>,
    /// Differences, which every export reports.
    pub conflicts: Vec<Conflict>,
}

/// Combines exports; `None` without any. Services of catalogs come last and cause no conflict.
pub fn merge(mut sources: Vec<Source>) -> Option<Merged> {
    sources.sort_by_cached_key(|it| {
        let created = it.export.properties.created;
        (created.is_none(), created, it.cluster.clone())
    });
    let (oldest, others) = sources.split_first()?;
    let mut properties = oldest.export.properties.clone();
    let mut conflicts = Vec::new();
    for Source { cluster, export, .. } in others {
        let ports = &mut properties.spec.ports;
        for port in &export.properties.spec.ports {
            if ports.len() < PORTS_MAX && ports.iter().all(|known| can_coexist(known, port)) {
                ports.push(port.clone());
            }
        }
        // The importing cluster may not support the family of the oldest export.
        for family in &export.properties.spec.ip_families {
            if !properties.spec.ip_families.contains(family) {
                properties.spec.ip_families.push(*family);
            }
        }
        if export.properties.created.is_some() {
            let reasons = differences(&oldest.export.properties, &export.properties);
            conflicts.extend(reasons.map(|reason| Conflict { reason, cluster: cluster.clone() }));
        }
    }
    Some(Merged { properties, sources, conflicts })
}

fn differences(one: &Properties, other: &Properties) -> impl Iterator<Item = &'static str> {
    let a = &one.spec;
    let b = &other.spec;
    let all = [
        ("TypeConflict", a.type_ != b.type_),
        ("PortConflict", BTreeSet::from_iter(&a.ports) != BTreeSet::from_iter(&b.ports)),
        ("SessionAffinityConflict", a.session_affinity != b.session_affinity),
        ("SessionAffinityConfigConflict", a.session_affinity_config != b.session_affinity_config),
        ("LabelsConflict", one.labels != other.labels),
        ("AnnotationsConflict", one.annotations != other.annotations),
        ("InternalTrafficPolicyConflict", a.internal_traffic_policy != b.internal_traffic_policy),
        ("TrafficDistributionConflict", a.traffic_distribution != b.traffic_distribution),
        (
            "IPFamilyConflict",
            BTreeSet::from_iter(&a.ip_families) != BTreeSet::from_iter(&b.ip_families),
        ),
    ];
    all.into_iter().filter_map(|(reason, differs)| differs.then_some(reason))
}
