//! Whatever changes a result raises its index, so that a watcher misses nothing between two of its
//! requests. Other changes leave the index alone where programs rely on that.

mod changes;
mod queries;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::{AclLink, AclPolicy, AclToken, Blob, KvHistoryLimits, KvVerb, Timestamp, Token};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use server::ResultCache;
use server::acl::AclQuery;
use server::blocking::{Reading, Requester, read, read_now};
use server::request::{Body, Form, Query, ReadOptions, RequestError, Write};
use state::{AclCommand, Command, Level};

use self::changes::{Change, Changes, FULL_ACCESS};
use crate::common::{at_once, block_on, get, health, kv, list, waiting};
use crate::permitted_requests::from;
use crate::watches::{SECRET, Server, Waiting, instance};

/// Index and content of a response.
type Seen = Result<(u64, String), RequestError>;

fn seen(query: &Query, response: Result<Reading, RequestError>) -> Seen {
    let Reading { index, body: Body::Json { json, found }, .. } = response? else {
        panic!("JSON was asked for")
    };
    let part = |name| serde_json::from_slice::<Value>(&json).ok()?.get(name).map(Value::to_string);
    // The other parts of these results describe the progress of the server.
    let text = match query {
        Query::KvSince { .. } => part("entries").expect("the entries"),
        Query::Changes(_) => part("written").expect("the objects"),
        _ => format!("{found} {}", String::from_utf8_lossy(&json)),
    };
    Ok((index, text))
}

fn requester<'a>(server: &'a Server, token: &'a Token) -> Requester<'a> {
    Requester { guard: &server.guard, token, now: Timestamp::default }
}

/// Program that follows a query.
struct Watcher {
    query: Query,
    options: ReadOptions,
    /// Last result, unless an error has followed it.
    last: Option<(u64, String)>,
    /// Request that was sent before the change.
    waiting: Option<Waiting>,
    /// Number of times that one result has replaced another.
    changes: usize,
}

impl Watcher {
    fn block(&self, server: &Server, min_index: u64) -> Waiting {
        server.start(&self.query, ReadOptions { min_index, ..self.options.clone() })
    }

    /// Compares its requests with a fresh evaluation, and returns the fault if there is one.
    fn check(&mut self, server: &Server, empty_cache: &ResultCache) -> Option<&'static str> {
        let (query, token) = (&self.query, Token::new(SECRET));
        let (reader, requester) = (&server.fixture.reader, requester(server, &token));
        let fresh =
            seen(query, read_now(reader, empty_cache, requester, &self.options, query.clone()));
        let answer = |waiting: &mut Waiting| waiting.poll().map(|it| seen(query, it));
        let early = self.waiting.as_mut().and_then(answer);
        let last = std::mem::replace(&mut self.last, fresh.clone().ok());
        let both = last.as_ref().zip(self.last.as_ref());
        self.changes += usize::from(both.is_some_and(|(old, new)| old.1 != new.1));
        let fault = last.and_then(|(index, text)| match &fresh {
            Ok((new, _)) if *new > reader.load().index() => Some("the index is no Raft index"),
            Ok((new, _)) if *new < index => Some("the index falls"),
            Ok((_, new)) if *new == text => None,
            Ok((new, _)) if *new == index => Some("the index stays"),
            _ if answer(&mut self.block(server, index)).as_ref() != Some(&fresh) => {
                Some("the next request does not get the result")
            }
            _ if early.as_ref() != Some(&fresh) => {
                Some("a waiting request does not get the result")
            }
            _ => None,
        });
        if early.is_some() || fault.is_some() || self.waiting.is_none() {
            self.waiting = fresh.ok().map(|(index, _)| self.block(server, index));
            if self.waiting.as_mut().is_some_and(|it| it.poll().is_some()) {
                self.waiting = None;
                return Some("a request with the current index does not wait");
            }
        }
        fault
    }
}

/// Returns whether no write can change the result of a query.
fn is_constant(query: &Query) -> bool {
    use AclQuery::{Template, TemplatePreview, Templates};
    match query {
        Query::Imported { query, .. } => matches!(**query, Query::IngressHealth { .. }),
        _ => matches!(query, Query::Acl(Templates | Template { .. } | TemplatePreview { .. })),
    }
}

