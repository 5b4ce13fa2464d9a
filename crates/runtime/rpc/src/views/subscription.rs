//! Subscription of a client agent: one long poll that reports which of its views are out of date.
//!
//! A watch fires once. The agent then updates the view with an ordinary read, and adds a new watch.
//! Each poll lists the numbers of all watches, but describes only the new ones. The server names
//! those that it lacks, so a lost message, a restart and another server need no special case, and
//! cause no read of an unchanged result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use server::operation::{self, Decoder};
use server::request::views::{Invalidations, SubscriptionPoll, ViewWatch, WatchId};
use server::request::{ErrorKind, Request};
use telemetry::Counter;
use tokio::sync::{Notify, oneshot};

use super::table::CachedView;
use super::{back_off, background, confirm_after_checks};
use crate::limits::{LAG_MAX, POLL_ADDED_MAX, VIEW_WATCH_BYTES_MAX, WAITING_POLL_ADDED_MAX};
use crate::router::Router;
use crate::{decoded_size, message};

static INVALIDATIONS: Counter = Counter::new("client.view.invalidations");

/// End of a watch.
#[derive(Clone, Copy)]
pub(super) enum Outcome {
    /// The result or the token may have changed.
    Changed,
    /// The server has no capacity for background work.
    Shed,
    /// The view needs its own blocking query, for example because it is for another datacenter.
    Unsupported,
}

struct PendingWatch {
    view: Arc<CachedView>,
    /// Index with which the watch was sent; `None` if the server does not have it.
    sent: Option<u64>,
    outcome: oneshot::Sender<Outcome>,
}

#[derive(Default)]
struct State {
    watches: BTreeMap<WatchId, PendingWatch>,
    last_id: WatchId,
    is_polling: bool,
}

impl State {
    fn finish(&mut self, id: WatchId, outcome: Outcome) {
        if let Some(watch) = self.watches.remove(&id) {
            // The view may have left the table just now.
            let _ = watch.outcome.send(outcome);
        }
    }

    fn finish_all(&mut self, outcome: Outcome) {
        while let Some((&id, _)) = self.watches.first_key_value() {
            self.finish(id, outcome);
        }
    }

    /// Records that the views which the server watches are at most this old.
    fn confirm(&self, age: Duration) {
        for watch in self.watches.values() {
            if let Some(index) = watch.sent {
                watch.view.contents.lock().confirm(index, age);
            }
        }
    }

    fn apply(&mut self, reply: &Invalidations) {
        for id in &reply.changed {
            INVALIDATIONS.count();
            self.finish(*id, Outcome::Changed);
        }
        for id in &reply.unknown {
            self.watches.entry(*id).and_modify(|watch| watch.sent = None);
        }
        // A busy server notices a change some time after it has applied it.
        self.confirm(Duration::from_millis(reply.last_contact_ms) + LAG_MAX);
    }

    /// Returns the next poll with its decoder, and whether it waits; `None` if no watch is left.
    fn next_poll(
        &mut self,
        subscription: u128,
        may_wait: bool,
    ) -> Option<(Request, Decoder<Invalidations>, bool)> {
        self.is_polling = !self.watches.is_empty();
        // This token only selects the account for the server's memory.
        let token = self.watches.values().next()?.view.key.token.clone();
        let (kept, unsent): (Vec<WatchId>, Vec<WatchId>) =
            self.watches.keys().partition(|id| self.watches[*id].sent.is_some());
        let describe = |id: &WatchId| (*id, self.watches[id].view.to_watch());
        let mut added = Vec::from_iter(unsent.iter().take(POLL_ADDED_MAX).map(describe));
        loop {
            let waits = may_wait && unsent.len() <= added.len().min(WAITING_POLL_ADDED_MAX);
            let poll =
                SubscriptionPoll { subscription, kept: kept.clone(), added: added.clone(), waits };
            let (request, decoder) = operation::subscribe(poll).into_request("", token.clone());
            // The server must admit the poll even if that token has been revoked.
            if added.len() <= 1 || decoded_size::of_call(&message::encode(&request)).is_some() {
                for (id, ViewWatch { index, .. }) in added {
                    self.watches.entry(id).and_modify(|watch| watch.sent = Some(index));
                }
                return Some((request, decoder, waits));
            }
            added.truncate(added.len() / 2);
        }
    }

