//! Backups of whole datacenters: `ConsulBackup`, `ConsulBackupSchedule` and `ConsulRestore`.
//!
//! A pod runs the agent's program with access to the volume or the bucket. The operator starts the
//! pod, reads its termination message, and starts another pod after a failure. A backup therefore
//! continues while the operator is down.

mod jobs;
pub mod pod;
mod schedules;
pub mod work;

use std::sync::Arc;

use operator_runtime::ResourceContext;

/// Runs the controllers of backups until the program is stopped.
pub async fn run(resources: Arc<ResourceContext>) {
    tokio::join!(
        jobs::run::<operator_api::ConsulBackup>(Arc::clone(&resources)),
        jobs::run::<operator_api::ConsulRestore>(Arc::clone(&resources)),
        schedules::run(resources),
    );
}
