//! Tests of the server's side of subscriptions.

use rpc::limits::{POLL_ADDED_MAX, VIEWS_FOLLOWED_MAX};
use server::request::views::{Invalidations, SubscriptionPoll, ViewWatch, WatchId};
use server::request::{Action, Cluster, Form, Query, ReadOptions, RequestError, Response};
use tokio::time::timeout;

use crate::harness::{TIMEOUT, TestServer, put, request, until};
use crate::rpc::one_server;

/// Writes two keys, and returns a watch for their prefix.
async fn watch(server: &TestServer, prefix: &str) -> ViewWatch {
    for key in ["a", "b"] {
        put(&server.backend, &format!("{prefix}{key}"), "1").await.unwrap();
    }
    let query = Query::KvList { prefix: prefix.into(), times: false };
    let options = ReadOptions { view: Some(Box::default()), ..ReadOptions::default() };
    let response = server.backend.call(request(Action::Read(options, query.clone()))).await;
    let Ok(Response::Read(meta, _)) = response else { panic!("{response:?}") };
    ViewWatch {
        token: model::Token::default(),
        query,
        filter: String::new(),
        form: Form::Json,
        index: meta.index,
        is_empty: false,
        permissions: meta.permissions,
    }
}

fn adding(subscription: u128, watches: &[ViewWatch]) -> SubscriptionPoll {
    let added = (0..).zip(watches.iter().cloned()).collect();
    SubscriptionPoll { subscription, kept: Vec::new(), added, waits: false }
}

fn waiting(subscription: u128, kept: impl IntoIterator<Item = WatchId>) -> SubscriptionPoll {
    SubscriptionPoll { subscription, kept: Vec::from_iter(kept), added: Vec::new(), waits: true }
}

async fn send(server: &TestServer, poll: SubscriptionPoll) -> Result<Invalidations, RequestError> {
    let call = server.backend.call(request(Action::Cluster(Cluster::Subscribe(Box::new(poll)))));
    match timeout(TIMEOUT, call).await.expect("a reply")? {
        Response::Invalidations(found) => Ok(found),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_coalesce_and_survive_a_lost_reply() {
    let server = one_server().await;
    let outdated = watch(&server, "a/").await;
    let current = watch(&server, "a/x").await;
    let ahead = ViewWatch { index: u64::MAX, ..current.clone() };
    let other_policies = ViewWatch { permissions: Some(7), ..current.clone() };
    let query = Query::KvList { prefix: "missing/".into(), times: false };
    let missing = ViewWatch { query, is_empty: true, index: 1, ..current.clone() };
    let poll = adding(1, &[current, missing, outdated, ahead, other_policies]);
    assert_eq!(send(&server, poll).await.unwrap().changed, [2, 3, 4]);
    for value in ["2", "3"] {
        put(&server.backend, "a/xa", value).await.unwrap();
    }
    for _ in 0..2 {
        assert_eq!(send(&server, waiting(1, 0..2)).await.unwrap().changed, [0]);
    }
    let (found, written) =
        tokio::join!(send(&server, waiting(1, [1])), put(&server.backend, "missing/a", "1"));
    written.unwrap();
    assert_eq!(found.unwrap().changed, [1]);
    assert_eq!(send(&server, waiting(1, 0..2)).await.unwrap().unknown, [0]);
    assert_eq!(send(&server, waiting(2, 0..2)).await.unwrap().unknown, [0, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_agents_share_their_topics_and_release_them() {
    const AGENTS: usize = 200;
    const VIEWS: usize = 20;
    let server = one_server().await;
    let mut watches = Vec::new();
    for number in 0..VIEWS {
        watches.push(watch(&server, &format!("{number}/")).await);
    }
    let used = || server.local.pool().admission().usage().total();
    for agent in 0..AGENTS {
        assert!(send(&server, adding(agent as u128, &watches)).await.unwrap().changed.is_empty());
    }
    assert!(used() < AGENTS * VIEWS * 400, "{} bytes", used());
    let polls = (0..AGENTS).map(|agent| {
        send(&server, SubscriptionPoll { waits: true, ..adding(agent as u128, &watches) })
    });
    let (replies, written) =
        tokio::join!(futures::future::join_all(polls), put(&server.backend, "7/a", "2"));
    written.unwrap();
    for reply in replies {
        assert_eq!(reply.unwrap().changed, [7]);
    }
    until("abandoned subscriptions expire", || used() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_has_as_many_views_as_an_agent_follows() {
    let server = one_server().await;
    let most = VIEWS_FOLLOWED_MAX as WatchId;
    send(&server, waiting(1, 0..most)).await.unwrap();
    send(&server, waiting(1, 0..=most)).await.unwrap_err();
    let watches = vec![watch(&server, "a/").await; POLL_ADDED_MAX + 1];
    send(&server, adding(1, &watches[1..])).await.unwrap();
    send(&server, adding(1, &watches)).await.unwrap_err();
}
