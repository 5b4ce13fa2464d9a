//! Tests of the leader's tasks: reconciliation of members with the catalog, and removal of
//! tombstones.

use std::time::Duration;

use crate::common::{Fixture, reconcile};
use model::{AgentMember, Blob, KvVerb, MemberStatus, NodeName};
use serde_json::json;
use server::leader::tombstones::TombstoneReaper;
use server::request::{Query, Rows};

const ID: &str = "11111111-2222-3333-4444-55555555555";

fn member(number: u8, role: &str, status: MemberStatus) -> AgentMember {
    let tags = [
        ("role", role),
        ("dc", "dc1"),
        ("id", &format!("{ID}{number}")),
        ("port", "8300"),
        ("raft_vsn", "3"),
        ("build", "1.8.7:"),
    ];
    AgentMember {
        name: format!("n{number}"),
        addr: format!("10.0.0.{number}"),
        port: 8301,
        tags: tags.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        status: status.number(),
        protocol_min: 1,
        protocol_max: 5,
        protocol_cur: 2,
        ..AgentMember::default()
    }
}

/// Reconciles until there is nothing left to write. Returns the number of writes.
fn settle(fixture: &mut Fixture, members: &[AgentMember]) -> usize {
    let own = NodeName::new("n1");
    let writes = reconcile(&fixture.reader.view(), members, &own, "dc1");
    for write in &writes {
        fixture.answer(write).expect("the catalog accepts what the leader writes");
    }
    let again = reconcile(&fixture.reader.view(), members, &own, "dc1");
    assert!(again.is_empty(), "only differences are written: {again:?}");
    writes.len()
}

fn dump(fixture: &Fixture, node: &str) -> Option<serde_json::Value> {
    match fixture.rows(&Query::NodeDump { node: node.into() }) {
        Rows::NodeDump(dump) => dump.map(|dump| serde_json::to_value(dump).expect("it encodes")),
        other => panic!("not a dump: {other:?}"),
    }
}

#[test]
fn members_join_fail_recover_and_leave() {
    use MemberStatus::{Alive, Failed, Left};
    let mut fixture = Fixture::new();
    fixture
        .register(
            json!({"Node": "external", "Address": "db.example", "Service": {"Service": "db"}}),
        )
        .expect("accepted");
    let server = member(1, "consul", Alive);
    assert_eq!(
        settle(
            &mut fixture,
            &[server.clone(), member(2, "node", Alive), member(3, "node", Failed)]
        ),
        2
    );
    assert!(dump(&fixture, "n3").is_none(), "who failed before being known is not registered");
    let n1 = dump(&fixture, "n1").expect("it is registered");
    assert_eq!(n1[0]["Node"]["Address"], "10.0.0.1");
    assert_eq!(n1[0]["Services"]["consul"]["Port"], 8300);
    let meta = json!({"non_voter": "false", "read_replica": "false", "raft_version": "3", "serf_protocol_current": "2",
        "serf_protocol_max": "5", "serf_protocol_min": "1", "version": "1.8.7"});
    assert_eq!(n1[0]["Services"]["consul"]["Meta"], meta);
    assert_eq!(n1[1][0]["CheckID"], "serfHealth");
    assert_eq!(n1[1][0]["Name"], "Serf Health Status");
    assert_eq!(n1[1][0]["Output"], "Agent alive and reachable");
    assert_eq!(dump(&fixture, "n2").expect("it is registered")[0]["Services"], json!({}));

    assert_eq!(settle(&mut fixture, &[server.clone(), member(2, "node", Failed)]), 1);
    let n2 = dump(&fixture, "n2").expect("a failed node stays");
    assert_eq!(
        (&n2[1][0]["Status"], &n2[1][0]["Output"]),
        (&json!("critical"), &json!("Agent not live or unreachable"))
    );
    assert_eq!(settle(&mut fixture, &[server.clone(), member(2, "node", Alive)]), 1);
    assert_eq!(dump(&fixture, "n2").expect("it is back")[1][0]["Status"], "passing");

    assert_eq!(settle(&mut fixture, &[server.clone(), member(2, "node", Left)]), 1);
    assert!(dump(&fixture, "n2").is_none());
    settle(&mut fixture, &[server.clone(), member(2, "node", Alive)]);
    assert_eq!(settle(&mut fixture, &[server]), 1, "who is no longer known was reaped");
    assert!(dump(&fixture, "n2").is_none());
    assert_eq!(
        settle(&mut fixture, &[member(1, "consul", Left)]),
        0,
        "the leader does not take itself out"
    );
    assert_eq!(settle(&mut fixture, &[]), 0);
    assert!(dump(&fixture, "external").is_some(), "nodes from outside are not touched");
}

