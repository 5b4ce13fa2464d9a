//! Definition, watches and work queue of one kind.
//!
//! A `Controller` of `kube` only reconciles objects that exist. Here, a generated resource must
//! also be removed when its source has disappeared.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use consul_k8s::Kind;
use consul_k8s::generated::{ObjectKey, SOURCE_KIND, Target};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kube::api::{Api, DynamicObject, ListParams, PostParams};
use kube::runtime::wait::{Condition as _, conditions};
use kube::runtime::{WatchStreamExt as _, watcher};
use operator_api::ConsulConfigEntry;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::Mode;
use super::reconcile::Reconciler;
use crate::kubernetes::lookup::Lookup as _;
use crate::resources::ResourceContext;
use crate::resources::context::REQUEUE_FAILED;

/// Time for which changes are collected. It also limits the rate of writes to one resource.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// Reason why a worker starts again.
#[derive(Debug, thiserror::Error)]
enum WorkerError {
    #[error(transparent)]
    Request(#[from] kube::Error),
    #[error(transparent)]
    Watch(#[from] watcher::Error),
}

/// Item of the work queue, in the order of processing.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    /// A generated resource that does not fit the current settings.
    Outdated(ObjectKey),
    /// A source that has changed, or whose generated resource has.
    Changed(ObjectKey),
    /// A deleted source. It comes last, so that a renamed resource inherits its entry.
    Deleted(ObjectKey),
}

/// Worker for the resources of one kind.
pub(super) struct KindWorker {
    reconciler: Reconciler,
    problem: Mutex<Option<String>>,
}

impl KindWorker {
    pub(super) fn new(resources: Arc<ResourceContext>, kind: Kind) -> Self {
        Self { reconciler: Reconciler { resources, kind }, problem: Mutex::default() }
    }

    /// Returns the error that keeps the worker from watching its kind.
    pub(super) fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }

