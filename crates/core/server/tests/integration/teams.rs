//! Shares of the quota for teams, and restrictions for the tokens of teams and pods.

use model::{
    AclToken, Blob, ConfigEntry, EntryKind, ErrorReason, KvChange, KvCopy, KvVerb, ObjectVerb,
    Token, TxnOp, teams,
};
use serde_json::{Value, json};
use server::acl::Caller;
use server::endpoint::{Prepared, finish_write};
use server::request::{
    EntryScope, ErrorKind, MeshQuery, MeshWrite, Query, QueryChange, RequestError, Response, Write,
};
use state::{AclCommand, Command, Level, Outcome, Quota};

use crate::common::{Fixture, kv};
use crate::permitted_requests::from;

const QUOTA: u64 = 16 << 20;

/// Write of a team, with a number that makes it unique and the size of its payload.
type Kind = fn(&mut Fixture, &str, usize, usize) -> Result<(), RequestError>;

const ORDINARY: [Kind; 8] =
    [key, entry, route, allowance, instance, check, declared_token, pod_token];
const ESSENTIAL: [Kind; 5] = [session, lock, login, denial, maintenance];

fn fixture() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.apply(&Command::Checkpoint(Level::SUPPORTED).encode());
    let method = model::AclAuthMethod { name: "m".to_owned(), ..Default::default() };
    fixture.apply(&Command::Acl(AclCommand::PutAuthMethod(method.into())).encode());
    fixture.quota = Quota { bytes: QUOTA, team_percent: 80 };
    fixture.register(json!({"Node": "n", "Address": "a"})).unwrap();
    for team in ["a", "b"] {
        let node = from(json!({"Node": teams::session_node(team)}));
        run(&mut fixture, &Command::Register(node)).unwrap();
        instance(&mut fixture, team, 0, 0).unwrap();
        session(&mut fixture, team, 0, 0).unwrap();
    }
    fixture
}

fn id(team: &str, at: usize) -> String {
    format!("{team:0>8}-0000-4000-8000-{at:012}")
}

fn name(team: &str, at: usize) -> String {
    format!("team-{team}--s{at}")
}

fn run(fixture: &mut Fixture, command: &Command) -> Result<(), RequestError> {
    let view = fixture.reader.view();
    let admitted = server::cost::admit(&view, &Caller::everything(), command, fixture.quota)?;
    finish_write(fixture.apply(&admitted)).map(drop)
}

fn set(team: &str, at: usize, bytes: usize) -> Write {
    kv(KvVerb::Set, &format!("concord/teams/{team}/{at}"), Blob::new(vec![0; bytes]), 0)
}

fn key(fixture: &mut Fixture, team: &str, at: usize, bytes: usize) -> Result<(), RequestError> {
    fixture.write(&set(team, at, bytes)).map(drop)
}

fn put(kind: EntryKind, name: &str, fields: &Value) -> Write {
    MeshWrite::PutEntry { entry: ConfigEntry::from_fields(kind, name, fields).unwrap(), cas: None }
        .into()
}

fn entry(fixture: &mut Fixture, team: &str, at: usize, bytes: usize) -> Result<(), RequestError> {
    let fields = json!({"ExternalSNI": "x".repeat(bytes)});
    let entry = ConfigEntry::from_fields(EntryKind::ServiceDefaults, &name(team, at), &fields);
    run(
        fixture,
        &Command::PutConfigEntry(state::PutConfigEntry { entry: entry.unwrap(), cas: None }),
    )
}

fn route(fixture: &mut Fixture, team: &str, at: usize, bytes: usize) -> Result<(), RequestError> {
    let meta = json!({teams::SOURCE: format!("HTTPRoute {team}/{at}")});
    let fields = json!({"Meta": meta, "Hostnames": ["x".repeat(bytes)]});
    let entry = ConfigEntry::from_fields(EntryKind::HttpRoute, &id(team, at), &fields).unwrap();
    run(fixture, &Command::PutConfigEntry(state::PutConfigEntry { entry, cas: None }))
}

