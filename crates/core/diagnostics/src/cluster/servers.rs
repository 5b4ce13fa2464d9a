//! Rules for Raft, disks and the quota.

use std::collections::BTreeSet;

use super::finding::Finding;
use super::identity::{are_separate, lost_majority, mismatch, separate_clusters};
use crate::Severity::{Critical, Unknown, Warning};
use crate::evidence::{Evidence, NoReport, ServerReport, TeamReport};
use crate::text::{excerpt, list};

/// Duration of a write to the Raft log from which a disk is slow, in milliseconds.
const SLOW_WRITE_MS: u64 = 100;
/// Free space that a server needs in addition to one snapshot of its state, in bytes.
const DISK_RESERVE_BYTES: u64 = 128 << 20;
/// Free space below which the disk of a client agent counts as full, in bytes.
const CLIENT_DISK_RESERVE_BYTES: u64 = 1 << 20;
/// Use of the quota that causes a warning.
const QUOTA_WARNING_PERCENT: u64 = 80;
/// Use of the quota at which larger writes already fail.
const QUOTA_CRITICAL_PERCENT: u64 = 98;

/// Returns the servers with a report, and their node names.
pub(super) fn reports(evidence: &Evidence) -> impl Iterator<Item = (&str, &ServerReport)> {
    evidence.reports.iter().filter_map(|it| Some((it.node.as_str(), it.server.as_ref()?)))
}

/// Returns the report of the leader, or else the best informed one. A server that collects the
/// evidence chooses within its own cluster.
fn authority(evidence: &Evidence) -> Option<&ServerReport> {
    let own = reports(evidence).find(|(node, _)| *node == evidence.collector);
    let related =
        reports(evidence).filter(|(_, it)| own.is_none_or(|(_, own)| !are_separate(own, it)));
    let best = related.max_by_key(|(node, it)| {
        (it.leader.as_deref() == Some(*node), it.leader.is_some(), it.applied_index)
    });
    best.map(|(_, server)| server)
}

/// Returns the servers without a report, including voters that gossip does not know.
pub(super) fn unchecked(evidence: &Evidence) -> BTreeSet<&str> {
    let voters = authority(evidence).into_iter().flat_map(|it| &it.voters);
    let all = voters.chain(evidence.missing.keys()).map(String::as_str);
    all.filter(|name| reports(evidence).all(|(node, _)| node != *name)).collect()
}

/// Returns whether an agent has shown no sign of life, over RPC or in gossip.
pub(super) fn is_down(evidence: &Evidence, name: &str) -> bool {
    !responds(evidence, name)
        && !evidence.members.iter().any(|it| it.name == name && !it.has_failed)
}

fn responds(evidence: &Evidence, name: &str) -> bool {
    evidence.reports.iter().any(|it| it.node == name || it.reached.iter().any(|to| to == name))
}

pub(super) fn quorum(evidence: &Evidence) -> Vec<Finding> {
    if let Some(finding) = waiting_client(evidence) {
        return vec![finding];
    }
    let mut findings = vec![match authority(evidence) {
        Some(server) => {
            lost_majority(evidence, server).unwrap_or_else(|| leadership(evidence, server))
        }
        None => without_servers(evidence),
    }];
    findings.extend(separate_clusters(evidence));
    for name in unchecked(evidence) {
        let reason = evidence.missing.get(name).map_or("gossip does not know it", NoReport::reason);
        findings.push(if is_down(evidence, name) {
            let remedy = "Read its log and start it, or repair its network. If it will not return, \
                          replace it and run `consul force-leave` with its name.";
            Finding::new(
                Warning,
                name,
                format!("Server {name} is down or cut off: {reason}."),
                remedy,
            )
        } else {
            let remedy = "See the other findings, or run this command on that server.";
            Finding::new(
                Unknown,
                name,
                format!("Server {name} has sent no report: {reason}."),
                remedy,
            )
        });
    }
    findings
}

/// Reports a client agent that refuses the running servers. Their health is of no use to it.
fn waiting_client(evidence: &Evidence) -> Option<Finding> {
    let (agent, obstacle) =
        evidence.reports.iter().find_map(|it| Some((&it.node, it.cluster_obstacle.as_ref()?)))?;
    let remedy = "See \"Client agents without servers\" in docs/operations/recovery.md.";
    Some(Finding::new(Critical, agent, format!("{agent} uses no server: {obstacle}."), remedy))
}

