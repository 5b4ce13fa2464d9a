//! Tests of the rules, each with the evidence of one fault.

use model::Timestamp;
use verdict::reload::ReloadReport;
use verdict::sync::SyncReport;

use super::*;
use crate::evidence::{
    AclPolicy, AgentReport, BrokenLink, Certificate, Member, Port, ServerReport, SilentNodes,
};

/// Returns three servers, of which `a` leads.
fn healthy() -> Evidence {
    let names = ["a", "b", "c"].map(str::to_owned);
    let server = ServerReport {
        leader: Some("a".into()),
        voters: names.to_vec(),
        quota_bytes: 100,
        ..ServerReport::default()
    };
    let report =
        |node| AgentReport { node, server: Some(server.clone()), ..AgentReport::default() };
    Evidence { collector: "a".into(), reports: names.map(report).into(), ..Evidence::default() }
}

fn server(evidence: &mut Evidence, index: usize) -> &mut ServerReport {
    evidence.reports[index].server.as_mut().unwrap()
}

fn block(evidence: &mut Evidence, port: Port, links: &[(usize, &str)]) {
    for &(from, to) in links {
        evidence.reports[from].broken_links.push(BrokenLink {
            to: to.into(),
            port,
            error: "timeout".into(),
        });
    }
}

fn problems(evidence: &Evidence) -> Vec<Finding> {
    diagnose(evidence).findings.into_iter().filter(|it| it.status > Severity::Unknown).collect()
}

#[test]
fn a_healthy_cluster_passes_each_topic() {
    let diagnosis = diagnose(&healthy());
    assert_eq!((diagnosis.status, diagnosis.findings.len()), (Severity::Passing, RULES.len()));
}

#[test]
fn one_fault_gives_one_finding_with_a_remedy() {
    type Fault = fn(&mut Evidence);
    let cases: &[(&str, Fault)] = &[
        ("disk of b is slow", |it| server(it, 1).write_ms = 300),
        ("b cannot write", |it| server(it, 1).is_disk_full = true),
        ("only 3 MiB left", |it| server(it, 1).disk_free_bytes = Some(3 << 20)),
        ("disk of n1 is full", |it| {
            let client = AgentReport { node: "n1".into(), ..AgentReport::default() };
            it.reports.push(AgentReport { client_disk_free_bytes: Some(0), ..client });
        }),
        ("c does not keep up", |it| server(it, 2).is_lagging = true),
        ("data of c differs", |it| server(it, 0).diverged = vec!["c".into()]),
        ("85% of its quota", |it| server(it, 0).state_bytes = 85),
        ("team shop uses 9 KiB", |it| {
            let team = crate::evidence::TeamReport {
                name: "shop".into(),
                bytes: 9 << 10,
                share_bytes: 10 << 10,
            };
            server(it, 0).fullest_team = Some(team);
        }),
        ("feature level 9 on b", |it| server(it, 1).supported_level = 9),
        ("0.9 on c", |it| it.reports[2].version = "0.9".into()),
        ("1f on b; no key on a, c", |it| it.reports[1].gossip_keys = vec!["1f".into()]),
        ("on b has expired", |it| it.reports[1].certificates = vec![Certificate::default()]),
        ("on b only becomes valid in 2h", |it| {
            let (seconds_left, starts_in_seconds) = (9999, 7200);
            it.reports[1].certificates =
                vec![Certificate { seconds_left, starts_in_seconds, ..Certificate::default() }];
        }),
        ("root certificate of the service mesh only becomes valid", |it| {
            (0..3).for_each(|index| server(it, index).root_starts_in_seconds = 7200);
        }),
        ("client uses no server: it waits", |it| {
            let (node, cluster_obstacle) = ("client".into(), Some("it waits".into()));
            it.reports.push(AgentReport { node, cluster_obstacle, ..AgentReport::default() });
        }),
        ("b refuses 2.00", |it| it.reports[1].throttled_per_second = 2.0),
        ("clock of a is 30s behind", |it| {
            it.reports[1..].iter_mut().for_each(|it| it.clock_offset_ms = 30_000);
        }),
        ("RPC fails to b from a, c", |it| block(it, Port::Rpc, &[(0, "b"), (2, "b")])),
        ("RPC fails from a to b, c", |it| block(it, Port::Rpc, &[(0, "b"), (0, "c")])),
        ("UDP fails between a and b, c", |it| {
            block(it, Port::GossipUdp, &[(0, "b"), (1, "a"), (2, "a")]);
        }),
        ("separate clusters", |it| {
            server(it, 0).voters.truncate(1);
            server(it, 2).voters = vec!["c".into()];
            server(it, 2).leader = Some("c".into());
            for (index, cluster) in ["1", "1", "2"].into_iter().enumerate() {
                server(it, index).cluster = Some(cluster.into());
            }
        }),
        ("c follows no leader", |it| server(it, 2).leader = None),
        ("only 2 of 3 voters", |it| server(it, 2).voters.clear()),
        ("only 2 of 3 voters", |it| {
            server(it, 0).voter_ids = ["1", "2", "3"].map(str::to_owned).into();
            for (index, id) in ["1", "2", "new"].into_iter().enumerate() {
                server(it, index).id = id.into();
            }
        }),
        ("failure of one server stops", |it| server(it, 0).voters.truncate(2)),
        ("If b becomes the leader, it uses 100%", |it| {
            server(it, 0).state_bytes = 50;
            server(it, 1).quota_bytes = 50;
        }),
        ("the agent of client cannot reach the RPC port", |it| {
            let sync_report = SyncReport::from_tag("unreachable");
            it.members.push(Member { name: "client".into(), sync_report, ..Member::default() });
        }),
        ("reload of client was refused (web.hcl line 2)", |it| {
            let reload_report = ReloadReport::Refused("web.hcl line 2".into());
            it.members.push(Member { name: "client".into(), reload_report, ..Member::default() });
        }),
        ("10.0.0.1, n, n, n, n and 4995 more. Because most nodes are silent", |it| {
            let nodes = std::iter::repeat_n(("n", ""), 4999).chain([("hidden", "10.0.0.1")]);
            server(it, 0).silent_nodes = SilentNodes::new(nodes, true);
            server(it, 0).silent_nodes.hide(|name| name == "hidden");
        }),
        ("no traffic: 10.0.0.1.", |it| {
            let member =
                Member { name: "secret".into(), address: "10.0.0.1".into(), ..Member::default() };
            it.members.push(Member { has_failed: true, is_hidden: true, ..member });
        }),
    ];
    for (cause, fault) in cases {
        let mut evidence = healthy();
        fault(&mut evidence);
        let found = problems(&evidence);
        assert!(
            matches!(&found[..], [it] if it.cause.contains(cause) && !it.remedy.is_empty()),
            "{cause}: {found:#?}"
        );
    }
}