fn intention(
    fixture: &mut Fixture,
    service: &str,
    action: &str,
    bytes: usize,
) -> Result<(), RequestError> {
    let intention = json!({"SourceName": "web", "DestinationName": service, "Action": action, "Description": "x".repeat(bytes)});
    run(fixture, &Command::PutIntention(from(intention)))
}

fn allowance(
    fixture: &mut Fixture,
    team: &str,
    at: usize,
    bytes: usize,
) -> Result<(), RequestError> {
    intention(fixture, &name(team, at), "allow", bytes)
}

fn denial(fixture: &mut Fixture, team: &str, at: usize, bytes: usize) -> Result<(), RequestError> {
    intention(fixture, &name(team, at), "deny", bytes)
}

fn on_node(field: &str, value: Value) -> Value {
    let mut registration = json!({"Node": "n", "SkipNodeUpdate": true});
    registration[field] = value;
    registration
}

fn instance(
    fixture: &mut Fixture,
    team: &str,
    at: usize,
    bytes: usize,
) -> Result<(), RequestError> {
    let service =
        json!({"Service": name(team, at), "Tags": ["x".repeat(bytes)], "Meta": {"a": "b"}});
    fixture.register(on_node("Service", service)).map(drop)
}

fn add_check(
    fixture: &mut Fixture,
    team: &str,
    id: &str,
    bytes: usize,
) -> Result<(), RequestError> {
    let check = json!({"CheckID": id, "ServiceID": name(team, 0), "Notes": "x".repeat(bytes)});
    fixture.register(on_node("Check", check)).map(drop)
}

fn check(fixture: &mut Fixture, team: &str, at: usize, bytes: usize) -> Result<(), RequestError> {
    add_check(fixture, team, &name(team, at), bytes)
}

fn maintenance(
    fixture: &mut Fixture,
    team: &str,
    at: usize,
    bytes: usize,
) -> Result<(), RequestError> {
    add_check(fixture, team, &format!("_service_maintenance:{}", name(team, at)), bytes)
}

fn token(
    fixture: &mut Fixture,
    id: String,
    bytes: usize,
    fields: Value,
) -> Result<(), RequestError> {
    let (secret_id, description) = (Token::new(id.clone()), "x".repeat(bytes));
    let token = AclToken { accessor_id: id, secret_id, description, ..from(fields) };
    run(fixture, &Command::Acl(AclCommand::PutToken(token.into())))
}

fn declared_token(
    fixture: &mut Fixture,
    team: &str,
    at: usize,
    bytes: usize,
) -> Result<(), RequestError> {
    token(fixture, id(team, at), bytes, json!({"Name": format!("concord-team_{team}")}))
}

fn pod_token(
    fixture: &mut Fixture,
    team: &str,
    at: usize,
    bytes: usize,
) -> Result<(), RequestError> {
    let fields =
        json!({"Name": "concord-pod", "ServiceIdentities": [{"ServiceName": name(team, at)}]});
    token(fixture, id(team, at), bytes, fields)
}

fn login(fixture: &mut Fixture, team: &str, at: usize, bytes: usize) -> Result<(), RequestError> {
    let fields = json!({"Name": format!("concord-team_{team}"), "AuthMethod": "m"});
    token(fixture, id(team, at), bytes, fields)
}

fn session(fixture: &mut Fixture, team: &str, at: usize, bytes: usize) -> Result<(), RequestError> {
    let session =
        json!({"ID": id(team, at), "Node": teams::session_node(team), "Name": "x".repeat(bytes)});
    run(fixture, &Command::SessionCreate(from(session)))
}

