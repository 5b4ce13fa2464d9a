//! Reconciliation of a `ConsulPeering`: issues or uses its token, and reports the link.

use std::sync::Arc;
use std::time::Duration;

use client::{Client, Method, QueryOptions};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::runtime::events::EventType;
use model::{PeeringDocument, PeeringLink};
use operator_api::object_record::{ObjectKind, ObjectName, ObjectVersion};
use operator_api::peering::{PeeringStatus, READY, TOKEN_READY, token_digest};
use operator_api::{ConsulPeering, Deletion, PeeringRole, SecretKey};
use operator_objects::records::{Objects, RecordWriter};
use operator_runtime::access::{AccessError, connect_to_manage};
use operator_runtime::conditions::{ConditionUpdate, condition};
use operator_runtime::connect::secret_text;
use operator_runtime::context::REQUEUE_FAILED;
use operator_runtime::{Controller, Next, ResourceContext};
use serde_json::{Value, json};
use uuid::Uuid;

use super::addresses;
use super::decision::{self, IssuedToken};
use super::error::PeeringError;
use super::secret::TokenSecret;
use super::status::{self, Observation};

/// Finalizer that keeps a resource until its peering is deleted in Consul.
const FINALIZER: &str = "concord.dev/in-consul";
/// Timeout for using a token. The servers wait up to 20 s for the peer to confirm it.
const ESTABLISH_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the controller until the program is stopped.
pub async fn run(resources: Arc<ResourceContext>) {
    Controller::new(&resources).run(reconcile, resources).await;
}

async fn reconcile(
    resource: Arc<ConsulPeering>,
    resources: Arc<ResourceContext>,
) -> kube::Result<Next> {
    let Some(resource) = resources.fresh(&*resource).await? else {
        return Ok(Next::Change);
    };
    let mut old = resource.status.clone().unwrap_or_default();
    // Other controllers write the remaining conditions.
    old.conditions.retain(|it| [READY, TOKEN_READY].contains(&it.type_.as_str()));
    old.conditions.sort_by(|a, b| a.type_.cmp(&b.type_));
    let namespace = resource.namespace().unwrap_or_default();
    let pass = Pass { resources: &resources, resource: &resource, namespace };
    let unmeasured = |verdict: ConditionUpdate| Report {
        status: old.clone(),
        ready: verdict.clone(),
        token: verdict,
    };
    let Report { status: mut new, ready, token } = if resource.metadata.deletion_timestamp.is_some()
    {
        let Err(error) = Box::pin(pass.finalize(&old)).await else {
            return Ok(Next::Change);
        };
        let cause = error.verdict().message;
        let text =
            format!("cannot end the peering: {cause}; to leave it, set spec.deletion to Retain");
        unmeasured(ConditionUpdate::no("Deleting", text))
    } else {
        resources.set_finalizer(&resource, FINALIZER, true).await?;
        Box::pin(pass.synchronize(&old)).await.unwrap_or_else(|error| unmeasured(error.verdict()))
    };
    let generation = resource.metadata.generation.unwrap_or_default();
    let now = Timestamp::now().to_string();
    new.conditions = [(READY, &ready), (TOKEN_READY, &token)]
        .map(|(type_, verdict)| condition(type_, verdict, &old.conditions, generation, &now))
        .to_vec();
    let interval = status::interval(&new, Timestamp::now());
    if status::is_due(&old, &new, interval) {
        resources.write_status(&resource, &new).await?;
    }
    if old.condition(READY).is_none_or(|it| it.reason != ready.reason) {
        let type_ = if ready.state { EventType::Normal } else { EventType::Warning };
        resources.event(&resource, type_, ready.reason, &ready.message).await;
    }
    Ok(Next::After(if ready.state { interval } else { interval.min(REQUEUE_FAILED) }))
}

/// Result of a reconciliation.
struct Report {
    status: PeeringStatus,
    ready: ConditionUpdate,
    token: ConditionUpdate,
}

/// One reconciliation.
struct Pass<'a> {
    resources: &'a ResourceContext,
    resource: &'a ConsulPeering,
    namespace: String,
}

