//! Explanation of a DNS response. The crate `dns-server` makes the decisions.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt;

use model::{CheckServiceNode, HealthCheck, same_name};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use verdict::{InstanceKey, OutdatedInstance};

use crate::Severity;
use crate::health::{is_maintenance, outdated_status, output_of, shown_output};
use crate::hints::{self, Hint};
use crate::text::{count, fitted_table, list, wrap};

/// Maximum number of instances with the same kinds of exclusions that the text lists.
const ALIKE_MAX: usize = 5;

/// Explanation of the response of one agent to a DNS query.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct DnsExplanation {
    /// Complete name of the query.
    pub name: String,
    /// Node name of the agent.
    pub agent: String,
    /// Reading of the name, if it selects a service of this cluster or its datacenters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lookup: Option<ServiceLookup>,
    /// Instances for the name that the caller can read, the excluded ones first.
    pub instances: Vec<DnsInstance>,
    /// Remarks on the whole response.
    pub notes: Vec<String>,
    /// Likely mistakes. Only commands set them.
    #[serde(skip_deserializing, skip_serializing_if = "Vec::is_empty")]
    #[schemars(skip)]
    pub hints: Vec<Hint>,
    /// True if a note doubts that the status of the instances is current. Only commands set it.
    #[serde(skip)]
    pub is_doubted: bool,
    /// True if the verdict on the service is passing, so only a rollout makes instances unhealthy.
    /// Only commands set it.
    #[serde(skip)]
    pub is_service_passing: bool,
}

/// Parts of the DNS name of a service, in lower case.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceLookup {
    /// Service name.
    pub service: String,
    /// Required tag; empty for none.
    pub tag: String,
    /// Datacenter; empty for the agent's own.
    pub datacenter: String,
}

/// Instance or node that a DNS response could contain.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct DnsInstance {
    /// Node name.
    pub node: String,
    /// Service ID; empty in the lookup of a node.
    #[serde(rename = "ID")]
    pub id: String,
    /// Service name; empty in the lookup of a node.
    #[serde(default)]
    pub service: String,
    /// Datacenter of the instance; empty for an imported instance, and in the lookup of a node.
    #[serde(default)]
    pub datacenter: String,
    /// Registered address.
    pub address: String,
    /// Reasons why responses omit it; empty if they contain it.
    pub exclusions: Vec<Exclusion>,
}

/// Reason why a DNS response omits an instance.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Exclusion {
    /// Kind of reason.
    pub kind: ExclusionKind,
    /// Description.
    pub detail: String,
}

/// Kind of reason why a DNS response omits an instance.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum ExclusionKind {
    /// A check of the instance fails.
    Check,
    /// A check of its node fails.
    Node,
    /// The instance or its node is in maintenance mode.
    Maintenance,
    /// It lacks the tag in the name.
    Tag,
    /// It lacks the port in the name.
    Port,
    /// The agent's token for DNS cannot read it.
    Token,
    /// Its address does not suit the record type.
    Address,
    /// Nearer instances are preferred.
    Locality,
    /// The prepared query does not select it.
    Query,
    /// The lookup fails, or has used older data.
    Lookup,
}

impl Exclusion {
    /// Creates an exclusion.
    pub fn new(kind: ExclusionKind, detail: impl Into<String>) -> Self {
        Self { kind, detail: detail.into() }
    }

    /// Describes an instance that lacks a tag, with the check that withholds it, if one does.
    #[must_use]
    pub fn of_tag(row: &CheckServiceNode, tag: &str) -> Self {
        let cause = withholding_check(row, tag).map(|it| format!(", because {it}"));
        Self::new(
            ExclusionKind::Tag,
            format!("it lacks the tag {tag:?}{}", cause.unwrap_or_default()),
        )
    }

    /// Describes a check that excludes its instance.
    #[must_use]
    pub fn of_check(check: &HealthCheck) -> Self {
        let output = shown_output(output_of(check));
        let (kind, owner) = if check.service_id.is_empty() {
            (ExclusionKind::Node, "node")
        } else {
            (ExclusionKind::Check, "instance")
        };
        if is_maintenance(check) {
            return Self::new(
                ExclusionKind::Maintenance,
                format!("the {owner} is in maintenance: {output}"),
            );
        }
        let setting = if check.is_critical() { "" } else { ", and dns_config.only_passing is set" };
        let name = if check.name.is_empty() { &*check.check_id } else { &check.name };
        let status = check.status.as_str();
        Self::new(kind, format!("check {name} of the {owner} is {status}{setting}: {output}"))
    }
}

