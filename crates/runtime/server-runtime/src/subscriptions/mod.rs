//! Subscriptions of client agents: one long poll for all background views of an agent.
//!
//! # Design
//!
//! - A poll returns invalidations and no rows. The agent gets the delta with an ordinary read, so
//!   authorization, limits and the shared encoding have no second path.
//! - A watched view is an interest in two shared topics, its result and its token. It has no task,
//!   timer or queue. Any number of changes leave one flag, however slow the agent is.
//! - Replies are paced, so the reads that a popular change causes do not arrive at once.
//! - All memory has the class [`Class::Background`], and can be dropped at any time: the next poll
//!   reports the missing watches, and the agent adds them again.

mod topics;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use backend::pipeline::busy;
use backend::tokens::now;
use budget::{Account, Class, Overloaded, Reservation};
use model::Token;
use parking_lot::Mutex;
use rpc::limits::{POLL_ADDED_MAX, VIEWS_FOLLOWED_MAX};
use server::blocking::wait_time;
use server::request::views::{Invalidations, SubscriptionPoll, ViewWatch, WatchId};
use server::request::{ErrorKind, ReadOptions, RequestError, Response};
use server::views::FeedHold;
use state::Reader;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::metrics::{Counted, SUBSCRIBED_VIEWS, SUBSCRIPTIONS};
use crate::reads::VIEWS_THROTTLE;
use crate::server::Server;
use topics::{Interest, Topics};

/// Memory of an empty subscription and its task, in bytes.
const SUBSCRIPTION_BYTES: usize = 2048;
/// Memory of a watched view, in bytes.
const VIEW_BYTES: usize = 192;
/// Time for which a subscription is kept without a poll.
const LINGER: Duration = Duration::from_secs(10);
/// Interval between two invalidations for each thread. It is several times the cost of an update.
const INVALIDATION_INTERVAL: Duration = Duration::from_micros(400);
/// Maximum delay of a reply. Agents allow for it in the age of their views.
const PACING_MAX: Duration = Duration::from_secs(3);

/// View that was current when its watch was added.
struct WatchedView {
    result: Interest,
    token: Interest,
    _feed: FeedHold,
    _counted: Counted,
}

/// Subscription of one agent.
struct Subscription {
    /// `None` for a view that was already out of date.
    views: Mutex<BTreeMap<WatchId, Option<WatchedView>>>,
    /// Notified when a topic fires or the views are replaced.
    signal: Arc<Notify>,
    /// Each poll holds a receiver, which gets the error if the subscription is shed.
    polls: watch::Sender<Option<Overloaded>>,
    /// Notified when a poll begins.
    polled: Notify,
    memory: Reservation,
}

fn watch_ids(poll: &SubscriptionPoll) -> impl Iterator<Item = WatchId> {
    poll.kept.iter().copied().chain(poll.added.iter().map(|(id, _)| *id))
}

impl Subscription {
    /// Adds views, and drops those that a poll does not list.
    fn update(
        &self,
        kept: &[WatchId],
        added: Vec<(WatchId, Option<WatchedView>)>,
    ) -> Result<(), Overloaded> {
        let mut views = self.views.lock();
        self.memory.resize(SUBSCRIPTION_BYTES + (kept.len() + added.len()) * VIEW_BYTES)?;
        let listed = kept.iter().filter_map(|id| views.remove_entry(id)).chain(added).collect();
        *views = listed;
        // If this poll was overtaken, the later one must report the views that it has lost.
        self.signal.notify_waiters();
        Ok(())
    }

    fn invalidations(&self, poll: &SubscriptionPoll) -> Invalidations {
        let views = self.views.lock();
        let mut found = Invalidations::default();
        for id in watch_ids(poll) {
            match views.get(&id) {
                Some(Some(view)) if !view.result.has_fired() && !view.token.has_fired() => {}
                Some(_) => found.changed.push(id),
                None => found.unknown.push(id),
            }
        }
        found
    }

    /// Waits until a poll has something to report or times out. Returns the number of changed
    /// views.
    async fn wait(&self, poll: &SubscriptionPoll) -> usize {
        let end = Instant::now() + wait_time(0, rand::random());
        loop {
            let fired = self.signal.notified();
            let found = self.invalidations(poll);
            if !poll.waits
                || found != Invalidations::default()
                || timeout_at(end, fired).await.is_err()
            {
                return found.changed.len();
            }
        }
    }

    /// Waits until the agent has not polled for [`LINGER`].
    async fn abandoned(&self) {
        while timeout(LINGER, self.polled.notified()).await.is_ok() {
            self.polls.closed().await;
        }
    }
}

/// Schedule of the replies that cause reads.
#[derive(Default)]
struct Pacer {
    /// Time at which the reads of all earlier replies should be done.
    busy_until: Option<Instant>,
}

impl Pacer {
    /// Returns the delay of a reply whose reads are allotted `time`; `None` if the schedule is
    /// full.
    fn schedule(&mut self, now: Instant, time: Duration) -> Option<Duration> {
        let delay = self.busy_until.unwrap_or(now).saturating_duration_since(now);
        if delay > PACING_MAX {
            return None;
        }
        self.busy_until = Some(now + delay + time);
        Some(delay)
    }
}

