//! Limits on the costs of writes and reads, and the quota.

use model::{
    AclAuthMethod, AclToken, Blob, ConfigEntry, EntryKind, KvChange, KvCopy, KvVerb, Session,
    Token, TxnOp,
};
use serde_json::{Value, json};
use server::acl::Caller;
use server::endpoint::Prepared;
use server::leader::tombstones::reap_early;
use server::request::{
    Form, MeshQuery, MeshWrite, Query, QueryChange, ReadOptions, RequestError, Write,
};
use state::{AclCommand, Command, Level, Outcome, Quota};

use crate::common::{Fixture, health, kv};

fn fixture() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.apply(&Command::Checkpoint(Level::BASELINE).encode());
    fixture.register(json!({"Node": "n", "Address": "127.0.0.1"})).expect("a node");
    fixture
}

fn on_node(service: &Value, checks: impl IntoIterator<Item = Value>) -> Value {
    json!({"Node": "n", "SkipNodeUpdate": true, "Service": service, "Checks": Vec::from_iter(checks)})
}

fn set(key: &str, bytes: usize) -> Write {
    kv(KvVerb::Set, key, Blob::new(vec![0; bytes]), 0)
}

fn prepared(fixture: &Fixture, write: &Write) -> Vec<u8> {
    match fixture.prepare(&Caller::everything(), write) {
        Ok(Prepared::Propose(command, _)) => command,
        other => panic!("{other:?}"),
    }
}

fn entry(kind: EntryKind, name: &str, fields: &Value) -> Write {
    let entry: ConfigEntry = crate::chains::created(kind, name, fields.clone());
    MeshWrite::PutEntry { entry, cas: None }.into()
}

fn size(fixture: &Fixture) -> u64 {
    fixture.reader.load().size()
}

#[track_caller]
fn assert_refused<T>(result: Result<T, RequestError>, text: &str) {
    let message = result.err().expect("a refusal").message;
    assert!(message.contains(text), "{message}");
}

/// Servers of different versions must agree on them.
#[test]
fn sizes_only_change_with_the_feature_level() {
    let mut fixture = fixture();
    let service = json!({"Service": "web", "Tags": ["a"], "Meta": {"b": "c"}});
    fixture.register(on_node(&service, [json!({"Name": "c", "ServiceID": "web"})])).unwrap();
    fixture.put("key", "value");
    fixture.write(&entry(EntryKind::ServiceDefaults, "web", &json!({"Protocol": "http"}))).unwrap();
    assert_eq!(size(&fixture), 5737);
}

#[test]
fn concurrent_writes_are_checked_again_when_they_are_applied() {
    let mut fixture = fixture();
    let copy =
        KvCopy { from: "a/".into(), to: "p".repeat(16_000).as_str().into(), ..KvCopy::default() };
    let copy = prepared(&fixture, &Write::KvCopy(copy));
    (0..3000).for_each(|number| assert!(fixture.put(&format!("a/{number}"), "")));
    assert_eq!(fixture.apply(&copy), Outcome::Outdated);

    fixture.quota = Quota::of(size(&fixture) + 15_000);
    let [first, second] = ["x", "y"].map(|key| prepared(&fixture, &set(key, 10_000)));
    // Only the quota in the log counts.
    fixture.quota = Quota::of(1);
    assert_eq!(
        [fixture.apply(&first), fixture.apply(&second)],
        [Outcome::Bool(true), Outcome::Outdated]
    );
}

#[test]
fn a_new_cluster_checks_costs_before_its_level_is_raised() {
    let mut fixture = Fixture::new();
    assert_eq!(Level::of(&prepared(&fixture, &set("a", 1))), Level::FIRST);
    assert_refused(fixture.write(&set("a", 17 << 20)), "bytes in the Raft log");
    fixture.quota = Quota::of(1);
    assert_refused(fixture.write(&set("a", 1)), "state quota exceeded");
}

