//! Pod template of a gateway. It names no listener, certificate or linked service, so their changes
//! restart no pod.
//!
//! Envoy closes all connections on SIGTERM, and its image has no program for a `preStop` hook. So
//! Envoy is a sidecar container, which Kubernetes stops after the container that drains it.

use k8s_openapi::api::core::v1::{
    Container, EnvVar, EnvVarSource, PodSpec, PodTemplateSpec, Probe, ResourceFieldSelector,
    SecretVolumeSource, Sysctl, TopologySpreadConstraint, Volume,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubernetes_catalog::envoy_metrics;
use model::mesh_pod::ADMIN_PORT;
use model::reserved::GATEWAY_NODE;
use operator_api::Resources;
use operator_api::objects::{labels, read_only_mount, selector, some, strings, volume};
use sidecar_injector::{InjectorSettings, parts};

use crate::names::{IDENTITY_ANNOTATION, certificate_secret, token_secret};
use crate::workload::{GatewayKind, Workload};

/// Ports that no listener of a gateway can have.
pub const RESERVED_PORTS: [u16; 3] = [ADMIN_PORT, envoy_metrics::PORT, parts::PORT_READY];
/// Directory in which Envoy finds the keys of the Secret [`certificate_secret`] as files.
pub const CERTIFICATE_DIRECTORY: &str = "/run/concord-certificates";
const CERTIFICATE_VOLUME: &str = "concord-certificates";
/// Annotation with the accessor ID of the ACL token, which Envoy only reads at its start.
const ACCESSOR_ANNOTATION: &str = "concord.dev/token-accessor";
/// Longest time in seconds for which a pod drains its connections.
const DRAIN_SECONDS_MAX: i64 = 90;
/// Environment variable with the memory limit of Envoy, in bytes.
const MEMORY_VARIABLE: &str = "ENVOY_MEMORY";

/// Returns that variable. The kubelet fills it in, so it follows pod templates and admission
/// policies.
fn memory_of_envoy() -> EnvVar {
    let limit = ResourceFieldSelector {
        container_name: some(parts::ENVOY),
        resource: "limits.memory".to_owned(),
        divisor: Some(Quantity("1".to_owned())),
    };
    let source = EnvVarSource { resource_field_ref: Some(limit), ..Default::default() };
    EnvVar { name: MEMORY_VARIABLE.to_owned(), value: None, value_from: Some(source) }
}

/// Settings that the pods of all gateways share.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PodSettings {
    /// Images, and the connection to the agent.
    pub envoy: InjectorSettings,
    /// Image with the program `consul-operator`.
    pub operator_image: String,
    /// Settings of each pod that the operator creates.
    pub base: PodSpec,
}

impl Workload {
    pub(crate) fn pod(&self, settings: &PodSettings, accessor: Option<&str>) -> PodTemplateSpec {
        let PodSettings { envoy: shared, operator_image, base } = settings;
        // A quota for CPU limits needs one in each container.
        let mut small = Resources::new("1m", "16Mi", "128Mi");
        small.limits.extend(self.resources.limits.clone().remove_entry("cpu"));
        let mut bootstrap = parts::bootstrap(shared, GATEWAY_NODE, parts::POD_UID, small.clone());
        bootstrap.args.get_or_insert_default().push(format!("-admin-bind=127.0.0.1:{ADMIN_PORT}"));
        bootstrap.args.get_or_insert_default().push(format!("-memory-limit=$({MEMORY_VARIABLE})"));
        bootstrap.env.get_or_insert_default().push(memory_of_envoy());
        let mut envoy = Container {
            readiness_probe: Some(Probe {
                period_seconds: Some(2),
                // A busy gateway must not lose its pods.
                timeout_seconds: Some(5),
                ..parts::ready_probe()
            }),
            ..parts::envoy(shared, self.resources.or(&Resources::new("10m", "64Mi", "1Gi")))
        };
        if self.kind == GatewayKind::Terminating {
            parts::shorten_drain(&mut bootstrap, &mut envoy);
        }
        let drain = Container {
            command: Some(strings(&["/bin/consul-operator", "drain-gateway"])),
            resources: some(small),
            ..parts::container("drain", operator_image, shared)
        };
        let mut volumes = parts::volumes(shared, &token_secret(&self.name));
        let mut security = base.security_context.clone().unwrap_or_default();
        if self.kind == GatewayKind::Api {
            let secret_name = Some(certificate_secret(&self.owner.name));
            let source =
                SecretVolumeSource { secret_name, optional: Some(true), ..Default::default() };
            volumes.push(Volume { secret: Some(source), ..volume(CERTIFICATE_VOLUME) });
            let mount = read_only_mount(CERTIFICATE_VOLUME, CERTIFICATE_DIRECTORY);
            envoy.volume_mounts.get_or_insert_default().push(mount);
            let name = "net.ipv4.ip_unprivileged_port_start".to_owned();
            security.sysctls = Some(vec![Sysctl { name, value: "0".to_owned() }]);
        }
        let spread = TopologySpreadConstraint {
            label_selector: Some(selector(self.selector())),
            max_skew: 1,
            topology_key: "kubernetes.io/hostname".to_owned(),
            when_unsatisfiable: "ScheduleAnyway".to_owned(),
            ..Default::default()
        };
        let spec = PodSpec {
            init_containers: Some(vec![bootstrap, envoy]),
            containers: vec![drain],
            volumes: Some(volumes),
            service_account_name: some(&self.name),
            security_context: Some(security),
            termination_grace_period_seconds: Some(DRAIN_SECONDS_MAX),
            topology_spread_constraints: Some(vec![spread]),
            ..base.clone()
        };
        PodTemplateSpec { metadata: Some(self.pod_metadata(shared, accessor)), spec: Some(spec) }
    }

    fn pod_metadata(&self, settings: &InjectorSettings, accessor: Option<&str>) -> ObjectMeta {
        let (mut own_labels, mut annotations) =
            (self.labels(), self.infrastructure.annotations.clone());
        for (key, value) in [
            ("kubectl.kubernetes.io/default-container", Some(parts::ENVOY)),
            (IDENTITY_ANNOTATION, Some(self.identity.as_str())),
            (ACCESSOR_ANNOTATION, accessor),
            (parts::CA_ANNOTATION, settings.agent_ca.as_deref()),
        ] {
            annotations.extend(value.map(|value| (key.to_owned(), value.to_owned())));
        }
        if settings.has_metrics {
            own_labels.extend(labels(&[envoy_metrics::LABEL]));
            annotations.extend(envoy_metrics::scrape_annotations(envoy_metrics::PORT));
        }
        ObjectMeta {
            labels: Some(own_labels),
            annotations: Some(annotations),
            ..Default::default()
        }
    }
}
