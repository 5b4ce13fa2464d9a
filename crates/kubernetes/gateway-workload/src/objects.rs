//! Kubernetes objects of a gateway. `fleet` is always the value of [`FLEET_LABEL`].

use k8s_openapi::api::apps::v1::{
    Deployment, DeploymentSpec, DeploymentStrategy, RollingUpdateDeployment,
};
use k8s_openapi::api::core::v1::{Secret, Service, ServiceAccount, ServicePort, ServiceSpec};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt as _;
use operator_api::gateway_api::GROUP;
use operator_api::objects::{Labels, labels, metadata, selector, some, to_json, unless_empty};
use operator_api::{MANAGER, ServiceType};
use serde_json::Value;
use sidecar_injector::tokens;

use crate::names::{FLEET_LABEL, PROGRAM, SELECTOR_LABEL, label_value, token_secret};
use crate::pod::PodSettings;
use crate::workload::{GatewayKind, Workload};

/// Annotation of a Deployment with the configured number of pods. While that number stays the same,
/// others can scale the Deployment.
const CONFIGURED_REPLICAS: &str = "concord.dev/configured-replicas";

impl Workload {
    pub(crate) fn selector(&self) -> Labels {
        labels(&[(SELECTOR_LABEL, &self.name)])
    }

    /// Returns the labels of all objects and pods. `managed-by` keeps the pods away from the node
    /// proxy and the injection of sidecars.
    pub(crate) fn labels(&self) -> Labels {
        let owner = label_value(&self.owner.name);
        let mut all = self.infrastructure.labels.clone();
        all.extend(self.selector());
        all.extend(labels(&[
            ("app.kubernetes.io/name", PROGRAM),
            ("app.kubernetes.io/instance", &owner),
            ("app.kubernetes.io/managed-by", MANAGER),
        ]));
        if self.kind == GatewayKind::Api {
            all.insert(format!("{GROUP}/gateway-name"), owner);
        }
        all
    }

    fn metadata(&self, fleet: &str, own_annotations: Labels) -> ObjectMeta {
        let (mut labels, mut annotations) =
            (self.labels(), self.infrastructure.annotations.clone());
        labels.insert(FLEET_LABEL.to_owned(), fleet.to_owned());
        annotations.extend(own_annotations);
        ObjectMeta {
            annotations: unless_empty(annotations),
            owner_references: Some(vec![self.owner.clone()]),
            ..metadata(&self.name, labels)
        }
    }

    /// Returns the ServiceAccount, which has no permissions.
    #[must_use]
    pub fn service_account(&self, fleet: &str) -> Value {
        to_json(&ServiceAccount {
            metadata: self.metadata(fleet, Labels::new()),
            automount_service_account_token: Some(false),
            ..Default::default()
        })
    }

    /// Returns the Secret for an ACL token. It has no metadata of the Gateway, which could make
    /// other controllers copy it. It is not immutable, because kubelets would then give new pods
    /// the cached token of a deleted Secret.
    #[must_use]
    pub fn token_secret(&self, token: String) -> Secret {
        let mut labels = self.labels();
        labels.retain(|key, _| !self.infrastructure.labels.contains_key(key));
        Secret {
            metadata: ObjectMeta {
                owner_references: Some(vec![self.owner.clone()]),
                ..metadata(token_secret(&self.name), labels)
            },
            string_data: some([(tokens::KEY.to_owned(), token)]),
            ..Default::default()
        }
    }

    /// Returns the Service; `None` without ports for callers from outside of the mesh.
    #[must_use]
    pub fn service(&self, fleet: &str) -> Option<Value> {
        let exposure = self.exposure.as_ref().filter(|it| !it.ports.is_empty())?;
        let port = |port: &u16| ServicePort {
            name: Some(format!("port-{port}")),
            port: (*port).into(),
            protocol: some("TCP"),
            ..Default::default()
        };
        Some(to_json(&Service {
            metadata: self.metadata(fleet, exposure.annotations.clone()),
            spec: Some(ServiceSpec {
                type_: some(exposure.service_type.as_str()),
                selector: Some(self.selector()),
                ports: Some(exposure.ports.iter().map(port).collect()),
                ..Default::default()
            }),
            status: None,
        }))
    }

    /// Returns the budget that lets a drain of nodes evict one pod at a time.
    #[must_use]
    pub fn disruption_budget(&self, fleet: &str) -> Value {
        to_json(&PodDisruptionBudget {
            metadata: self.metadata(fleet, Labels::new()),
            spec: Some(PodDisruptionBudgetSpec {
                max_unavailable: Some(IntOrString::Int(1)),
                selector: Some(selector(self.selector())),
                unhealthy_pod_eviction_policy: some("AlwaysAllow"),
                ..Default::default()
            }),
            status: None,
        })
    }

    /// Returns the Deployment. `accessor` identifies the ACL token, so that a new token replaces
    /// the pods. `live` is the existing Deployment.
    #[must_use]
    pub fn deployment(
        &self,
        fleet: &str,
        settings: &PodSettings,
        accessor: Option<&str>,
        live: Option<&Deployment>,
    ) -> Value {
        let configured = self.replicas.to_string();
        let scaled = live
            .filter(|live| live.annotations().get(CONFIGURED_REPLICAS) == Some(&configured))
            .and_then(|live| live.spec.as_ref()?.replicas);
        let rolling_update = Some(RollingUpdateDeployment {
            max_unavailable: Some(IntOrString::Int(0)),
            max_surge: None,
        });
        let mut deployment = to_json(&Deployment {
            metadata: self.metadata(fleet, labels(&[(CONFIGURED_REPLICAS, &configured)])),
            spec: Some(DeploymentSpec {
                replicas: scaled.or(Some(self.replicas)),
                selector: selector(self.selector()),
                strategy: Some(DeploymentStrategy { type_: some("RollingUpdate"), rolling_update }),
                template: self.pod(settings, accessor),
                ..Default::default()
            }),
            status: None,
        });
        self.pod_template.apply(&mut deployment["spec"]["template"]);
        deployment
    }
}

/// Returns the IP addresses and host names at which the Service of a gateway has its ports.
#[must_use]
pub fn addresses(service: &Service) -> Vec<String> {
    let Some(spec) = &service.spec else { return Vec::new() };
    if spec.type_.as_deref() != Some(ServiceType::LoadBalancer.as_str()) {
        return Vec::from_iter(spec.cluster_ip.clone());
    }
    let assigned =
        service.status.iter().filter_map(|it| it.load_balancer.as_ref()?.ingress.as_ref());
    assigned.flatten().filter_map(|it| it.ip.as_ref().or(it.hostname.as_ref())).cloned().collect()
}