#[test]
fn each_essential_has_a_bounded_reserve_even_far_above_the_quota() {
    let mut fixture = fixture();
    fixture.write(&set("large", 4 << 20)).unwrap();
    let method = AclAuthMethod { name: "m".to_owned(), ..AclAuthMethod::default() };
    fixture.apply(&Command::Acl(AclCommand::PutAuthMethod(method.into())).encode());
    fixture.quota = Quota::of(1);
    let (before, id) =
        (size(&fixture), |number: usize| format!("00000000-0000-4000-8000-{number:012}"));
    let session = |at| {
        Command::SessionCreate(Session {
            id: id(at).into(),
            node: "n".into(),
            ..Session::default()
        })
    };
    let lock = |at| {
        Command::KvChange(KvChange {
            verb: KvVerb::Lock,
            key: id(at).as_str().into(),
            session: id(0).into(),
            ..KvChange::default()
        })
    };
    let login = |at| {
        let token = AclToken {
            accessor_id: id(at),
            secret_id: Token::new(id(at)),
            auth_method: "m".to_owned(),
            ..AclToken::default()
        };
        Command::Acl(AclCommand::PutToken(token.into()))
    };
    for command in [&session as &dyn Fn(usize) -> Command, &lock, &login] {
        let accepted = (0..1000).map_while(|at| {
            let admitted = server::cost::admit(
                &fixture.reader.load(),
                &Caller::everything(),
                &command(at),
                fixture.quota,
            );
            Some(fixture.apply(&admitted.ok()?))
        });
        let accepted = accepted
            .filter(|it| matches!(it, Outcome::Bool(true) | Outcome::Locked { .. }))
            .count();
        assert!((100..1000).contains(&accepted), "{accepted}");
    }
    assert!(size(&fixture) - before <= 3 * fixture.quota.reserve());
    let change = |verb| {
        model::TxnOp::Kv(KvChange { verb, key: id(0).as_str().into(), ..KvChange::default() })
    };
    let without_lock = Write::Txn(vec![change(KvVerb::Delete), change(KvVerb::Set)]);
    assert_refused(fixture.answer(&without_lock), "state quota exceeded");
    assert_refused(fixture.write(&set("new", 0)), "state quota exceeded");
    assert_eq!(fixture.write(&set("large", 4 << 20)), Ok(true));
}

#[test]
fn new_tokens_use_the_reserve_and_leave_a_part_for_changes_of_permissions() {
    let mut fixture = fixture();
    fixture.write(&set("large", 4 << 20)).unwrap();
    let put = |fixture: &mut Fixture, number: usize, description: &str| {
        let id = format!("00000000-0000-4000-8000-{number:012}");
        let token = AclToken {
            secret_id: Token::new(id.clone()),
            accessor_id: id,
            description: description.to_owned(),
            ..AclToken::default()
        };
        let command = Command::Acl(AclCommand::PutToken(token.into()));
        let admitted = server::cost::admit(
            &fixture.reader.load(),
            &Caller::everything(),
            &command,
            Quota::of(1),
        );
        admitted.is_ok_and(|command| fixture.apply(&command) == Outcome::Bool(true))
    };
    let created = (0..1000).take_while(|number| put(&mut fixture, *number, "")).count();
    assert!((100..1000).contains(&created), "{created}");
    assert!(put(&mut fixture, 0, &"x".repeat(10_000)));
}

#[test]
fn health_changes_without_growing_a_full_state() {
    let mut fixture = fixture();
    let check = |status: &str, output: &str| {
        [json!({"Name": "c", "ServiceID": "web", "Status": status, "Output": output})]
    };
    fixture.register(on_node(&json!({"Service": "web"}), check("passing", ""))).unwrap();
    let tagged = json!({"Service": "web", "Tags": ["t".repeat(500_000)]});
    fixture.register(on_node(&tagged, [])).unwrap();
    fixture.quota = Quota::of(1);
    let before = size(&fixture);
    assert_eq!(fixture.register(on_node(&tagged, check("critical", &"€".repeat(1000)))), Ok(true));
    let view = fixture.reader.view();
    let stored = view.checks().next().unwrap();
    assert_eq!((stored.is_critical(), stored.output.len(), view.size()), (true, 255, before));
}

#[test]
fn rows_beyond_the_limits_can_change_their_health_and_be_deleted() {
    let (mut fixture, name) = (Fixture::new(), "n".repeat(9000));
    let registration = |status| {
        let check = json!({"Node": name, "CheckID": "c", "ServiceID": "web", "Status": status});
        let service = json!({"ID": "web", "Service": "web", "Tags": vec!["t"; 20_000]});
        json!({"Node": name, "Address": "a", "Datacenter": "dc1", "Service": service, "Check": check})
    };
    assert_refused(fixture.register(registration("passing")), "exceeds the limit");
    fixture.apply(
        &Command::Register(serde_json::from_value(registration("passing")).unwrap()).encode(),
    );
    assert_eq!(fixture.register(registration("critical")), Ok(true));
    fixture
        .write(&Write::Deregister(serde_json::from_value(json!({"Node": name})).unwrap()))
        .unwrap();
    assert_eq!(size(&fixture), 0);
}

