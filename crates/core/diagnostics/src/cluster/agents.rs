//! Rules that apply to servers and client agents.

use std::collections::{BTreeMap, BTreeSet};

use verdict::sync::SyncFailure;

use super::finding::Finding;
use super::network::outdated;
use super::servers;
use crate::Severity::{Critical, Warning};
use crate::evidence::{Evidence, RefusalKind};
use crate::text::{duration, excerpt, list, list_with_others};

/// Difference between clocks that causes a warning, in milliseconds.
const CLOCK_OFFSET_MS_MAX: u64 = 2000;

/// Returns a finding for each reason for which agents were refused.
fn refusals(evidence: &Evidence, kind: RefusalKind, action: &str, remedy: &str) -> Vec<Finding> {
    let mut reasons = BTreeMap::<&str, (BTreeSet<String>, BTreeSet<&str>, u64)>::new();
    for report in &evidence.reports {
        let all = [&report.refusals, &report.refused_methods, &report.unknown_fields];
        for refusal in all.into_iter().flatten().filter(|it| it.kind == kind) {
            let (senders, observers, age) = reasons.entry(refusal.reason.as_str()).or_insert((
                BTreeSet::new(),
                BTreeSet::new(),
                u64::MAX,
            ));
            let mut members = evidence.members.iter().filter(|it| it.address == refusal.address);
            senders.insert(match (members.next(), members.next()) {
                (Some(only), None) if !only.is_hidden => {
                    format!("{} ({})", only.name, only.address)
                }
                _ => refusal.address.clone(),
            });
            observers.insert(&report.node);
            *age = refusal.seconds_ago.min(*age);
        }
    }
    let findings = reasons.into_iter().map(|(reason, (senders, observers, age))| {
        let cause = format!(
            "{} {action} of {}, last {} ago: {}.",
            list(observers),
            list(senders),
            duration(age),
            excerpt(reason)
        );
        Finding::new(Warning, "", cause, remedy)
    });
    findings.collect()
}

/// Describes which nodes have which value; `None` if all have the same.
fn differences<'a>(values: impl Iterator<Item = (&'a str, String)>) -> Option<String> {
    let mut groups = BTreeMap::<String, Vec<&str>>::new();
    values.for_each(|(node, value)| groups.entry(value).or_default().push(node));
    let texts =
        Vec::from_iter(groups.iter().map(|(value, nodes)| format!("{value} on {}", list(nodes))));
    (texts.len() > 1).then(|| texts.join("; "))
}

pub(super) fn gossip_keys(evidence: &Evidence) -> Vec<Finding> {
    let remedy = "Give that agent the primary key of `consul keyring -list` in `encrypt`, delete \
                  serf/*.keyring* in its data directory, and restart it.";
    let mut findings = refusals(evidence, RefusalKind::GossipKey, "refused the gossip", remedy);
    let keyrings = evidence.reports.iter().map(|report| {
        let keyring = match report.gossip_keys.split_first() {
            None => "no key".to_owned(),
            Some((primary, [])) => primary.clone(),
            Some((primary, others)) => {
                format!("{primary} with {}", list(BTreeSet::from_iter(others)))
            }
        };
        (report.node.as_str(), keyring)
    });
    findings.push(match differences(keyrings) {
        Some(keys) => {
            let remedy =
                "Complete the rotation with `consul keyring -install`, `-use` and `-remove`.";
            Finding::new(
                Warning,
                "",
                format!("The hashes of the gossip keys differ: {keys}."),
                remedy,
            )
        }
        None if evidence.reports.iter().all(|it| it.gossip_keys.is_empty()) => {
            Finding::passing("Gossip is not encrypted.")
        }
        None => Finding::passing("The checked keys match, and no agent was refused for its key."),
    });
    findings
}

