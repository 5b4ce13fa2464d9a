//! Imported services for which this cluster had no capacity.

use std::collections::HashMap;

use model::ServiceName;
use parking_lot::{Mutex, MutexGuard};
use server::limits::EXPORTED_SERVICES_MAX;
use server::request::peering::ImportedVersions;
use tokio::time::Instant;

use super::limits::DEFERRAL;

/// Versions that peers should not send again yet, with the time of the first one, by peering ID.
#[derive(Debug, Default)]
pub struct DeferredImports(Mutex<HashMap<String, (Instant, ImportedVersions)>>);

impl DeferredImports {
    /// Forgets the services that a message has changed or removed.
    pub(crate) fn forget(&self, id: &str, named: &[ServiceName]) {
        if let Some((_, versions)) = self.current().get_mut(id) {
            for name in named {
                versions.remove(name);
            }
        }
    }

    /// Records services that could not be stored in full.
    pub(crate) fn add(&self, id: &str, deferred: ImportedVersions) {
        let mut all = self.current();
        let (_, versions) =
            all.entry(id.to_owned()).or_insert_with(|| (Instant::now(), ImportedVersions::new()));
        let capacity = EXPORTED_SERVICES_MAX.saturating_sub(versions.len());
        versions.extend(deferred.into_iter().take(capacity));
    }

    /// Returns the versions whose retry is not yet due.
    pub(crate) fn of(&self, id: &str) -> ImportedVersions {
        self.current().get(id).map(|(_, versions)| versions.clone()).unwrap_or_default()
    }

    fn current(&self) -> MutexGuard<'_, HashMap<String, (Instant, ImportedVersions)>> {
        let mut all = self.0.lock();
        all.retain(|_, (since, versions)| since.elapsed() < DEFERRAL && !versions.is_empty());
        all
    }
}