    /// Follows the mode. Each step can be interrupted and repeated.
    pub(super) async fn run(&self, mut modes: watch::Receiver<Mode>) {
        loop {
            let mode = modes.borrow_and_update().clone();
            tokio::select! {
                () = Box::pin(self.work(&mode)) => {}
                changed = modes.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Works until an error occurs, and returns when it is time for a retry.
    async fn work(&self, mode: &Mode) {
        let result = match mode {
            Mode::Wait => Ok(()),
            Mode::Release => Box::pin(self.release()).await.map_err(WorkerError::from),
            Mode::Apply(target) => Box::pin(self.apply(target)).await,
        };
        let Err(error) = result else { return std::future::pending().await };
        // Watches expire in normal operation.
        if matches!(&error, WorkerError::Watch(watcher::Error::WatchError(it)) if it.code == 410) {
            return sleep(DEBOUNCE).await;
        }
        let problem = format!("{}: {error}", self.reconciler.kind.definition_name());
        if self.problem.lock().replace(problem.clone()).as_ref() != Some(&problem) {
            tracing::warn!("{problem}");
        }
        sleep(REQUEUE_FAILED).await;
    }

    fn sources(&self) -> Api<DynamicObject> {
        let Reconciler { resources, kind } = &self.reconciler;
        match &resources.namespace {
            Some(namespace) => self.reconciler.sources(namespace),
            None => Api::all_with(resources.client.clone(), &kind.resource()),
        }
    }

    fn selector(&self) -> String {
        format!("{SOURCE_KIND}={}", self.reconciler.kind.name)
    }

    /// Removes the generated resources and the finalizers. A failure does not block the others.
    async fn release(&self) -> kube::Result<()> {
        let Reconciler { resources, kind } = &self.reconciler;
        let query = ListParams::default().labels(&self.selector());
        let mut result = Ok(());
        for generated in resources.watched::<ConsulConfigEntry>().list(&query).await? {
            result = result.and(self.reconciler.retire(&generated).await);
        }
        let is_defined = match self.reconciler.definitions().find(&kind.definition_name()).await {
            // An operator without this permission cannot have applied any resource.
            Err(kube::Error::Api(status)) if status.code == 403 => false,
            other => other?.is_some(),
        };
        if is_defined {
            for source in self.sources().list(&ListParams::default()).await? {
                result = result.and(self.reconciler.release(source).await);
            }
        }
        result
    }

    /// Creates the definition if it is missing, and waits until it is served. An installed one is
    /// never changed.
    async fn ensure_definition(&self) -> kube::Result<()> {
        let (api, kind) = (self.reconciler.definitions(), self.reconciler.kind);
        let found = api.find(&kind.definition_name()).await?;
        if found.is_none() {
            api.create(&PostParams::default(), &kind.definition()).await?;
        }
        if !conditions::is_crd_established().matches_object(found.as_ref()) {
            // If this is too short, the watch fails and starts again.
            sleep(REQUEUE_FAILED).await;
        }
        Ok(())
    }

    /// Reconciles the changed resources until a watch fails, as it does when the definition is
    /// removed.
    async fn apply(&self, target: &Target) -> Result<(), WorkerError> {
        self.ensure_definition().await?;
        let Reconciler { resources, kind } = &self.reconciler;
        let of_source = |source: DynamicObject| match source.metadata.deletion_timestamp {
            Some(_) => Work::Deleted(ObjectKey::of(&source)),
            None => Work::Changed(ObjectKey::of(&source)),
        };
        let of_generated = |generated: ConsulConfigEntry| match target.source_of(*kind, &generated)
        {
            Some(source) => Work::Changed(source),
            None => Work::Outdated(ObjectKey::of(&generated)),
        };
        let mut queue = BTreeSet::new();
        let mut sources = watcher(self.sources(), watcher::Config::default()).boxed();
        // A deletion needs the complete list, which can have a successor.
        while let Some(event) = sources.try_next().await? {
            match event {
                watcher::Event::InitApply(source) => queue.extend([of_source(source)]),
                watcher::Event::InitDone => break,
                _ => {}
            }
        }
        *self.problem.lock() = None;
        let selected = watcher::Config::default().labels(&self.selector());
        let generated = watcher(resources.watched::<ConsulConfigEntry>(), selected).boxed();
        let mut changes = stream::select(
            sources.touched_objects().map_ok(of_source),
            generated.touched_objects().map_ok(of_generated),
        );
        let mut failed = BTreeSet::new();
        let mut retry_at = Instant::now();
        loop {
            if Instant::now() >= retry_at {
                queue.append(&mut failed);
                retry_at = Instant::now() + REQUEUE_FAILED;
            }
            failed.append(&mut Box::pin(self.process(target, &mut queue)).await);
            let mut deadline = retry_at;
            while let Ok(change) = timeout_at(deadline, changes.try_next()).await {
                queue.extend(change?);
                deadline = deadline.min(Instant::now() + DEBOUNCE);
            }
        }
    }

    /// Empties the queue, and returns the items that have failed or must wait.
    async fn process(&self, target: &Target, queue: &mut BTreeSet<Work>) -> BTreeSet<Work> {
        let mut failed = BTreeSet::new();
        while let Some(work) = queue.pop_first() {
            let reconciler = &self.reconciler;
            let (key, result) = match &work {
                Work::Outdated(key) => {
                    (key, Box::pin(reconciler.retire_outdated(target, key)).await)
                }
                Work::Changed(key) => match Box::pin(reconciler.postpone(key)).await {
                    Ok(true) => {
                        failed.insert(Work::Changed(key.clone()));
                        continue;
                    }
                    Ok(false) => (key, Box::pin(reconciler.apply(target, key)).await),
                    Err(error) => (key, Err(error)),
                },
                Work::Deleted(key) => (key, Box::pin(reconciler.finalize(target, key)).await),
            };
            if let Err(error) = result {
                // A conflict only means that the object has changed since it was read.
                if !matches!(&error, kube::Error::Api(status) if status.code == 409) {
                    tracing::warn!(kind = reconciler.kind.name, name = %key, "{error}");
                }
                failed.insert(work);
            }
        }
        failed
    }
}
