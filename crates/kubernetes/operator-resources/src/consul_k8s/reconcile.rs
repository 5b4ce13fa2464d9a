//! Reconciliation of a resource of consul-k8s, the source, with its generated `ConsulConfigEntry`.
//!
//! Only [`Reconciler::finalize`] can cause the deletion of a config entry.

use std::sync::Arc;

use consul_k8s::generated::{ObjectKey, SOURCE_KIND, Target};
use consul_k8s::status::{Outcome, Status};
use consul_k8s::{Kind, order, translate};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, DynamicObject, Patch, PatchParams, PostParams};
use kube_support::api_error::{error_message, is_final};
use kube_support::finalizers;
use kube_support::lookup::Lookup as _;
use operator_api::{ConsulCluster, ConsulConfigEntry, Deletion};
use operator_runtime::ResourceContext;
use operator_runtime::context::deleted_since;
use serde::Deserialize as _;
use serde_json::json;

/// Finalizer that keeps a source until its generated resource is gone.
const FINALIZER: &str = "concord.dev/config-entry";
/// Finalizer of the controller of consul-k8s. After a migration, nothing else removes it.
const OLD_FINALIZER: &str = "finalizers.consul.hashicorp.com";

/// Reconciler for the resources of one kind. It uses no cache.
pub(super) struct Reconciler {
    pub resources: Arc<ResourceContext>,
    pub kind: Kind,
}

impl Reconciler {
    pub(super) fn sources(&self, namespace: &str) -> Api<DynamicObject> {
        Api::namespaced_with(self.resources.client.clone(), namespace, &self.kind.resource())
    }

    pub(super) fn definitions(&self) -> Api<CustomResourceDefinition> {
        Api::all(self.resources.client.clone())
    }

    fn entries(&self, namespace: &str) -> Api<ConsulConfigEntry> {
        Api::namespaced(self.resources.client.clone(), namespace)
    }

    /// Reads a source and its generated resource.
    async fn read(
        &self,
        target: &Target,
        key: &ObjectKey,
    ) -> kube::Result<(Option<DynamicObject>, Option<ConsulConfigEntry>)> {
        let ObjectKey { namespace, name } = target.key_for(self.kind, key);
        let generated = self.entries(&namespace).find(&name).await?;
        let generated =
            generated.filter(|it| target.source_of(self.kind, it).as_ref() == Some(key));
        Ok((self.sources(&key.namespace).find(&key.name).await?, generated))
    }

    /// Returns whether a new source must [wait](order) for another one, and reports that.
    pub(super) async fn postpone(&self, key: &ObjectKey) -> kube::Result<bool> {
        let Some(earlier) = order::predecessor(self.kind) else { return Ok(false) };
        let found = self.sources(&key.namespace).find(&key.name).await?;
        let Some(source) = found.filter(|it| !has_finalizer(it)) else { return Ok(false) };
        let api: Api<DynamicObject> = Api::namespaced_with(
            self.resources.client.clone(),
            &key.namespace,
            &earlier.resource(),
        );
        let defaults = api.find(&key.name).await?;
        let status = defaults.map(|it| Status::deserialize(&it.data["status"]).unwrap_or_default());
        let created = source.creation_timestamp().map_or(Timestamp::UNIX_EPOCH, |it| it.0);
        let age = Timestamp::now().duration_since(created).unsigned_abs();
        let waits = order::waits(&source.data["spec"], age, status.as_ref());
        if waits {
            self.report(source, &Outcome::AwaitsDefaults).await?;
        }
        Ok(waits)
    }

    /// Updates the generated resource and the status of a source.
    pub(super) async fn apply(&self, target: &Target, key: &ObjectKey) -> kube::Result<()> {
        let (source, existing) = match self.read(target, key).await? {
            (Some(source), existing) => (source, existing),
            // The cause is unknown: the source may have ended with its definition.
            (None, Some(generated)) => return self.retire(&generated).await,
            (None, None) => return Ok(()),
        };
        match existing {
            Some(ending) if deleted_since(&ending).is_some() => {
                self.report(source, &Outcome::Generated(Box::new(ending), None)).await.map(drop)
            }
            Some(_) if deleted_since(&source).is_some() => Ok(()),
            None if deleted_since(&source).is_some() => self.remove_finalizers(&source).await,
            existing => Box::pin(self.generate(target, source, existing)).await,
        }
    }

