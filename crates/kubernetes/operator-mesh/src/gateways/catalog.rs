//! Registration of the pods of gateways.

use std::collections::BTreeSet;

use client::{Client, Error};
use gateway_workload::{GatewayKind, Workload, registration};
use kubernetes_catalog::identity::Identity;
use kubernetes_catalog::{Instances, Step, deregistration, plan};
use model::reserved::GATEWAY_NODE;

use crate::sync::read_instances;

/// Makes the catalog have these instances of a kind. Returns the IDs that the servers refuse, with
/// the causes. `known` keeps the registered instances between calls; `None` if they must be read.
pub(super) async fn synchronize(
    consul: &Client,
    kind: GatewayKind,
    wanted: Instances,
    workloads: &[Workload],
    known: &mut Option<Instances>,
) -> Result<Vec<(String, Error)>, Error> {
    let present = take(consul, kind, known).await?;
    let mut refused = Vec::new();
    for step in plan(&wanted, &present, &BTreeSet::new()) {
        match step {
            Step::Register(id, instance) => {
                match consul.catalog_register(&registration(kind, &id, &instance, workloads)).await
                {
                    Err(error) if !error.is_refusal() => return Err(error),
                    result => refused.extend(result.err().map(|error| (id, error))),
                }
            }
            Step::Deregister(id) => {
                consul.catalog_deregister(&deregistration(GATEWAY_NODE, &id)).await?;
            }
        }
    }
    *known = refused.is_empty().then_some(wanted);
    Ok(refused)
}

/// Deregisters the pods that have none of these identities. Their Envoy then keeps its last
/// configuration until new pods replace it, instead of following the removal of its config entries.
pub(super) async fn retain(
    consul: &Client,
    kind: GatewayKind,
    identities: &[Identity],
    known: &mut Option<Instances>,
) -> Result<(), Error> {
    let present = take(consul, kind, known).await?;
    let mut wanted = known.insert(present).clone();
    wanted.retain(|_, instance| identities.iter().any(|it| it.service == instance.name));
    synchronize(consul, kind, wanted, &[], known).await.map(drop)
}

async fn take(
    consul: &Client,
    kind: GatewayKind,
    known: &mut Option<Instances>,
) -> Result<Instances, Error> {
    match known.take() {
        Some(present) => Ok(present),
        None => Ok(read_instances(consul, GATEWAY_NODE, kind.as_str()).await?.0),
    }
}