#[test]
fn a_new_address_is_written_and_other_agent_data_is_kept() {
    let mut fixture = Fixture::new();
    settle(&mut fixture, &[member(1, "consul", MemberStatus::Alive)]);
    let reported = json!({"Node": "n1", "ID": format!("{ID}1"), "Address": "10.0.0.1", "NodeMeta": {"a": "b"},
        "TaggedAddresses": {"lan": "10.0.0.1", "wan": "1.2.3.4"}});
    fixture.register(reported).expect("accepted");
    let moved =
        AgentMember { addr: "10.9.9.9".to_owned(), ..member(1, "consul", MemberStatus::Alive) };
    assert_eq!(settle(&mut fixture, &[moved]), 1);
    let n1 = &dump(&fixture, "n1").expect("it is registered")[0]["Node"];
    assert_eq!((&n1["Address"], &n1["Meta"]), (&json!("10.9.9.9"), &json!({"a": "b"})));
    assert_eq!(n1["TaggedAddresses"], json!({"lan": "10.9.9.9", "wan": "1.2.3.4"}));
}

#[test]
fn a_leader_with_an_older_view_does_not_overwrite_an_agents_new_address() {
    let mut fixture = Fixture::new();
    settle(&mut fixture, &[member(1, "consul", MemberStatus::Alive)]);
    let moved =
        AgentMember { addr: "10.9.9.9".to_owned(), ..member(1, "consul", MemberStatus::Alive) };
    let planned = reconcile(
        &fixture.reader.view(),
        std::slice::from_ref(&moved),
        &NodeName::new("n1"),
        "dc1",
    );
    let reported = json!({"Node": "n1", "ID": format!("{ID}1"), "Address": "10.9.9.9", "NodeMeta": {"new": "1"},
        "TaggedAddresses": {"lan": "10.9.9.9", "wan": "5.6.7.8"}});
    fixture.register(reported).expect("accepted");
    for write in &planned {
        fixture.answer(write).expect("the catalog accepts what the leader writes");
    }
    let n1 = &dump(&fixture, "n1").expect("it is registered")[0]["Node"];
    assert_eq!(
        (&n1["TaggedAddresses"]["wan"], &n1["Meta"]),
        (&json!("5.6.7.8"), &json!({"new": "1"}))
    );
    assert_eq!(settle(&mut fixture, &[moved]), 0);
}

#[test]
fn a_new_node_can_take_the_name_of_an_undetected_failed_node() {
    let mut fixture = Fixture::new();
    let (leader, mut server) =
        (member(1, "consul", MemberStatus::Alive), member(2, "consul", MemberStatus::Alive));
    settle(&mut fixture, &[leader.clone(), server.clone()]);
    server.tags.insert("id".to_owned(), format!("{ID}9"));
    server.addr = "10.0.0.9".to_owned();
    assert_eq!(settle(&mut fixture, &[leader, server]), 2);
    let n2 = dump(&fixture, "n2").expect("it is registered");
    assert_eq!(
        (&n2[0]["Node"]["ID"], &n2[0]["Node"]["Address"]),
        (&json!(format!("{ID}9")), &json!("10.0.0.9"))
    );
    assert_eq!(n2[1][0]["Status"], "passing");
}