#[test]
fn a_large_row_cannot_turn_its_size_into_a_long_name() {
    let mut fixture = fixture();
    fixture
        .register(on_node(&json!({"Service": "web", "Tags": ["t".repeat(500_000)]}), []))
        .unwrap();
    let renamed = json!({"ID": "web", "Service": "w".repeat(9000)});
    assert_refused(fixture.register(on_node(&renamed, [])), "the service name exceeds");
}

#[test]
fn tombstones_give_way_to_data() {
    let mut fixture = fixture();
    let (before, key) = (size(&fixture), "k".repeat(10_000));
    fixture.put(&key, "");
    fixture.write(&kv(KvVerb::Delete, &key, Blob::default(), 0)).unwrap();
    assert_eq!(reap_early(&fixture.reader.load(), Quota::of(1 << 20)), None);
    let command = reap_early(&fixture.reader.load(), Quota::of(30_000)).unwrap();
    fixture.apply(&command.encode());
    assert_eq!(size(&fixture), before);
}

#[test]
fn the_instances_of_a_node_cannot_multiply_its_checks() {
    let mut fixture = fixture();
    for number in 0..300 {
        fixture
            .register(on_node(&json!({"Service": "web", "ID": format!("w{number}")}), []))
            .unwrap();
    }
    let many = (0..800).map(|number| json!({"Name": format!("c{number}")}));
    assert_refused(fixture.register(on_node(&Value::Null, many)), "steps");
    fixture
        .register(on_node(&Value::Null, [json!({"Name": "c", "Notes": "n".repeat(500_000)})]))
        .unwrap();
    for form in [Form::Json, Form::Rows] {
        let options = ReadOptions { form, ..ReadOptions::default() };
        assert_refused(fixture.read(&options, health("web", false)), "rows of this result repeat");
    }
}

#[test]
fn the_longest_chain_of_sessions_and_checks_ends_on_a_normal_stack() {
    let (mut fixture, id) =
        (fixture(), |number: u64| format!("00000000-0000-4000-8000-{number:012}"));
    let follower = |at| {
        on_node(
            &Value::Null,
            [json!({"Name": id(at), "Type": "session", "Definition": {"SessionName": id(at)}})],
        )
    };
    let count = state::limits::SESSION_CHECKS.max;
    for at in 0..count {
        fixture.register(follower(at)).unwrap();
        let checks = Vec::from_iter(at.checked_sub(1).map(|before| id(before).into()));
        let session = Session {
            id: id(at).into(),
            name: id(at),
            node: "n".into(),
            checks,
            ..Session::default()
        };
        fixture.write(&Write::SessionCreate(session)).unwrap();
    }
    assert_refused(fixture.register(follower(count)), "checks of the type session");
    fixture.write(&Write::SessionDestroy(id(0).into())).unwrap();
    assert_eq!(fixture.reader.load().sessions().count(), 0);
}

#[test]
fn config_entries_and_templates_cannot_multiply_their_parts() {
    let mut fixture = fixture();
    let names: Vec<_> = (0..1000).map(|number| format!("d{number}")).collect();
    let failover =
        json!({"Failover": {"*": {"Service": "s".repeat(16_000), "Datacenters": names}}});
    assert_refused(
        fixture.write(&entry(EntryKind::ServiceResolver, "web", &failover)),
        "the discovery chain exceeds",
    );

    let sources: Vec<_> =
        names.iter().map(|name| json!({"Name": name, "Action": "allow"})).collect();
    let meta: Value = names[..60].iter().map(|name| (name, "v".repeat(500))).collect();
    let intentions =
        |meta| entry(EntryKind::ServiceIntentions, "*", &json!({"Sources": sources, "Meta": meta}));
    assert_refused(fixture.write(&intentions(meta)), "the object exceeds");
    fixture.write(&intentions(json!({}))).unwrap();
    let matching = MeshQuery::IntentionMatch { side: model::IntentionSide::Destination, names };
    assert_refused(fixture.read(&ReadOptions::default(), Query::Mesh(matching)), "repeat");

    let rules = json!({"Rules": vec![json!({}); 10_000]});
    assert_refused(
        fixture.write(&entry(EntryKind::HttpRoute, "web", &rules)),
        "the config entry exceeds",
    );

    let upstreams = json!({"UpstreamConfig": {"Defaults": {"Protocol": "p".repeat(100_000)}}});
    assert_refused(
        fixture.write(&entry(EntryKind::ServiceDefaults, "web", &upstreams)),
        "exceeds the limit",
    );

    let service = json!({"Service": "${name.full}".repeat(5000)});
    let id = "00000000-0000-4000-8000-000000000000";
    let template = json!({"ID": id, "Template": {"Type": "name_prefix_match"}, "Service": service});
    let change = QueryChange::Create(serde_json::from_value(template).unwrap());
    assert_refused(fixture.write(&Write::PreparedQuery(change.into())), "the template exceeds");
}

