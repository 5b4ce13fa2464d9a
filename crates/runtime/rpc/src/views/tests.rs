//! Tests of the views of a client agent.

use bytes::Bytes;
use model::Timestamp;
use server::acl::not_found;
use server::request::views::Invalidations;
use server::request::{Availability, Cluster, Form};
use tokio::sync::oneshot;

use super::*;
use crate::connection::CallError;
use crate::directory::Directory;
use crate::directory::tests::server;
use crate::message;
use crate::pool::ConnectionPool;

thread_local! {
    /// Delays the next reply.
    static GATE: std::cell::Cell<Option<oneshot::Receiver<()>>> = const { std::cell::Cell::new(None) };
    /// Reply of the only server; `None` while it is down.
    static REPLY: std::cell::RefCell<Option<Bytes>> = const { std::cell::RefCell::new(None) };
}

const NEVER: Option<Timestamp> = Some(Timestamp(u64::MAX));

fn agent() -> Views {
    let pool = ConnectionPool::with_transport(|_, _, _, _| {
        let reply = REPLY.with_borrow(Clone::clone);
        let gate = GATE.take();
        Box::pin(async move {
            if let Some(gate) = gate {
                gate.await.expect("the gate opens");
            }
            reply.ok_or(CallError::NotSent("connection refused".to_owned()))
        })
    });
    let directory = Directory::new(pool.clone(), None);
    directory.update_from_gossip(vec![server("a", "10.0.0.1:8300")]);
    Views::new(Router::new("dc1", pool, directory).with_hold(Duration::ZERO), None)
}

fn reply_with(bytes: usize, valid_until: Option<Timestamp>) {
    let meta = ReadMeta { index: 7, known_leader: true, valid_until, ..ReadMeta::default() };
    let body = Body::Json { found: true, json: vec![b'1'; bytes].into() };
    REPLY.set(Some(message::encode_response(true, &Ok(Response::Read(meta, body)))));
}

async fn read(agent: &Views, node: &str, min_index: u64) -> Result<Response, RequestError> {
    read_as(agent, &Token::new("t"), node, min_index).await
}

async fn read_as(
    agent: &Views,
    token: &Token,
    node: &str,
    min_index: u64,
) -> Result<Response, RequestError> {
    let (consistency, form) = (Consistency::Stale, Form::Json);
    let options = ReadOptions {
        consistency,
        form,
        min_index,
        wait_ms: 1,
        survives_outage: true,
        ..ReadOptions::default()
    };
    let action = Action::Read(options, Query::NodeServices { node: node.into() });
    agent.call(Request { datacenter: String::new(), token: token.clone(), action }).await
}

#[tokio::test]
async fn a_view_only_answers_alone_while_its_token_is_known_to_be_valid() {
    for (valid_until, answers) in [(NEVER, true), (Some(Timestamp(1)), false), (None, false)] {
        let agent = agent();
        reply_with(1, valid_until);
        read(&agent, "a", 0).await.expect("a result");
        REPLY.set(None);
        for min_index in [0, 6, 7] {
            assert_eq!(read(&agent, "a", min_index).await.is_ok(), answers, "{valid_until:?}");
        }
    }
}

#[tokio::test]
async fn an_outage_does_not_revive_a_token_that_another_request_found_revoked() {
    let agent = agent();
    reply_with(1, NEVER);
    read(&agent, "a", 0).await.expect("a result");
    let error = RequestError { message: "any words".to_owned(), ..not_found() };
    REPLY.set(Some(message::encode_response(true, &Err(error))));
    read(&agent, "b", 0).await.expect_err("revoked");
    REPLY.set(None);
    read(&agent, "a", 0).await.expect_err("no view");
}

#[test]
fn views_grow_with_the_memory_and_report_whole_results() {
    let list = Query::Nodes { near: "".into(), meta: model::TextMap::new() };
    let without_deltas = Query::NodeServices { node: "a".into() };
    for (query, bytes, is_reported) in
        [(list.clone(), 100, false), (list, 6 << 20, true), (without_deltas, 6 << 20, false)]
    {
        let (datacenter, token, filter) = Default::default();
        let key = ViewKey { datacenter, token, query, filter, form: Form::Json };
        let mut contents = Contents::new(&key);
        assert_eq!(contents.held(false).bytes_max, 1 << 30, "an eighth of the default of 8 GiB");
        let body = Body::Json { found: true, json: vec![b'1'; bytes].into() };
        contents.update(&key, ReadMeta::default(), body).expect("a valid reply");
        assert_eq!(contents.has_fallen_back, is_reported);
    }
}