pub(super) fn certificates(evidence: &Evidence) -> Vec<Finding> {
    let remedy = "Give both sides valid certificates from an authority in the ca_file of the other side. \
        With auto_encrypt and rebuilt servers, restore a snapshot, or give the agent a new token and restart it.";
    let mut findings = refusals(evidence, RefusalKind::Tls, "refused the RPC connections", remedy);
    for report in &evidence.reports {
        for certificate in &report.certificates {
            let (status, state) = match certificate.seconds_left {
                0 => (Critical, "has expired".to_owned()),
                _ if certificate.starts_in_seconds > 0 => {
                    let time = duration(certificate.starts_in_seconds);
                    (Critical, format!("only becomes valid in {time}, on the clock of that agent"))
                }
                left if certificate.expires_soon => {
                    (Warning, format!("expires in {}", duration(left)))
                }
                _ => continue,
            };
            let cause = format!("The certificate {} on {} {state}.", certificate.file, report.node);
            let remedy = "Replace the file. The agent loads it without a restart.";
            findings.push(Finding::new(status, &report.node, cause, remedy));
        }
    }
    findings.extend(early_authorities(evidence));
    let all = evidence.reports.iter().flat_map(|it| &it.certificates);
    findings.push(match all.map(|it| it.seconds_left).min() {
        Some(left) => Finding::passing(format!(
            "The first certificate expires in {}. Only files were checked.",
            duration(left)
        )),
        None => Finding::passing("No certificate files are configured."),
    });
    findings
}

/// Reports the certificates of the mesh's authority that are valid on no server's clock. If only
/// some servers disagree, their clocks are the finding.
fn early_authorities(evidence: &Evidence) -> impl Iterator<Item = Finding> {
    let root = servers::reports(evidence).map(|(_, it)| it.root_starts_in_seconds).min();
    let intermediate =
        servers::reports(evidence).map(|(_, it)| it.intermediate_starts_in_seconds).min();
    let of_root = "Correct the clocks. The leader of the primary datacenter then replaces a root that \
                   it has generated. Replace a RootCert or a root in Vault with `consul connect ca \
                   set-config`.";
    let of_intermediate = "Correct the clocks of the servers, of the primary datacenter and of \
                           Vault. The leader then replaces it within 15 minutes.";
    let all = [("root", root, of_root), ("intermediate", intermediate, of_intermediate)];
    all.into_iter().filter_map(|(kind, seconds, remedy)| {
        let time = duration(seconds.filter(|it| *it > 0)?);
        let cause =
            format!("The {kind} certificate of the service mesh only becomes valid in {time}.");
        Some(Finding::new(Critical, "", cause, remedy))
    })
}

pub(super) fn clocks(evidence: &Evidence) -> Vec<Finding> {
    // The median is the reference, because the clock of the collector can be the wrong one.
    let of_servers = evidence.reports.iter().filter(|it| it.server.is_some());
    let mut offsets = Vec::from_iter(of_servers.map(|it| it.clock_offset_ms));
    offsets.sort_unstable();
    let median = offsets.get(offsets.len() / 2).copied().unwrap_or_default();
    let mut findings = vec![Finding::passing("The clocks of the checked agents agree.")];
    for report in &evidence.reports {
        let offset = report.clock_offset_ms.abs_diff(median);
        if offset >= CLOCK_OFFSET_MS_MAX {
            let direction = if report.clock_offset_ms > median { "ahead" } else { "behind" };
            let cause = format!(
                "The clock of {} is {} {direction}.",
                report.node,
                duration((offset + 500) / 1000)
            );
            let remedy =
                "Synchronize the clocks with NTP. Tokens, keys and certificates expire by them.";
            findings.push(Finding::new(Warning, &report.node, cause, remedy));
        }
    }
    findings
}

pub(super) fn versions(evidence: &Evidence) -> Vec<Finding> {
    let reported = evidence.reports.iter().map(|it| (it.node.as_str(), it.version.clone()));
    let of_consul = evidence.members.iter().filter(|it| !it.has_failed).filter_map(|it| {
        Some((it.shown_name(), format!("Consul {}", it.consul_version.as_ref()?)))
    });
    let levels = servers::reports(evidence)
        .map(|(node, it)| (node, format!("feature level {}", it.supported_level)));
    let remedy = "Complete the upgrade, the servers first. New features wait for the last server.";
    vec![match differences(reported.chain(of_consul)).or_else(|| differences(levels)) {
        Some(all) => Finding::new(Warning, "", format!("The versions differ: {all}."), remedy),
        None => Finding::passing("The versions of the checked agents match."),
    }]
}

