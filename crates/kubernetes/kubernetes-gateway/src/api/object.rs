//! Decoding that records its errors instead of failing.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubernetes_catalog::mesh_index::ObjectName;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

/// Fields that a type does not support, by name.
pub(crate) type OtherFields = BTreeMap<String, IgnoredAny>;

/// Value, or the reason why it is unreadable.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Parsed<T>(pub Result<T, String>);

impl<'de, T: DeserializeOwned> Deserialize<'de> for Parsed<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        Ok(Self(T::deserialize(&Value::deserialize(input)?).map_err(|error| error.to_string())))
    }
}

/// Resource of any kind.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Object<Spec, Status> {
    pub metadata: ObjectMeta,
    /// Readable fields of the spec.
    pub spec: Spec,
    /// Reason why the spec is incomplete.
    pub defect: Option<String>,
    pub status: Status,
}

impl<'de, Spec, Status> Deserialize<'de> for Object<Spec, Status>
where
    Spec: Default + DeserializeOwned,
    Status: Default + DeserializeOwned,
{
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let Document { mut metadata, mut spec, status } = Document::deserialize(input)?;
        metadata.managed_fields = None;
        if let Some(annotations) = &mut metadata.annotations {
            // This copy of the whole object would double the memory of the cache.
            annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
        }
        let (spec, defect) = match Spec::deserialize(&spec) {
            Ok(spec) => (spec, None),
            Err(error) => {
                // The other fields say which controller must report the defect.
                if let Some(fields) = spec.as_object_mut() {
                    fields.retain(|name, value| Spec::deserialize(&json!({name: value})).is_ok());
                }
                let defect = format!("the spec is unreadable: {error}");
                (Spec::deserialize(&spec).unwrap_or_default(), Some(defect))
            }
        };
        Ok(Self {
            metadata,
            spec,
            defect,
            status: Status::deserialize(&status).unwrap_or_default(),
        })
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Document {
    metadata: ObjectMeta,
    spec: Value,
    status: Value,
}

impl<Spec, Status> Object<Spec, Status> {
    pub(crate) fn namespace(&self) -> &str {
        name_of(&self.metadata).0
    }

    pub(crate) fn name(&self) -> &str {
        name_of(&self.metadata).1
    }

    pub(crate) fn key(&self) -> ObjectName {
        (self.namespace().to_owned(), self.name().to_owned())
    }

    /// Returns the time of the creation, in seconds since 1970.
    pub(crate) fn created(&self) -> i64 {
        self.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second())
    }
}

/// Returns the namespace and the name of an object.
pub(crate) fn name_of(metadata: &ObjectMeta) -> (&str, &str) {
    (
        metadata.namespace.as_deref().unwrap_or_default(),
        metadata.name.as_deref().unwrap_or_default(),
    )
}
