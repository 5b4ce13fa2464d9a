//! Tests of permissions: tokens and policies, and their effect on queries and writes.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use acl::{Default as Policy, Level, Resource};
use model::{
    ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET, AclLink, AclPolicy, AclRole, AclToken, Blob, KvVerb,
    NodeIdentity, PreparedQuery, ServiceIdentity, ServiceQuery, Timestamp, Token, TxnRead,
};
use serde_json::json;
use server::acl::write::{finish, initialize, prepare, reap};
use server::acl::{
    AclQuery, AclSettings, AclWrite, Caller, Context, Guard, Subject, objects, table,
};
use server::blocking::{Requester, read};
use server::endpoint::Prepared;
use server::replication::{Changes, Progress, ReplicatedKind};
use server::request::{
    Body, ErrorKind, ExecuteQuery, Form, Query, ReadOptions, RequestError, Rows, Write,
};
use state::{Command, Outcome};

use crate::common::{Fixture, at_once, block_on, get, health, kv, list, poll_once, waiting};

const ROOT: &str = "11111111-0000-4000-8000-000000000001";
const NOW: Timestamp = Timestamp(1_800_000_000_000_000_000);

struct World {
    fixture: Fixture,
    guard: Guard,
    ids: std::sync::atomic::AtomicU64,
}

impl World {
    fn new() -> Self {
        let settings = AclSettings {
            enabled: true,
            default: Policy::Deny,
            datacenter: "dc1".to_owned(),
            ..AclSettings::off()
        };
        let mut world =
            Self { fixture: Fixture::new(), guard: Guard::new(settings), ids: 1.into() };
        let register = |node: &str, service: &str| json!({"Node": node, "Address": "1.1.1.1", "Service": {"Service": service, "ID": service}});
        for (node, service) in [("n1", "web"), ("n2", "db")] {
            world.fixture.register(register(node, service)).expect("registered");
        }
        world.fixture.put("web/a", "1");
        world.fixture.put("secret", "2");
        let commands = world.with_context(|world, context| {
            initialize(&world.fixture.reader.load(), &Token::new(ROOT), context)
        });
        commands.into_iter().for_each(|command| world.apply(&Command::Acl(command)));
        world
    }

