//! Rules for the configuration of agents, and for invalid rows in the state.

use std::collections::BTreeMap;
use std::net::IpAddr;

use verdict::reload::ReloadReport;

use super::finding::Finding;
use super::servers::reports;
use crate::Severity::Warning;
use crate::evidence::{AclPolicy, Evidence, Member};
use crate::text::list;

pub(super) fn findings(evidence: &Evidence) -> Vec<Finding> {
    let mut findings = reloads(evidence);
    findings.extend(invalid_rows(evidence));
    findings.extend(loopback_addresses(evidence));
    findings.extend(mixed_defaults(evidence));
    let has_policy = |policy| reports(evidence).any(|(_, it)| it.acl_policy == policy);
    let has_acls = has_policy(AclPolicy::Allow) || has_policy(AclPolicy::Deny);
    if has_policy(AclPolicy::Allow) {
        let servers = reports(evidence).filter(|(_, it)| it.acl_policy == AclPolicy::Allow);
        let cause = format!(
            "acl.default_policy is \"allow\" on {}, so requests need no token unless a rule denies \
             them.",
            list(servers.map(|(node, _)| node))
        );
        let remedy = "Once all callers have tokens, set it to \"deny\" on all agents.";
        findings.push(Finding::hint(cause, remedy));
    }
    if has_acls && let Some(names) = named(evidence, |it| it.lacks_acls && !it.has_failed) {
        let cause = format!("ACLs are enabled on servers, but not on {names}.");
        let remedy = "Set acl.enabled on all agents, and restart them. Until then, these agents \
                      check no tokens themselves.";
        findings.push(Finding::hint(cause, remedy));
    }
    let acls = if has_acls { "enabled" } else { "disabled" };
    findings.push(Finding::passing(format!("No agent reports a refused reload. ACLs are {acls}.")));
    findings
}

/// Reports running servers that give proxies different defaults for intentions.
fn mixed_defaults(evidence: &Evidence) -> Option<Finding> {
    let [allowing, denying] = [true, false].map(|allows| {
        let servers = reports(evidence).filter(|(_, it)| it.allows_calls == Some(allows));
        list(servers.map(|(node, _)| node))
    });
    let cause = format!(
        "Calls without an intention are denied on {denying}, but allowed on {allowing}, so the \
         decision of a proxy depends on its server."
    );
    let remedy = "Give all servers the same acl.default_policy and default_intention_policy, and \
                  restart those that have changed.";
    (!allowing.is_empty() && !denying.is_empty()).then(|| Finding::new(Warning, "", cause, remedy))
}

/// Returns the names of the selected members; `None` without any.
fn named(evidence: &Evidence, is_selected: impl Fn(&Member) -> bool) -> Option<String> {
    let selected = evidence.members.iter().filter(|it| is_selected(it));
    Some(list(selected.map(Member::shown_name))).filter(|names| !names.is_empty())
}

fn reloads(evidence: &Evidence) -> Vec<Finding> {
    let (mut refused, mut pending) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
    for member in &evidence.members {
        let (groups, detail) = match &member.reload_report {
            ReloadReport::Applied => continue,
            ReloadReport::Refused(place) => (&mut refused, place),
            ReloadReport::NeedsRestart(settings) => (&mut pending, settings),
        };
        let is_shown = !member.is_hidden && !detail.is_empty();
        let detail = if is_shown { format!(" ({detail})") } else { String::new() };
        groups.entry(detail).or_default().push(member.shown_name());
    }
    let refused = refused.into_iter().map(|(place, agents)| {
        let cause = format!(
            "The last reload of {} was refused{place}, so it runs with other settings than its files have.",
            list(agents)
        );
        let remedy = "Do not restart that agent yet, because it does not start with invalid files. \
                      `consul reload` on it prints the error. Correct the file, and reload again.";
        Finding::new(Warning, "", cause, remedy)
    });
    let pending = pending.into_iter().map(|(settings, agents)| {
        let cause = format!(
            "The files of {} have changed settings that a reload cannot apply{settings}.",
            list(agents)
        );
        Finding::hint(cause, "Restart that agent to apply them.")
    });
    refused.chain(pending).collect()
}

/// Reports the rows that an earlier version, a migration, a restore or a replication has stored.
fn invalid_rows(evidence: &Evidence) -> Vec<Finding> {
    let rows = reports(evidence).map(|(_, it)| &it.invalid_rows).max_by_key(|it| it.count);
    let Some(rows) = rows else { return Vec::new() };
    let remedy = "Correct or delete it. Until then, it does not have the intended effect.";
    let named = rows.examples.iter().map(|it| (format!("The stored {it}."), remedy));
    let others = Some(rows.count.saturating_sub(rows.examples.len())).filter(|it| *it > 0);
    let others = others.map(|count| {
        let remedy = "The log of the leader names them. This command names the first ones that \
                      the token can read.";
        (format!("Stored rows that are invalid and not named here: {count}."), remedy)
    });
    named.chain(others).map(|(cause, remedy)| Finding::new(Warning, "", cause, remedy)).collect()
}

/// Reports agents that others cannot reach, as far as these are on other machines.
fn loopback_addresses(evidence: &Evidence) -> Option<Finding> {
    let is_loopback = |it: &Member| it.address.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let names =
        named(evidence, is_loopback).filter(|_| !evidence.members.iter().all(is_loopback))?;
    let cause = format!("The advertised address of {names} is a loopback address, unlike others.");
    let remedy = "If the agents run on several machines, set bind_addr or advertise_addr to an \
                  address that all of them can reach.";
    Some(Finding::hint(cause, remedy))
}
