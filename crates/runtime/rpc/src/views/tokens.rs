//! Watches of tokens, so that a revoked token gets no answers from its views in a later outage.
//!
//! Any request shows that its token was revoked, and so does a followed view. For each other token
//! with views, the agent follows a probe: an empty result that any token may read. The subscription
//! invalidates the probe when the token changes, and its next read reports the change.
//!
//! The other caches of the agent use the same probes through a [`TokenWatch`].

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use backend::retry::with_jitter;
use backend::token_watch::{LatestPermissions, TokenWatch};
use model::Token;
use parking_lot::Mutex;
use server::request::{Consistency, ErrorKind, Form, Query, ReadMeta, ReadOptions, RequestError};
use telemetry::Counter;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::subscription::Outcome;
use super::table::{CachedView, ViewKey};
use super::{Views, back_off, background};
use crate::limits::{TOKEN_POLL_INTERVAL, TOKEN_SCAN_INTERVAL, VIEW_IDLE_MAX};

static REVOCATIONS: Counter = Counter::new("client.view.revocations");

/// Service of a probe. If it exists, its changes only cause further reads.
const PROBED_SERVICE: &str = "_token-watch";

/// Datacenter of a view, and its token. A token can be valid in only one datacenter.
type Owner = (String, Token);

/// Tokens for which other caches have a [`TokenWatch`].
#[derive(Default)]
pub(super) struct WatchedTokens(Mutex<HashMap<Owner, watch::Sender<LatestPermissions>>>);

impl WatchedTokens {
    pub(super) fn watch(&self, owner: Owner, held: u64) -> TokenWatch {
        let mut all = self.0.lock();
        let latest = all.entry(owner).or_insert_with(|| watch::Sender::new(Some(held)));
        TokenWatch::new(held, latest.subscribe())
    }

    /// Passes the report of a server to the watches of a token.
    pub(super) fn note(&self, owner: &Owner, found: LatestPermissions) {
        if let Some(latest) = self.0.lock().get(owner) {
            latest.send_if_modified(|it| std::mem::replace(it, found) != found);
        }
    }

    /// Returns the tokens that still exist, and forgets those without a watch.
    fn valid(&self) -> Vec<Owner> {
        let mut all = self.0.lock();
        all.retain(|_, latest| !latest.is_closed());
        let valid = all.iter().filter(|(_, latest)| latest.borrow().is_some());
        valid.map(|(owner, _)| owner.clone()).collect()
    }

    fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}

/// Use of the views of one [`Owner`].
#[derive(Default)]
struct Activity {
    is_followed: bool,
    has_recent_read: bool,
}

fn probe((datacenter, token): Owner) -> Arc<CachedView> {
    let query = Query::MeshNodes {
        service: PROBED_SERVICE.into(),
        tags: Vec::new(),
        near: Default::default(),
        meta: Default::default(),
    };
    CachedView::detached(ViewKey {
        datacenter,
        token,
        query,
        filter: String::new(),
        form: Form::Rows,
    })
}

impl Views {
    /// Returns whether a result can answer in an outage, and depends on a token. The servers can
    /// have ACLs before this agent has.
    pub(super) fn needs_token_watch(&self, meta: &ReadMeta) -> bool {
        (self.acl.is_some() || meta.permissions.is_some_and(|hash| hash != 0))
            && self.outlasts_servers(meta)
    }

    /// Watches the tokens of all views and caches, until none is left.
    pub(super) fn start_watching_tokens(&self) {
        if !self.is_watching_tokens.swap(true, Ordering::SeqCst) {
            tokio::spawn(self.clone().watch_tokens());
        }
    }

    async fn watch_tokens(self) {
        let mut watches = HashMap::<Owner, AbortOnDropHandle<()>>::new();
        let mut polled = Instant::now();
        loop {
            sleep(TOKEN_SCAN_INTERVAL).await;
            if polled.elapsed() >= TOKEN_POLL_INTERVAL && !self.router.selection.is_down() {
                polled = Instant::now();
                self.poll_own_tokens();
            }
            let Some(mut owners) = self.scan_owners() else { return };
            owners.retain(|_, activity| !activity.is_followed);
            watches.retain(|owner, watch| owners.contains_key(owner) && !watch.is_finished());
            for (owner, _) in owners.into_iter().filter(|(_, it)| !it.has_recent_read) {
                watches.entry(owner).or_insert_with_key(|owner| {
                    let watch = self.clone().watch_token(probe(owner.clone()));
                    AbortOnDropHandle::new(tokio::spawn(background().scope(watch)))
                });
            }
        }
    }