#[test]
fn each_change_of_any_result_raises_its_index() {
    let mut faults = BTreeMap::new();
    let reads = queries::reads();
    let mut counts = vec![0; reads.len()];
    let certificate = rcgen::generate_simple_self_signed([]).expect("a certificate").cert.pem();
    let seeds = std::env::var("INDEX_SEEDS").map_or(12, |it| it.parse().expect("a number"));
    for seed in 0..seeds {
        let mut server = Server::new(FULL_ACCESS);
        // Only the higher level records deleted policies and roles.
        let level = if seed % 3 == 0 { Level::BASELINE } else { Level::SUPPORTED };
        let history = KvHistoryLimits { versions: 2, bytes: 1 << 20 };
        for command in [Command::Checkpoint(level), Command::KvHistory(history)] {
            server.fixture.apply(&command.encode());
        }
        let random = SmallRng::seed_from_u64(seed);
        let mut changes = Changes { random, certificate: certificate.clone() };
        let watcher =
            |(query, options)| Watcher { query, options, last: None, waiting: None, changes: 0 };
        let mut watchers = Vec::from_iter(reads.iter().cloned().map(watcher));
        for _ in 0..80 {
            let mut applied = Vec::new();
            for _ in 0..changes.random.random_range(1..6) {
                applied.push(changes.next(&server));
                applied.last().expect("a change").apply(&mut server);
            }
            let empty_cache = ResultCache::new("dc1");
            for watcher in &mut watchers {
                if let Some(fault) = watcher.check(&server, &empty_cache) {
                    let Watcher { query, options: ReadOptions { page, .. }, .. } = watcher;
                    let example = || format!("seed {seed}, {page:?}, after {applied:?}");
                    faults.entry(format!("{fault}: {query:?}")).or_insert_with(example);
                }
            }
        }
        counts.iter_mut().zip(&watchers).for_each(|(count, it)| *count += it.changes);
    }
    assert!(faults.is_empty(), "{} faults: {faults:#?}", faults.len());
    let untested =
        reads.iter().zip(counts).filter(|(it, count)| *count == 0 && !is_constant(&it.0));
    let untested = Vec::from_iter(untested.map(|((query, _), _)| format!("{query:?}")));
    assert!(untested.is_empty(), "add changes that affect {untested:#?}");
}

fn index(server: &Server, query: &Query) -> u64 {
    server.read(query).expect("permitted").index
}

fn apply(server: &mut Server, command: AclCommand) {
    server.fixture.apply(&Command::Acl(command).encode());
}

/// Deletes a key and removes its tombstone. Returns the index of the deletion.
fn delete_and_reap(server: &mut Server, key: &str) -> u64 {
    server.fixture.write(&kv(KvVerb::Delete, key, Blob::default(), 0)).expect("valid");
    let index = server.fixture.index;
    server.fixture.apply(&Command::ReapTombstones { index }.encode());
    index
}

#[test]
fn a_node_that_is_deleted_between_two_requests_ends_the_second_at_once() {
    let mut server = Server::new("");
    server.fixture.write(&instance("n1", "db", "passing", "1")).expect("valid");
    let query = Query::NodeServices { node: "n1".into() };
    let options = waiting(index(&server, &query), Form::Json);
    server.fixture.write(&Write::Deregister(from(json!({"Node": "n1"})))).expect("valid");
    let answer = server.start(&query, options).poll().expect("no wait");
    assert_eq!(seen(&query, answer), Ok((server.fixture.index, "true null".into())));
}