fn lock(fixture: &mut Fixture, team: &str, at: usize, bytes: usize) -> Result<(), RequestError> {
    let Write::Kv(change) = set(team, at, bytes) else { unreachable!() };
    let change = KvChange { verb: KvVerb::Lock, session: id(team, 0).into(), ..change };
    run(fixture, &Command::KvChange(change))
}

/// Repeats a write until it is refused, from the number `first` on.
fn flood(
    fixture: &mut Fixture,
    kind: Kind,
    team: &str,
    first: usize,
    bytes: usize,
) -> RequestError {
    let refusal = (first..first + 10_000).find_map(|at| kind(fixture, team, at, bytes).err());
    refusal.expect("a refusal")
}

/// Fills the share of a team to the last kilobyte.
fn fill(fixture: &mut Fixture, team: &str) {
    for (first, bytes) in [(100_000, 200_000), (200_000, 10_000), (300_000, 0)] {
        flood(fixture, key, team, first, bytes);
    }
}

fn used(fixture: &Fixture, team: &str) -> u64 {
    let uses = fixture.reader.load().team_uses(fixture.quota);
    uses.iter().find(|it| it.team == team).map_or(0, |it| it.bytes)
}

/// Checks that a team can add each kind of data.
#[track_caller]
fn assert_can_write(fixture: &mut Fixture, team: &str) {
    for (at, kind) in ORDINARY.into_iter().chain(ESSENTIAL).enumerate() {
        assert_eq!(kind(fixture, team, 900_000 + at, 1000), Ok(()), "{at}");
    }
}

#[test]
fn one_team_gets_most_of_an_idle_cluster_and_leaves_space_for_all_others() {
    for (at, kind) in ORDINARY.into_iter().enumerate() {
        let mut fixture = fixture();
        let refusal = flood(&mut fixture, kind, "a", 1, 200_000);
        let bytes = used(&fixture, "a");
        assert!((QUOTA * 7 / 10..QUOTA * 3 / 4).contains(&bytes), "{at}: {bytes} {refusal:?}");
        assert_eq!(refusal.reason, ErrorReason::TeamShare);
        for part in [&format!("the team a uses {bytes} bytes"), "limits.team_share_percent"] {
            assert!(refusal.message.contains(part), "{refusal:?}");
        }
        assert_can_write(&mut fixture, "b");
        assert!(fixture.put("of-the-operator", &"x".repeat(400_000)));
    }
}

#[test]
fn teams_together_leave_the_reserve_of_the_operator() {
    let mut fixture = fixture();
    for team in ["a", "b", "c", "d", "e", "f"] {
        fill(&mut fixture, team);
    }
    assert!(fixture.reader.load().size() <= QUOTA - QUOTA / 16);
    assert!(fixture.put("of-the-operator", &"x".repeat(400_000)));
}

#[test]
fn without_shares_the_names_of_teams_are_ordinary() {
    let mut fixture = fixture();
    fixture.quota = Quota::of(QUOTA);
    let refusal = flood(&mut fixture, key, "a", 1, 100_000);
    assert!(refusal.message.contains("the data of the cluster"), "{refusal:?}");
    assert!(fixture.reader.load().size() > QUOTA * 99 / 100);
    assert_eq!(fixture.reader.load().team_uses(fixture.quota), []);
}

#[test]
fn a_team_above_its_share_keeps_a_reserve_for_each_need_and_cannot_take_the_rest() {
    let mut fixture = fixture();
    fill(&mut fixture, "a");
    for (at, kind) in ESSENTIAL.into_iter().enumerate() {
        assert_eq!(kind(&mut fixture, "a", 1 + at * 10_000, 0), Ok(()), "{at}");
        let refusal = flood(&mut fixture, kind, "a", 2 + at * 10_000, 4000);
        assert_eq!(refusal.reason, ErrorReason::TeamShare, "{at}: {refusal:?}");
    }
    assert_can_write(&mut fixture, "b");
}