fn without_servers(evidence: &Evidence) -> Finding {
    let agent = &evidence.collector;
    if evidence.missing.is_empty() {
        let remedy = "Set retry_join to the addresses of the servers, without a port or with their \
                      ports.serf_lan (8301). Check the gossip key and the datacenter, and that an \
                      agent has server = true.";
        let cause = format!("{agent} knows no server.{}", join_error(evidence));
        return Finding::new(Critical, agent, cause, remedy);
    }
    if evidence.missing.keys().any(|name| responds(evidence, name)) {
        let remedy = "Run `consul operator raft list-peers -stale`.";
        return Finding::new(Unknown, "", "The leader was not checked.".to_owned(), remedy);
    }
    let remedy = "See the other findings, or run this command on a server.";
    Finding::new(Critical, agent, format!("{agent} reaches no server."), remedy)
}

/// Returns a further sentence with the reason why the collector cannot join, or an empty text.
fn join_error(evidence: &Evidence) -> String {
    let own = evidence.reports.iter().find(|it| it.node == evidence.collector);
    let error = own.and_then(|it| it.join_error.as_deref());
    error.map(|it| format!(" Its retry_join fails: {}.", excerpt(it))).unwrap_or_default()
}

fn leadership(evidence: &Evidence, server: &ServerReport) -> Finding {
    let voters = server.voters.len();
    let needed = voters / 2 + 1;
    let silent =
        Vec::from_iter(server.voters.iter().enumerate().filter_map(
            |(position, name)| match mismatch(evidence, server, position) {
                Some(reason) => Some(format!("{name} (which {reason})")),
                None => (!responds(evidence, name)).then(|| name.clone()),
            },
        ));
    let responding = voters - silent.len();
    let count = format!("{responding} of {voters} voters respond, and a majority is {needed}");
    let (status, cause, remedy) = match &server.leader {
        Some(leader) if silent.is_empty() => return tolerance(server, &format!("{leader} is the leader. {count}.")),
        Some(leader) => (
            if responding < needed { Critical } else { Warning },
            format!("{leader} is the leader, but only {count}."),
            format!("Restart no other server before you have repaired {}.", list(silent)),
        ),
        None if voters == 0 => (
            Critical,
            format!("The cluster has not formed: {}.{}", server.bootstrap_obstacle, join_error(evidence)),
            "Start all servers with the same bootstrap_expect, and with retry_join.".to_owned(),
        ),
        None if responding < needed => (
            Critical,
            format!("The cluster has no leader: only {count}."),
            format!(
                "Start or reconnect {}. Only if they are permanently lost, follow docs/operations/recovery.md.",
                list(silent)
            ),
        ),
        None => (
            Critical,
            format!("The cluster has no leader, although {count}."),
            "See the findings about the network, disks and certificates. Without any, an election is running: repeat this command.".to_owned(),
        ),
    };
    Finding::new(status, "", cause, &remedy)
}

/// Checks that a cluster whose voters all respond survives a failure. Autopilot removes dead
/// servers, so a cluster can shrink without a silent voter.
fn tolerance(server: &ServerReport, state: &str) -> Finding {
    match server.voters.len() {
        3.. => Finding::passing(state),
        1 if server.expected_servers <= 1 => Finding::passing(format!(
            "{state} It is configured as a single server, without redundancy."
        )),
        _ => {
            let cause = format!("{state} The failure of one server stops the cluster.");
            let remedy =
                "Add servers until three vote. For a single server, set bootstrap_expect to 1.";
            Finding::new(Warning, "", cause, remedy)
        }
    }
}

pub(super) fn replication(evidence: &Evidence) -> Vec<Finding> {
    let Some(leader) = authority(evidence).filter(|it| it.leader.is_some()) else {
        return vec![Finding::new(Unknown, "", "Not checked without a leader.".to_owned(), "")];
    };
    let mut findings = vec![Finding::passing("All servers have the current data.")];
    for (node, server) in reports(evidence).filter(|(_, it)| it.is_lagging) {
        let behind = leader.applied_index.saturating_sub(server.applied_index);
        let cause = format!("{node} does not keep up with the leader, and lacks {behind} entries.");
        let remedy = "Check its disk, its CPU and its link to the leader. A new server catches up by itself.";
        findings.push(Finding::new(Warning, node, cause, remedy));
    }
    for (node, server) in reports(evidence).filter(|(_, it)| !it.is_lagging) {
        if are_separate(leader, server) {
            let cause = format!("Not checked on {node}, which belongs to another cluster.");
            findings.push(Finding::new(Unknown, node, cause, ""));
        } else if server.leader.is_none() {
            let cause = format!("{node} follows no leader, so it receives no data.");
            let remedy = "Read its log, and the log of the leader. A new server joins by itself.";
            findings.push(Finding::new(Warning, node, cause, remedy));
        }
    }
    for node in &leader.diverged {
        let cause = format!("The data of {node} differs from the data of the other servers.");
        let remedy = "See \"Servers with different states\" in docs/operations/recovery.md.";
        findings.push(Finding::new(Critical, node, cause, remedy));
    }
    findings
}

