//! Rules for blocked ports.

use std::collections::{BTreeMap, BTreeSet};

use verdict::sync::SyncFailure;

use super::finding::Finding;
use super::servers::is_down;
use crate::Severity::Warning;
use crate::evidence::{BrokenLink, Evidence, Port};
use crate::health::outdated_status;
use crate::text::list;

/// Broken link, with the node name of the agent that has reported it.
type Link<'a> = (&'a str, &'a BrokenLink);

/// Each port with its description and its remedy.
const PORTS: [(Port, &str, &str); 3] = [
    (
        Port::Rpc,
        "RPC",
        "If the error names a certificate, replace that certificate or ca_file; rebuilt servers only accept \
         certificates from auto_encrypt after a restore. Otherwise, check that the \
         server runs and does not hang, and allow TCP to ports.server (8300) from all agents.",
    ),
    (
        Port::GossipTcp,
        "Gossip over TCP",
        "Check that the agent runs, and allow TCP on ports.serf_lan (8301) between all agents.",
    ),
    (
        Port::GossipUdp,
        "Gossip over UDP",
        "Allow UDP on ports.serf_lan (8301) between all agents, in both directions.",
    ),
];

pub(super) fn links(evidence: &Evidence) -> Vec<Finding> {
    let mut findings = vec![Finding::passing(if evidence.reports.len() > 1 {
        "The ports of the servers respond to the checked agents."
    } else {
        "No other server exists, and gossip has found no blocked port."
    })];
    for (port, protocol, remedy) in PORTS {
        let all = evidence
            .reports
            .iter()
            .flat_map(|report| report.broken_links.iter().map(|link| (report.node.as_str(), link)));
        let mut links: Vec<Link<'_>> =
            all.filter(|(_, link)| link.port == port && !is_down(evidence, &link.to)).collect();
        while let Some(node) = most_affected(&links) {
            let own =
                Vec::from_iter(links.extract_if(.., |(from, it)| *from == node || it.to == node));
            let others =
                own.iter().map(|(from, it)| if *from == node { it.to.as_str() } else { *from });
            let others = list(BTreeSet::from_iter(others.map(|it| shown(evidence, it))));
            let name = shown(evidence, node);
            let direction = match own.iter().filter(|(from, _)| *from == node).count() {
                0 => format!("to {name} from {others}"),
                outgoing if outgoing == own.len() => format!("from {name} to {others}"),
                _ => format!("between {name} and {others}"),
            };
            let cause = format!("{protocol} fails {direction}: {}.", own[0].1.error);
            findings.push(Finding::new(
                Warning,
                if name == node { node } else { "" },
                cause,
                remedy,
            ));
        }
    }
    findings.extend(outdated(evidence, |failure| failure == SyncFailure::Unreachable));
    findings
}

/// Returns a finding for each selected cause for which agents cannot write to the catalog.
pub(super) fn outdated(evidence: &Evidence, is_selected: fn(SyncFailure) -> bool) -> Vec<Finding> {
    let mut agents = BTreeMap::<SyncFailure, Vec<&str>>::new();
    for member in &evidence.members {
        for failure in member.sync_report.failures().filter(|it| is_selected(*it)) {
            agents.entry(failure).or_default().push(member.shown_name());
        }
    }
    Vec::from_iter(agents.into_iter().map(|(failure, agents)| {
        Finding::new(Warning, "", outdated_status(&list(agents), failure.cause()), failure.remedy())
    }))
}

/// Returns the node with the most broken links, which is their likely cause. In a tie, the
/// destination is the likelier cause.
fn most_affected<'a>(links: &[Link<'a>]) -> Option<&'a str> {
    let mut counts = BTreeMap::<&str, (usize, usize)>::new();
    for &(from, link) in links {
        counts.entry(from).or_default().0 += 1;
        let (all, incoming) = counts.entry(&link.to).or_default();
        *all += 1;
        *incoming += 1;
    }
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(node, _)| node)
}

/// Returns the name of a node, or only its address if the caller may not read the node.
pub(super) fn shown<'a>(evidence: &'a Evidence, node: &'a str) -> &'a str {
    let hidden = evidence.members.iter().find(|it| it.is_hidden && it.name == node);
    hidden.map_or(node, |member| &member.address)
}