impl Pass<'_> {
    /// Handles the token and measures the link. Fails if nothing could be measured.
    async fn synchronize(&self, old: &PeeringStatus) -> Result<Report, PeeringError> {
        self.resources.trust.check_peering(self.resource).map_err(AccessError::from)?;
        let consul =
            connect_to_manage(&self.resource.spec.cluster, self.resources, &self.namespace).await?;
        let live = self.read(&consul).await?;
        if let Some(own) = live.as_ref().filter(|it| decision::is_own(self.resource, it)) {
            let is_retained = self.resource.spec.deletion == Deletion::Retain;
            Box::pin(self.record().declared(self.resource, &recorded(own), is_retained)).await;
        }
        let mut issued_addresses = Vec::new();
        let handled = match (
            live.as_ref().map(|it| decision::check(self.resource, it)),
            self.resource.spec.role,
        ) {
            (Some(Err(error)), _) => Err(error),
            (_, PeeringRole::Dial) => self.dial(&consul, live.as_ref()).await,
            (_, PeeringRole::Accept) => self.accept(&consul, live.as_ref()).await.map(|issued| {
                issued_addresses.extend(issued.addresses);
                issued.digest
            }),
        };
        let token = handled.as_ref().map_or_else(PeeringError::verdict, |_| {
            ConditionUpdate::yes("Current", "the peering has the token that is in the Secret")
        });
        let found = self.observe(&consul).await?;
        let mut new = status::measured(old, found.as_ref(), Timestamp::now());
        new.addresses.extend(issued_addresses);
        new.token_digest = handled.ok();
        Ok(Report { status: new, ready: status::ready(found.as_ref(), &token), token })
    }

    /// Returns the peering with the name of the resource.
    async fn read(&self, consul: &Client) -> Result<Option<PeeringDocument>, client::Error> {
        let name = self.resource.name_any();
        match consul.document(&["peering", &name], &[], &QueryOptions::default()).await {
            Err(error) if error.status() == Some(404) => Ok(None),
            other => other.map(Some),
        }
    }

    /// Returns the peering that belongs to the resource.
    async fn observe(&self, consul: &Client) -> Result<Option<Observation>, client::Error> {
        let own = self.read(consul).await?.filter(|live| decision::is_own(self.resource, live));
        let Some(live) = own else { return Ok(None) };
        let path = ["internal", "peering-link", &live.name];
        let options = QueryOptions::default();
        let link: Option<PeeringLink> = consul.document(&path, &[], &options).await?;
        Ok(Some(Observation { live, link: link.unwrap_or_default() }))
    }

    /// Ensures that the Secret has the newest token of the peering.
    async fn accept(
        &self,
        consul: &Client,
        live: Option<&PeeringDocument>,
    ) -> Result<IssuedToken, PeeringError> {
        let resources = self.resources;
        let resource = self.resource;
        let secret = TokenSecret::read(resources.api_in_namespace_of(resource), resource).await?;
        let addresses = addresses::read(resources, resource).await?;
        let cause = match decision::keep_token(resource, live, secret.issued(), &addresses) {
            Ok(issued) => return Ok(issued),
            Err(cause) => cause,
        };
        let mut issued = IssuedToken {
            peering: resource.name_any(),
            id: Uuid::new_v4().to_string(),
            digest: String::new(),
            addresses: addresses.all,
        };
        // A token that cannot be stored would still invalidate the previous one.
        secret.write("", &issued, true).await?;
        let request = json!({
            "PeerName": issued.peering,
            "Meta": decision::meta(resource, &issued.id),
            "ServerExternalAddresses": issued.addresses,
        });
        let response =
            consul.write_document(Method::Post, &["peering", "token"], &[], &request).await?;
        let token = response["PeeringToken"].as_str().ok_or(PeeringError::EmptyResponse)?;
        issued.digest = token_digest(token.as_bytes());
        secret.write(token, &issued, false).await?;
        let note = format!("wrote a new token to the Secret {}: {cause}", resource.spec.token.name);
        resources.event(resource, EventType::Normal, "TokenIssued", &note).await;
        Ok(issued)
    }

    /// Ensures that the peering has used the token in the Secret. Returns its digest.
    async fn dial(
        &self,
        consul: &Client,
        live: Option<&PeeringDocument>,
    ) -> Result<String, PeeringError> {
        let SecretKey { name, key } = &self.resource.spec.token;
        let token = secret_text(&self.resources.client, &self.namespace, name, key).await?;
        if token.is_empty() {
            return Err(PeeringError::NoToken(name.clone(), key.clone()));
        }
        let digest = token_digest(token.as_bytes());
        if decision::is_new_token(self.resource, live, &digest)? {
            let request = json!({
                "PeerName": self.resource.name_any(),
                "Meta": decision::meta(self.resource, &digest),
                "PeeringToken": token,
            });
            let consul = consul.clone().with_timeout(ESTABLISH_TIMEOUT);
            consul.write_document(Method::Post, &["peering", "establish"], &[], &request).await?;
            let note = format!("used the token in the Secret {name}");
            self.resources.event(self.resource, EventType::Normal, "TokenUsed", &note).await;
        }
        Ok(digest)
    }

    /// Ends the peering and releases the resource. A forgotten peering would keep its access, so
    /// this does not give up while the cluster exists.
    async fn finalize(&self, old: &PeeringStatus) -> Result<(), PeeringError> {
        let resources = self.resources;
        let resource = self.resource;
        if resource.spec.deletion == Deletion::Delete
            && let Err(error) = self.remove().await
        {
            if old.id.is_some() && !resources.is_ending(resource, &resource.spec.cluster).await {
                return Err(error);
            }
            let note = format!("could not delete the peering in Consul, if it has one: {error}");
            resources.event(resource, EventType::Warning, "LeftBehind", &note).await;
        }
        Ok(resources.set_finalizer(resource, FINALIZER, false).await?)
    }

    async fn remove(&self) -> Result<(), PeeringError> {
        let consul =
            connect_to_manage(&self.resource.spec.cluster, self.resources, &self.namespace).await?;
        let live = self.read(&consul).await?;
        if let Some(own) = live.filter(|live| decision::is_own(self.resource, live)) {
            let name = self.resource.name_any();
            consul.write_document(Method::Delete, &["peering", &name], &[], &Value::Null).await?;
            Box::pin(self.record().deleted(&recorded(&own))).await?;
        }
        Ok(())
    }

    fn record(&self) -> RecordWriter<'_> {
        let (home, namespace) = (self.namespace.clone(), self.namespace.clone());
        let cluster = self.resource.spec.cluster.clone();
        RecordWriter { resources: self.resources, cluster, home, namespace }
    }
}

/// Returns a peering for the record of deleted objects.
fn recorded(peering: &PeeringDocument) -> Objects {
    let PeeringDocument { create_index, modify_index, .. } = *peering;
    let version = ObjectVersion { id: peering.id.clone(), create_index, modify_index };
    vec![(ObjectName::new(ObjectKind::Peering, &peering.name), version)]
}
