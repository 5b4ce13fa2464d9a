//! Health of all services and nodes, kept between requests for the overview.
//!
//! A summary remembers the rows from which it was computed. The next request compares them with the
//! current rows, which skips the shared parts of the trees, and only evaluates the services and
//! nodes that differ. Writes therefore pay nothing for it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use model::EntryKind;
use parking_lot::Mutex;
use state::{RowSet, RowSource, Source, StoredRow, Table, View};
use verdict::sync::SyncReports;
use verdict::{Health, ServiceHealth};

use super::health::HealthEvaluator;

/// Maximum number of kept summaries. Callers with different permissions need different ones.
const SUMMARIES_MAX: usize = 16;
/// Time after which an unused summary is dropped, because it keeps replaced rows alive.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Objects by their health.
pub(super) struct Groups<K, V>(BTreeMap<Health, BTreeMap<K, V>>);

impl<K, V> Default for Groups<K, V> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord, V> Groups<K, V> {
    fn set(&mut self, key: K, entry: Option<(Health, V)>) {
        for group in self.0.values_mut() {
            group.remove(&key);
        }
        if let Some((health, value)) = entry {
            self.0.entry(health).or_default().insert(key, value);
        }
    }

    /// Returns the number of objects with each health that occurs.
    pub(super) fn counts(&self) -> BTreeMap<Health, usize> {
        let used = self.0.iter().filter(|(_, group)| !group.is_empty());
        used.map(|(health, group)| (*health, group.len())).collect()
    }

    /// Returns the objects with a health, sorted by their keys.
    pub(super) fn with(&self, health: Health) -> impl Iterator<Item = (&K, &V)> {
        self.0.get(&health).into_iter().flatten()
    }
}

/// Service, with its name in lower case.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ServiceKey {
    /// Empty for a local service.
    pub(super) peer: String,
    pub(super) name: String,
}

/// Numbers of the instances of a service.
pub(super) struct Counts {
    pub(super) healthy: usize,
    pub(super) instances: usize,
}

fn entry(total: &ServiceHealth<'_>) -> (Health, Counts) {
    (total.health, Counts { healthy: total.healthy, instances: total.instances })
}

/// Versions of the inputs that are not compared row by row.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Versions {
    restore: u64,
    entries: u64,
    imports: u64,
    observations: u64,
}

/// Health of the services and nodes that a caller can read. All names are in lower case.
#[derive(Default)]
pub(super) struct Summary {
    /// Services other than sidecars.
    pub(super) services: Groups<ServiceKey, Counts>,
    /// Nodes with their numbers of instances.
    pub(super) nodes: Groups<String, usize>,
    /// Rows of instances, nodes and checks at the last update.
    rows: [RowSet; 3],
    versions: Option<Versions>,
    sync: SyncReports,
    /// Services with routing entries.
    routed: BTreeSet<String>,
    /// Services whose routes lead to a service, by that target.
    callers: BTreeMap<String, BTreeSet<String>>,
    /// Services with unhealthy instances. They can be starting, which depends on the time.
    unhealthy: BTreeSet<String>,
    /// Services whose routes were not checked completely. The next update tries again.
    incomplete: BTreeSet<String>,
}

/// Names of the services and nodes that an update evaluates.
#[derive(Default)]
struct Outdated {
    services: BTreeSet<String>,
    nodes: BTreeSet<String>,
}

impl Summary {
    fn update(&mut self, health: &HealthEvaluator<'_>) {
        let (view, observed) = (health.view, health.observed);
        let now = Versions {
            restore: view.restore_index(),
            entries: view.index_of(Source::Tables(&[Table::ConfigEntries])),
            imports: view.index_of(Source::Tables(&[Table::ImportedServices, Table::Peerings])),
            observations: observed.version,
        };
        if self.versions.is_none_or(|it| it.restore != now.restore) || self.sync != observed.sync {
            *self = Self { sync: observed.sync.clone(), ..Self::default() };
        }
        let before = self.versions.replace(now);
        let has_changed = |part: fn(Versions) -> u64| before.map(part) != Some(part(now));

        let Outdated { mut services, nodes } = self.compare_rows(view);
        services.append(&mut self.incomplete);
        if has_changed(|it| it.observations) {
            services.append(&mut self.unhealthy);
        }
        if has_changed(|it| it.entries) || has_changed(|it| it.imports) {
            services.append(&mut self.routed);
            self.routed = health.routed_names().map(str::to_lowercase).collect();
            services.extend(self.routed.iter().cloned());
            self.callers.clear();
        }
        if has_changed(|it| it.imports) {
            self.update_imports(health);
        }
        for name in services {
            self.update_service(health, name);
        }
        for name in nodes {
            let node = view.node(&name).and_then(|node| health.node(node));
            self.nodes.set(name, node.map(|it| (it.health, it.instances)));
        }
    }