    async fn generate(
        &self,
        target: &Target,
        mut source: DynamicObject,
        existing: Option<ConsulConfigEntry>,
    ) -> kube::Result<()> {
        let key = ObjectKey::of(&source);
        if !has_finalizer(&source) {
            let api = self.sources(&key.namespace);
            finalizers::edit(&api, &source, |all| all.push(FINALIZER.to_owned())).await?;
            let Some(changed) = api.find(&key.name).await? else { return Ok(()) };
            source = changed;
        }
        let wanted = translate(self.kind, &key.name, &source.data["spec"]).and_then(|it| {
            Ok((target.generate(self.kind, &key, &it, existing.as_ref())?, it.warning))
        });
        let (wanted, warning) = match wanted {
            Ok(wanted) => wanted,
            Err(refusal) => return self.report(source, &Outcome::Refused(refusal)).await.map(drop),
        };
        let (api, params) =
            (self.entries(&ObjectKey::of(&wanted).namespace), PostParams::default());
        let written = match &existing {
            Some(old) if *old == wanted => Ok(wanted),
            Some(old) => api.replace(&old.name_any(), &params, &wanted).await,
            None => api.create(&params, &wanted).await,
        };
        match written {
            Ok(generated) => self
                .report(source, &Outcome::Generated(Box::new(generated), warning))
                .await
                .map(drop),
            Err(error) => {
                if existing.is_none() || is_final(&error) {
                    self.report(source, &Outcome::NotGenerated(error_message(&error))).await?;
                }
                Err(error)
            }
        }
    }

    /// Deletes the generated resource of a deleted source. Its end releases the source.
    pub(super) async fn finalize(&self, target: &Target, key: &ObjectKey) -> kube::Result<()> {
        if let (Some(source), Some(generated)) = self.read(target, key).await?
            && deleted_since(&source).is_some()
        {
            if !Box::pin(self.deletes_entries(target)).await? {
                self.retire(&generated).await?;
            } else if deleted_since(&generated).is_none() {
                self.delete(&generated).await?;
            }
        }
        Box::pin(self.apply(target, key)).await
    }

    /// Returns whether the definition and the setting remain. The API server marks a definition as
    /// deleted before it deletes the resources, and keeps it while they have finalizers. So this
    /// also works after a restart.
    async fn deletes_entries(&self, target: &Target) -> kube::Result<bool> {
        let definition = self.definitions().find(&self.kind.definition_name()).await?;
        if definition.is_none_or(|it| deleted_since(&it).is_some()) {
            return Ok(false);
        }
        let ObjectKey { namespace, name } = &target.cluster;
        let clusters: Api<ConsulCluster> =
            Api::namespaced(self.resources.client.clone(), namespace);
        Ok(clusters.find(name).await?.as_ref().and_then(Target::of).is_some())
    }

    async fn remove_finalizers(&self, source: &DynamicObject) -> kube::Result<()> {
        let api = self.sources(&ObjectKey::of(source).namespace);
        let remove =
            |all: &mut Vec<String>| all.retain(|it| it != FINALIZER && it != OLD_FINALIZER);
        finalizers::edit(&api, source, remove).await
    }

    /// Stops managing a source.
    pub(super) async fn release(&self, source: DynamicObject) -> kube::Result<()> {
        if !has_finalizer(&source) {
            return Ok(());
        }
        let source = self.report(source, &Outcome::NotManaged).await?;
        let api = self.sources(&ObjectKey::of(&source).namespace);
        finalizers::edit(&api, &source, |all| all.retain(|it| it != FINALIZER)).await
    }

    /// Retires a generated resource unless it fits the current settings.
    pub(super) async fn retire_outdated(
        &self,
        target: &Target,
        key: &ObjectKey,
    ) -> kube::Result<()> {
        let found = self.entries(&key.namespace).find(&key.name).await?;
        match found.filter(|it| it.labels().contains_key(SOURCE_KIND)) {
            Some(it) if target.source_of(self.kind, &it).is_none() => self.retire(&it).await,
            _ => Ok(()),
        }
    }

    /// Deletes a generated resource, and keeps its config entry. A deletion in progress continues.
    pub(super) async fn retire(&self, generated: &ConsulConfigEntry) -> kube::Result<()> {
        if deleted_since(generated).is_some() {
            return Ok(());
        }
        let ObjectKey { namespace, name } = ObjectKey::of(generated);
        let patch = Patch::Merge(json!({"spec": {"management": {"deletion": Deletion::Retain}}}));
        self.entries(&namespace).patch(&name, &PatchParams::default(), &patch).await?;
        self.delete(generated).await
    }

    async fn delete(&self, generated: &ConsulConfigEntry) -> kube::Result<()> {
        let ObjectKey { namespace, name } = ObjectKey::of(generated);
        self.entries(&namespace).delete(&name, &DeleteParams::default()).await.map(drop)
    }

    /// Writes the status, unless the source has changed since it was read. Returns the new version.
    async fn report(
        &self,
        source: DynamicObject,
        outcome: &Outcome,
    ) -> kube::Result<DynamicObject> {
        let old = Status::deserialize(&source.data["status"]).unwrap_or_default();
        let generation = source.metadata.generation.unwrap_or_default();
        let new = old.after(outcome, generation, &format!("{:.0}", Timestamp::now()));
        if new == old {
            return Ok(source);
        }
        let ObjectKey { namespace, name } = ObjectKey::of(&source);
        let metadata = json!({"resourceVersion": source.resource_version()});
        let patch = Patch::Merge(json!({"metadata": metadata, "status": new}));
        self.sources(&namespace).patch_status(&name, &PatchParams::default(), &patch).await
    }
}

fn has_finalizer(source: &DynamicObject) -> bool {
    source.finalizers().iter().any(|it| it == FINALIZER)
}
