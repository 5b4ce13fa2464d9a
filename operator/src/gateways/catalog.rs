//! Registration of the pods of gateways.

use std::collections::BTreeSet;

use client::{Client, Error};
use gateway_workload::{GatewayKind, registration};
use kubernetes_catalog::{Instances, Step, deregistration, plan};
use model::reserved::GATEWAY_NODE;

use crate::sync::read_instances;

/// Makes the catalog have these instances of a kind. Returns the IDs that the servers refuse, with
/// the causes. `known` keeps the registered instances between calls; `None` if they must be read.
pub(super) async fn synchronize(
    consul: &Client,
    kind: GatewayKind,
    wanted: Instances,
    known: &mut Option<Instances>,
) -> Result<Vec<(String, Error)>, Error> {
    let present = match known.take() {
        Some(present) => present,
        None => read_instances(consul, GATEWAY_NODE, kind.as_str()).await?.0,
    };
    let mut refused = Vec::new();
    for step in plan(&wanted, &present, &BTreeSet::new()) {
        match step {
            Step::Register(id, instance) => {
                match consul.catalog_register(&registration(kind, &id, &instance)).await {
                    Err(error) if error.status().is_none() => return Err(error),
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