#[tokio::test]
async fn a_result_without_space_is_returned_but_not_kept() {
    let agent = agent();
    *agent.table.lock() = ViewTable::with_bytes_max(2 << 20);
    reply_with(1 << 20, NEVER);
    for node in ["a", "b"] {
        read(&agent, node, 0).await.expect("a result");
    }
    REPLY.set(None);
    assert!(read(&agent, "a", 0).await.is_ok() && read(&agent, "b", 0).await.is_err());
}

#[tokio::test]
async fn errors_that_a_valid_token_can_get_do_not_drop_its_views() {
    let agent = agent();
    reply_with(1, NEVER);
    read(&agent, "a", 0).await.expect("a result");
    REPLY.set(Some(message::encode_response(true, &Err(not_found()))));
    for (datacenter, query) in
        [("", Query::Acl(AclQuery::TokenSelf)), ("dc2", Query::NodeServices { node: "a".into() })]
    {
        let action = Action::Read(ReadOptions::default(), query);
        let request = Request { datacenter: datacenter.to_owned(), token: Token::new("t"), action };
        agent.call(request).await.expect_err("not found");
    }
    REPLY.set(None);
    read(&agent, "a", 0).await.expect("the view");
}

#[tokio::test]
async fn queries_for_unknown_names_give_way_to_results_with_rows() {
    let agent = agent();
    reply_with(1, NEVER);
    read(&agent, "before", 0).await.expect("a result");
    let body = Body::Json { found: true, json: Bytes::from_static(b"null") };
    REPLY.set(Some(message::encode_response(true, &Ok(Response::Read(ReadMeta::default(), body)))));
    for number in 0..crate::limits::VIEWS_MAX {
        read(&agent, &number.to_string(), 0).await.expect("an empty result");
    }
    agent.table.lock().make_space();
    reply_with(1, NEVER);
    read(&agent, "after", 0).await.expect("a result");
    REPLY.set(None);
    for node in ["before", "after"] {
        read(&agent, node, 0).await.expect("the view");
    }
}

fn reply_at(index: u64, permissions: u64) {
    let permissions = Some(permissions);
    let meta = ReadMeta { index, permissions, valid_until: NEVER, ..ReadMeta::default() };
    let body = Body::Json { found: true, json: Bytes::from_static(b"1") };
    REPLY.set(Some(message::encode_response(true, &Ok(Response::Read(meta, body)))));
}

#[tokio::test]
async fn an_outage_does_not_revive_permissions_that_another_request_found_changed() {
    let agent = agent();
    for (node, permissions) in [("a", 1), ("b", 2)] {
        reply_at(7, permissions);
        read(&agent, node, 0).await.expect("a result");
    }
    REPLY.set(None);
    read(&agent, "a", 0).await.expect_err("outdated permissions");
    read(&agent, "b", 0).await.expect("the view");
}

#[tokio::test]
async fn a_late_reply_does_not_replace_a_newer_view() {
    let (agent, (open, gate)) = (agent(), oneshot::channel());
    reply_at(7, 1);
    GATE.set(Some(gate));
    let mut late = Box::pin(read(&agent, "a", 0));
    assert!(futures::FutureExt::now_or_never(&mut late).is_none());
    reply_at(8, 1);
    read(&agent, "a", 0).await.expect("a result");
    open.send(()).expect("a waiting request");
    late.await.expect("a result");
    REPLY.set(None);
    assert!(matches!(read(&agent, "a", 0).await, Ok(Response::Read(meta, _)) if meta.index == 8));
}

/// Server whose results never change.
#[derive(Default)]
struct QuietServer {
    watches: Vec<u64>,
    /// Error for polls.
    error: Option<ErrorKind>,
    polls: usize,
    reads: usize,
    blocking_reads: usize,
    /// Watches that the next poll reports as changed.
    changed: Vec<u64>,
    revoked: Vec<Token>,
    permissions: Option<u64>,
    is_down: bool,
}

thread_local! {
    static SERVER: std::cell::RefCell<QuietServer> = std::cell::RefCell::default();
}

/// Time for which [`QuietServer`] holds a request that waits.
const WAIT: Duration = Duration::from_secs(60);

