//! Tests of the views of a client agent.

use std::time::Duration;

use bytes::Bytes;
use model::Timestamp;
use server::request::Form;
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
    agent.call(Request { datacenter: String::new(), token: Token::new("t"), action }).await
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
    REPLY.set(Some(message::encode_response(true, &Err(not_found()))));
    read(&agent, "b", 0).await.expect_err("revoked");
    REPLY.set(None);
    read(&agent, "a", 0).await.expect_err("no view");
}

#[tokio::test]
async fn a_result_without_space_is_returned_but_not_kept() {
    let agent = agent();
    reply_with(budget::SizeLimits::get().cache_bytes_max / 2, NEVER);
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