#[test]
fn a_team_far_above_its_share_changes_its_health_and_recovers_by_deleting() {
    let mut fixture = fixture();
    check(&mut fixture, "a", 0, 0).unwrap();
    let before = used(&fixture, "a");
    fill(&mut fixture, "a");
    fixture.quota.team_percent = 10;
    for (at, kind) in ESSENTIAL.into_iter().enumerate() {
        assert_eq!(kind(&mut fixture, "b", 1 + at, 0), Ok(()), "{at}");
    }
    let service = json!({"Service": name("a", 0), "Tags": [""], "Meta": {"a": "b", model::reserved::TERMINATING: "true"}});
    let mut ending = on_node("Service", service);
    ending["Check"] = json!({"CheckID": name("a", 0), "ServiceID": name("a", 0), "Status": "warning", "Output": "x".repeat(4000)});
    assert_eq!(fixture.register(ending), Ok(true));
    let view = fixture.reader.view();
    let stored = &view.instances_of(&name("a", 0)).next().unwrap().checks;
    let stored = stored.iter().next().unwrap();
    assert_eq!((stored.status.as_str(), stored.output.len()), ("warning", 256));
    fixture.write(&kv(KvVerb::DeleteTree, "concord/teams/a/", Blob::default(), 0)).unwrap();
    assert!(used(&fixture, "a") < before + 400);
    fill(&mut fixture, "a");
    fixture.quota.team_percent = 1;
    for (at, kind) in ESSENTIAL.into_iter().enumerate() {
        assert_eq!(kind(&mut fixture, "a", 1 + at, 0), Ok(()), "{at}");
    }
}

#[test]
fn concurrent_writes_copies_and_transactions_count_toward_the_share() {
    let mut fixture = fixture();
    let proposals = Vec::from_iter((0..40).map(|at| {
        match fixture.prepare(&Caller::everything(), &set("a", at, 400_000)) {
            Ok(Prepared::Propose(command, _)) => command,
            other => panic!("{other:?}"),
        }
    }));
    let applied = proposals.iter().filter(|it| fixture.apply(it) != Outcome::Outdated).count();
    assert_eq!(applied, 31);
    let copy = KvCopy {
        from: "concord/teams/a/0".into(),
        to: "concord/teams/a/x".into(),
        ..KvCopy::default()
    };
    let Write::Kv(change) = set("a", 99, 400_000) else { unreachable!() };
    for write in [Write::KvCopy(copy.clone()), Write::Txn(vec![TxnOp::Kv(change)])] {
        assert_eq!(fixture.answer(&write).unwrap_err().reason, ErrorReason::TeamShare);
    }
    assert_eq!(fixture.write(&Write::KvCopy(KvCopy { is_move: true, ..copy })), Ok(true));
}

/// Returns whether a token with this name and `service:write` on a prefix may make a write.
fn is_allowed(token: &str, prefix: &str, write: &Write) -> bool {
    let rules = format!(
        r#"service_prefix "" {{ policy = "read" }} service_prefix "{prefix}" {{ policy = "write" }}
           session_prefix "" {{ policy = "write" }}"#
    );
    let caller = Caller::with_rules(&[rules], "accessor", acl::Default::Deny).unwrap();
    let message = match fixture().prepare(&caller.with_token_name(token), write) {
        Ok(Prepared::Propose(..)) => return true,
        Ok(Prepared::Respond(Response::Txn(response))) => response.errors[0].what.clone(),
        Err(error) if error.kind == ErrorKind::Denied => error.message,
        other => panic!("{write:?}: {other:?}"),
    };
    assert!(message.contains("a token of a team or pod needs it"), "{message}");
    false
}

