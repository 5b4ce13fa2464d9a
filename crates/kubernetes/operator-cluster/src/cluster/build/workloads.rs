//! StatefulSet of the servers, DaemonSet of the client agents, and the servers' disruption budget.

use k8s_openapi::api::apps::v1::{
    DaemonSet, DaemonSetSpec, DaemonSetUpdateStrategy, RollingUpdateDaemonSet, StatefulSet,
    StatefulSetPersistentVolumeClaimRetentionPolicy, StatefulSetSpec, StatefulSetUpdateStrategy,
};
use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimSpec, PodTemplateSpec, VolumeResourceRequirements,
};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use operator_api::names::Names;
use operator_api::objects::{metadata, selector, some, strings, to_json};
use operator_api::{PodTemplate, Storage};
use serde::Serialize;
use serde_json::Value;

use super::input::Input;
use super::{config, pods};

/// Returns the StatefulSet of the servers. All pods start at the same time, because none is ready
/// before a majority runs. Only the operator deletes pods to replace them, because the order
/// matters for the quorum.
pub fn servers(input: &Input<'_>) -> Value {
    let names = &input.names;
    let spec = input.spec();
    let replicas = if spec.hibernate { 0 } else { input.plan_state.size_or(spec.server.replicas) };
    let mut set = StatefulSetSpec {
        service_name: Some(names.server()),
        replicas: Some(replicas),
        pod_management_policy: some("Parallel"),
        update_strategy: Some(StatefulSetUpdateStrategy {
            type_: some("OnDelete"),
            rolling_update: None,
        }),
        selector: selector(names.component_selector("server")),
        template: pods::server(input, &config::server_settings(names, &input.spec_with_defaults())),
        ..Default::default()
    };
    if !spec.server.storage.ephemeral {
        set.volume_claim_templates = Some(vec![data_claim(names, &spec.server.storage)]);
        // Only the operator deletes volumes, after their server has left. Scaling or deleting the
        // StatefulSet by mistake must not delete data.
        set.persistent_volume_claim_retention_policy =
            Some(StatefulSetPersistentVolumeClaimRetentionPolicy {
                when_deleted: some("Retain"),
                when_scaled: some("Retain"),
            });
    }
    let metadata = metadata(names.server(), names.labels("server"));
    let mut set = StatefulSet { metadata, spec: Some(set), status: None };
    input.external_checks.store(&mut set);
    with_changes(&set, &spec.server.pod_template)
}

fn data_claim(names: &Names, storage: &Storage) -> PersistentVolumeClaim {
    let requests = some([("storage".to_owned(), Quantity(storage.size.clone()))]);
    PersistentVolumeClaim {
        metadata: metadata("data", names.component_selector("server")),
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(strings(&["ReadWriteOnce"])),
            resources: Some(VolumeResourceRequirements { requests, limits: None }),
            storage_class_name: storage.class_name.clone(),
            ..Default::default()
        }),
        status: None,
    }
}

/// Returns the DaemonSet of the client agents.
pub fn clients(input: &Input<'_>) -> Value {
    let names = &input.names;
    let spec = input.spec();
    let update = RollingUpdateDaemonSet {
        max_surge: None,
        max_unavailable: some(&spec.client.update_max_unavailable),
    };
    let template = pods::client(input, &config::client_settings(names, spec));
    let set = daemon_set(names, &names.client(), "client", update, template);
    with_changes(&set, &spec.client.pod_template)
}

/// Returns the DaemonSet of a component.
pub fn daemon_set(
    names: &Names,
    name: &str,
    component: &str,
    update: RollingUpdateDaemonSet,
    template: PodTemplateSpec,
) -> DaemonSet {
    let strategy =
        DaemonSetUpdateStrategy { type_: some("RollingUpdate"), rolling_update: Some(update) };
    DaemonSet {
        metadata: metadata(name, names.labels(component)),
        spec: Some(DaemonSetSpec {
            selector: selector(names.component_selector(component)),
            update_strategy: Some(strategy),
            template,
            ..Default::default()
        }),
        status: None,
    }
}

/// Returns a workload with the user's changes to its pod template.
pub fn with_changes(workload: &impl Serialize, changes: &PodTemplate) -> Value {
    let mut workload = to_json(workload);
    changes.apply(&mut workload["spec"]["template"]);
    operator_api::tolerate_startup(&mut workload["spec"]["template"]);
    workload
}

/// Creates the disruption budget. Servers that are not ready do not count, so they never block
/// draining a node.
pub fn disruption_budget(input: &Input<'_>) -> PodDisruptionBudget {
    let names = &input.names;
    let spec = input.spec();
    let size = input.plan_state.size_or(spec.server.replicas).min(spec.server.replicas);
    let unavailable = spec.disruption.max_unavailable.min((size - 1) / 2).max(1);
    PodDisruptionBudget {
        metadata: metadata(names.server(), names.labels("server")),
        spec: Some(PodDisruptionBudgetSpec {
            max_unavailable: Some(IntOrString::Int(unavailable)),
            min_available: None,
            unhealthy_pod_eviction_policy: some("AlwaysAllow"),
            selector: Some(selector(names.component_selector("server"))),
        }),
        status: None,
    }
}