#[test]
fn texts_count_with_their_escapes() {
    for text in ('\0'..='\u{ffff}').map(String::from) {
        assert_eq!(state::escaped_len(&text) + 2, model::to_json(&text).unwrap().len(), "{text:?}");
    }
    let (mut fixture, text) = (fixture(), "\u{1}".repeat(20_000));
    let checks = (0..190).map(|at| json!({"Name": format!("c{at}"), "ServiceID": "w"}));
    let service = json!({"Service": "w", "Tags": [text]});
    assert_refused(fixture.register(on_node(&service, checks)), "checks repeat");
    fixture.register(on_node(&Value::Null, [json!({"Name": "c", "Output": text})])).unwrap();
    assert!(size(&fixture) > 120_000);
    (0..450).for_each(|at| assert!(fixture.put(&format!("{at}{}", &text[..16_000]), "")));
    assert_refused(fixture.read(&ReadOptions::default(), crate::common::list("")), "escaping");
}

#[test]
fn what_is_too_deep_to_decode_is_not_proposed() {
    let mut fixture = fixture();
    let config = json!({"a": (0..64).fold(json!(0), |inner, _| json!([inner]))});
    let proxy = json!({"DestinationServiceName": "w", "Config": config});
    let service = json!({"Service": "p", "Kind": "connect-proxy", "Port": 1, "Proxy": proxy});
    assert_refused(fixture.register(on_node(&service, [])), "levels of nesting");
    let defaults = entry(EntryKind::ProxyDefaults, "global", &json!({"Config": config}));
    assert_refused(fixture.prepare(&Caller::everything(), &defaults), "levels of nesting");
}

#[test]
fn maintenance_and_denials_use_the_reserve() {
    let mut fixture = fixture();
    fixture.register(on_node(&json!({"Service": "web"}), [])).unwrap();
    fixture.write(&set("large", 1 << 20)).unwrap();
    fixture.quota = Quota::of(1);
    let check = |id: &str, service: &str| {
        on_node(&Value::Null, [json!({"Name": id, "ServiceID": service})])
    };
    fixture.register(check("_node_maintenance", "")).unwrap();
    fixture.register(check("_service_maintenance:web", "web")).unwrap();
    assert_refused(fixture.register(check("other", "web")), "state quota exceeded");
    assert!(
        (0..1000).any(|at| fixture
            .register(check(&format!("_service_maintenance:{at}"), "web"))
            .is_err())
    );
    for (action, fits) in [("allow", false), ("deny", true)] {
        let one = json!({"SourceName": "a", "DestinationName": "web", "Action": action});
        let one: Write = MeshWrite::PutIntention(serde_json::from_value(one).unwrap()).into();
        let all = json!({"Sources": [{"Name": "a", "Action": action}]});
        for write in [one, entry(EntryKind::ServiceIntentions, "db", &all)] {
            let result = fixture.answer(&write);
            assert_eq!(result.is_ok(), fits, "{result:?}");
        }
    }
}

#[test]
fn other_keys_cannot_take_the_space_of_a_lock() {
    let (mut fixture, id) = (fixture(), "00000000-0000-4000-8000-000000000000");
    let session = Session { id: id.into(), node: "n".into(), ..Session::default() };
    fixture.write(&Write::SessionCreate(session)).unwrap();
    let mut fits = |verb, key: &str, flags| {
        let change =
            KvChange { verb, key: key.into(), flags, session: id.into(), ..KvChange::default() };
        let admitted = server::cost::admit(
            &fixture.reader.load(),
            &Caller::everything(),
            &Command::KvChange(change),
            Quota::of(1),
        );
        admitted.map(|command| fixture.apply(&command)).is_ok_and(|it| it != Outcome::Outdated)
    };
    let leader = "l".repeat(1000);
    assert!((0..1000).any(|at| !fits(KvVerb::Set, &format!("s{at}"), 0xe0f6_9a2b_aa41_4de0)));
    assert!(fits(KvVerb::Lock, &leader, 0) && fits(KvVerb::Unlock, &leader, 0));
    assert!((0..1000).any(|at| !fits(KvVerb::Lock, &format!("l{at}"), 0)));
    assert!(fits(KvVerb::Lock, &leader, 0));
}

