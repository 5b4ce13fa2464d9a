//! Tests of folding, searches, the scope of a service, and callers.

use model::history::CHECK_RESULT;
use serde_json::{Value, json};

use super::*;

fn put_config(entry: Value) -> Command {
    let entry = serde_json::from_value(entry).unwrap();
    Command::PutConfigEntry(state::PutConfigEntry { entry, cas: None })
}

fn deny(sources: &[String], destination: &str) -> Command {
    let sources = Vec::from_iter(sources.iter().map(|it| json!({"Name": it, "Action": "deny"})));
    put_config(json!({"Kind": "service-intentions", "Name": destination, "Sources": sources}))
}

fn overview() -> HistoryQuery {
    HistoryQuery { fold: true, limit: 20, ..HistoryQuery::default() }
}

fn names(page: &HistoryPage) -> Vec<&str> {
    page.entries.iter().rev().map(|entry| entry.name.as_str()).collect()
}

#[test]
fn keys_that_are_written_every_ten_seconds_do_not_hide_an_earlier_change() {
    let mut server = Server::new();
    server.apply(&deny(&["web".to_owned()], "db"));
    let guilty_at = server.time;
    for _ in 0..360 {
        server.time = server.time.plus(Duration::from_secs(10));
        for key in ["db/leader", "db/members/pg1", "db/members/pg2"] {
            server.kv(KvVerb::Set, key);
        }
    }
    let page = server.read_as(&Caller::everything(), &overview());
    assert_eq!(
        (names(&page)[0], page.entries.len(), page.next),
        ("service-intentions/db", 7, None)
    );
    let newest = &page.entries[0];
    assert_eq!((newest.time, 1 + newest.omitted + newest.repeats), (server.time, 359));
    assert!(newest.first_time.unwrap() < guilty_at.plus(Duration::from_secs(21)));

    let entries = server.read_all(query("", ""));
    let mut joined = HistoryPage { entries, ..HistoryPage::default() };
    joined.fold_again(&overview());
    assert_eq!(joined.entries, server.read_as(&Caller::everything(), &overview()).entries);
    for query in [
        HistoryQuery { until: Some(guilty_at), ..query("", "") },
        HistoryQuery { search: "DENY intentions".to_owned(), ..query("", "") },
    ] {
        let found = server.read_as(&Caller::everything(), &query).entries;
        assert_eq!(found, page.entries[6..]);
    }
}

#[test]
fn short_jobs_are_folded_and_a_failure_among_them_is_not() {
    let mut server = Server::new();
    for number in 0..200 {
        let id = format!("job-{number}");
        server.apply(&register(&id, &id, "", "passing"));
        if number == 7 {
            server.apply(&register(&id, &id, "", "critical"));
        }
        server.apply(&deregister(&id));
    }
    let page = server.read_as(&Caller::everything(), &overview());
    assert_eq!(names(&page)[..2], ["a", "job-7"]);
    assert_eq!(page.entries.iter().map(|it| 1 + it.similar).sum::<u64>(), 802);
}

#[test]
fn folding_and_searches_reveal_no_hidden_objects_or_callers() {
    let mut server = Server::new();
    (0..9).for_each(|number| server.kv(KvVerb::Set, &format!("app/{number}")));
    for (accessor, flags) in [("alice", 21), ("mallory", 22), ("alice", 23)] {
        let write =
            KvChange { verb: KvVerb::Set, key: "app/8".into(), flags, ..KvChange::default() };
        server.apply_from(Origin { accessor, ..Origin::default() }, &Command::KvChange(write));
    }
    for (more, counts, matches) in [("", &[2, 0][..], 0), (r#"operator = "read""#, &[1, 0, 0], 1)] {
        let reader = reader_with(&format!("key \"app/8\" {{ policy = \"read\" }}\n{more}"));
        let rows = server.read_as(&reader, &overview()).entries;
        assert_eq!(Vec::from_iter(rows.iter().map(|it| it.repeats + it.similar)), counts);
        for (text, expected) in [("mallory", matches), ("app/1", 0)] {
            let search = HistoryQuery { search: text.to_owned(), ..overview() };
            assert_eq!(server.read_as(&reader, &search).entries.len(), expected);
        }
    }
}

#[test]
fn the_history_of_a_service_includes_its_sidecars() {
    let mut server = Server::new();
    let proxies = [("web-sidecar-proxy", "p", "web"), ("envoy", "q", "web"), ("envoy", "r", "db")];
    for (service, id, destination) in proxies {
        server.apply(&register(service, id, destination, "passing"));
        server.apply(&register(service, id, destination, "critical"));
    }
    let current = HistoryQuery { current: true, ..query("service", "web") };
    assert_eq!(names(&server.read_as(&Caller::everything(), &current)), ["p", "q"]);
    server.apply(&deregister("q"));
    assert_eq!(names(&server.read("service", "web")).concat(), "pppqqqqq");
    let reader = reader_with(
        r#"node "a" { policy = "read" }
        service_prefix "web" { policy = "read" }"#,
    );
    assert_eq!(names(&server.read_as(&reader, &query("service", "web"))).concat(), "ppp");
}

#[test]
fn the_history_of_a_service_includes_its_intentions_and_config_entries() {
    let mut server = Server::new();
    let many = (0..400).map(|number| format!("other-service-{number}"));
    server.apply(&deny(&Vec::from_iter(many.chain(["web".to_owned()])), "db"));
    for name in ["web", "cache"] {
        server.apply(&deny(&["api".to_owned()], name));
        server.apply(&put_config(json!({"Kind": "service-resolver", "Name": name})));
    }
    server.apply(&put_config(json!({"Kind": "proxy-defaults", "Name": "global"})));
    let expected = [
        "service-intentions/db",
        "service-intentions/web",
        "service-resolver/web",
        "proxy-defaults/global",
    ];
    assert_eq!(names(&server.read("service", "web")), expected);
    let reader = reader_with(r#"service "web" { policy = "read" }"#);
    assert_eq!(names(&server.read_as(&reader, &query("service", "web"))), expected[1..]);
}

#[test]
fn the_result_of_a_check_blames_no_caller_and_a_false_cause_hides_none() {
    let mut server = Server::new();
    let agent = Origin { accessor: "app", cause: CHECK_RESULT, ..Origin::default() };
    server.apply_from(agent, &register("web", "web", "", "passing"));
    let liar = Origin { address: "10.0.0.1".parse().ok(), ..agent };
    server.apply_from(liar, &register("web", "web", "", "critical"));
    let roles = |page: HistoryPage| {
        Vec::from_iter(page.entries.iter().map(|it| (it.caller.is_some(), it.writer.is_some())))
    };
    assert_eq!(roles(server.read("check", "web")), [(true, false), (false, true)]);
    let reader = reader_with(r#"node "a" { policy = "read" }"#);
    assert_eq!(roles(server.read_as(&reader, &query("", ""))), [(false, false)]);
}

#[test]
fn the_past_output_of_a_check_is_for_its_owner_and_operators() {
    let mut server = Server::new();
    server.check("a", "web", "critical", "login with hunter2 failed");
    for (more, is_shown) in [
        ("", false),
        (r#"service "db" { policy = "write" }"#, false),
        (r#"service "web" { policy = "write" }"#, true),
        (r#"operator = "read""#, true),
    ] {
        let rules = r#"node "a" { policy = "read" } service_prefix "" { policy = "read" }"#;
        let page =
            server.read_as(&reader_with(&format!("{rules}\n{more}")), &query("check", "web"));
        assert_eq!(page.entries[0].detail.contains("hunter2"), is_shown, "{more}");
    }
}
