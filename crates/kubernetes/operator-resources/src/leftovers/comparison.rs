//! Compares the entries of a record with Consul, and deletes what a restore has brought back.

use std::collections::BTreeMap;

use client::Client;
use kube::ResourceExt as _;
use operator_api::ConsulObjectRecord;
use operator_api::object_record::{ObjectKind, ObjectName, RecordedObject};
use operator_objects::records::rows::{is_related, is_same};
use operator_objects::records::{self, RecordWriter};
use operator_runtime::ResourceContext;
use operator_runtime::access::{AccessError, connect};
use operator_runtime::caches::NoList;
use thiserror::Error;

use super::stored::{self, Stored};

/// Reason why a record cannot be compared.
#[derive(Debug, Error)]
pub(super) enum ComparisonError {
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error(transparent)]
    Consul(#[from] client::Error),
    #[error(transparent)]
    NoList(#[from] NoList),
    #[error("Kubernetes API: {0}")]
    Kube(#[from] kube::Error),
}

/// Reason why a recorded object without a resource stays in Consul.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Cause {
    /// Its resource has not deleted it.
    Kept,
    /// It is data, a setting or a denial.
    Restored,
    /// Someone else may have written it.
    Uncertain,
    /// Consul has refused a request for it, with this message.
    Refused(String),
}

/// Entries whose objects exist in Consul.
pub(super) type Findings = Vec<(RecordedObject, Cause)>;

/// Comparison of one record.
pub(super) struct Comparison<'a> {
    pub resources: &'a ResourceContext,
    pub consul: &'a Client,
    pub record: &'a ConsulObjectRecord,
}

impl Comparison<'_> {
    /// Compares some entries. One that Consul refuses does not delay the others.
    pub(super) async fn run(&self, rows: &[&RecordedObject]) -> Result<Findings, ComparisonError> {
        // One read serves all objects at a location, and all intentions of a destination.
        let mut groups = BTreeMap::<ObjectName, Vec<&RecordedObject>>::new();
        for row in rows.iter().copied() {
            let key = match row.object.kind {
                ObjectKind::Intention => {
                    ObjectName::new(ObjectKind::Intention, &row.object.name.to_lowercase())
                }
                _ => row.object.clone(),
            };
            groups.entry(key).or_default().push(row);
        }
        let mut findings = Findings::new();
        for (name, group) in &groups {
            match self.compare(name, group).await {
                Ok(found) => findings.extend(found),
                Err(ComparisonError::Consul(error)) if error.is_refusal() => {
                    let cause = Cause::Refused(error.to_string());
                    findings.extend(group.iter().map(|row| ((*row).clone(), cause.clone())));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(findings)
    }

    async fn compare(
        &self,
        name: &ObjectName,
        rows: &[&RecordedObject],
    ) -> Result<Findings, ComparisonError> {
        let all = stored::read(self.consul, name).await?;
        let (mut findings, mut revived) = (Findings::new(), Vec::new());
        for object in &all {
            match judge(rows, object) {
                Some((row, None)) => revived.push((row, object)),
                Some((row, Some(cause))) => findings.push((row.clone(), cause)),
                None => {}
            }
        }
        if revived.is_empty() {
            return Ok(findings);
        }
        let Self { resources, consul, record } = *self;
        let namespace = record.namespace().unwrap_or_default();
        let _lock = records::lock(resources, &namespace, &record.name_any()).await;
        // A new resource may have taken a deletion back, which the cache does not show yet.
        let current = resources.fresh(record).await?.map(|it| it.spec.objects).unwrap_or_default();
        revived.retain(|(row, _)| current.contains(row));
        let objects = Vec::from_iter(revived.iter().map(|(_, object)| *object));
        let is_deleted = stored::delete(consul, &objects).await?;
        for (row, object) in revived {
            if is_deleted {
                let note = format!("deleted the {} again after a restore", object.name);
                resources.separate_warning(record, "DeletedAgain", &note).await;
            } else {
                findings.push((row.clone(), Cause::Uncertain));
            }
        }
        Ok(findings)
    }
}

/// Returns the entry for a stored object, and the reason why it stays; no reason if it must go.
fn judge<'a>(
    rows: &[&'a RecordedObject],
    object: &Stored,
) -> Option<(&'a RecordedObject, Option<Cause>)> {
    let mut related = rows
        .iter()
        .copied()
        .filter(|row| row.object.is(&object.name) && is_related(&row.version, &object.version));
    let same = related.clone().find(|row| is_same(&row.version, &object.version));
    let row = same.or_else(|| related.next())?;
    let cause = if row.declared_by.is_some() {
        Some(Cause::Kept)
    } else if !object.is_revocable {
        Some(Cause::Restored)
    } else {
        same.is_none().then_some(Cause::Uncertain)
    };
    Some((row, cause))
}

/// Deletes the restored intentions of a destination before the operator changes another one of it.
/// That changes the index of their common entry, after which they would look like someone else's.
///
/// A failure must not delay the change, which can be a denial. The status then lists them.
pub async fn correct_destination(writer: &RecordWriter<'_>, destination: &str) {
    let resources = writer.resources;
    for record in writer.records().await.unwrap_or_default() {
        let rows = Vec::from_iter(record.spec.objects.iter().filter(|row| {
            row.declared_by.is_none()
                && row.object.kind == ObjectKind::Intention
                && model::same_name(&row.object.name, destination)
        }));
        if !rows.is_empty()
            && let Err(error) = Box::pin(compare_now(resources, &record, &rows)).await
        {
            tracing::warn!(record = record.name_any(), "cannot compare the intentions: {error}");
        }
    }
}

async fn compare_now(
    resources: &ResourceContext,
    record: &ConsulObjectRecord,
    rows: &[&RecordedObject],
) -> Result<Findings, ComparisonError> {
    let namespace = record.namespace().unwrap_or_default();
    let consul = connect(&record.spec.cluster, resources, &namespace).await?;
    Comparison { resources, consul: &consul, record }.run(rows).await
}
