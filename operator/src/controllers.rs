//! The list of all controllers. ARCHITECTURE.md says what each one does.

use std::sync::Arc;

use futures::FutureExt as _;
use tokio::task::JoinSet;

use crate::cluster::ca_copies::CaCopies;
use crate::cluster::dns::StaleBlocks;
use crate::mesh::webhook::WebhookAuthority;
use crate::resources::ResourceContext;
use crate::runtime::feature::{for_all_clusters, for_each_cluster};
use crate::{
    backup, cluster, consul_k8s, effects, gateway_api, gateways, leftovers, mesh, multi_cluster,
    operation, owners, peering, resources, sync, teams,
};

/// Runs all controllers until the program is stopped. Those of resources complete their passes first.
pub async fn run(context: &Arc<ResourceContext>) {
    let shared = || Arc::clone(context);
    let all = [
        cluster::controller::run(shared()).boxed(),
        backup::run(shared()).boxed(),
        operation::run(shared()).boxed(),
        resources::run(shared()).boxed(),
        leftovers::run(shared()).boxed(),
        peering::run(shared()).boxed(),
        sync::run(shared()).boxed(),
        for_each_cluster::<effects::Observer>(context),
        for_each_cluster::<gateway_api::GatewayApi>(context),
        for_each_cluster::<gateways::terminating::Gateway>(context),
        for_each_cluster::<mesh::Mesh>(context),
        for_each_cluster::<mesh::MeshRemoval>(context),
        for_each_cluster::<mesh::NodeReports>(context),
        for_each_cluster::<owners::InstanceOwners>(context),
        for_each_cluster::<teams::Teams>(context),
        for_all_clusters::<CaCopies>(context),
        for_all_clusters::<StaleBlocks>(context),
        for_all_clusters::<WebhookAuthority>(context),
        for_all_clusters::<consul_k8s::ConsulK8s>(context),
        for_all_clusters::<mesh::NewNodes>(context),
        for_all_clusters::<multi_cluster::ClusterSet>(context),
    ];
    JoinSet::from_iter(all).join_all().await;
}