#[test]
fn members_do_not_change_external_nodes() {
    let mut fixture = Fixture::new();
    // Members claim a name, an ID, and both with the address.
    for (name, number, address) in
        [("n2", 8, "10.9.9.9"), ("other", 3, "10.9.9.9"), ("n4", 4, "10.0.0.4")]
    {
        let service = json!({"Service": "pay"});
        let node = json!({"Node": name, "ID": format!("{ID}{number}"), "Address": address, "Service": service});
        fixture.register(node).expect("a valid registration");
    }
    for status in [MemberStatus::Alive, MemberStatus::Failed, MemberStatus::Left] {
        assert_eq!(
            settle(&mut fixture, &[2, 3, 4].map(|number| member(number, "node", status))),
            0,
            "{status:?}"
        );
    }
}

#[test]
fn members_of_other_datacenters_and_programs_are_ignored() {
    let mut fixture = Fixture::new();
    let mut elsewhere = member(1, "consul", MemberStatus::Alive);
    elsewhere.tags.insert("dc".to_owned(), "dc2".to_owned());
    let foreign =
        AgentMember { tags: Default::default(), ..member(2, "node", MemberStatus::Alive) };
    assert_eq!(settle(&mut fixture, &[elsewhere, foreign]), 0);
}

#[test]
fn tombstones_are_removed_in_batches_after_fifteen_minutes() {
    let mut fixture = Fixture::new();
    let mut reaper = TombstoneReaper::new();
    let at = Duration::from_secs;
    let delete = |fixture: &mut Fixture, key: &str| {
        fixture.put(key, "x");
        fixture
            .write(&crate::common::kv(KvVerb::Delete, key, Blob::default(), 0))
            .expect("accepted");
        fixture.index
    };
    assert_eq!(reaper.tick(at(0), &fixture.reader.view()), None);
    delete(&mut fixture, "a/1");
    assert_eq!(reaper.tick(at(1), &fixture.reader.view()), None);
    let second = delete(&mut fixture, "a/2");
    assert_eq!(reaper.tick(at(29), &fixture.reader.view()), None);
    let third = delete(&mut fixture, "a/3");
    assert_eq!(reaper.tick(at(200), &fixture.reader.view()), None);
    assert_eq!(reaper.tick(at(929), &fixture.reader.view()), None);
    let due = reaper.tick(at(930), &fixture.reader.view());
    assert_eq!(due, Some(state::Command::ReapTombstones { index: second }));
    assert_eq!(reaper.tick(at(931), &fixture.reader.view()), due, "due until it is done");
    fixture.store.apply(fixture.index + 1, &due.expect("it is due").encode());
    fixture.store.publish();
    assert_eq!(fixture.reader.view().oldest_tombstone(), Some(third));
    assert_eq!(reaper.tick(at(932), &fixture.reader.view()), None);
    assert_eq!(
        reaper.tick(at(2_000), &fixture.reader.view()),
        Some(state::Command::ReapTombstones { index: third })
    );
}

#[test]
fn members_with_invalid_tags_or_names_do_not_hold_up_the_others() {
    let mut members = [1, 2, 3].map(|number| member(number, "consul", MemberStatus::Alive));
    members[0].tags.insert("id".to_owned(), "none".to_owned());
    members[1].name = "../../kv/a".to_owned();
    members[2].tags.insert("port".to_owned(), "70000".to_owned());
    let mut fixture = Fixture::new();
    assert_eq!(settle(&mut fixture, &members), 1);
    assert_eq!(fixture.reader.load().instance("n3", "consul").map(|it| it.service.port), Some(0));
}

#[test]
fn a_server_that_returns_as_a_client_agent_leaves_the_service_consul() {
    let mut fixture = Fixture::new();
    for (role, count) in [("consul", 1), ("node", 0)] {
        settle(&mut fixture, &[member(2, role, MemberStatus::Alive)]);
        assert_eq!(fixture.reader.view().instances_of("consul").count(), count);
    }
}
