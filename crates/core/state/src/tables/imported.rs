//! Rows of the table of imported services.

use std::sync::Arc;

use model::{CheckServiceNode, ImportedService};

use crate::instance::Instance;
use crate::radix::Stamp;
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

impl Imported {
    pub(super) fn new(mut service: ImportedService) -> Self {
        let size = service.size();
        let joined = |rows: Vec<CheckServiceNode>| {
            rows.into_iter()
                .map(|row| Arc::new(Instance::new(row.node, row.service, row.checks)))
                .collect()
        };
        let instances = joined(std::mem::take(&mut service.instances));
        let mesh_instances = joined(std::mem::take(&mut service.mesh_instances));
        Self { service, instances, mesh_instances, size }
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
