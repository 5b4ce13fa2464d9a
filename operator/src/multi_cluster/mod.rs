//! The Multi-Cluster Services API, for each `ConsulPeering` with a `clusterSet`.
//!
//! The crate `cluster-set` decides. Here, `controller` connects the watches with the tasks that
//! `publish` local exports, `follow` each peer and `write` the objects of one service.

mod cache;
mod controller;
mod dns;
mod follow;
mod members;
mod publish;
mod status;
mod write;

use std::pin::pin;
use std::sync::Arc;

use futures::StreamExt as _;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, ListParams, PostParams};
use kube::runtime::{WatchStreamExt as _, watcher};
use operator_api::ConsulPeering;
use operator_api::multi_cluster::{ServiceExport, ServiceImport, definitions};

use crate::kubernetes::api_error::{error_message, is_final};
use crate::process::shutdown;
use crate::resources::ResourceContext;
use crate::resources::conditions::ConditionUpdate;
use crate::resources::context::REQUEUE_FAILED;

/// Runs until the program is stopped. Without a cluster set, it only watches the peerings.
pub async fn run(resources: Arc<ResourceContext>) {
    let work = async {
        tokio::select! {
            () = first_peering(&resources) => {}
            () = old_imports(&resources) => {}
        }
        while let Err(error) = ensure_definitions(&resources).await {
            if let Err(error) = report_definitions(&resources, &error).await {
                tracing::warn!("cannot write the status of a ConsulPeering: {error}");
            }
            tokio::time::sleep(REQUEUE_FAILED).await;
        }
        Box::pin(controller::run(resources)).await;
    };
    tokio::select! {
        () = Box::pin(work) => {}
        () = shutdown::requested() => {}
    }
}

async fn first_peering(resources: &ResourceContext) {
    let events = watcher(resources.watched::<ConsulPeering>(), watcher::Config::default());
    let mut peerings = pin!(events.default_backoff().applied_objects());
    while let Some(peering) = peerings.next().await {
        if peering.is_ok_and(|it| members::takes_part(&it, &resources.trust)) {
            return;
        }
    }
}

/// Completes if imports exist. Their peering may have been deleted while no operator was running.
async fn old_imports(resources: &ResourceContext) {
    let query = ListParams::default().labels(&cluster_set::objects::selector()).limit(1);
    loop {
        match resources.watched::<ServiceImport>().list_metadata(&query).await {
            Ok(imports) if !imports.items.is_empty() => return,
            Ok(_) => break,
            Err(error) if is_final(&error) => break,
            Err(_) => tokio::time::sleep(REQUEUE_FAILED).await,
        }
    }
    std::future::pending::<()>().await;
}

/// Creates the definitions that are missing. Installed ones are never changed.
async fn ensure_definitions(resources: &ResourceContext) -> kube::Result<()> {
    let one = ListParams::default().limit(1);
    let check = async {
        resources.watched::<ServiceExport>().list_metadata(&one).await?;
        resources.watched::<ServiceImport>().list_metadata(&one).await.map(drop)
    };
    let result = check.await;
    if matches!(&result, Err(kube::Error::Api(status)) if status.code == 404) {
        let api: Api<CustomResourceDefinition> = Api::all(resources.client.clone());
        for definition in definitions() {
            match api.create(&PostParams::default(), &definition).await {
                Err(kube::Error::Api(status)) if status.code == 409 => {}
                other => drop(other?),
            }
        }
    }
    result
}

async fn report_definitions(resources: &ResourceContext, error: &kube::Error) -> kube::Result<()> {
    let message = format!(
        "cannot list ServiceExports and ServiceImports of version v1beta1: {}. If this lasts, update \
         their definitions (`consul-operator crds --multi-cluster`) and the permissions of the operator",
        error_message(error).trim()
    );
    let verdicts = [(status::CLUSTER_SET, ConditionUpdate::no("NoDefinitions", message))];
    for peering in resources.watched::<ConsulPeering>().list(&ListParams::default()).await? {
        if members::takes_part(&peering, &resources.trust) {
            status::write_peering(resources, &peering, &verdicts).await?;
        }
    }
    Ok(())
}
