//! The `ConsulConfigEntry` that the operator generates for a resource.
//!
//! It has no owner reference: the garbage collector would delete it, and with it the config entry,
//! when the definitions of consul-k8s are removed.

use kube::ResourceExt as _;
use operator_api::config_entry::{ConsulConfigEntrySpec, Fields};
use operator_api::{ConsulCluster, ConsulConfigEntry, Deletion, SharedClusterRef, SyncOptions};
use serde_json::json;

use crate::{Kind, Refusal, Translation};

/// Label with the kind of the source, which is the resource of consul-k8s.
pub const SOURCE_KIND: &str = "concord.dev/source-kind";
/// Annotation with the source, as `NAMESPACE/NAME`.
const SOURCE: &str = "concord.dev/source";
/// Metadata key by which consul-k8s recognizes the entries that it may change.
pub const SOURCE_DATACENTER: &str = "consul.hashicorp.com/source-datacenter";
/// Metadata key of a config entry with the namespace that has declared it.
pub const NAMESPACE: &str = "concord-namespace";
/// Maximum length of a name in Kubernetes.
const NAME_MAX: usize = 253;

/// Namespace and name of an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectKey {
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
}

impl ObjectKey {
    /// Returns the key of an object.
    pub fn of(object: &impl kube::Resource) -> Self {
        Self { namespace: object.namespace().unwrap_or_default(), name: object.name_any() }
    }
}

impl std::fmt::Display for ObjectKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}/{}", self.namespace, self.name)
    }
}

/// Cluster that gets the resources, with its settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The `ConsulCluster`.
    pub cluster: ObjectKey,
    datacenter: String,
    admin_namespaces: Vec<String>,
}

impl Target {
    /// Returns the settings of a cluster; `None` if it does not request the resources.
    pub fn of(cluster: &ConsulCluster) -> Option<Self> {
        let settings = cluster.spec.consul_k8s.as_ref().filter(|it| it.enabled)?;
        cluster.metadata.deletion_timestamp.is_none().then(|| Self {
            cluster: ObjectKey::of(cluster),
            datacenter: cluster.spec.datacenter.clone(),
            admin_namespaces: settings.admin_namespaces.clone(),
        })
    }

    /// Returns the key of the generated resource. Its namespace determines its permissions.
    pub fn key_for(&self, kind: Kind, source: &ObjectKey) -> ObjectKey {
        let is_admin = self.admin_namespaces.contains(&source.namespace);
        let home = if is_admin { &self.cluster } else { source };
        let prefix = format!("{}.{}.", kind.name.to_lowercase(), source.namespace);
        let name = if prefix.len() + source.name.len() > NAME_MAX {
            model::hex(model::digest::sha256(&source.name).as_ref())
        } else {
            source.name.clone()
        };
        ObjectKey { namespace: home.namespace.clone(), name: prefix + &name }
    }

    /// Returns the source of a generated resource; `None` if the resource is forged, or was
    /// generated with other settings.
    pub fn source_of(&self, kind: Kind, generated: &ConsulConfigEntry) -> Option<ObjectKey> {
        let (namespace, name) = generated.annotations().get(SOURCE)?.split_once('/')?;
        let source = ObjectKey { namespace: namespace.to_owned(), name: name.to_owned() };
        let is_current = self.key_for(kind, &source) == ObjectKey::of(generated)
            && generated.spec.cluster == self.reference();
        is_current.then_some(source)
    }

    /// Returns the resource for the entry of a source, as an update of the `existing` one.
    ///
    /// # Errors
    /// Fails when the name of the entry has changed, which would end the denials for the old name.
    /// The webhook of consul-k8s refuses that too.
    pub fn generate(
        &self,
        kind: Kind,
        source: &ObjectKey,
        translation: &Translation,
        existing: Option<&ConsulConfigEntry>,
    ) -> Result<ConsulConfigEntry, Refusal> {
        let entry = &translation.entry;
        if let Some(old) = existing.filter(|old| old.spec.name != entry.name) {
            return Err(Refusal::ChangedDestination(old.spec.name.clone()));
        }
        let mut fields = translation.fields();
        let meta = fields.entry("Meta").or_insert_with(|| json!({}));
        meta["external-source"] = json!("kubernetes");
        meta[SOURCE_DATACENTER] = json!(self.datacenter);
        meta[NAMESPACE] = json!(source.namespace);
        let options = existing.map(|old| old.spec.sync_options.clone()).unwrap_or_default();
        let spec = ConsulConfigEntrySpec {
            cluster: self.reference(),
            kind: kind.entry.as_str().to_owned(),
            name: entry.name.clone(),
            entry: Fields(fields),
            sync_options: SyncOptions { deletion: Deletion::Delete, ..options },
        };
        let key = self.key_for(kind, source);
        let mut generated = match existing {
            Some(old) => ConsulConfigEntry { spec, ..old.clone() },
            None => ConsulConfigEntry::new(&key.name, spec),
        };
        generated.metadata.namespace = Some(key.namespace);
        generated.labels_mut().insert(SOURCE_KIND.to_owned(), kind.name.to_owned());
        generated.annotations_mut().insert(SOURCE.to_owned(), source.to_string());
        Ok(generated)
    }

    fn reference(&self) -> SharedClusterRef {
        let ObjectKey { namespace, name } = self.cluster.clone();
        SharedClusterRef { name: Some(name), namespace: Some(namespace), ..Default::default() }
    }
}
