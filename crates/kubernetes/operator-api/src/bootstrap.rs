//! Initial state of a cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::Store;
use crate::{PodTemplate, Resources};

/// Initial state of a cluster.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Bootstrap {
    /// Snapshot that a new cluster restores before it serves requests. It has no effect if the
    /// volumes have data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from_backup: Option<BackupSource>,
}

/// Snapshot in a store.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupSource {
    /// Location of the snapshot.
    pub store: Store,
    /// File name of the snapshot.
    #[schemars(regex(pattern = r"^[^/-][^/]*$"))]
    pub file: String,
    /// Resource requests and limits of the pod that restores it.
    #[serde(default)]
    pub resources: Resources,
    /// Changes to that pod, such as the service account, node selector or tolerations.
    #[serde(default, skip_serializing_if = "PodTemplate::is_empty")]
    pub pod_template: PodTemplate,
}

/// Progress of a cluster that serves no requests until a backup is restored.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Seeding {
    /// Current stage.
    pub stage: SeedingStage,
    /// Reports whether the backup comes from `spec.bootstrap`, not from a `ConsulRestore`.
    pub from_spec: bool,
    /// Start time of the stage `Form`, in RFC 3339 format.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub since: String,
}

/// Stage of a cluster that waits for a backup.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Eq, Serialize)]
pub enum SeedingStage {
    /// The servers report whether they have data. They cannot form a new cluster.
    #[default]
    Inspect,
    /// The servers have no data and form a new cluster.
    Form,
    /// The new cluster is ready for the restore.
    Load,
}