/// Describes the check of an instance that withholds a tag (`TagWhilePassing`). The catalog has
/// such a check as passing; only the start of its output, which the agent writes, shows its
/// purpose.
pub(crate) fn withholding_check(row: &CheckServiceNode, tag: &str) -> Option<String> {
    let start = format!("Tag {tag:?} is absent");
    row.checks.iter().filter(|check| !check.service_id.is_empty()).find_map(|check| {
        let (head, result) = check.output.split_at_checked(start.len())?;
        let name = if check.name.is_empty() { &*check.check_id } else { &check.name };
        let result = shown_output(result.trim_start_matches([':', ' ']));
        same_name(head, &start).then(|| format!("check {name} does not pass: {result}"))
    })
}

impl DnsExplanation {
    /// Returns critical for an empty response, and a warning if it lacks an instance that the name
    /// asks for, or may be outdated. An instance that a rollout starts or drains is no problem.
    #[must_use]
    pub fn status(&self) -> Severity {
        use ExclusionKind::{Check, Locality, Maintenance, Node, Port, Query, Tag};
        let is_intended = |it: &Exclusion| matches!(it.kind, Tag | Port | Locality | Query);
        let is_rollout = |it: &Exclusion| {
            self.is_service_passing && matches!(it.kind, Check | Node | Maintenance)
        };
        let is_fine = |it: &DnsInstance| {
            it.exclusions.iter().all(is_rollout) || it.exclusions.iter().any(is_intended)
        };
        if self.included() == 0 {
            Severity::Critical
        } else if !self.is_doubted && self.instances.iter().all(is_fine) {
            Severity::Passing
        } else {
            Severity::Warning
        }
    }

    /// Adds a reason why the response may be wrong.
    pub(crate) fn doubt(&mut self, note: String) {
        self.is_doubted = true;
        self.notes.push(note);
    }

    /// Doubts the response once for each cause of an outdated status among its instances.
    pub(crate) fn doubt_outdated(&mut self, outdated: &[OutdatedInstance<'_>]) {
        let listed: HashSet<_> =
            self.instances.iter().map(|it| InstanceKey::new(&it.node, &it.id)).collect();
        let mut agents = BTreeMap::<_, BTreeSet<_>>::new();
        for it in outdated.iter().filter(|it| listed.contains(&it.instance)) {
            agents.entry((&it.cause, &it.remedy)).or_default().insert(&it.agent);
        }
        drop(listed);
        for ((cause, remedy), agents) in agents {
            self.doubt(format!("{} {remedy}", outdated_status(&list(agents), cause)));
        }
    }

    /// Returns the number of instances that responses contain.
    #[must_use]
    pub fn included(&self) -> usize {
        self.instances.iter().filter(|it| it.exclusions.is_empty()).count()
    }
}

impl fmt::Display for DnsExplanation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, agent, instances, notes, .. } = self;
        let share = format!("{} of the {}", self.included(), instances.len());
        let title =
            format!("{agent} answers {name} with {share} instances that your token can read.");
        writeln!(out, "{}", wrap("", 0, &title))?;
        let mut groups = BTreeMap::<BTreeSet<ExclusionKind>, Vec<&DnsInstance>>::new();
        for it in instances {
            groups.entry(it.exclusions.iter().map(|it| it.kind).collect()).or_default().push(it);
        }
        let continued = |text| vec![String::new(), String::new(), String::new(), text];
        let mut rows = Vec::new();
        for alike in groups.values().rev() {
            for it in alike.iter().take(ALIKE_MAX) {
                let mut verdicts = it.exclusions.iter().map(|it| format!("no: {}", it.detail));
                let first = verdicts.next().unwrap_or_else(|| "yes".to_owned());
                rows.push(vec![it.node.clone(), it.id.clone(), it.address.clone(), first]);
                rows.extend(verdicts.map(continued));
            }
            if alike.len() > ALIKE_MAX {
                let others = count(alike.len() - ALIKE_MAX, "similar instance");
                rows.push(continued(format!("({others} in the JSON format)")));
            }
        }
        if !rows.is_empty() {
            writeln!(
                out,
                "\n{}",
                fitted_table(&["Node", "Instance", "Address", "In the answer"], &rows)
            )?;
        }
        hints::write(out, &self.hints)?;
        notes.iter().try_for_each(|note| writeln!(out, "\n{}", wrap("", 2, note)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_passing_verdict_excuses_only_exclusions_for_health() {
        for (kind, is_service_passing, expected) in [
            (ExclusionKind::Check, true, Severity::Passing),
            (ExclusionKind::Maintenance, true, Severity::Passing),
            (ExclusionKind::Check, false, Severity::Warning),
            (ExclusionKind::Token, true, Severity::Warning),
        ] {
            let mut instances = vec![DnsInstance::default(); 2];
            instances[0].exclusions.push(Exclusion::new(kind, ""));
            let explanation =
                DnsExplanation { instances, is_service_passing, ..DnsExplanation::default() };
            assert_eq!(explanation.status(), expected, "{kind:?}");
        }
    }
}
