//! The destinations to which connections are redirected. Each pod has a copy in the kernel, so that
//! its other connections do not depend on the proxy. While this copy may be incomplete, all
//! connections are redirected.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use proxy::follow::{Resource, backoff, follow};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::limits::{ADDRESSES_PER_MESSAGE, FAILURES_LOGGED};
use crate::redirection::{Addresses, Change, Destinations, Redirection};
use crate::shared::NodeProxy;

/// Follows whether the `mesh` entry allows destinations outside of the mesh. Never ends.
pub(crate) async fn follow_entry(node: &NodeProxy) {
    let resource =
        Resource { path: "/v1/config/mesh", name: "mesh", parameters: &[], datacenter: "" };
    follow(&node.client, resource, |entry: model::Json| {
        let allows =
            model::protection::Destinations::of(&entry) == model::protection::Destinations::Any;
        node.destinations.send_if_modified(|known| {
            std::mem::replace(&mut known.allows_others, allows) != allows
        });
    })
    .await;
}

/// The copy in one pod.
pub(crate) struct PodDestinations<'a> {
    node: &'a NodeProxy,
    uid: &'a str,
    redirection: Redirection,
    /// Addresses that the kernel has; `None` if they are unknown.
    known: Option<Addresses>,
}

impl<'a> PodDestinations<'a> {
    /// Describes a pod that has just joined, so that all its connections are redirected.
    pub(crate) fn new(node: &'a NodeProxy, uid: &'a str, redirection: Redirection) -> Self {
        Self { node, uid, redirection, known: None }
    }

    /// Keeps the copy current until `stop` is canceled. `tried` is called after the first attempt.
    /// No request to the helper is in progress when it returns, because that could restore a
    /// redirection that is removed.
    pub(crate) async fn follow(mut self, stop: &CancellationToken, tried: impl FnOnce()) {
        let mut changes = self.node.destinations.subscribe();
        let mut tried = Some(tried);
        let mut failures = 0;
        while !stop.is_cancelled() {
            let wanted = changes.borrow_and_update().clone();
            let updated = self.update(wanted).await;
            if let Some(tried) = tried.take() {
                tried();
            }
            let Err(error) = updated else {
                failures = 0;
                stop.run_until_cancelled(changes.changed()).await;
                continue;
            };
            if failures == FAILURES_LOGGED {
                tracing::warn!(target: "agent::proxy", pod = self.uid, %error, "cannot update the destinations of a pod, will retry");
            }
            failures += 1;
            stop.run_until_cancelled(sleep(backoff(failures))).await;
        }
    }

    async fn update(&mut self, wanted: Destinations) -> io::Result<()> {
        let helper = self.node.rules.lock().await;
        let known = self.known.take().filter(|_| wanted.allows_others);
        if known.is_none() && self.redirection.is_selective {
            let all = Redirection { is_selective: false, ..self.redirection.clone() };
            helper.redirect(self.uid, all.clone()).await?;
            self.redirection = all;
        }
        if !wanted.allows_others {
            return Ok(());
        }
        for change in changes(known.as_deref(), &wanted.addresses) {
            helper
                .change_destinations(
                    self.uid,
                    Change { has_ipv6: self.redirection.has_ipv6, ..change },
                )
                .await?;
        }
        if !std::mem::replace(&mut self.redirection.is_selective, true) {
            helper.redirect(self.uid, self.redirection.clone()).await?;
        }
        self.known = Some(wanted.addresses);
        Ok(())
    }
}

/// Returns the changes from the known to the wanted addresses. Each fits into a message.
fn changes(known: Option<&BTreeSet<IpAddr>>, wanted: &BTreeSet<IpAddr>) -> Vec<Change> {
    let clear = known.is_none().then(|| Change { clears: true, ..Change::default() });
    let none = BTreeSet::new();
    let known = known.unwrap_or(&none);
    let [added, removed] = [wanted.difference(known), known.difference(wanted)]
        .map(|it| it.copied().collect::<Vec<_>>());
    let added = added
        .chunks(ADDRESSES_PER_MESSAGE)
        .map(|it| Change { added: it.to_vec(), ..Change::default() });
    let removed = removed
        .chunks(ADDRESSES_PER_MESSAGE)
        .map(|it| Change { removed: it.to_vec(), ..Change::default() });
    clear.into_iter().chain(added).chain(removed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::MESSAGE_BYTES_MAX;
    use crate::sockets::Task;

    #[test]
    fn changes_are_differences_that_fit_into_messages() {
        let addresses = |range: std::ops::Range<u128>| {
            range.map(|it| IpAddr::V6((u128::MAX - it).into())).collect()
        };
        let (known, wanted): (BTreeSet<_>, _) = (addresses(0..3000), addresses(2..5500));
        let found = changes(Some(&known), &wanted);
        let counts: Vec<_> =
            found.iter().map(|it| (it.clears, it.added.len(), it.removed.len())).collect();
        assert_eq!(counts, [(false, 1000, 0), (false, 1000, 0), (false, 500, 0), (false, 0, 2)]);
        assert!(
            Task::Destinations(&"0".repeat(36), found[0].clone()).to_string().len()
                < MESSAGE_BYTES_MAX
        );
        assert!(changes(None, &wanted)[0].clears);
        assert_eq!(changes(Some(&wanted), &wanted), []);
    }
}