impl QuietServer {
    /// Returns the response, and whether it waits.
    fn respond(&mut self, request: Request) -> (Result<Response, RequestError>, bool) {
        match request.action {
            Action::Cluster(Cluster::Subscribe(poll)) => {
                self.polls += 1;
                if let Some(kind) = self.error {
                    return (Err(RequestError::new(kind, "refused")), false);
                }
                let (kept, unknown): (Vec<u64>, Vec<u64>) =
                    poll.kept.iter().partition(|id| self.watches.contains(id));
                self.watches = kept.into_iter().chain(poll.added.iter().map(|it| it.0)).collect();
                let changed = std::mem::take(&mut self.changed);
                let waits = poll.waits && unknown.is_empty() && changed.is_empty();
                let found = Invalidations { changed, unknown, ..Invalidations::default() };
                (Ok(Response::Invalidations(found)), waits)
            }
            Action::Read(..) if self.revoked.contains(&request.token) => (Err(not_found()), false),
            Action::Read(options, _) => {
                self.reads += 1;
                self.blocking_reads += usize::from(options.min_index > 0);
                let meta = ReadMeta {
                    index: 7,
                    known_leader: true,
                    valid_until: NEVER,
                    permissions: self.permissions,
                    ..ReadMeta::default()
                };
                let body = Body::Json { found: true, json: Bytes::from_static(b"[1]") };
                (Ok(Response::Read(meta, body)), options.min_index > 0)
            }
            other => panic!("{other:?}"),
        }
    }
}

/// Returns an agent that has read a number of services from a new [`QuietServer`].
async fn follower(services: usize, tags: usize, error: Option<ErrorKind>) -> Views {
    SERVER.set(QuietServer { error, ..QuietServer::default() });
    let pool = ConnectionPool::with_transport(|_, method, payload, _| {
        Box::pin(async move {
            if SERVER.with_borrow(|it| it.is_down) {
                return Err(CallError::NotSent("connection refused".to_owned()));
            }
            if method == message::Method::Ping as u8 {
                return Ok(message::pong(Availability::Full, &payload));
            }
            assert!(crate::decoded_size::of_call(&payload).is_some(), "any token can send it");
            let request = message::decode(&payload).expect("a request");
            let (response, waits) = SERVER.with_borrow_mut(|it| it.respond(request));
            if waits {
                sleep(WAIT).await;
            }
            Ok(message::encode_response(true, &response))
        })
    });
    let directory = Directory::new(pool.clone(), None);
    directory.update_from_gossip(vec![server("a", "10.0.0.1:8300")]);
    let agent = Views::new(Router::new("dc1", pool, directory), None);
    for number in 0..services {
        let options = ReadOptions {
            consistency: Consistency::Stale,
            form: Form::Json,
            survives_outage: true,
            ..ReadOptions::default()
        };
        let query = Query::ServiceHealth {
            service: number.to_string().as_str().into(),
            tags: vec![String::new(); tags],
            passing: false,
            near: Default::default(),
            meta: Default::default(),
        };
        let action = Action::Read(options, query);
        let request = Request { datacenter: String::new(), token: Token::new("t"), action };
        agent.call(request).await.expect("a result");
    }
    sleep(WAIT / 2).await;
    agent
}

#[tokio::test(start_paused = true)]
async fn views_share_one_poll_and_move_to_another_server_without_reads() {
    let agent = follower(VIEWS_FOLLOWED_MAX, 60, None).await;
    let first = SERVER.take();
    assert_eq!([first.watches.len(), first.reads], [VIEWS_FOLLOWED_MAX; 2]);
    sleep(2 * WAIT).await;
    SERVER.with_borrow_mut(|it| it.polls = 0);
    sleep(2 * WAIT).await;
    SERVER.with_borrow(|second| {
        assert_eq!([second.watches.len(), second.reads], [VIEWS_FOLLOWED_MAX, 0]);
        assert!(second.polls <= 2, "{} polls", second.polls);
    });
    agent.table.lock().remove_if(|view| {
        let age = view.contents.lock().meta().expect("a result").last_contact_ms;
        assert!(Duration::from_millis(age) < 2 * WAIT, "{age} ms");
        false
    });
    sleep(crate::limits::VIEW_IDLE_MAX).await;
    SERVER.take();
    sleep(2 * WAIT).await;
    assert_eq!(SERVER.take().polls, 0, "expired views need no subscription");
}