pub(super) fn disks(evidence: &Evidence) -> Vec<Finding> {
    let slowest = reports(evidence).map(|(_, it)| it.write_ms).max().unwrap_or_default();
    let in_memory = list(reports(evidence).filter(|(_, it)| it.is_in_memory).map(|(node, _)| node));
    let mut findings = vec![Finding::passing(if in_memory.is_empty() {
        format!("The disks have space, and writes take up to {slowest} ms.")
    } else {
        format!("The data of {in_memory} is only in memory, as with -dev. A restart deletes it.")
    })];
    let enlarge = "Enlarge the disk, or free space outside of raft/. The server needs no restart.";
    for (node, server) in reports(evidence) {
        if server.is_disk_full {
            let cause =
                format!("{node} cannot write: its disk is full, or it has too many open files.");
            findings.push(Finding::new(Critical, node, cause, enlarge));
            continue;
        }
        let needed = server.state_bytes.saturating_add(DISK_RESERVE_BYTES);
        if let Some(free) = server.disk_free_bytes.filter(|free| *free < needed) {
            let cause = format!("The disk of {node} has only {} MiB left.", free >> 20);
            findings.push(Finding::new(Warning, node, cause, enlarge));
        }
        if server.write_ms >= SLOW_WRITE_MS {
            let cause =
                format!("The disk of {node} is slow: a write takes {} ms.", server.write_ms);
            let remedy =
                "Give the data directory a faster disk, or move other programs off that disk.";
            findings.push(Finding::new(Warning, node, cause, remedy));
        }
    }
    for client in &evidence.reports {
        if client.client_disk_free_bytes.is_some_and(|free| free < CLIENT_DISK_RESERVE_BYTES) {
            let node = &client.node;
            let cause =
                format!("The disk of {node} is full, so it refuses new services and checks.");
            let remedy =
                "Free space on the disk of its data directory. The agent needs no restart.";
            findings.push(Finding::new(Critical, node, cause, remedy));
        }
    }
    findings
}

pub(super) fn quota(evidence: &Evidence) -> Vec<Finding> {
    // The quota of the leader applies.
    let Some(server) = authority(evidence) else { return Vec::new() };
    let percent_on =
        |it: &ServerReport| server.state_bytes.saturating_mul(100) / it.quota_bytes.max(1);
    let percent = percent_on(server);
    let smallest = reports(evidence)
        .filter(|(node, _)| server.voters.iter().any(|it| it == node))
        .min_by_key(|(_, it)| it.quota_bytes);
    let cause =
        format!("The data ({} KiB) uses {percent}% of its quota.", server.state_bytes >> 10);
    let remedy = "At the quota, writes that add data fail. Delete data (`consul snapshot inspect` shows \
                  what is large), or raise the memory of all servers and limits.state_max_bytes.";
    let of_cluster = match percent {
        QUOTA_CRITICAL_PERCENT.. => Finding::new(Critical, "", cause, remedy),
        QUOTA_WARNING_PERCENT.. => Finding::new(Warning, "", cause, remedy),
        _ => match smallest.map(|(node, it)| (node, percent_on(it))) {
            Some((node, percent @ QUOTA_WARNING_PERCENT..)) => {
                let cause = format!("{cause} If {node} becomes the leader, it uses {percent}%.");
                Finding::new(Warning, node, cause, remedy)
            }
            _ => Finding::passing(cause),
        },
    };
    server.fullest_team.iter().filter_map(team_share).chain([of_cluster]).collect()
}

fn team_share(team: &TeamReport) -> Option<Finding> {
    let percent = team.bytes.saturating_mul(100) / team.share_bytes.max(1);
    let cause = format!(
        "The team {} uses {} KiB, and its share of the quota is {} KiB.",
        team.name,
        team.bytes >> 10,
        team.share_bytes >> 10
    );
    let remedy = "At its share, a team cannot add keys, entries, tokens or pods. Have it delete data, or \
                  raise limits.team_share_percent or the memory of all servers.";
    (percent >= QUOTA_WARNING_PERCENT).then(|| Finding::new(Warning, "", cause, remedy))
}
