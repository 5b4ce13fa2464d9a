//! The default for calls that no intention matches. It depends on the settings of the servers,
//! which can restart with other ones while this agent and its proxies keep running.

use std::sync::OnceLock;
use std::time::Duration;

use backend::Backend;
use budget::Backoff;
use model::Token;
use server::operation;
use server::request::{Consistency, ReadOptions};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use xds::limits::{RETRY_FIRST, RETRY_MAX};

/// Duration of one wait for a change.
const WAIT: Duration = Duration::from_mins(10);

/// Default for the proxies of an agent. The agent follows it from the first proxy on.
pub struct IntentionDefault {
    own: Option<bool>,
    follower: OnceLock<(watch::Receiver<Option<bool>>, AbortOnDropHandle<()>)>,
}

impl IntentionDefault {
    /// Creates it from the agent's own default; see
    /// [`server::request::acl::Defaults::allows_calls`].
    #[must_use]
    pub fn new(own: Option<bool>) -> Self {
        Self { own, follower: OnceLock::new() }
    }

    /// Returns a receiver of whether such calls are allowed; `None` until a server has answered.
    pub(crate) fn subscribe(&self, backend: &Backend) -> watch::Receiver<Option<bool>> {
        let start = || {
            let (sender, allows) = watch::channel(None);
            let task = tokio::spawn(follow(backend.clone(), self.own, sender));
            (allows, AbortOnDropHandle::new(task))
        };
        self.follower.get_or_init(start).0.clone()
    }
}

async fn follow(backend: Backend, own: Option<bool>, allows: watch::Sender<Option<bool>>) {
    let mut options = ReadOptions {
        consistency: Consistency::Stale,
        wait_ms: WAIT.as_millis() as u64,
        ..ReadOptions::default()
    };
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX).with_jitter(0.75..1.0);
    loop {
        let read = operation::caller_permissions().with(options.clone());
        match backend.send("", Token::default(), read).await {
            Ok((meta, _)) => {
                (options.min_index, options.permissions) = (meta.index, meta.permissions);
                backoff.failures = 0;
                // Servers of an earlier version leave the decision to the agent.
                let found = meta.defaults.map_or(own != Some(false), |it| it.allows_calls(own));
                allows.send_if_modified(|known| known.replace(found) != Some(found));
                sleep(RETRY_FIRST).await;
            }
            Err(error) => {
                if backoff.failures == 0 {
                    tracing::warn!(target: "agent::xds", %error, "cannot read the default for intentions, will retry");
                }
                options.min_index = 0;
                backend.outage().pause(backoff.advance()).await;
            }
        }
    }
}