    fn with_context<T>(&self, with: impl FnOnce(&Self, &Context<'_>) -> T) -> T {
        let new_id = || {
            let id = self.ids.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            format!("22222222-0000-4000-8000-{id:012}")
        };
        with(self, &Context { now: NOW, new_id: &new_id, reset_index: 0, datacenter: "dc1" })
    }

    fn apply(&mut self, command: &Command) {
        self.fixture.index += 1;
        let outcome = self.fixture.store.apply(self.fixture.index, &command.encode());
        assert_eq!(outcome, state::Outcome::Bool(true));
        self.fixture.store.publish();
    }

    fn caller(&self, secret: &str, now: Timestamp) -> Result<Caller, RequestError> {
        self.guard.caller(&self.fixture.reader.load(), &Token::new(secret), now)
    }

    fn change(&mut self, secret: &str, write: &AclWrite) -> Result<Subject, RequestError> {
        let (command, subject) = self.with_context(|world, context| {
            let caller = world.caller(secret, NOW)?;
            table::check_acl_write(&caller, write)?;
            prepare(&world.fixture.reader.load(), &caller, write, context)
        })?;
        if let Some(command) = command {
            self.apply(&Command::Acl(command));
        }
        Ok(subject)
    }

    fn token_with(&mut self, name: &str, rules: &str, ttl: i64) -> String {
        let policy =
            AclPolicy { name: name.to_owned(), rules: rules.to_owned(), ..AclPolicy::default() };
        self.change(ROOT, &AclWrite::Policy(policy)).expect("a policy");
        let link = AclLink { id: String::new(), name: name.to_owned() };
        let token = AclToken { policies: vec![link], ..AclToken::default() };
        let subject = self.change(ROOT, &AclWrite::CreateToken { token, ttl }).expect("a token");
        let rendered = finish(&self.fixture.reader.load(), &subject).expect("it is there");
        assert_eq!(rendered["Policies"][0]["Name"], name);
        rendered["SecretID"].as_str().expect("a secret").to_owned()
    }

    fn send_request(&self, secret: &str, query: Query) -> Result<(bool, String), RequestError> {
        let token = Token::new(secret);
        let requester = Requester { guard: &self.guard, token: &token, now: || NOW };
        let options = ReadOptions { form: Form::Json, ..ReadOptions::default() };
        let reading = read(
            &self.fixture.reader,
            &self.fixture.shared,
            requester,
            &options,
            query,
            0,
            at_once,
        );
        match block_on(reading)?.body {
            Body::Json { found, json } => {
                Ok((found, String::from_utf8(json.to_vec()).expect("UTF-8")))
            }
            Body::Rows(_) => panic!("JSON was asked for"),
        }
    }
}

#[test]
fn cached_results_are_separated_by_permissions() {
    let mut world = World::new();
    let web = world.token_with(
        "web",
        r#"key_prefix "web/" { policy = "read" } service "web" { policy = "read" } node_prefix "" { policy = "read" }"#,
        0,
    );
    for _ in 0..2 {
        assert!(world.send_request(ROOT, list("")).expect("allowed").1.contains("secret"));
        assert!(!world.send_request(&web, list("")).expect("filtered").1.contains("secret"));
        assert_eq!(world.send_request("", list("")).expect("filtered").1, "[]");
        assert!(
            world.send_request(ROOT, health("db", false)).expect("allowed").1.contains("\"n2\"")
        );
        assert_eq!(world.send_request(&web, health("db", false)).expect("filtered").1, "[]");
        assert!(
            world.send_request(&web, health("web", false)).expect("allowed").1.contains("\"n1\"")
        );
        assert_eq!(world.send_request("", health("web", false)).expect("filtered").1, "[]");
    }
    let error = world.send_request(&web, get("secret")).expect_err("denied");
    assert!(
        error.message.ends_with("' lacks permission 'key:read' on \"secret\""),
        "{}",
        error.message
    );
    let error = world
        .send_request("99999999-0000-4000-8000-000000000001", get("web/a"))
        .expect_err("unknown");
    assert_eq!(error.message, "ACL not found");
    let own = |secret: &str| {
        world.send_request(secret, Query::Acl(AclQuery::TokenSelf)).map(|(_, json)| json)
    };
    assert!(
        own(&web).expect("its own").contains(&web) && own(ROOT).expect("its own").contains(ROOT)
    );
    assert_eq!(own("").expect_err("nobody").message, "ACL not found");
    let all = world.send_request(
        ROOT,
        Query::Acl(AclQuery::Tokens {
            policy: String::new(),
            role: String::new(),
            auth_method: String::new(),
            service_name: String::new(),
        }),
    );
    let all = all.expect("allowed").1;
    assert!(
        all.contains(&web) && all.contains(ROOT),
        "lists have the secrets for callers that may write ACLs"
    );
}

#[test]
fn a_prepared_query_is_executed_with_its_own_token() {
    let mut world = World::new();
    let rules = r#"service "web" { policy = "read" } node_prefix "" { policy = "read" }"#;
    let web = world.token_with("web", rules, 0);
    let service = ServiceQuery { service: "web".to_owned(), ..ServiceQuery::default() };
    for (id, name, token) in [
        ("1", "plain", ""),
        ("2", "with", &*web),
        ("3", "gone", "99999999-0000-4000-8000-000000000001"),
    ] {
        let (id, name) = (format!("{id}1111111-2222-3333-4444-555555555555"), name.to_owned());
        let query = PreparedQuery {
            id,
            name,
            token: Token::new(token),
            service: service.clone(),
            ..PreparedQuery::default()
        };
        world.apply(&Command::PreparedQuery(query));
    }
    let execute = |secret: &str, name: &str| {
        let wanted = ExecuteQuery { id_or_name: name.to_owned(), ..ExecuteQuery::default() };
        world
            .send_request(secret, Query::ExecuteQuery(wanted))
            .map(|(_, json)| json.contains("\"n1\""))
    };
    for (secret, name, can_read) in [
        ("", "plain", false),
        (&*web, "plain", true),
        ("", "with", true),
        ("", "21111111-2222-3333-4444-555555555555", true),
        (ROOT, "with", true),
    ] {
        assert_eq!(execute(secret, name), Ok(can_read), "{secret} {name}");
    }
    assert_eq!(execute(ROOT, "gone").expect_err("its token is no more").message, "ACL not found");
}

#[test]
fn policy_changes_take_effect_immediately() {
    let mut world = World::new();
    let secret = world.token_with("p", r#"key_prefix "" { policy = "read" }"#, 0);
    assert!(world.caller(&secret, NOW).expect("known").allows(Resource::Key, "x", Level::Read));
    let old = world.fixture.reader.load().acl_policy_by_name("p").expect("it is there").clone();
    let policy =
        AclPolicy { rules: r#"key "y" { policy = "write" }"#.to_owned(), ..(*old).clone() };
    world.change(ROOT, &AclWrite::Policy(policy)).expect("changed");
    let caller = world.caller(&secret, NOW).expect("known");
    assert!(
        !caller.allows(Resource::Key, "x", Level::Read)
            && caller.allows(Resource::Key, "y", Level::Write)
    );
    world.change(ROOT, &AclWrite::DeletePolicy { id: old.id.clone() }).expect("deleted");
    assert!(!world.caller(&secret, NOW).expect("known").allows(Resource::Key, "y", Level::Read));
}

#[test]
fn expired_tokens_are_invalid_and_deleted() {
    let mut world = World::new();
    let secret = world.token_with("short", "", 60_000_000_000);
    let before = NOW.plus(Duration::from_secs(59));
    let after = NOW.plus(Duration::from_secs(60));
    assert!(world.caller(&secret, before).is_ok());
    assert_eq!(world.caller(&secret, after).expect_err("expired").message, "ACL not found");
    assert!(reap(&world.fixture.reader.load(), before).is_none());
    let command = reap(&world.fixture.reader.load(), after).expect("one has expired");
    world.apply(&Command::Acl(command));
    assert_eq!(world.caller(&secret, before).expect_err("gone").message, "ACL not found");
    let too_short = AclWrite::CreateToken { token: AclToken::default(), ttl: 1_000_000_000 };
    let error = world.change(ROOT, &too_short).expect_err("too short");
    assert_eq!(error.message, "ExpirationTime cannot be less than 1m0s in the future (was 1s)");
}

#[test]
fn bootstrap_is_done_once_and_can_be_repeated_with_its_secret() {
    let mut world = World::new();
    let again = world
        .change("", &AclWrite::Bootstrap { secret: Token::default() })
        .expect_err("done already");
    assert!(
        again
            .message
            .starts_with("Permission denied: ACL bootstrap no longer allowed (reset index: ")
    );
    let same = AclWrite::Bootstrap { secret: Token::new(ROOT) };
    let subject = world.change("", &same).expect("who has the secret may see it");
    let rendered = finish(&world.fixture.reader.load(), &subject).expect("it is there");
    assert_eq!((&rendered["ID"], &rendered["SecretID"]), (&json!(ROOT), &json!(ROOT)));
    let other = AclWrite::Bootstrap { secret: Token::new("33333333-0000-4000-8000-000000000001") };
    assert!(world.change("", &other).is_err());
}

#[test]
fn tokens_cannot_exceed_their_permissions() {
    let mut world = World::new();
    let secret = world.token_with("reader", "acl = \"read\"", 0);
    let token =
        AclToken { service_identities: vec![ServiceIdentity::default()], ..AclToken::default() };
    let write = AclWrite::CreateToken { token, ttl: 0 };
    let refused = world.change(&secret, &write).expect_err("may not").message;
    assert!(refused.starts_with("Permission denied: token with AccessorID '"), "{refused}");
    let refused = world.change("", &write).expect_err("may not").message;
    let wanted = "Permission denied: anonymous token lacks permission 'acl:write'. The anonymous token is used \
                  implicitly when a request does not specify a token.";
    assert_eq!(refused, wanted);
    let unnamed = world.change(ROOT, &write).expect_err("not a name");
    assert_eq!(unnamed.message, "Service identity is missing the service name field on this token");
    let root = world
        .fixture
        .reader
        .load()
        .acl_token_by_secret(&Token::new(ROOT))
        .expect("it is there")
        .clone();
    let rendered = world
        .send_request(&secret, Query::Acl(AclQuery::Token { accessor: root.accessor_id.clone() }))
        .expect("may read");
    assert!(rendered.1.contains("hidden") && !rendered.1.contains(ROOT));
    // The secret that the servers share is no token, and must never be returned.
    let server = world.fixture.reader.load().server_secret().expect("made").secret().to_owned();
    assert!(world.caller(&server, NOW).is_err());
    let view = world.fixture.reader.view();
    assert!(
        world
            .guard
            .caller(&view, &server::acl::server_secret::own_token(&view), NOW)
            .expect("known")
            .is_unrestricted()
    );
    assert!(
        !world
            .send_request(ROOT, Query::Acl(AclQuery::LegacyList))
            .expect("may")
            .1
            .contains(&server)
    );
}

#[test]
fn a_snapshot_restores_all_acl_objects() {
    let mut world = World::new();
    let secret = world.token_with("p", r#"key_prefix "" { policy = "read" }"#, 0);
    let mut bytes = Vec::new();
    world.fixture.store.snapshot().write_to(&mut bytes).expect("written");
    let mut other = World::new();
    other.fixture.store.restore(bytes.as_slice()).expect("restored");
    assert!(other.caller(&secret, NOW).expect("known").allows(Resource::Key, "x", Level::Read));
    let secret_of = |world: &World| world.fixture.reader.load().server_secret().cloned();
    assert_eq!(secret_of(&world), secret_of(&other));
    assert_eq!(
        world.fixture.reader.load().acl_bootstrap_index(),
        other.fixture.reader.load().acl_bootstrap_index()
    );
}

#[test]
fn deregistering_a_missing_service_or_check_is_recognizable() {
    let world = World::new();
    let caller = world.caller("", NOW).expect("the anonymous token");
    let cases = [
        ("ServiceID", "missing", ErrorKind::Failed, true),
        ("CheckID", "missing", ErrorKind::Failed, true),
        ("ServiceID", "web", ErrorKind::Denied, false),
    ];
    for (field, id, kind, is_not_registered) in cases {
        let write = Write::Deregister(
            serde_json::from_value(json!({"Node": "n1", field: id})).expect("valid"),
        );
        let error = world.fixture.prepare(&caller, &write).expect_err("no permission");
        assert_eq!(
            (error.kind, error.is_not_registered),
            (kind, is_not_registered),
            "{field} {id}"
        );
    }
}

#[test]
fn a_login_is_denied_if_its_auth_method_was_deleted_before_the_commit() {
    let token = AclToken { auth_method: "deleted".to_owned(), ..AclToken::default() };
    let command = Command::Acl(state::AclCommand::PutToken(Box::new(token)));
    let outcome = state::Store::new().apply(1, &command.encode());
    let denial = server::acl::not_found().with_reason(model::ErrorReason::PermissionDenied);
    assert_eq!(server::endpoint::finish_write(outcome).err(), Some(denial));
}

const WRITE_KEYS: &str = r#"key_prefix "" { policy = "write" }"#;

impl World {
    fn accessor(&self, secret: &str) -> String {
        self.caller(secret, NOW).expect("known").accessor().to_owned()
    }

    fn proposal(&self, secret: &str, write: &Write) -> Vec<u8> {
        match self.fixture.prepare(&self.caller(secret, NOW).expect("known"), write) {
            Ok(Prepared::Propose(command, _)) => command,
            other => panic!("not proposed: {other:?}"),
        }
    }

    /// Creates a token whose policy is linked through a role. Returns its secret and each way to
    /// revoke its access.
    fn revocable(&mut self) -> (String, [AclWrite; 5]) {
        let policy = AclPolicy {
            name: "p".to_owned(),
            rules: WRITE_KEYS.to_owned(),
            ..AclPolicy::default()
        };
        let Ok(Subject::Policy(policy_id)) = self.change(ROOT, &AclWrite::Policy(policy.clone()))
        else {
            panic!()
        };
        let link = |name: &str| vec![AclLink { id: String::new(), name: name.to_owned() }];
        let role = AclRole { name: "r".to_owned(), policies: link("p"), ..AclRole::default() };
        let Ok(Subject::Role(role_id)) = self.change(ROOT, &AclWrite::Role(role.clone())) else {
            panic!()
        };
        let secret = "33333333-0000-4000-8000-000000000001";
        let token =
            AclToken { secret_id: Token::new(secret), roles: link("r"), ..AclToken::default() };
        self.change(ROOT, &AclWrite::CreateToken { token, ttl: 0 }).expect("a token");
        let revocations = [
            AclWrite::DeleteToken { accessor: self.accessor(secret) },
            AclWrite::DeletePolicy { id: policy_id.clone() },
            AclWrite::DeleteRole { id: role_id.clone() },
            AclWrite::Policy(AclPolicy { id: policy_id, rules: String::new(), ..policy }),
            AclWrite::Role(AclRole { id: role_id, policies: Vec::new(), ..role }),
        ];
        (secret.to_owned(), revocations)
    }
}

#[test]
fn a_result_from_an_older_view_does_not_enter_the_cache() {
    let mut world = World::new();
    let secret = world.token_with("writer", WRITE_KEYS, 0);
    let (older, accessor) = (world.fixture.reader.view(), world.accessor(&secret));
    world.change(ROOT, &AclWrite::DeleteToken { accessor }).expect("deleted");
    world.caller(ROOT, NOW).expect("fills the cache from the newer view");
    world
        .guard
        .caller(&older, &Token::new(&secret), NOW)
        .expect("a request that began before the deletion");
    assert_eq!(world.caller(&secret, NOW).expect_err("deleted").message, "ACL not found");
}

#[test]
fn a_write_is_not_applied_after_its_revocation() {
    for way in 0..5 {
        let mut world = World::new();
        let (secret, revocations) = world.revocable();
        let command = world.proposal(&secret, &kv(KvVerb::Delete, "secret", Blob::default(), 0));
        let other = world.proposal(&secret, &kv(KvVerb::Delete, "web/a", Blob::default(), 0));
        world.token_with("unrelated", "", 0);
        assert_eq!(world.fixture.apply(&other), Outcome::Bool(true), "other tokens have no effect");
        world.change(ROOT, &revocations[way]).expect("revoked");
        assert_eq!(world.fixture.apply(&command), Outcome::Outdated, "{:?}", revocations[way]);
        assert!(world.fixture.reader.load().kv(&"secret".into()).is_some());
    }
}

#[test]
fn a_blocking_query_returns_when_its_token_loses_access() {
    for way in 0..5 {
        let mut world = World::new();
        let (secret, revocations) = world.revocable();
        let (guard, token) = (Guard::new(world.guard.settings().clone()), Token::new(secret));
        let (reader, shared) = (world.fixture.reader.clone(), Arc::clone(&world.fixture.shared));
        let (requester, options) =
            (Requester { guard: &guard, token: &token, now: || NOW }, waiting(1000, Form::Rows));
        let mut reading = pin!(read(
            &reader,
            &shared,
            requester,
            &options,
            get("secret"),
            0,
            |_| pending::<()>()
        ));
        world.token_with("unrelated", "", 0);
        assert!(poll_once(&mut reading).is_none(), "it waits");
        world.token_with("unrelated-too", "", 0);
        assert!(poll_once(&mut reading).is_none(), "other tokens have no effect");
        world.change(ROOT, &revocations[way]).expect("revoked");
        let error = poll_once(&mut reading).expect("it returns").expect_err("no access");
        assert_eq!(error.kind, ErrorKind::Denied, "{:?}", revocations[way]);
    }
}

#[test]
fn an_update_does_not_undo_a_concurrent_deletion() {
    let mut world = World::new();
    let secret = world.token_with("writer", WRITE_KEYS, 0);
    let token = world
        .caller(&secret, NOW)
        .expect("known")
        .token()
        .map(|token| AclToken::clone(token))
        .expect("stored");
    let (accessor, root) = (token.accessor_id.clone(), world.caller(ROOT, NOW).expect("known"));
    let update = Command::Acl(state::AclCommand::PutToken(Box::new(token)));
    let update = objects::encode_authorized(&world.fixture.reader.load(), &root, &update)
        .expect("permitted");
    world.change(ROOT, &AclWrite::DeleteToken { accessor }).expect("deleted");
    assert_eq!(world.fixture.apply(&update), Outcome::Outdated);
    assert!(world.caller(&secret, NOW).is_err());
}

#[test]
fn replication_does_not_reveal_the_names_of_hidden_objects() {
    let world = World::new();
    let (view, caller) =
        (world.fixture.reader.load(), world.caller("", NOW).expect("the anonymous token"));
    for of in [ReplicatedKind::Policies, ReplicatedKind::Tokens] {
        let after = Progress { written: view.index(), ..Progress::default() };
        let query =
            Query::Changes(Changes { of, after, bytes_max: 1 << 20, from: None, deletions: None });
        let error =
            server::endpoint::evaluate(&view, &caller, &query, None, "dc1").expect_err("hidden");
        assert_eq!(error.kind, ErrorKind::Denied);
    }
}

#[test]
fn only_callers_with_a_token_or_write_access_are_authenticated() {
    let cases = [
        ("", "", false),
        (ANONYMOUS_ACCESSOR, r#"key_prefix "" { policy = "read" }"#, false),
        (ANONYMOUS_ACCESSOR, r#"key "a" { policy = "write" }"#, true),
        (ANONYMOUS_ACCESSOR, r#"operator = "write""#, true),
        (ROOT, "", true),
    ];
    for (accessor, rules, is_authenticated) in cases {
        let caller =
            Caller::with_rules(&[rules.to_owned()], accessor, Policy::Deny).expect("valid");
        assert_eq!(
            (caller.accessor(), caller.is_authenticated()),
            (accessor, is_authenticated),
            "{rules}"
        );
    }
}

#[test]
fn only_a_caller_without_rules_is_unrestricted() {
    for (default, allows) in [(Policy::Allow, true), (Policy::Deny, false)] {
        let caller = Caller::with_rules(&[], "", default).expect("valid");
        assert_eq!((caller.allows_by_default(), caller.is_unrestricted()), (allows, false));
    }
    assert!(Caller::everything().is_unrestricted());
}

#[test]
fn the_first_token_does_not_share_the_results_of_servers() {
    let world = World::new();
    assert_ne!(world.caller("", NOW).expect("known").scope(), Caller::everything().scope());
}

#[test]
fn other_acl_objects_do_not_cost_a_token_its_cached_permissions() {
    thread_local!(static MISSES: std::cell::Cell<u32> = const { std::cell::Cell::new(0) });
    let mut world = World::new();
    let secret = world.token_with("web", r#"key_prefix "web/" { policy = "read" }"#, 0);
    let scope = |world: &World, secret: &str| {
        let (view, count) = (world.fixture.reader.load(), || MISSES.set(MISSES.get() + 1));
        world
            .guard
            .caller_noting_miss(&view, &Token::new(secret), NOW, count)
            .expect("known")
            .scope()
    };
    let first = scope(&world, &secret);
    assert_ne!(scope(&world, ROOT), first);
    assert_eq!(scope(&world, ANONYMOUS_SECRET), scope(&world, ""));
    MISSES.set(0);
    for _ in 0..20 {
        let token = AclToken::default();
        world.change(ROOT, &AclWrite::CreateToken { token, ttl: 0 }).expect("a token");
        assert_eq!(scope(&world, &secret), first);
    }
    assert_eq!(MISSES.get(), 0);
    world.token_with("other", r#"acl = "read""#, 0);
    assert_eq!(scope(&world, &secret), first, "the rules are not compiled again");
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(48))]
    #[test]
    fn cached_permissions_equal_fresh_ones(
        changes in proptest::collection::vec([0..7_usize, 0..3_usize, 0..3_usize], 1..40),
    ) {
        use state::AclCommand;
        let mut world = World::new();
        let id = |kind: u8, number: usize| format!("3333333{kind}-0000-4000-8000-{number:012}");
        let link = |kind, number| vec![AclLink { id: id(kind, number), name: String::new() }];
        let mut views = Vec::new();
        for [kind, a, b] in changes {
            let command = match kind {
                0 => {
                    let rules = format!(r#"key "{b}" {{ policy = "read" }}"#);
                    AclCommand::PutPolicy(Box::new(AclPolicy { id: id(0, a), name: format!("p{a}"), rules, ..AclPolicy::default() }))
                }
                1 => AclCommand::PutRole(Box::new(AclRole { id: id(1, a), name: format!("r{a}"), policies: link(0, b), ..AclRole::default() })),
                2 | 3 => {
                    let (policies, roles) = if kind == 2 { (link(0, b), vec![]) } else { (vec![], link(1, b)) };
                    let (accessor_id, secret_id) = (id(2, a), Token::new(id(3, a)));
                    AclCommand::PutToken(Box::new(AclToken { accessor_id, secret_id, policies, roles, ..AclToken::default() }))
                }
                4 => AclCommand::DeletePolicy(id(0, a)),
                5 => AclCommand::DeleteRole(id(1, a)),
                _ => AclCommand::DeleteTokens(vec![id(2, a)]),
            };
            world.fixture.apply(&Command::Acl(command).encode());
            views.push(world.fixture.reader.view());
            // A slow request can still have an older view.
            for view in [&views[views.len() / 2], &views[views.len() - 1]] {
                let fresh = Guard::new(world.guard.settings().clone());
                for secret in (0..3).map(|number| Token::new(id(3, number))) {
                    let [cached, fresh] = [&world.guard, &fresh].map(|guard| {
                        let caller = guard.caller(view, &secret, NOW).map_err(|error| error.message);
                        caller.map(|it| (it.rules().to_vec(), it.token().map(Arc::as_ptr)))
                    });
                    proptest::prop_assert_eq!(cached, fresh);
                }
            }
        }
    }
}

#[test]
fn the_cache_frees_deleted_tokens() {
    let mut world = World::new();
    let mut rows = Vec::new();
    for number in 0..200 {
        let secret = world.token_with(&format!("p{number}"), r#"acl = "read""#, 0);
        let caller = world.caller(&secret, NOW).expect("known");
        rows.extend(caller.token().map(Arc::downgrade));
        world.apply(&Command::Acl(state::AclCommand::DeleteTokens(vec![
            caller.accessor().to_owned(),
        ])));
        assert!(world.caller(&secret, NOW).is_err());
    }
    let kept = rows.iter().filter(|it| it.strong_count() > 0).count();
    assert!(kept < 20, "{kept} tokens are still in memory");
}

#[test]
fn listing_keys_needs_its_own_level_if_that_is_configured() {
    let mut world = World::new();
    let [reader, lister] = ["read", "list"]
        .map(|it| world.token_with(it, &format!(r#"key_prefix "" {{ policy = "{it}" }}"#), 0));
    world.guard =
        Guard::new(AclSettings { key_list_policy: true, ..world.guard.settings().clone() });
    for (secret, may_list) in [(reader, false), (lister, true)] {
        assert_eq!(world.send_request(&secret, list("")).is_ok(), may_list);
        let (view, caller) =
            (world.fixture.reader.load(), world.caller(&secret, NOW).expect("known"));
        let tree = Query::Txn { operations: vec![TxnRead::KvTree { prefix: "a/".into() }] };
        let Ok(Rows::Txn(response)) =
            server::endpoint::evaluate(&view, &caller, &tree, None, "dc1")
        else {
            panic!("not a transaction")
        };
        assert_eq!(response.errors.is_empty(), may_list);
    }
}

#[test]
fn an_unknown_token_reports_a_missing_bootstrap_only_in_the_primary_datacenter() {
    let (settings, view) = (World::new().guard.settings().clone(), Fixture::new().reader.view());
    for is_primary in [true, false] {
        let guard = Guard::new(AclSettings { is_primary, ..settings.clone() });
        let error = guard.caller(&view, &Token::new(ROOT), NOW).expect_err("unknown");
        assert_eq!(error == server::acl::not_found(), !is_primary, "{error}");
    }
}

/// Returns a token of the primary datacenter, with identities that are valid in one datacenter.
fn remote_token(datacenter: &str) -> Option<Arc<AclToken>> {
    let service = ServiceIdentity {
        service_name: "web".to_owned(),
        datacenters: vec![datacenter.to_owned()],
    };
    let node = NodeIdentity { node_name: "n1".to_owned(), datacenter: datacenter.to_owned() };
    Some(Arc::new(AclToken {
        service_identities: vec![service],
        node_identities: vec![node],
        rules: r#"key "a/" { policy = "write" }"#.to_owned(),
        ..AclToken::default()
    }))
}

#[test]
fn servers_and_agents_apply_identities_only_in_their_datacenter() {
    let world = World::new();
    for (datacenter, is_valid) in [("dc1", true), ("dc2", false)] {
        world.guard.insert_remote_token(&Token::new("remote"), remote_token(datacenter), NOW);
        let on_server = world.caller("remote", NOW).expect("known");
        let on_agent = Caller::with_rules(on_server.rules(), "", Policy::Deny).expect("valid");
        for caller in [on_server, on_agent] {
            let found =
                [(Resource::Service, "web"), (Resource::Node, "n1"), (Resource::Key, "a/1")]
                    .map(|(resource, name)| caller.allows(resource, name, Level::Write));
            assert_eq!(found, [is_valid, is_valid, true], "{datacenter}");
        }
    }
}

#[test]
fn a_token_of_the_primary_datacenter_is_valid_until_that_revokes_it() {
    let (guard, view) = (World::new().guard, Fixture::new().reader.view());
    let later = NOW.plus(Duration::from_secs(30));
    for (secret, given) in [("remote", "remote"), (ANONYMOUS_SECRET, "")] {
        let secret = Token::new(secret);
        let may_write = || {
            let caller = guard.caller(&view, &Token::new(given), NOW);
            caller.is_ok_and(|caller| caller.allows(Resource::Node, "n1", Level::Write))
        };
        guard.insert_remote_token(&secret, remote_token("dc1"), NOW);
        assert!(may_write() && !guard.has_remote_token(&secret, NOW));
        guard.extend_remote_token(&secret, later);
        assert!(guard.has_remote_token(&secret, NOW) && !guard.has_remote_token(&secret, later));
        guard.insert_remote_token(&secret, None, later);
        assert!(!may_write(), "{given:?}");
    }
}

#[test]
fn a_denial_names_the_object_only_if_the_resource_has_names() {
    for (resource, name) in [(Resource::Operator, "a"), (Resource::Key, "")] {
        let error = Caller::everything().lacks(resource, name, Level::Read);
        assert!(error.message.ends_with(":read'"), "{error}");
    }
}

#[test]
fn the_secret_of_the_servers_is_replaced_after_an_upgrade_and_when_it_is_old() {
    use server::acl::server_secret::{accept_forwarded, is_misused, renew};
    let mut fixture = Fixture::new();
    let secret_at = |fixture: &mut Fixture, now| {
        if let Some(command) = renew(&fixture.reader.view(), &String::new, now) {
            fixture.apply(&Command::Acl(command).encode());
        }
        fixture.reader.load().server_secret().cloned().expect("a secret")
    };
    let archived = Token::new(ROOT);
    fixture.apply(&Command::Acl(state::AclCommand::ServerSecret(archived.clone())).encode());
    assert_eq!(secret_at(&mut fixture, NOW), archived, "it is only replaced from the baseline on");
    assert!(is_misused(&fixture.reader.view(), &archived));
    fixture.apply(&Command::Checkpoint(state::Level::BASELINE).encode());
    let first = secret_at(&mut fixture, NOW);
    let age = server::limits::SERVER_SECRET_AGE_MAX;
    assert_eq!(secret_at(&mut fixture, NOW.plus(age / 2)), first);
    let second = secret_at(&mut fixture, NOW.plus(age));
    assert!(is_misused(&Fixture::new().reader.view(), &second), "on a server without state");
    let accepted = [archived, first, second]
        .map(|it| accept_forwarded(&fixture.reader.view(), it).is_of_server());
    assert_eq!(accepted, [false, false, true]);
}

#[test]
fn an_initial_token_that_lost_its_policy_before_an_upgrade_stays_deleted() {
    let mut world = World::new();
    let accessor = world.accessor(ROOT);
    let plain = AclToken {
        accessor_id: accessor.clone(),
        secret_id: Token::new(ROOT),
        ..AclToken::default()
    };
    world.apply(&Command::Acl(state::AclCommand::PutToken(plain.into())));
    world.fixture.apply(&Command::Checkpoint(state::Level::BASELINE).encode());
    world.apply(&Command::Acl(state::AclCommand::DeleteTokens(vec![accessor])));
    assert!(world.fixture.reader.load().is_acl_secret_used(&Token::new(ROOT)));
}
