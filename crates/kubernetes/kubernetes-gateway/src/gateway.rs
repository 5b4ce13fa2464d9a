//! Acceptance of a Gateway, its entries, and the needs of its pods.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::entry::{ApiGateway, FileSystemCertificate};
use model::{ConfigEntry, TextMap};

use crate::api::{Gateway, GatewayPolicy, Kind};
use crate::certificate::Certificate;
use crate::grants::Grants;
use crate::input::Context;
use crate::listener::Listener;
use crate::names;
use crate::problem::{Problem, Reason};

/// Needs of the pods of a Gateway.
#[derive(Clone, PartialEq)]
pub struct GatewayPlan {
    /// The resource.
    pub gateway: Arc<Gateway>,
    /// Name of its service and of its `api-gateway` entry.
    pub identity: String,
    /// Ports of its Kubernetes Service; at least one.
    pub ports: BTreeSet<u16>,
    /// Content of the certificate directory, by file name. It includes private keys.
    pub files: BTreeMap<String, Vec<u8>>,
    /// Labels that the author asks for, unfiltered.
    pub labels: TextMap,
    /// Annotations that the author asks for, unfiltered.
    pub annotations: TextMap,
}

/// Decisions about a Gateway of this controller.
pub(crate) struct GatewayReport {
    pub gateway: Arc<Gateway>,
    /// Name of its service, or the reason why it is not accepted.
    pub identity: Result<String, Problem>,
    pub listeners: Vec<Listener>,
    /// Entries of its listeners and certificates; none if it serves nothing.
    pub entries: Vec<ConfigEntry>,
}

impl GatewayReport {
    /// Translates a Gateway. `class` is the acceptance of its class.
    pub(crate) fn new(
        gateway: &Arc<Gateway>,
        class: &Result<(), Problem>,
        policies: &[Arc<GatewayPolicy>],
        grants: &Grants<'_>,
        context: &Context<'_>,
    ) -> Self {
        let specs = gateway.0.spec.listeners.iter();
        let listeners =
            Vec::from_iter(specs.map(|it| Listener::new(it, gateway, policies, grants, context)));
        let identity = class.clone().and_then(|()| accept(gateway, &listeners, context));
        let mut report =
            Self { gateway: Arc::clone(gateway), identity, listeners, entries: Vec::new() };
        if let Ok(identity) = &report.identity
            && report.needs_pods()
        {
            report.entries = report.build_entries(identity, context);
        }
        report
    }

    /// Returns the reason why the Gateway gets no traffic at all.
    pub(crate) fn failure(&self) -> Option<&Problem> {
        let of_listeners: Option<Vec<_>> = self.listeners.iter().map(Listener::failure).collect();
        self.identity.as_ref().err().or_else(|| of_listeners?.first().copied())
    }

    /// Returns whether the Gateway has a workload. A mistake must not release its address.
    fn needs_pods(&self) -> bool {
        self.failure().is_none() || self.gateway.has_address()
    }

    fn accepted_listeners(&self) -> impl Iterator<Item = &Listener> {
        self.listeners.iter().filter(|it| self.identity.is_ok() && it.refusal.is_none())
    }

    /// Returns the certificates in use, by the names of their files.
    fn certificates(&self) -> BTreeMap<String, &Certificate> {
        BTreeMap::from_iter(self.accepted_listeners().flat_map(|listener| {
            let all = listener.certificates.iter().enumerate();
            all.map(|(at, (_, certificate))| {
                (names::certificate_file(&listener.spec.name, at), certificate)
            })
        }))
    }

    fn build_entries(&self, identity: &str, context: &Context<'_>) -> Vec<ConfigEntry> {
        let (key, datacenter) = (self.gateway.0.key(), context.datacenter);
        let meta = names::meta(datacenter, Kind::Gateway, &key);
        let mut entries = Vec::from_iter(self.certificates().keys().map(|file| {
            let certificate = format!("{}/{file}", context.certificate_directory);
            let private_key = certificate.clone();
            let files = FileSystemCertificate { certificate, private_key, meta: meta.clone() };
            ConfigEntry::new(&names::certificate(datacenter, &key, file), files)
        }));
        let listeners = self.listeners.iter().filter_map(|it| it.in_entry(datacenter, &key));
        let listeners = Vec::from_iter(listeners).into();
        entries
            .push(ConfigEntry::new(identity, ApiGateway { listeners, meta, ..Default::default() }));
        entries
    }

    /// Returns the needs of the pods; `None` if the Gateway has no workload.
    pub(crate) fn plan(&self, context: &Context<'_>) -> Option<GatewayPlan> {
        let identity = context.identities.get(&self.gateway.0.key())?.clone().ok()?;
        let mut ports = BTreeSet::from_iter(self.accepted_listeners().map(|it| it.spec.port));
        if ports.is_empty() {
            let all = self.listeners.iter().map(|it| it.spec.port);
            ports.extend(all.filter(|port| !context.reserved_ports.contains(port)));
        }
        let files = self.certificates().into_iter().map(|(name, it)| (name, it.file.clone()));
        let infrastructure = &self.gateway.0.spec.infrastructure;
        (self.needs_pods() && !ports.is_empty()).then(|| GatewayPlan {
            gateway: Arc::clone(&self.gateway),
            identity,
            ports,
            files: files.collect(),
            labels: infrastructure.labels.clone(),
            annotations: infrastructure.annotations.clone(),
        })
    }
}

/// Validates a Gateway, and returns its identity.
fn accept(
    Gateway(gateway): &Gateway,
    listeners: &[Listener],
    context: &Context<'_>,
) -> Result<String, Problem> {
    if let Some(defect) = &gateway.defect {
        return Err(Reason::Invalid.because(defect));
    }
    if gateway.spec.infrastructure.parameters_ref.is_some() {
        return Err(Reason::InvalidParameters.because(
            "only the ConsulCluster configures the pods; remove infrastructure.parametersRef",
        ));
    }
    if gateway.spec.addresses.iter().any(|address| !address.value.is_empty()) {
        return Err(Reason::UnsupportedAddress
            .because("the Gateway gets the address of its Service; remove spec.addresses"));
    }
    if listeners.iter().all(|listener| listener.refusal.is_some()) {
        return Err(Reason::ListenersNotValid.because("no listener is valid; see their conditions"));
    }
    let identity = context.identities.get(&gateway.key()).cloned();
    let identity = identity.ok_or_else(|| Reason::Pending.because("waiting for a service name"))?;
    identity.map_err(|refusal| Reason::Invalid.because(refusal))
}