#[test]
fn a_lost_majority_names_the_servers_and_lets_nothing_pass() {
    let mut evidence = healthy();
    evidence.reports.truncate(1);
    server(&mut evidence, 0).leader = None;
    block(&mut evidence, Port::Rpc, &[(0, "b"), (0, "c")]);
    let found = problems(&evidence);
    assert!(found[0].remedy.starts_with("Start or reconnect b, c."), "{found:#?}");
    assert!(found.iter().all(|it| it.topic == "quorum"), "{found:#?}");
    for diagnosis in [&evidence, &Evidence::default()].map(diagnose) {
        assert_eq!(diagnosis.status, Severity::Critical);
        assert!(diagnosis.findings.iter().all(|it| it.status != Severity::Passing), "{diagnosis}");
    }
}

#[test]
fn a_slow_response_is_no_clock_offset() {
    let at = |seconds| Timestamp::default().plus(std::time::Duration::from_secs(seconds));
    let offsets = [104, 120, 90].map(|time| {
        let mut report =
            AgentReport { started: at(time), finished: at(time), ..AgentReport::default() };
        report.compare_clock(at(100), at(105));
        report.clock_offset_ms
    });
    assert_eq!(offsets, [0, 15_000, -10_000]);
}

#[test]
fn a_single_server_only_passes_if_it_is_deliberate() {
    let mut evidence = healthy();
    evidence.reports.truncate(1);
    server(&mut evidence, 0).voters.truncate(1);
    for (expected, status) in [(1, Severity::Passing), (3, Severity::Warning)] {
        server(&mut evidence, 0).expected_servers = expected;
        assert_eq!(diagnose(&evidence).status, status);
    }
}

#[test]
fn a_wiped_server_whose_name_is_in_two_clusters_only_votes_in_one() {
    let sides = [("a", "abc"), ("b", "abc"), ("c", "cde"), ("d", "cde"), ("e", "cde")];
    let reports = sides.map(|(node, voters)| {
        let server = ServerReport {
            leader: Some(voters[..1].to_owned()),
            voters: voters.chars().map(String::from).collect(),
            cluster: Some(voters.to_owned()),
            ..ServerReport::default()
        };
        AgentReport { node: node.into(), server: Some(server), ..AgentReport::default() }
    });
    for collector in ["a", "e"] {
        let evidence = Evidence {
            collector: collector.into(),
            reports: reports.to_vec(),
            ..Evidence::default()
        };
        let diagnosis = diagnose(&evidence);
        let text = diagnosis.to_string();
        assert_eq!(diagnosis.status, Severity::Critical);
        assert!(
            text.contains("separate clusters: a, b; c, d, e.") && !text.contains("3 of 3"),
            "{text}"
        );
        assert_eq!(text.contains("only 2 of 3"), collector == "a", "{text}");
        assert!(text.lines().all(|line| line.len() <= crate::text::COLUMNS), "{text}");
    }
}

