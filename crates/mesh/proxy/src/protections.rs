//! Settings that protect a service, besides intentions. Connections that need one that only Envoy
//! enforces are refused.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use model::entry::{Mesh, Protocol};
use model::protection::{Enforcer, Program, decode, limit, setting};
use model::{FreeForm, Json, MergedProxy, ServiceKind, merge_central_config, upstream_config};
use tokio::time::timeout;

use crate::central::CentralConfig;
use crate::limits::HANDSHAKE_TIMEOUT;

/// The settings of a service, and its open connections.
pub struct Protections {
    service: String,
    central: CentralConfig,
    /// `Proxy` of the registration, without central configuration.
    registered: Mutex<Arc<Json>>,
    /// Counts the connections of callers (`None`) and to each upstream: each holds a reference.
    open: Mutex<HashMap<Option<String>, Arc<()>>>,
}

/// A connection that counts toward a limit until this is dropped.
pub struct Permit {
    _counted: Arc<()>,
}

impl Protections {
    pub(crate) fn new(service: &str, central: CentralConfig) -> Self {
        Self {
            service: service.to_owned(),
            central,
            registered: Mutex::default(),
            open: Mutex::default(),
        }
    }

    /// Replaces the settings of the proxy's registration.
    pub(crate) fn set_registered(&self, settings: Arc<Json>) {
        *self.registered.lock().unwrap_or_else(PoisonError::into_inner) = settings;
    }

    /// Returns the `mesh` entry, the merged settings, and the `Config` of an upstream. Settings
    /// that cannot be decoded refuse all connections.
    async fn current(&self, upstream: &str) -> Result<(Mesh, MergedProxy, FreeForm), String> {
        let entries = timeout(HANDSHAKE_TIMEOUT, self.central.current()).await.ok().flatten();
        let entries = entries.ok_or("the config entries of the service have not been read yet")?;
        let registered =
            Arc::clone(&self.registered.lock().unwrap_or_else(PoisonError::into_inner));
        let (registered, own) = (read(&registered)?, read(&entries.of_service(&self.service)?)?);
        let settings = merge_central_config(&registered, &own, &read(&entries.proxy_defaults)?);
        Ok((read(&entries.mesh)?, settings, upstream_config(&registered, &own, upstream)))
    }

    /// Admits a connection of a caller.
    pub(crate) async fn admit_caller(&self) -> Result<Permit, String> {
        let (mesh, settings, _) = self.current("").await?;
        let is_http = setting(&settings.proxy.config, "protocol")
            .as_str()
            .is_some_and(|it| model::Open::<Protocol>::from(it).is_http());
        refuse(enforcer(&settings, &mesh).blocks_callers(is_http))?;
        self.count(None, limit(&settings.proxy.config, "max_inbound_connections"))
    }

    /// Admits a connection to an upstream.
    ///
    /// # Errors
    /// Fails when a limit is reached, or a setting cannot be enforced.
    pub async fn admit_call(&self, upstream: &str) -> Result<Permit, String> {
        let (mesh, settings, config) = self.current(upstream).await?;
        refuse(enforcer(&settings, &mesh).blocks_upstream(&config, false))?;
        // The proxy does not see requests, so each connection counts as one.
        let limits = ["max_connections", "max_concurrent_requests"]
            .map(|name| limit(&setting(&config, "limits"), name));
        self.count(Some(upstream.to_lowercase()), limits.into_iter().flatten().min())
    }

    /// Checks that the service may connect to a destination outside of the mesh.
    ///
    /// # Errors
    /// Fails when the `mesh` entry forbids it.
    pub async fn check_outside(&self) -> Result<(), String> {
        match self.current("").await?.0.transparent_proxy.mesh_destinations_only {
            true => {
                Err("the destination is outside of the mesh, and the mesh entry has MeshDestinationsOnly".to_owned())
            }
            false => Ok(()),
        }
    }

    fn count(&self, upstream: Option<String>, limit: Option<u64>) -> Result<Permit, String> {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|_, counter| Arc::strong_count(counter) > 1);
        let counter = open.entry(upstream).or_default();
        match limit {
            Some(limit) if Arc::strong_count(counter) as u64 > limit => {
                Err(format!("the limit of {limit} connections is reached"))
            }
            _ => Ok(Permit { _counted: Arc::clone(counter) }),
        }
    }
}

/// Decodes settings or a config entry; null is the default.
pub(crate) fn read<T: serde::de::DeserializeOwned>(document: &Json) -> Result<T, String> {
    decode(document).map_err(|error| format!("cannot decode the settings of the proxy: {error}"))
}

fn enforcer<'a>(settings: &'a MergedProxy, mesh: &'a Mesh) -> Enforcer<'a> {
    Enforcer { program: Program::BuiltIn, kind: ServiceKind::ConnectProxy, settings, mesh }
}

fn refuse(setting: Option<String>) -> Result<(), String> {
    setting.map_or(Ok(()), |setting| {
        Err(format!("this proxy cannot enforce {setting}; remove it, or use Envoy"))
    })
}