#[tokio::test(start_paused = true)]
async fn a_refused_subscription_is_retried() {
    let _agent = follower(3, 0, Some(ErrorKind::BadRequest)).await;
    assert_eq!(SERVER.take().blocking_reads, 0);
    sleep(WAIT).await;
    assert_eq!(SERVER.take().watches.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn shed_views_send_no_further_requests() {
    let _agent = follower(3, 0, Some(ErrorKind::Busy)).await;
    assert_eq!(SERVER.take().reads, 3);
    sleep(WAIT).await;
    let later = SERVER.take();
    assert_eq!([later.polls, later.reads], [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_lookup_waits_a_bounded_time_for_a_server_that_passes_checks_but_sheds_connections() {
    let pool = ConnectionPool::with_transport(|_, method, payload, _| {
        let reply = if method == message::Method::Ping as u8 {
            Some(message::pong(Availability::Full, &payload))
        } else {
            REPLY.with_borrow(Clone::clone)
        };
        Box::pin(async move { reply.ok_or(CallError::NotSent("overloaded".to_owned())) })
    });
    let directory = Directory::new(pool.clone(), None);
    directory.update_from_gossip(vec![server("a", "10.0.0.1:8300")]);
    let acl = ResolverSettings {
        enabled: true,
        default: server::acl::AclSettings::off().default,
        down_policy: DownPolicy::ExtendCache,
        ttl: Duration::ZERO,
    };
    let agent = Views::new(Router::new("dc1", pool, directory), Some(acl));
    reply_at(7, 1);
    read(&agent, "a", 0).await.expect("a result");
    REPLY.set(None);
    read(&agent, "a", 0).await.expect_err("overload does not extend the life of a token");
    let recover = async {
        sleep(CALL_TIMEOUT / 2).await;
        reply_at(8, 1);
    };
    let (response, ()) = tokio::join!(read(&agent, "a", 0), recover);
    assert!(matches!(response, Ok(Response::Read(meta, _)) if meta.index == 8));
}

#[tokio::test(start_paused = true)]
async fn an_outage_does_not_revive_idle_tokens_and_valid_ones_keep_their_views() {
    let acl = ResolverSettings {
        enabled: true,
        default: server::acl::AclSettings::off().default,
        down_policy: DownPolicy::ExtendCache,
        ttl: Duration::ZERO,
    };
    for count in [2, VIEWS_FOLLOWED_MAX + 2] {
        let agent = Views { acl: Some(acl), ..follower(0, 0, None).await };
        SERVER.with_borrow_mut(|it| it.permissions = Some(1));
        let tokens = Vec::from_iter((0..count).map(|number| Token::new(number.to_string())));
        for token in &tokens {
            read_as(&agent, token, "a", 0).await.expect("a result");
        }
        sleep(2 * WAIT).await;
        let (revoked, valid) = tokens.split_at(count / 2);
        SERVER.with_borrow_mut(|it| {
            assert_eq!(it.watches.len(), count.min(TOKEN_WATCHES_MAX));
            assert!(count > TOKEN_WATCHES_MAX || it.reads == 2 * count, "{} reads", it.reads);
            (it.changed, it.revoked, it.permissions) =
                (it.watches.clone(), revoked.to_vec(), Some(2));
        });
        sleep(2 * WAIT).await;
        SERVER.with_borrow_mut(|it| it.is_down = true);
        for token in valid {
            read_as(&agent, token, "a", 0).await.expect("the view");
        }
        let reads = revoked.iter().map(|token| read_as(&agent, token, "a", 0));
        assert!(futures::future::join_all(reads).await.iter().all(Result::is_err));
        sleep(crate::limits::VIEW_IDLE_MAX + WAIT).await;
        assert_eq!(agent.followers.available_permits(), VIEWS_FOLLOWED_MAX);
    }
}

#[tokio::test(start_paused = true)]
async fn the_watches_of_other_caches_learn_of_changes_without_a_view_or_a_request() {
    for count in [2, TOKEN_WATCHES_MAX + 2] {
        let agent = follower(0, 0, None).await;
        SERVER.with_borrow_mut(|it| it.permissions = Some(1));
        let tokens = Vec::from_iter((0..count).map(|number| Token::new(number.to_string())));
        let watches = Vec::from_iter(tokens.iter().flat_map(|it| agent.watch_token("dc1", it, 1)));
        sleep(2 * WAIT).await;
        assert_eq!(watches.iter().filter(|it| !it.has_changed()).count(), count);
        let revoked = tokens[1..].to_vec();
        SERVER.with_borrow_mut(|it| (it.changed, it.revoked) = (it.watches.clone(), revoked));
        sleep(2 * WAIT).await;
        assert!(!watches[0].has_changed() && watches[1..].iter().all(TokenWatch::has_changed));
        drop(watches);
        sleep(WAIT).await;
        assert_eq!(agent.followers.available_permits(), VIEWS_FOLLOWED_MAX);
    }
}
