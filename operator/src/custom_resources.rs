//! All custom resources except `ConsulCluster`: their controllers.

use std::sync::Arc;

use crate::resources::{self, ResourceContext};
use crate::{
    backup, consul_k8s, gateway_api, mesh, multi_cluster, operation, owners, peering, sync, teams,
};

/// Runs all controllers until the program is stopped.
pub async fn run(resources: Arc<ResourceContext>) {
    tokio::join!(
        resources::run(Arc::clone(&resources)),
        backup::run(Arc::clone(&resources)),
        consul_k8s::run(Arc::clone(&resources)),
        gateway_api::run(Arc::clone(&resources)),
        operation::run(Arc::clone(&resources)),
        owners::run(Arc::clone(&resources)),
        peering::run(Arc::clone(&resources)),
        mesh::controller::run(Arc::clone(&resources)),
        multi_cluster::run(Arc::clone(&resources)),
        Box::pin(crate::gateways::terminating::run(Arc::clone(&resources))),
        teams::run(Arc::clone(&resources)),
        sync::run(resources),
    );
}
