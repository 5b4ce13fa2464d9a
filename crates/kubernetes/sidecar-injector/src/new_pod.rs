//! The fields of a new pod that the webhook reads. All others are skipped while parsing, because
//! any pod can send a request, and decoded JSON can need a hundred times its size in memory.

use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::api::core::v1::{Container, ContainerPort, LocalObjectReference, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;
use serde::de::{Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

/// Maximum size of all annotations, or of all labels, in bytes. Kubernetes has the same limit for
/// annotations.
const TEXTS_BYTES_MAX: usize = 256 << 10;
/// Maximum number of containers, of init containers, and of pull secrets.
const NAMES_MAX: usize = 2000;

/// New pod, as the API server has sent it. Its list of volumes is empty if it has one.
#[derive(Deserialize)]
#[serde(try_from = "Fields")]
pub(crate) struct NewPod(pub Pod);

#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    metadata: Metadata,
    spec: Option<Spec>,
}

#[derive(Default, Deserialize)]
struct Metadata {
    annotations: Option<Texts>,
    labels: Option<Texts>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    host_network: Option<bool>,
    service_account_name: Option<String>,
    containers: Option<Few<Named>>,
    init_containers: Option<Few<Named>>,
    image_pull_secrets: Option<Few<Named>>,
    volumes: Option<IgnoredAny>,
}

/// Container or pull secret.
#[derive(Deserialize)]
struct Named {
    #[serde(default)]
    name: String,
    ports: Option<Vec<Port>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Port {
    name: Option<String>,
    container_port: i32,
}

impl TryFrom<Fields> for NewPod {
    type Error = &'static str;

    fn try_from(Fields { metadata, spec }: Fields) -> Result<Self, Self::Error> {
        let lists = spec.iter().flat_map(|it| it.containers.iter().chain(&it.init_containers));
        let ports = lists.flat_map(|all| &all.0).flat_map(|it| it.ports.iter().flatten());
        if ports.count() > usize::from(u16::MAX) {
            return Err("it has more than 65535 ports");
        }
        let port = |Port { name, container_port }| ContainerPort {
            name,
            container_port,
            ..ContainerPort::default()
        };
        let container = |Named { name, ports }| Container {
            name,
            ports: ports.map(|all| all.into_iter().map(port).collect()),
            ..Container::default()
        };
        let containers = |all: Few<Named>| Vec::from_iter(all.0.into_iter().map(container));
        let secret = |it: Named| LocalObjectReference { name: it.name };
        let spec = spec.map(|spec| PodSpec {
            host_network: spec.host_network,
            service_account_name: spec.service_account_name,
            containers: spec.containers.map(containers).unwrap_or_default(),
            init_containers: spec.init_containers.map(containers),
            image_pull_secrets: spec
                .image_pull_secrets
                .map(|all| all.0.into_iter().map(secret).collect()),
            volumes: spec.volumes.map(|_| Vec::new()),
            ..PodSpec::default()
        });
        let metadata = ObjectMeta {
            annotations: metadata.annotations.map(|it| it.0),
            labels: metadata.labels.map(|it| it.0),
            ..ObjectMeta::default()
        };
        Ok(Self(Pod { metadata, spec, status: None }))
    }
}

/// Map of at most [`TEXTS_BYTES_MAX`].
#[derive(Default)]
struct Texts(BTreeMap<String, String>);

impl<'de> Deserialize<'de> for Texts {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for Texts {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a map of strings")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        let mut bytes = 0;
        while let Some((name, value)) = map.next_entry::<String, String>()? {
            bytes += name.len() + value.len();
            if bytes > TEXTS_BYTES_MAX {
                return Err(A::Error::custom("its annotations or labels exceed 256 KiB"));
            }
            self.0.insert(name, value);
        }
        Ok(self)
    }
}

/// List of at most [`NAMES_MAX`] items.
struct Few<T>(Vec<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Few<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self(Vec::new()))
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for Few<T> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Self, A::Error> {
        while let Some(item) = list.next_element()? {
            if self.0.len() == NAMES_MAX {
                let text = format!("it has more than {NAMES_MAX} containers or pull secrets");
                return Err(A::Error::custom(text));
            }
            self.0.push(item);
        }
        Ok(self)
    }
}