    /// Repeats the prepared queries that have their own token, which no probe can watch.
    fn poll_own_tokens(&self) {
        let views = self.table.lock().select(|it| matches!(it.query, Query::ExecuteQuery(_)));
        for view in views {
            let meta = view.contents.lock().meta();
            if meta.is_some_and(|it| it.permissions.is_none() && self.needs_token_watch(&it)) {
                let (consistency, form) = (Consistency::Stale, view.key.form);
                let filter = view.key.filter.clone();
                self.catch_up(
                    &view,
                    ReadOptions { consistency, filter, form, ..Default::default() },
                );
            }
        }
    }

    /// Returns the owners of the results that can answer in an outage; `None` if none is left.
    fn scan_owners(&self) -> Option<HashMap<Owner, Activity>> {
        let watched = self.watched_tokens.valid();
        let views = {
            let mut table = self.table.lock();
            table.remove_if(|view| view.idle() > VIEW_IDLE_MAX);
            let views = table.select(|_| true);
            if views.is_empty() {
                // The table is still locked, so the next view starts another task. So does the
                // next watch, unless it is seen here.
                self.is_watching_tokens.store(false, Ordering::SeqCst);
                if self.watched_tokens.is_empty()
                    || self.is_watching_tokens.swap(true, Ordering::SeqCst)
                {
                    return None;
                }
            }
            views
        };
        let mut owners: HashMap<Owner, Activity> =
            watched.into_iter().map(|owner| (owner, Activity::default())).collect();
        for view in views {
            let meta = view.contents.lock().meta();
            if meta.is_some_and(|meta| self.needs_token_watch(&meta)) {
                let owner = (view.key.datacenter.clone(), view.key.token.clone());
                let activity = owners.entry(owner).or_default();
                activity.is_followed |= view.usage.lock().is_followed;
                // The result of a query with its own token says nothing about its caller.
                let shows_token = !matches!(view.key.query, Query::ExecuteQuery(_));
                activity.has_recent_read |= shows_token && view.idle() < TOKEN_SCAN_INTERVAL;
            }
        }
        Some(owners)
    }

    /// Checks the token of a probe whenever it may have changed, until it is revoked.
    async fn watch_token(self, probe: Arc<CachedView>) {
        let mut failures = 0;
        loop {
            if self.router.selection.is_down() {
                sleep(with_jitter(TOKEN_POLL_INTERVAL)).await;
                continue;
            }
            match Box::pin(self.check_token(&probe)).await {
                Ok(()) => {
                    failures = 0;
                    if !matches!(self.subscribe_to_token(&probe).await, Some(Outcome::Changed)) {
                        sleep(with_jitter(TOKEN_POLL_INTERVAL)).await;
                    }
                }
                Err(error) if error.reason.is_token_unknown() => return REVOCATIONS.count(),
                Err(error) if error.kind == ErrorKind::Busy => {
                    sleep(with_jitter(TOKEN_POLL_INTERVAL)).await;
                }
                Err(_) => {
                    failures += 1;
                    back_off(&self.router, failures).await;
                }
            }
        }
    }

    /// Waits until a probe needs a read. Returns `None` if the subscription is full.
    async fn subscribe_to_token(&self, probe: &Arc<CachedView>) -> Option<Outcome> {
        let _permits = (self.token_watches.try_acquire().ok()?, self.followers.try_acquire().ok()?);
        Some(self.subscription.watch(probe).await)
    }

    /// Reads a probe, which drops the views of a revoked token. If the token has other policies
    /// now, its views are updated, so that they can still answer in an outage.
    async fn check_token(&self, probe: &CachedView) -> Result<(), RequestError> {
        let ViewKey { datacenter, token, .. } = &*probe.key;
        self.update(probe, 0).await?;
        let views =
            self.table.lock().select(|it| it.token == *token && it.datacenter == *datacenter);
        for view in views {
            let is_outdated = view.contents.lock().has_outdated_permissions();
            if is_outdated {
                // After a failure, the view does not answer until a caller has updated it.
                drop(self.update(&view, 0).await);
            }
        }
        Ok(())
    }
}
