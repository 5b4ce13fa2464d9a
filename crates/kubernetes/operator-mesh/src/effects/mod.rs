//! The condition `Effective` of config entries and intentions.
//!
//! A reconciliation registers the object that it has found in Consul. One observer for each cluster
//! follows the mesh, assesses the registered objects with `mesh_effects`, and writes the conditions
//! that change. A changed pod therefore starts no reconciliation, and `Ready` never waits for an
//! assessment. An observer rests while its cluster has no such resource.

mod ingresses;
pub(crate) mod observer;
mod view;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use mesh_effects::{Assessment, Reader};
use model::ConfigEntry;
use operator_runtime::Signal;
use parking_lot::Mutex;

pub use self::observer::Observer;

/// Namespace and name of a `ConsulCluster`.
pub type ClusterName = (String, String);

/// Value of the condition.
#[derive(Clone, Debug, PartialEq)]
pub struct Verdict {
    /// `None` if it is unknown.
    pub state: Option<bool>,
    /// Reason, as one word.
    pub reason: &'static str,
    /// Message for the user.
    pub message: String,
}

impl Verdict {
    /// Returns a verdict that is neither true nor false.
    pub fn unknown(reason: &'static str, message: impl Into<String>) -> Self {
        Self { state: None, reason, message: message.into() }
    }

    /// Returns the verdict for an entry whose mesh cannot be observed.
    pub fn unobserved(entry: &ConfigEntry, cause: &str) -> Self {
        match mesh_effects::unsupported(entry) {
            Some(it) => {
                Self { state: Some(false), reason: it.reason.as_str(), message: it.message }
            }
            None => Self::unknown("NotObserved", cause),
        }
    }

    fn of(assessment: &Assessment) -> Self {
        let first = assessment.findings.first();
        let reason = first.map_or("Applies", |it| it.reason.as_str());
        Self { state: Some(first.is_none()), reason, message: assessment.message() }
    }
}

/// Resource with the condition, of any kind.
pub trait ConditionHolder: Send + Sync {
    /// Returns whether the resource still exists.
    fn exists(&self) -> bool;
    /// Writes the condition if it differs, and if the spec still has this generation.
    fn write(&self, generation: i64, verdict: Verdict) -> BoxFuture<'_, ()>;
}

/// Object in Consul whose effect is assessed.
pub struct Subject {
    /// Cluster that has the object.
    pub cluster: ClusterName,
    /// The object as a config entry.
    pub entry: ConfigEntry,
    /// Reader of the condition, which limits what it discloses.
    pub reader: Reader,
    /// Generation of the spec that the entry comes from.
    pub generation: i64,
    /// Resource with the condition.
    pub holder: Box<dyn ConditionHolder>,
}

struct Registration {
    subject: Arc<Subject>,
    verdict: Option<Verdict>,
    /// The subject has changed since its last complete assessment.
    is_due: bool,
}

/// Registered objects of all clusters.
#[derive(Default)]
pub struct Effects {
    /// Registrations by cluster and by the UID of their resource.
    clusters: Mutex<BTreeMap<ClusterName, BTreeMap<String, Registration>>>,
    /// First registration for a cluster.
    needed: Signal,
}

impl Effects {
    /// Registers the object of a resource. Returns the latest verdict for its generation, if any.
    pub fn register(&self, uid: String, subject: Subject) -> Option<Verdict> {
        let mut clusters = self.clusters.lock();
        let old = clusters.values_mut().find_map(|all| all.remove(&uid));
        let old = old.filter(|old| old.subject.generation == subject.generation);
        let is_due =
            old.as_ref().is_none_or(|old| old.is_due || old.subject.entry != subject.entry);
        let verdict = old.and_then(|old| old.verdict);
        let all = clusters.entry(subject.cluster.clone()).or_insert_with(|| {
            self.needed.raise();
            BTreeMap::new()
        });
        all.insert(
            uid,
            Registration { subject: Arc::new(subject), verdict: verdict.clone(), is_due },
        );
        verdict
    }

    /// Ends the assessments for a resource.
    pub fn forget(&self, uid: &str) {
        self.clusters.lock().values_mut().for_each(|all| drop(all.remove(uid)));
    }

    /// Forgets deleted resources. Returns `false` if none is left for `cluster`.
    fn prune(&self, cluster: &ClusterName, exists: impl Fn(&ClusterName) -> bool) -> bool {
        let mut clusters = self.clusters.lock();
        // A deleted cluster has no observer that could do this.
        clusters.retain(|name, all| {
            if name == cluster || !exists(name) {
                all.retain(|_, it| it.subject.holder.exists());
            }
            !all.is_empty()
        });
        clusters.contains_key(cluster)
    }

    /// Returns the subjects that need an assessment: all of them if the mesh has changed.
    fn due(&self, cluster: &ClusterName, has_changed: bool) -> Vec<(String, Arc<Subject>)> {
        let mut clusters = self.clusters.lock();
        let due = clusters.get_mut(cluster).into_iter().flatten().filter_map(|(uid, it)| {
            it.is_due |= has_changed;
            it.is_due.then(|| (uid.clone(), Arc::clone(&it.subject)))
        });
        due.collect()
    }

    /// Stores and writes a verdict, unless the subject has changed in the meantime.
    async fn publish(&self, uid: &str, subject: &Subject, verdict: Verdict) {
        {
            let mut clusters = self.clusters.lock();
            let Some(known) = clusters.get_mut(&subject.cluster).and_then(|all| all.get_mut(uid))
            else {
                return;
            };
            if (known.subject.generation, &known.subject.entry)
                != (subject.generation, &subject.entry)
            {
                return;
            }
            known.is_due = false;
            if known.verdict.replace(verdict.clone()).as_ref() == Some(&verdict) {
                return;
            }
        }
        subject.holder.write(subject.generation, verdict).await;
    }
}