/// Subscriptions on a server.
pub(crate) struct Subscriptions {
    by_id: Mutex<HashMap<u128, Arc<Subscription>>>,
    topics: Arc<Topics>,
    pacer: Mutex<Pacer>,
}

impl Subscriptions {
    pub fn new(reader: Reader) -> Arc<Self> {
        let topics = Topics::new(reader);
        Arc::new(Self { by_id: Mutex::default(), topics, pacer: Mutex::default() })
    }

    /// Returns a subscription, which is empty if this server does not have it.
    fn open(
        self: &Arc<Self>,
        id: u128,
        account: &Account,
    ) -> Result<Arc<Subscription>, Overloaded> {
        let mut by_id = self.by_id.lock();
        if let Some(subscription) = by_id.get(&id) {
            return Ok(Arc::clone(subscription));
        }
        let subscription = Arc::new(Subscription {
            views: Mutex::default(),
            signal: Arc::default(),
            polls: watch::Sender::default(),
            polled: Notify::new(),
            memory: account.try_reserve(Class::Background, SUBSCRIPTION_BYTES)?,
        });
        by_id.insert(id, Arc::clone(&subscription));
        tokio::spawn(Arc::clone(self).expire(id, Arc::clone(&subscription)));
        Ok(subscription)
    }

    /// Removes a subscription when it is shed or abandoned.
    async fn expire(self: Arc<Self>, id: u128, subscription: Arc<Subscription>) {
        let _counted = Counted::new(&SUBSCRIPTIONS);
        tokio::select! {
            biased;
            error = subscription.memory.shed() => drop(subscription.polls.send_replace(Some(error))),
            () = subscription.abandoned() => {}
        }
        self.by_id.lock().remove(&id);
    }

    /// Delays a reply that invalidates a number of views. Further changes join it meanwhile.
    async fn pace(&self, views: usize) {
        if views == 0 {
            return;
        }
        let threads = Handle::current().metrics().num_workers();
        let time = INVALIDATION_INTERVAL * views as u32 / threads as u32;
        let delay = self.pacer.lock().schedule(Instant::now(), time);
        sleep(delay.unwrap_or_else(|| PACING_MAX.mul_f64(rand::random()))).await;
    }
}

impl Server {
    /// Answers the poll of a subscription. `token` only selects the account for its memory.
    pub(crate) async fn poll_subscription(
        &self,
        token: &Token,
        poll: &SubscriptionPoll,
    ) -> Result<Response, RequestError> {
        if poll.added.len() > POLL_ADDED_MAX || watch_ids(poll).count() > VIEWS_FOLLOWED_MAX {
            let text = format!(
                "a subscription can have {VIEWS_FOLLOWED_MAX} views, and add {POLL_ADDED_MAX} at a time"
            );
            return Err(RequestError::new(ErrorKind::BadRequest, text));
        }
        if self.is_behind(&ReadOptions::default()) {
            return Err(RequestError::no_leader());
        }
        let account = self.account(token);
        let subscription = self.subscriptions.open(poll.subscription, &account).map_err(busy)?;
        let mut shed = subscription.polls.subscribe();
        subscription.polled.notify_one();
        let mut added = Vec::new();
        for (id, view) in &poll.added {
            let _permit = self.pool.admission().throttle(VIEWS_THROTTLE).await;
            added.push((*id, self.watch_view(view, &account, &subscription.signal).map_err(busy)?));
        }
        subscription.update(&poll.kept, added).map_err(busy)?;
        let changed = tokio::select! {
            biased;
            _ = shed.wait_for(Option::is_some) => 0,
            changed = subscription.wait(poll) => changed,
        };
        self.subscriptions.pace(changed).await;
        if let Some(error) = shed.borrow().clone() {
            return Err(busy(error));
        }
        let last_contact_ms = self.raft.state_age_ms();
        let found = Invalidations { last_contact_ms, ..subscription.invalidations(poll) };
        Ok(Response::Invalidations(found))
    }

    /// Starts to watch a view. Returns `None` if the agent must read it again.
    fn watch_view(
        &self,
        view: &ViewWatch,
        account: &Account,
        signal: &Arc<Notify>,
    ) -> Result<Option<WatchedView>, Overloaded> {
        let state = self.raft.reader().load();
        let Some(needs) = view.dependencies(&state, &self.shared, &self.guard, now) else {
            return Ok(None);
        };
        // Only a read notices changes of a token that the primary datacenter keeps.
        let token_ttl = self.is_remote_token(&view.token).then_some(self.replicator.token_ttl);
        let topics = &self.subscriptions.topics;
        Ok(Some(WatchedView {
            result: topics.subscribe(needs.result, None, account, signal)?,
            token: topics.subscribe(needs.token, token_ttl, account, signal)?,
            _feed: needs.feed,
            _counted: Counted::new(&SUBSCRIBED_VIEWS),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_of_replies_is_spread_over_a_bounded_time() {
        let mut pacer = Pacer::default();
        let start = Instant::now();
        let time = PACING_MAX / 2;
        let delays = [(); 4].map(|()| pacer.schedule(start, time));
        assert_eq!(delays, [Some(Duration::ZERO), Some(time), Some(PACING_MAX), None]);
        assert_eq!(pacer.schedule(start + 3 * time, time), Some(Duration::ZERO));
    }
}