    /// Takes the current rows. Returns the objects that depend on those that have changed.
    fn compare_rows(&mut self, view: &View) -> Outdated {
        let rows = [RowSource::Instances, RowSource::Nodes, RowSource::Checks];
        let before = std::mem::replace(&mut self.rows, rows.map(|it| view.row_set(it)));
        let (mut changed, mut destinations) = (Outdated::default(), BTreeSet::new());
        for (old, new) in before.iter().zip(&self.rows) {
            new.changed_keys(old, |key| {
                for row in [old, new].into_iter().filter_map(|rows| rows.get(&key)) {
                    let node = match row {
                        StoredRow::Instance(instance) => {
                            let service = &instance.service;
                            changed.services.insert(service.service.to_lowercase());
                            destinations
                                .extend(service.mesh_destination().map(|it| it.to_lowercase()));
                            &instance.node.node
                        }
                        StoredRow::Node(node) => &node.node,
                        StoredRow::Check(check) => &check.node,
                        StoredRow::Kv(_) => continue,
                    };
                    changed.nodes.insert(node.to_lowercase());
                }
            });
        }
        // A proxy only counts as a sidecar while its destination has instances.
        let proxies = changed.services.iter().flat_map(|name| view.mesh_instances_of(name));
        let mut affected = BTreeSet::from_iter(proxies.map(|it| it.service.service.to_lowercase()));
        let is_gateway =
            |name: &String| view.config_entry(EntryKind::TerminatingGateway, name).is_some();
        if changed.services.iter().any(is_gateway) {
            affected.extend(self.routed.iter().cloned());
        }
        changed.services.append(&mut destinations);
        affected.extend(
            changed.services.iter().filter_map(|it| self.callers.get(it)).flatten().cloned(),
        );
        changed.services.append(&mut affected);
        changed
    }

    fn update_service(&mut self, health: &HealthEvaluator<'_>, name: String) {
        let total = health.spelling(&name).and_then(|spelling| {
            let routing = health.routing(spelling);
            for target in &routing.targets {
                self.callers.entry(target.to_lowercase()).or_default().insert(name.clone());
            }
            if routing.is_incomplete {
                self.incomplete.insert(name.clone());
            }
            health.listed(spelling, routing)
        });
        if total.as_ref().is_some_and(|it| it.healthy < it.instances) {
            self.unhealthy.insert(name.clone());
        } else {
            self.unhealthy.remove(&name);
        }
        let counted = total.as_ref().filter(|it| !it.is_sidecar);
        self.services.set(ServiceKey { peer: String::new(), name }, counted.map(entry));
    }

    fn update_imports(&mut self, health: &HealthEvaluator<'_>) {
        for group in self.services.0.values_mut() {
            group.retain(|key, _| key.peer.is_empty());
        }
        for total in health.imports() {
            let key = ServiceKey { peer: total.peer.to_string(), name: total.name.to_lowercase() };
            self.services.set(key, Some(entry(&total)));
        }
    }
}

struct Kept {
    /// Number of the permissions of its callers.
    scope: u64,
    summary: Summary,
    /// First time at which it was seen unused.
    idle_since: Option<Duration>,
}

/// Summaries of a server, the most recently used one last.
#[derive(Default)]
pub(super) struct Summaries(Mutex<Vec<Kept>>);

impl fmt::Debug for Summaries {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Summaries").finish_non_exhaustive()
    }
}

impl Summaries {
    /// Calls a function with the current summary for the view and the caller of an evaluator.
    pub(super) fn with<T>(
        &self,
        health: &HealthEvaluator<'_>,
        read: impl FnOnce(&Summary) -> T,
    ) -> T {
        let scope = health.caller.scope();
        // The summary leaves the list during its update, so that other callers do not wait for it.
        let taken = self.0.lock().extract_if(.., |it| it.scope == scope).last();
        let mut summary = taken.map(|it| it.summary).unwrap_or_default();
        summary.update(health);
        let result = read(&summary);
        let mut all = self.0.lock();
        all.push(Kept { scope, summary, idle_since: None });
        if all.len() > SUMMARIES_MAX {
            all.remove(0);
        }
        result
    }

    /// Drops the summaries that nobody uses. `now` is a monotonic time.
    pub(super) fn expire(&self, now: Duration) {
        self.0.lock().retain_mut(|it| now < *it.idle_since.get_or_insert(now) + IDLE_MAX);
    }
}

#[cfg(test)]
mod tests;
