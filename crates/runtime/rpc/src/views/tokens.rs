//! Watches of tokens, so that a revoked token gets no answers from its views in a later outage.
//!
//! Any request shows that its token was revoked, and so does a followed view. For each other token
//! with views, the agent follows a probe: an empty result that any token may read. The subscription
//! invalidates the probe when the token changes, and its next read reports the change.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use backend::retry::with_jitter;
use config::DownPolicy;
use model::Token;
use server::request::{ErrorKind, Form, Query, RequestError};
use telemetry::Counter;
use tokio::time::sleep;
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
    /// Watches the tokens of all views, until the last view has expired.
    pub(super) fn start_watching_tokens(&self) {
        if self.acl.is_some_and(|acl| acl.down_policy != DownPolicy::Deny)
            && !self.is_watching_tokens.swap(true, Ordering::Relaxed)
        {
            tokio::spawn(self.clone().watch_tokens());
        }
    }

    async fn watch_tokens(self) {
        let mut watches = HashMap::<Owner, AbortOnDropHandle<()>>::new();
        loop {
            sleep(TOKEN_SCAN_INTERVAL).await;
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

    /// Returns the owners of the views that can answer in an outage; `None` if no view is left.
    fn scan_owners(&self) -> Option<HashMap<Owner, Activity>> {
        let views = {
            let mut table = self.table.lock();
            table.remove_if(|view| view.idle() > VIEW_IDLE_MAX);
            let views = table.select(|_| true);
            if views.is_empty() {
                // The table is still locked, so the next view starts another task.
                self.is_watching_tokens.store(false, Ordering::Relaxed);
                return None;
            }
            views
        };
        let mut owners = HashMap::<Owner, Activity>::new();
        for view in views {
            let meta = view.contents.lock().meta();
            if meta.is_some_and(|meta| self.outlasts_servers(&meta)) {
                let owner = (view.key.datacenter.clone(), view.key.token.clone());
                let activity = owners.entry(owner).or_default();
                activity.is_followed |= view.usage.lock().is_followed;
                activity.has_recent_read |= view.idle() < TOKEN_SCAN_INTERVAL;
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
                    back_off(failures).await;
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
