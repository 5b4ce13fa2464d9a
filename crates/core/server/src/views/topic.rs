//! Conditions under which the view of a client agent stays current.

use model::Timestamp;
use state::{PermissionVersion, Reader, Source, View, Watches};

use super::FeedHold;
use crate::acl::{Guard, visibility};
use crate::blocking::{Requester, hold_feed};
use crate::request::views::ViewWatch;
use crate::request::{Query, ReadOptions};
use crate::{ResultCache, endpoint};

/// Returns whether a query is about one service or prefix, so that few changes concern it.
#[must_use]
pub fn is_narrow(query: &Query) -> bool {
    match query {
        Query::Imported { query, .. } => is_narrow(query),
        Query::ServiceHealth { .. }
        | Query::ServiceNodes { .. }
        | Query::MeshHealth { .. }
        | Query::MeshNodes { .. }
        | Query::IngressHealth { .. }
        | Query::KvList { .. }
        | Query::KvKeys { .. } => true,
        _ => false,
    }
}

/// One version of a result or of a token. All views that depend on it can share one wait for its
/// end.
#[derive(Debug, PartialEq, Eq)]
pub struct Topic(Subject);

#[derive(Debug, PartialEq, Eq)]
enum Subject {
    /// The index is `None` while the service or prefix is missing: unrelated writes move it then.
    Result {
        query: Box<Query>,
        has_filter: bool,
        index: Option<u64>,
    },
    Token {
        accessor: String,
        version: PermissionVersion,
    },
}

impl std::hash::Hash for Topic {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        // Versions of one subject only coexist for a moment.
        match &self.0 {
            Subject::Result { query, .. } => query.hash(state),
            Subject::Token { accessor, .. } => accessor.hash(state),
        }
    }
}

impl Topic {
    /// Waits until the state has another version, which can be an earlier one.
    pub async fn changed(&self, reader: &Reader) {
        loop {
            let Some(watches) = self.watches(&reader.load()) else { return };
            watches.fired().await;
        }
    }

    /// Returns the watches for the next change; `None` if the state has another version already.
    fn watches(&self, view: &View) -> Option<Watches> {
        match &self.0 {
            Subject::Result { query, has_filter, index } => {
                let source = endpoint::source(query, *has_filter).as_source();
                (index_of_rows(view, source) == *index).then(|| view.watches(source))
            }
            Subject::Token { accessor, version } => (view.permission_version(accessor) == *version)
                .then(|| view.permission_watches(accessor)),
        }
    }
}

/// Returns the version of a source; `None` while it has no rows.
fn index_of_rows(view: &View, source: Source<'_>) -> Option<u64> {
    (!view.is_absent(source)).then(|| view.version_of(source).max(1))
}

/// Dependencies of a current view.
pub struct Dependencies {
    /// Version of its result.
    pub result: Topic,
    /// Version of its token, with the roles and policies.
    pub token: Topic,
    /// Feed from which its next update comes.
    pub feed: FeedHold,
}

impl ViewWatch {
    /// Returns whether a subscription accepts the watch. Checking such a watch is cheap.
    #[must_use]
    pub fn is_supported(&self) -> bool {
        is_narrow(&self.query) && !filter::is_expensive(&self.filter)
    }

    /// Returns the dependencies of the view in a state. Returns `None` if the view is out of date,
    /// or if a read would fail. The agent then gets the result or the error with an ordinary read.
    #[must_use]
    pub fn dependencies(
        &self,
        view: &View,
        shared: &ResultCache,
        guard: &Guard,
        now: fn() -> Timestamp,
    ) -> Option<Dependencies> {
        if !self.is_supported() {
            return None;
        }
        let requester = Requester { guard, token: &self.token, now };
        let options = ReadOptions {
            filter: self.filter.clone(),
            form: self.form,
            view: Some(Box::default()),
            ..ReadOptions::default()
        };
        let (caller, feed) =
            hold_feed(view, shared, requester, &options, self.query.clone()).ok()?;
        let has_filter = endpoint::parse_filter(&self.query, &self.filter).ok()?.is_some();
        let source = endpoint::source(&self.query, has_filter).as_source();
        let of_data = visibility::index_of(view, &caller, source).max(1);
        let is_current = [of_data, visibility::with_permissions(of_data, &caller, &self.query)]
            .contains(&self.index)
            || self.is_empty && visibility::is_absent(view, &caller, source);
        if !is_current || self.permissions != Some(guard.permissions_hash(&caller)) {
            return None;
        }
        let query = Box::new(self.query.clone());
        // Callers with different permissions share the topic, so it follows hidden rows too.
        let index = index_of_rows(view, source);
        let accessor = caller.accessor().to_owned();
        let version = view.permission_version(&accessor);
        Some(Dependencies {
            result: Topic(Subject::Result { query, has_filter, index }),
            token: Topic(Subject::Token { accessor, version }),
            feed,
        })
    }
}