    /// Returns whether a waiting poll lacks a watch, or is no longer needed.
    fn is_poll_outdated(&self) -> bool {
        self.watches.is_empty() || self.watches.values().any(|watch| watch.sent.is_none())
    }
}

/// Subscription of an agent. It only polls while it has watches.
pub(super) struct Subscription {
    id: u128,
    router: Arc<Router>,
    state: Mutex<State>,
    /// Notified when a watch is added or canceled.
    edited: Notify,
}

/// Guard that cancels a watch.
struct WatchGuard<'a>(&'a Subscription, WatchId);

impl Drop for WatchGuard<'_> {
    fn drop(&mut self) {
        self.0.state.lock().watches.remove(&self.1);
        self.0.edited.notify_one();
    }
}

fn can_subscribe(view: &CachedView) -> bool {
    let watch = view.to_watch();
    view.key.datacenter.is_empty()
        && watch.is_supported()
        && message::encode(&watch).len() <= VIEW_WATCH_BYTES_MAX
}

impl Subscription {
    pub fn new(router: Arc<Router>) -> Arc<Self> {
        Arc::new(Self {
            id: rand::random(),
            router,
            state: Mutex::default(),
            edited: Notify::new(),
        })
    }

    /// Waits until a view needs a read. The watch outlasts outages and changes of the server.
    pub async fn watch(self: &Arc<Self>, view: &Arc<CachedView>) -> Outcome {
        if !can_subscribe(view) {
            return Outcome::Unsupported;
        }
        let (outcome, finished) = oneshot::channel();
        let _guard = self.add(PendingWatch { view: Arc::clone(view), sent: None, outcome });
        finished.await.unwrap_or(Outcome::Changed)
    }

    fn add(self: &Arc<Self>, watch: PendingWatch) -> WatchGuard<'_> {
        let mut state = self.state.lock();
        state.last_id += 1;
        let id = state.last_id;
        state.watches.insert(id, watch);
        if !std::mem::replace(&mut state.is_polling, true) {
            tokio::spawn(background().scope(Arc::clone(self).run()));
        }
        self.edited.notify_one();
        WatchGuard(self, id)
    }

    /// Polls until no watch is left.
    async fn run(self: Arc<Self>) {
        let mut failures = 0;
        let mut may_wait = true;
        loop {
            let Some((request, decoder, waits)) = self.state.lock().next_poll(self.id, may_wait)
            else {
                return;
            };
            let confirm = |age| self.state.lock().confirm(age);
            let response = tokio::select! {
                biased;
                response = Box::pin(self.router.call(request)) => Some(response),
                () = self.poll_outdated(), if waits => None,
                () = confirm_after_checks(&self.router, confirm), if waits => None,
            };
            // The poll after an interrupted one completes, so new watches cannot starve the others.
            may_wait = response.is_some();
            match response.map(|response| decoder.decode(response?)) {
                None => continue,
                Some(Ok(reply)) => {
                    failures = 0;
                    self.state.lock().apply(&reply);
                }
                Some(Err(error)) if error.kind == ErrorKind::Busy => {
                    failures += 1;
                    self.state.lock().finish_all(Outcome::Shed);
                }
                Some(Err(_)) => failures += 1,
            }
            // The changed views are read meanwhile, so the next poll adds all their watches.
            back_off(&self.router, failures).await;
        }
    }

    async fn poll_outdated(&self) {
        while !self.state.lock().is_poll_outdated() {
            self.edited.notified().await;
        }
    }
}