#[test]
fn a_setting_that_may_be_deliberate_is_a_hint_and_no_alarm() {
    let mut evidence = healthy();
    server(&mut evidence, 0).acl_policy = AclPolicy::Allow;
    let reload_report = ReloadReport::NeedsRestart("ports.dns".into());
    evidence.members = vec![
        Member { name: "x".into(), lacks_acls: true, reload_report, ..Member::default() },
        Member { name: "y".into(), address: "127.0.0.1".into(), ..Member::default() },
    ];
    let diagnosis = diagnose(&evidence);
    assert_eq!(diagnosis.status, Severity::Passing);
    let expected = ["(ports.dns)", "of y is a loopback", "\"allow\" on a", "but not on x"];
    for (finding, text) in diagnosis.findings.iter().zip(expected) {
        assert!(finding.is_hint() && finding.cause.contains(text), "{diagnosis}");
    }
}

#[test]
fn servers_with_different_defaults_for_intentions_are_a_warning() {
    for (second, status) in [
        (Some(true), Severity::Warning),
        (Some(false), Severity::Passing),
        (None, Severity::Passing),
    ] {
        let mut evidence = healthy();
        server(&mut evidence, 0).allows_calls = Some(false);
        server(&mut evidence, 1).allows_calls = second;
        let diagnosis = diagnose(&evidence);
        let is_named = diagnosis.findings.iter().any(|it| it.cause.contains("but allowed on b"));
        assert_eq!((diagnosis.status, is_named), (status, second == Some(true)), "{diagnosis}");
    }
}

#[test]
fn a_recovery_is_only_advised_if_starting_servers_cannot_give_a_majority() {
    for (emptied, remedy) in [(&["b"][..], "Start or reconnect"), (&["b", "c"], "-peer=a@a:8300 ")]
    {
        let mut evidence = healthy();
        evidence.reports.truncate(1);
        let own = server(&mut evidence, 0);
        (own.leader, own.id, own.address) = (None, "a".into(), "a:8300".into());
        own.voter_ids.clone_from(&own.voters);
        evidence.members.extend(emptied.iter().map(|&name| Member {
            name: name.into(),
            is_server: true,
            ..Member::default()
        }));
        let found = problems(&evidence);
        assert!(found[0].remedy.contains(remedy), "{found:#?}");
    }
}

#[test]
fn no_recovery_is_advised_beside_the_servers_of_another_cluster() {
    // With ACLs, they may refuse to report.
    for reports in [3, 1] {
        let mut evidence = healthy();
        for (index, cluster) in ["old", "new", "new"].into_iter().enumerate() {
            let name = evidence.reports[index].node.clone();
            let cluster = Some(cluster.to_owned());
            server(&mut evidence, index).cluster.clone_from(&cluster);
            evidence.members.push(Member { name, cluster, is_server: true, ..Member::default() });
        }
        evidence.reports.truncate(reports);
        server(&mut evidence, 0).leader = None;
        let found = problems(&evidence);
        assert!(found.iter().all(|it| !it.remedy.contains("raft recover")), "{found:#?}");
        assert!(found[0].remedy.contains("b (which belongs to another cluster)"), "{found:#?}");
    }
}

#[test]
fn the_advice_to_recover_names_a_voter_that_may_have_newer_data() {
    let mut evidence = healthy();
    evidence.reports.truncate(1);
    let own = server(&mut evidence, 0);
    own.leader = None;
    own.voters.extend(["d", "e"].map(str::to_owned));
    let emptied = |name: &str| Member { name: name.into(), is_server: true, ..Member::default() };
    evidence.members.extend(["b", "c", "d"].map(emptied));
    let found = problems(&evidence);
    assert!(found[0].remedy.contains("a report of e, which may have newer data"), "{found:#?}");
}

#[test]
fn a_server_of_consul_is_only_critical_after_the_switch() {
    let mut evidence = healthy();
    evidence.members.push(Member {
        name: "old".into(),
        is_consul_server: true,
        ..Member::default()
    });
    let is_reported = |evidence: &Evidence| {
        problems(evidence).iter().any(|it| it.cause.contains("run after the switch: old"))
    };
    assert!(!is_reported(&evidence));
    server(&mut evidence, 0).has_switched = true;
    assert!(is_reported(&evidence));
}