pub(super) fn members(evidence: &Evidence) -> Vec<Finding> {
    let remedy = "Correct the datacenter, node_name, node ID or retry_join of that agent.";
    let mut findings =
        refusals(evidence, RefusalKind::Membership, "refused the membership", remedy);
    let remedy = "Its services can be missing or outdated, and its log names them. Give it a token that may \
                  write its node (`consul acl set-agent-token agent`), and register services with valid tokens.";
    findings.extend(refusals(evidence, RefusalKind::Token, "refused the catalog updates", remedy));
    let remedy =
        "Replace that agent with Concord, or point the program that needs this to a server.";
    findings.extend(refusals(evidence, RefusalKind::Method, "refused calls", remedy));
    let remedy = "Upgrade the servers, or replace that agent with Concord.";
    findings.extend(refusals(evidence, RefusalKind::Field, "ignored fields in calls", remedy));
    findings.extend(former_servers(evidence));
    findings.extend(outdated(evidence, |failure| failure != SyncFailure::Unreachable));
    findings.extend(silent_nodes(evidence));
    let failed =
        Vec::from_iter(evidence.members.iter().filter(|it| it.has_failed && !it.is_server));
    findings.push(if failed.is_empty() {
        Finding::passing("No client agent has failed or was refused.")
    } else {
        let names = list(failed.iter().map(|it| it.shown_name()));
        let cause = format!("These client agents have failed, so their services get no traffic: {names}.");
        let remedy = "Start them, or repair their network. Remove those that will not return with `consul force-leave`.";
        Finding::new(Warning, "", cause, remedy)
    });
    findings
}

/// Reports the servers of Consul that run although a migration has replaced them.
fn former_servers(evidence: &Evidence) -> Option<Finding> {
    servers::reports(evidence).find(|(_, it)| it.has_switched)?;
    let running = evidence.members.iter().filter(|it| it.is_consul_server && !it.has_failed);
    let names = Vec::from_iter(running.map(|it| it.shown_name()));
    let cause = format!(
        "These servers of Consul run after the switch: {}. Agents of Consul that use them read old \
         data, and lose what they write there.",
        list(&names)
    );
    let remedy =
        "Stop and disable them. Then rotate the gossip key, so that they cannot join again.";
    (!names.is_empty()).then(|| Finding::new(Critical, "", cause, remedy))
}

/// Reports the nodes that have not returned since a restart of the servers or a restore.
fn silent_nodes(evidence: &Evidence) -> Option<Finding> {
    let silent =
        servers::reports(evidence).map(|(_, it)| &it.silent_nodes).find(|it| it.count > 0)?;
    let names = Vec::from_iter(silent.examples.iter().map(|(name, _)| name.clone()));
    let effect = if silent.are_discovered {
        "Because most nodes are silent, discovery still offers their instances, with an outdated \
         status"
    } else {
        "Their services get no traffic"
    };
    let cause = format!(
        "These nodes are missing in gossip, and do not answer the probes of the leader: {}. {effect}.",
        list_with_others(&names, silent.count.saturating_sub(names.len()))
    );
    Some(Finding::new(Warning, "", cause, SyncFailure::Silent.remedy()))
}

pub(super) fn load(evidence: &Evidence) -> Vec<Finding> {
    let mut findings =
        vec![Finding::passing("The checked agents refuse no requests because of load.")];
    for report in evidence.reports.iter().filter(|it| it.throttled_per_second > 0.0) {
        let cause = format!(
            "{} refuses {:.2} requests per second because of overload or a limit.",
            report.node, report.throttled_per_second
        );
        let remedy = "Find the caller with `consul operator top`. Stop it, or raise the limit that its errors name.";
        findings.push(Finding::new(Warning, &report.node, cause, remedy));
    }
    findings
}