#[test]
fn the_limits_of_a_transaction_do_not_depend_on_hidden_names() {
    let mut fixture = fixture();
    (0..100).for_each(|at| assert!(fixture.put(&format!("secret/{at}"), "")));
    let view = fixture.reader.view();
    let delete = KvChange { verb: KvVerb::Delete, key: "a".into(), ..KvChange::default() };
    for guess in ["secret/", "wrong/"] {
        let read = model::TxnRead::KvTree { prefix: guess.into() };
        let mut operations = vec![model::TxnOp::Kv(delete.clone()); 1000];
        operations.extend(vec![model::TxnOp::Read(read.clone()); 1000]);
        assert!(view.txn_cost(&operations).is_ok(), "{guess}");
        assert!(view.check_repetition(operations.into_iter(), |_, _| false).is_ok(), "{guess}");
        assert!(view.check_trees(&vec![read; 3000]).is_err(), "{guess}");
    }
}

#[test]
fn the_regular_expressions_of_an_entry_share_a_limit() {
    let mut fixture = fixture();
    fixture.write(&entry(EntryKind::ProxyDefaults, "global", &http_defaults())).unwrap();
    let regex = format!("(?i){}", r"[\x00-\x{10FFFF}]".repeat(15));
    let route = json!({"Match": {"HTTP": {"PathRegex": regex}}});
    let source = |at| {
        let permission = json!({"Action": "allow", "HTTP": {"PathRegex": regex}});
        json!({"Name": format!("s{at}"), "Permissions": [permission]})
    };
    let subset = json!({"Filter": "Service.ID matches `(?:b{1000}){5}`"});
    let subsets: Value = (0..200).map(|at| (format!("s{at}"), subset.clone())).collect();
    for (kind, fields) in [
        (EntryKind::ServiceRouter, json!({"Routes": vec![route; 5]})),
        (EntryKind::ServiceIntentions, json!({"Sources": Vec::from_iter((0..5).map(source))})),
        (EntryKind::ServiceResolver, json!({"Subsets": subsets})),
    ] {
        assert_refused(fixture.write(&entry(kind, "web", &fields)), "simpler regular expressions");
    }
}

fn http_defaults() -> Value {
    json!({"Config": {"protocol": "http"}})
}

#[test]
fn a_match_of_intentions_counts_each_name_that_repeats_them() {
    let mut fixture = fixture();
    let sources = (0..1000).map(|at| json!({"Name": format!("s{at}"), "Action": "allow"}));
    let fields = json!({"Sources": Vec::from_iter(sources)});
    fixture.write(&entry(EntryKind::ServiceIntentions, "web", &fields)).unwrap();
    let matching = |names: Vec<String>| {
        Query::Mesh(MeshQuery::IntentionMatch { side: model::IntentionSide::Destination, names })
    };
    // Names in other namespaces match nothing, so nothing is copied for them.
    let (.., json) = fixture.json(matching((0..30).map(|at| format!("x{at}/web")).collect()));
    assert_eq!(json.matches("null").count(), 30, "{json}");
    fixture.write(&entry(EntryKind::ServiceIntentions, "*", &fields)).unwrap();
    let (names, options) = (
        (0..30).map(|at| format!("s{at}")).collect(),
        ReadOptions { form: server::request::Form::Json, ..ReadOptions::default() },
    );
    assert_refused(fixture.read(&options, matching(names)), "repeat");
}

#[test]
fn large_chains_of_others_neither_prevent_a_change_nor_hide_a_conflict() {
    let mut fixture = fixture();
    let long = "d".repeat(1000);
    let datacenters = Vec::from_iter((0..700).map(|at| format!("{long}{at}")));
    let large = json!({"Failover": {"*": {"Service": "victim", "Datacenters": datacenters}}});
    let mut store = |name: &str, fields: Value| {
        let entry = crate::chains::created(EntryKind::ServiceResolver, name, fields);
        crate::chains::put_unchecked(&mut fixture, entry);
    };
    store("a", large);
    (0..30).for_each(|at| store(&format!("a{at}"), json!({"Redirect": {"Service": "a"}})));
    store("victim", json!({"Subsets": {"v1": {}}}));
    store("z", json!({"Redirect": {"Service": "victim", "ServiceSubset": "v1"}}));
    let victim = |fields| entry(EntryKind::ServiceResolver, "victim", &fields);
    fixture.write(&victim(json!({"Subsets": {"v1": {}, "v2": {}}}))).unwrap();
    assert_refused(fixture.write(&victim(json!({}))), "does not have a subset");
}