#[test]
fn removed_tombstones_only_count_for_the_visible_keys_of_their_prefixes() {
    let mut server = Server::new(r#"key_prefix "a/hidden/" { policy = "deny" }"#);
    for key in ["a/1", "a/2", "a/hidden/1", "b/1", "c/1"] {
        server.fixture.put(key, "");
    }
    let indexes = |server: &Server| ["a/", "b/"].map(|prefix| index(server, &list(prefix)));
    let before = indexes(&server);
    delete_and_reap(&mut server, "c/1");
    delete_and_reap(&mut server, "a/hidden/1");
    assert_eq!(indexes(&server), before);
    let deletion = delete_and_reap(&mut server, "a/1");
    assert_eq!(indexes(&server), [deletion, before[1]]);
}

#[test]
fn a_restart_changes_no_index_of_a_prefix() {
    let mut server = Server::new("");
    server.fixture.apply(&Command::Checkpoint(Level::SUPPORTED).encode());
    for key in ["a/1", "b/1", "b/2"] {
        server.fixture.put(key, "");
    }
    delete_and_reap(&mut server, "b/1");
    let indexes = |server: &Server| ["a/", "b/"].map(|prefix| index(server, &list(prefix)));
    let before = indexes(&server);
    Change::Restart.apply(&mut server);
    assert_eq!(indexes(&server), before);
}

#[test]
fn a_watcher_with_the_index_of_lost_servers_does_not_sleep_through_a_restore() {
    let mut server = Server::new("");
    server.fixture.put("a", "");
    let lost = waiting(1_000_000, Form::Json);
    let wait = |server: &Server, options: &ReadOptions| {
        let (fixture, token, mut time) = (&server.fixture, Token::new(SECRET), Duration::ZERO);
        let requester = requester(server, &token);
        let sleep = |wait| {
            time = wait;
            at_once(wait)
        };
        block_on(read(&fixture.reader, &fixture.shared, requester, options, get("a"), 0, sleep))
            .expect("permitted");
        time
    };
    assert_eq!(wait(&server, &lost), server::limits::WAIT_DEFAULT);
    let mut early = server.start(&get("a"), lost.clone());
    assert!(early.poll().is_none());
    Change::Restore.apply(&mut server);
    assert!(early.poll().is_some());
    assert_eq!(wait(&server, &lost), server::limits::FOREIGN_INDEX_WAIT);
    let current = waiting(index(&server, &get("a")), Form::Json);
    assert_eq!(wait(&server, &current), server::limits::WAIT_DEFAULT);
}

#[test]
fn the_index_of_an_entry_stays_its_modify_index() {
    let mut server = Server::new("");
    server.fixture.put("a", "");
    let written = server.fixture.index;
    server.permit(r#"key "b" { policy = "deny" }"#);
    assert_eq!(index(&server, &get("a")), written);
    server.permit(r#"key "a" { policy = "deny" }"#);
    let answer = server.start(&get("a"), waiting(written, Form::Json)).poll();
    assert!(answer.expect("no wait").is_err());
}

#[test]
fn other_tokens_and_policies_raise_no_index_even_after_a_link_was_deleted() {
    let mut server = Server::new(r#"service "db" { policy = "deny" }"#);
    server.fixture.apply(&Command::Checkpoint(Level::SUPPORTED).encode());
    server.fixture.write(&instance("n1", "db", "passing", "1")).expect("valid");
    apply(&mut server, AclCommand::DeletePolicy("p".into()));
    let (query, deletion) = (health("db", false), server.fixture.index);
    assert_eq!(index(&server, &query), deletion);
    let policy = AclPolicy { id: "q".into(), name: "q".into(), ..AclPolicy::default() };
    apply(&mut server, AclCommand::PutPolicy(policy.into()));
    apply(&mut server, AclCommand::DeletePolicy("q".into()));
    assert_eq!(index(&server, &query), deletion);
    let watcher = server.follow(&query, false).expect("permitted");
    let login =
        AclToken { accessor_id: "u".into(), secret_id: Token::new("u"), ..AclToken::default() };
    apply(&mut server, AclCommand::PutToken(login.into()));
    assert_eq!((index(&server, &query), watcher.is_woken()), (deletion, false));
}

#[test]
fn a_token_of_the_primary_datacenter_raises_indexes_to_local_ones() {
    let mut server = Server::new(r#"key "a/1" { policy = "deny" }"#);
    apply(&mut server, AclCommand::DeleteTokens(vec!["t".into()]));
    let resolve = |server: &Server, modify_index, policy: &str| {
        let policies = vec![AclLink { id: policy.into(), name: String::new() }];
        let token = Arc::new(AclToken { modify_index, policies, ..AclToken::default() });
        server.guard.insert_remote_token(&Token::new(SECRET), Some(token), Timestamp(u64::MAX));
        index(server, &list("a/"))
    };
    server.fixture.put("a/2", "");
    let written = server.fixture.index;
    server.fixture.put("b", "");
    assert_eq!([resolve(&server, 900, "p"), resolve(&server, 900, "p")], [written; 2]);
    assert_eq!(resolve(&server, 901, "none"), written + 1);
    server.fixture.put("b", "again");
    assert_eq!(resolve(&server, 901, "none"), written + 1);
    server.permit("");
    assert_eq!(resolve(&server, 902, "p"), server.fixture.index);
}

#[test]
fn the_changes_of_keys_are_incomplete_after_a_change_of_the_permissions() {
    let mut server = Server::new(r#"key "a" { policy = "deny" }"#);
    server.fixture.put("a", "");
    let is_complete = |server: &Server, since| {
        let query = Query::KvSince { prefix: "".into(), since, from: None };
        let Body::Json { json, .. } = server.read(&query).expect("permitted").body else {
            panic!("JSON was asked for")
        };
        serde_json::from_slice::<Value>(&json).expect("JSON")["is_complete"] == true
    };
    let before = server.fixture.index;
    assert!(is_complete(&server, before));
    server.permit("");
    assert_eq!([0, before, before + 1].map(|it| is_complete(&server, it)), [true, false, true]);
}

#[test]
fn the_leader_supplies_indexes_that_a_server_of_an_earlier_version_can_reach() {
    let mut server = Server::new("");
    server.fixture.write(&instance("n1", "db", "passing", "1")).expect("valid");
    let written = server.fixture.index;
    server.permit(FULL_ACCESS);
    let meta = json!({model::agentless::NODE_META_KEY: "none"});
    let fields = json!({"service": "db", "tags": [], "passing": false, "near": "", "meta": meta});
    for query in [from(json!({"ServiceHealth": fields})), Query::NodeDump { node: "".into() }] {
        assert_eq!(index(&server, &query), written, "{query:?}");
    }
}