#[test]
fn tokens_of_teams_and_pods_only_route_to_their_own_services() {
    for (token, own) in [("concord-team_a", "team-a--"), ("concord-pod", "web")] {
        let source = format!("{own}1");
        for (target, is_own) in [(format!("{own}2"), true), (name("b", 0), false)] {
            for fields in [
                json!({"Redirect": {"Service": target}}),
                json!({"Failover": {"*": {"Service": target}}}),
                json!({"Failover": {"*": {"Targets": [{"Service": target}]}}}),
            ] {
                let write = put(EntryKind::ServiceResolver, &source, &fields);
                assert_eq!(is_allowed(token, own, &write), is_own, "{token} {fields}");
                assert!(is_allowed("", own, &write), "other tokens keep Consul's rule");
            }
        }
    }
}

#[test]
fn tokens_of_teams_and_pods_register_nothing_that_gets_the_calls_of_others() {
    for (token, own, is_team) in
        [("concord-team_a", "team-a--web", true), ("concord-pod", "web", false)]
    {
        for (mut service, expected) in [
            (json!({}), true),
            (json!({"Kind": "mesh-gateway"}), false),
            (
                json!({"Kind": "connect-proxy", "Proxy": {"DestinationServiceName": own, "LocalServicePort": 5432}}),
                is_team,
            ),
            (json!({"Kind": "ingress-gateway"}), is_team),
            (json!({"Connect": {"Native": true}}), is_team),
        ] {
            let name = json!(format!("{own}-1"));
            (service["Service"], service["ID"], service["Port"]) =
                (name.clone(), name, 8443.into());
            let registration: model::Registration = from(on_node("Service", service.clone()));
            let operation =
                |verb| TxnOp::Service { verb, node: "n".into(), service: from(service.clone()) };
            for write in [
                registration.clone().into(),
                Write::RegisterAll(vec![registration]),
                Write::Txn(vec![operation(ObjectVerb::Set)]),
                Write::Txn(vec![operation(ObjectVerb::Cas)]),
            ] {
                assert_eq!(is_allowed(token, own, &write), expected, "{token} {write:?}");
                assert!(is_allowed("", own, &write), "existing gateways keep Consul's rule");
            }
        }
    }
}

#[test]
fn a_team_cannot_avoid_its_share_with_the_prepared_queries_of_a_session() {
    let query = from(json!({"ID": id("a", 1), "Session": id("a", 0), "Service": {"Service": "s"}}));
    let write = Write::PreparedQuery(Box::new(QueryChange::Create(query)));
    assert!(!is_allowed("concord-team_a", "team-a--", &write));
    assert!(is_allowed("", "team-a--", &write));
}

/// Stores an entry without the checks of the leader, which are slow for thousands of entries.
fn store(fixture: &mut Fixture, kind: EntryKind, name: &str, fields: &Value) {
    let entry = ConfigEntry::from_fields(kind, name, fields).unwrap();
    fixture.apply(&Command::PutConfigEntry(state::PutConfigEntry { entry, cas: None }).encode());
}

#[test]
fn the_lists_of_addresses_are_complete_for_a_large_team_beside_one_with_too_many() {
    let mut fixture = fixture();
    let direct = json!({"TransparentProxy": {"DialedDirectly": true}});
    let long = format!("team-a--{}", "x".repeat(500));
    for (start, count) in [(&*long, 1100), ("team-b--an-ordinary-service-", 2000)] {
        for name in (0..count).map(|at| format!("{start}{at}")) {
            store(&mut fixture, EntryKind::ServiceDefaults, &name, &direct);
            let service = json!({"ID": name, "Service": name, "Connect": {"Native": true}});
            fixture.apply(&Command::Register(from(on_node("Service", service))).encode());
        }
    }
    let (kind, scope) = (Some(EntryKind::ServiceDefaults), EntryScope::Addresses);
    for query in [MeshQuery::VirtualIps, MeshQuery::ConfigEntries { kind, scope }] {
        let (.., list) = fixture.json(Query::Mesh(query));
        let [many, large] = ["team-a--", "team-b--"].map(|team| list.matches(team).count());
        assert!((500..1100).contains(&many) && large == 2000, "{many} and {large}");
    }
}
