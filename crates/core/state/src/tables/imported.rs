//! Rows of the table of imported services.

use std::sync::Arc;

use model::{CheckServiceNode, ImportedService};

use crate::instance::Instance;
use crate::radix::Stamp;
use crate::service_delta::{Positions, ServiceDelta};
use crate::size::Row;

/// Imported service with its joined instances.
#[derive(Debug)]
pub struct Imported {
    /// Service as received, without its instances.
    pub service: ImportedService,
    /// Instances of the service.
    pub instances: Vec<Arc<Instance>>,
    /// Mesh endpoints of the service.
    pub mesh_instances: Vec<Arc<Instance>>,
    size: u64,
}

impl Row for Imported {
    fn size(&self) -> u64 {
        self.size
    }
}

impl Stamp for Arc<Imported> {
    fn stamp(&self) -> u64 {
        self.service.modify_index
    }
}

fn joined(rows: Vec<CheckServiceNode>) -> Vec<Arc<Instance>> {
    rows.into_iter().map(|row| Arc::new(Instance::new(row.node, row.service, row.checks))).collect()
}

impl Imported {
    pub(super) fn new(mut service: ImportedService) -> Self {
        let size = service.size();
        let instances = joined(std::mem::take(&mut service.instances));
        let mesh_instances = joined(std::mem::take(&mut service.mesh_instances));
        Self { service, instances, mesh_instances, size }
    }

    /// Returns the service after a delta; `None` if that does not fit. Both share their
    /// unchanged rows.
    pub(super) fn after(&self, delta: ServiceDelta, index: u64) -> Option<Self> {
        let size = self.bytes_after(&delta)?;
        let ServiceDelta { added, instances, mesh_instances, base: _ } = delta;
        let version = added.version;
        Some(Self {
            service: ImportedService { version, modify_index: index, ..self.service.clone() },
            instances: instances.apply(&self.instances, joined(added.instances)),
            mesh_instances: mesh_instances
                .apply(&self.mesh_instances, joined(added.mesh_instances)),
            size,
        })
    }

    /// Returns the bytes that it takes from the quota after a delta; `None` if that does not
    /// fit this version.
    #[must_use]
    pub fn bytes_after(&self, delta: &ServiceDelta) -> Option<u64> {
        let ServiceDelta { base, added, instances, mesh_instances } = delta;
        if *base != self.service.version
            || !instances.fit(self.instances.len(), added.instances.len())
            || !mesh_instances.fit(self.mesh_instances.len(), added.mesh_instances.len())
        {
            return None;
        }
        let rows = |positions: &Positions, old: &[Arc<Instance>]| {
            Vec::from_iter(positions.removed.iter().map(|at| old[*at].row()))
        };
        // A size is the sum of a part for the name and a part for each row.
        let removed = ImportedService {
            service: added.service.clone(),
            instances: rows(instances, &self.instances),
            mesh_instances: rows(mesh_instances, &self.mesh_instances),
            ..ImportedService::default()
        };
        (self.size + added.size()).checked_sub(removed.size())
    }

    /// Returns the bytes that it takes from the quota.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.size
    }

    /// Returns the bytes that a service would take from the quota.
    #[must_use]
    pub fn bytes_of(service: &ImportedService) -> u64 {
        service.size()
    }

    /// Returns the server name of its mesh endpoints.
    #[must_use]
    pub fn server_name(&self) -> Option<&str> {
        self.mesh_instances.first()?.service.peer_server_name()
    }

    /// Returns the service with its instances, for a snapshot.
    pub(crate) fn record(&self) -> ImportedService {
        let rows =
            |instances: &[Arc<Instance>]| instances.iter().map(|instance| instance.row()).collect();
        ImportedService {
            instances: rows(&self.instances),
            mesh_instances: rows(&self.mesh_instances),
            ..self.service.clone()
        }
    }
}