#[test]
fn services_cannot_multiply_the_wildcard_of_a_gateway() {
    let mut fixture = fixture();
    for number in 0..2500 {
        fixture.register(on_node(&json!({"Service": format!("s{number}")}), [])).unwrap();
    }
    let query = || Query::Mesh(MeshQuery::GatewayServices { gateway: "g".into() });
    for (length, fits) in [(100, true), (15_000, false)] {
        let fields = json!({"Services": [{"Name": "*", "CAFile": "f".repeat(length)}]});
        fixture.write(&entry(EntryKind::TerminatingGateway, "g", &fields)).unwrap();
        let options = ReadOptions { form: Form::Json, ..ReadOptions::default() };
        let refusal = fixture.read(&options, query()).err().map(|error| error.message);
        assert_eq!(refusal.is_none_or(|it| !it.contains("wildcards")), fits);
    }
}

#[test]
fn a_list_of_intentions_is_limited_while_it_is_collected() {
    let mut fixture = fixture();
    let sources = (0..1000).map(|at| json!({"Name": format!("s{at}"), "Action": "allow"}));
    let fields = json!({"Sources": Vec::from_iter(sources)});
    fixture.write(&entry(EntryKind::ServiceIntentions, "web", &fields)).unwrap();
    fixture.shared = server::ResultCache::new("dc1").with_result_bytes_max(10_000).into();
    let options = ReadOptions { form: Form::Json, ..ReadOptions::default() };
    assert_refused(
        fixture.read(&options, Query::Mesh(MeshQuery::Intentions)),
        "list of intentions",
    );
}

#[test]
fn a_node_has_few_segments() {
    let mut fixture = fixture();
    let coordinate = |at: usize| model::NodeCoordinate {
        node: "n".into(),
        segment: at.to_string(),
        ..model::NodeCoordinate::default()
    };
    let mut batch = server::leader::coordinates::CoordinateBatch::default();
    (0..1000).for_each(|at| batch.push(coordinate(at)));
    for command in batch.take(&fixture.reader.view()) {
        fixture.apply(&command.encode());
    }
    assert_eq!(fixture.reader.load().coordinates_of("n").count(), 16);
    assert_refused(fixture.write(&Write::Coordinate(coordinate(1000))), "segments");
}

#[test]
fn work_that_can_be_repeated_counts_in_any_order() {
    let mut fixture = Fixture::new();
    for number in 0..100 {
        let command = prepared(&fixture, &set(&format!("a/{number}"), 0));
        fixture.apply(&command);
    }
    let delay = |write: Write| match fixture.prepare(&Caller::everything(), &write) {
        Ok(Prepared::Propose(_, cost)) => cost.delay(),
        other => panic!("{other:?}"),
    };
    let Write::Kv(deletion) = kv(KvVerb::DeleteTree, "a/", Blob::default(), 0) else {
        panic!("a change")
    };
    let (deletion, read) =
        (TxnOp::Kv(deletion), TxnOp::Read(model::TxnRead::KvGet { key: "missing".into() }));
    assert!(delay(Write::Txn(vec![deletion.clone()])) < 100);
    assert!(delay(Write::Txn(vec![deletion.clone(), read.clone()])) >= 100);
    assert!(delay(Write::Txn(vec![read, deletion])) >= 100);
    assert!(
        delay(entry(EntryKind::ServiceDefaults, "web", &json!({}))) >= state::limits::OTHER_STEPS
    );
}

#[test]
fn the_deletion_of_a_node_check_counts_the_instances_of_its_node() {
    let mut fixture = fixture();
    for number in 0..100 {
        let service = json!({"ID": format!("web{number}"), "Service": "web"});
        fixture
            .register(on_node(&service, [json!({"CheckID": "c", "Name": "c"})]))
            .expect("registered");
    }
    let deletion =
        model::Deregistration { node: "n".into(), check_id: "c".into(), ..Default::default() };
    let cost = fixture.reader.load().cost(&Command::Deregister(deletion)).expect("no limit");
    assert!(cost.delay() >= 100 * state::limits::JOIN_STEPS, "{cost:?}");
}
