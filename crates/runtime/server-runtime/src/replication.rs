//! Settings and status of the replication from other datacenters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use backend::tokens::now;
use config::{Config, DownPolicy};
use model::{DataId, Key, ReplicationProgress, Timestamp};
use parking_lot::Mutex;
use rpc::limits;
use server::replication::{Primary, ReplicatedKind};

/// Stands for ACL objects and config entries among the key prefixes. No such key is replicated.
pub(crate) const GLOBAL_DATA: &str = "_replication/global";

/// Replication status by kind of data and source datacenter.
#[derive(Debug, Default)]
pub struct Replicator {
    /// Primary datacenter, unless it is the local one.
    pub(super) primary: Option<Primary>,
    /// Replicated kinds of data, with their source.
    pub all: Vec<(ReplicatedKind, String)>,
    /// Time for which tokens resolved by the primary datacenter are cached.
    pub(super) token_ttl: Duration,
    /// Drop cached tokens if the primary datacenter is unreachable.
    pub(super) denies_when_down: bool,
    states: Mutex<BTreeMap<String, ReplicationProgress>>,
    /// Last seen identity of the data of each source.
    pub(super) seen_ids: Mutex<BTreeMap<String, DataId>>,
    /// Key prefixes whose replication has not started because it would destroy local values.
    pub(super) paused: Mutex<BTreeSet<Key>>,
    /// Start of the leadership, in nanoseconds since the Unix epoch.
    started: AtomicU64,
}

/// Guard that exists while this server is the leader and replicates data.
pub struct ReplicationGuard<'a>(&'a Replicator);

impl Drop for ReplicationGuard<'_> {
    fn drop(&mut self) {
        self.0.states.lock().clear();
        self.0.paused.lock().clear();
    }
}

impl Replicator {
    /// Creates the status from the configuration.
    #[must_use]
    pub fn of(config: &Config) -> Self {
        let is_secondary = config.primary_datacenter != config.datacenter;
        let copies_tokens = config.acl.token_replication;
        let has_acls = is_secondary && config.acl.enabled;
        let from_primary = [
            (has_acls, ReplicatedKind::Policies),
            (has_acls, ReplicatedKind::Roles),
            (has_acls && copies_tokens, ReplicatedKind::Tokens),
            (is_secondary, ReplicatedKind::ConfigEntries),
        ];
        let from_primary = from_primary.into_iter().filter(|(is_wanted, _)| *is_wanted);
        let from_primary = from_primary.map(|(_, of)| (of, config.primary_datacenter.clone()));
        let keys = &config.kv_replication;
        let prefixes =
            keys.prefixes.iter().map(|prefix| ReplicatedKind::Keys(Key::from(prefix.as_str())));
        let primary = Primary { datacenter: config.primary_datacenter.clone(), copies_tokens };
        Self {
            primary: is_secondary.then_some(primary),
            all: from_primary
                .chain(prefixes.map(|of| (of, keys.source_datacenter.clone())))
                .collect(),
            token_ttl: config.acl.token_ttl,
            denies_when_down: config.acl.down_policy == DownPolicy::Deny,
            states: Mutex::default(),
            seen_ids: Mutex::default(),
            paused: Mutex::default(),
            started: AtomicU64::default(),
        }
    }

    fn change(
        &self,
        (of, source): &(ReplicatedKind, String),
        change: impl FnOnce(&mut ReplicationProgress),
    ) {
        let mut states = self.states.lock();
        let new = || ReplicationProgress {
            name: of.name(),
            source_datacenter: source.clone(),
            ..ReplicationProgress::default()
        };
        change(states.entry(of.name()).or_insert_with(new));
    }

    /// Returns whether another datacenter owns ACLs, config entries and intentions.
    #[must_use]
    pub fn is_from_primary(&self) -> bool {
        self.primary.is_some()
    }

    /// Returns whether another datacenter is the primary.
    pub(crate) fn is_primary(&self, datacenter: &str) -> bool {
        self.primary.as_ref().is_some_and(|it| it.datacenter == datacenter)
    }

    /// Resets the status at the start of a leadership, and again when the returned guard is
    /// dropped.
    #[must_use = "the leadership ends with it"]
    pub fn begin(&self) -> ReplicationGuard<'_> {
        self.start_again();
        ReplicationGuard(self)
    }

    /// Records that nothing is known to be current, as after a restore.
    pub fn start_again(&self) {
        self.started.store(now().0, Ordering::Relaxed);
        for copy in &self.all {
            self.change(copy, |state| state.last_success = Timestamp::default());
        }
    }

    /// Records that the replica includes all changes up to an index of its source.
    pub fn succeeded(&self, copy: &(ReplicatedKind, String), index: u64) {
        self.change(copy, |state| (state.index, state.last_success) = (index, now()));
    }

    /// Records a replication failure.
    pub fn failed(&self, copy: &(ReplicatedKind, String), error: &str) {
        self.change(copy, |state| {
            (state.last_error, state.last_error_message) = (now(), error.to_owned());
        });
    }

    /// Returns whether the last replication of each kind of ACL objects has succeeded.
    pub(crate) fn has_current_acls(&self) -> bool {
        let kinds = [ReplicatedKind::Policies, ReplicatedKind::Roles, ReplicatedKind::Tokens];
        let names = kinds.map(|kind| kind.name());
        let states = self.states();
        !states.is_empty() && states.iter().all(|it| it.lag_ms == 0 || !names.contains(&it.name))
    }

    /// Returns the status of each kind of data. Replication is behind if it failed, or has not
    /// completed for longer than one request waits for changes.
    #[must_use]
    pub fn states(&self) -> Vec<ReplicationProgress> {
        let states = self.states.lock();
        let time = now().0;
        let started = self.started.load(Ordering::Relaxed);
        let lag = |state: &ReplicationProgress| {
            let since =
                Duration::from_nanos(time.saturating_sub(state.last_success.0.max(started)));
            let is_whole = state.last_success > state.last_error && since < limits::COPY_WAIT * 2;
            if is_whole { 0 } else { u64::try_from(since.as_millis()).unwrap_or(u64::MAX) }
        };
        states
            .values()
            .map(|state| ReplicationProgress { lag_ms: lag(state), ..state.clone() })
            .collect()
    }
}
