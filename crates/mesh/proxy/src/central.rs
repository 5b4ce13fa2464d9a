//! The config entries that protect services, always current. All services of a proxy share them.

use std::collections::HashMap;
use std::sync::Arc;

use model::Json;
use model::entry::{Mesh, MeshTls, ProxyDefaults, ServiceDefaults};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::api::Api;
use crate::error::DecodeError;
use crate::follow::{Resource, follow_text};

/// Follows the entries `mesh`, `proxy-defaults` and `service-defaults` until the last clone is
/// dropped.
#[derive(Clone)]
pub struct CentralConfig {
    documents: watch::Receiver<Documents>,
    _task: Arc<AbortOnDropHandle<()>>,
}

/// The entries; `None` until they are read.
#[derive(Clone, Default)]
struct Documents {
    version: u64,
    mesh: Option<Decoded<Mesh>>,
    proxy_defaults: Option<Decoded<ProxyDefaults>>,
    service_defaults: Option<Arc<ByName>>,
}

/// Shared result of decoding.
pub(crate) type Decoded<T> = Result<Arc<T>, DecodeError>;

/// JSON of entries by their names in lower case. Only the entries of the proxy's services are
/// decoded.
type ByName = HashMap<String, Vec<u8>>;

/// The entries at one time. Those that do not exist have default values.
pub(crate) struct Entries {
    /// Number that changes with the entries.
    pub version: u64,
    pub mesh: Decoded<Mesh>,
    pub proxy_defaults: Decoded<ProxyDefaults>,
    service_defaults: Arc<ByName>,
}

impl Entries {
    /// Returns the JSON of the `service-defaults` entry with a name in lower case.
    pub(crate) fn text_of(&self, service: &str) -> Option<&[u8]> {
        self.service_defaults.get(service).map(Vec::as_slice)
    }

    /// Returns the `service-defaults` entry of a service.
    pub(crate) fn of_service(&self, service: &str) -> Result<ServiceDefaults, DecodeError> {
        let json = self.service_defaults.get(&service.to_lowercase());
        json.map_or_else(|| Ok(ServiceDefaults::default()), |json| decode_text(json))
    }
}

/// Decodes a registration or a config entry; null is the default.
pub(crate) fn decode<T: DeserializeOwned>(document: &Json) -> Result<T, DecodeError> {
    model::protection::decode(document).map_err(DecodeError::new)
}

/// Like [`decode`], from the text of a response.
pub(crate) fn decode_text<T: DeserializeOwned>(json: &[u8]) -> Result<T, DecodeError> {
    decode(&serde_json::from_slice(json).map_err(DecodeError::new)?)
}

/// Reads one entry or a list.
fn by_name(json: &[u8]) -> ByName {
    #[derive(Deserialize)]
    struct Named {
        #[serde(rename = "Name")]
        name: String,
    }
    let entries = model::json_items(json).unwrap_or_else(|| vec![json]).into_iter().rev();
    let named = |entry: &[u8]| {
        Some((serde_json::from_slice::<Named>(entry).ok()?.name.to_lowercase(), entry.to_vec()))
    };
    entries.filter_map(named).collect()
}

/// Changes the entries and their version.
fn update(documents: &watch::Sender<Documents>, change: impl FnOnce(&mut Documents)) {
    documents.send_modify(|all| {
        change(all);
        all.version += 1;
    });
}

impl CentralConfig {
    /// Follows the entries for one service, or for all that the token can read.
    #[must_use]
    pub fn follow(client: &Api, service: Option<&str>) -> Self {
        let (sender, documents) = watch::channel(Documents::default());
        let client = client.clone();
        let service = service.unwrap_or_default().to_owned();
        let task = async move {
            let at = |path, name| Resource { path, name, parameters: &[], datacenter: "" };
            tokio::join!(
                follow_text(&client, at("/v1/config/mesh", "mesh"), |found| {
                    let found = decode_text(found).map(Arc::new);
                    update(&sender, |all| all.mesh = Some(found));
                }),
                follow_text(&client, at("/v1/config/proxy-defaults", "global"), |found| {
                    let found = decode_text(found).map(Arc::new);
                    update(&sender, |all| all.proxy_defaults = Some(found));
                }),
                follow_text(&client, at("/v1/config/service-defaults", &service), |found| {
                    let found = Arc::new(by_name(found));
                    update(&sender, |all| all.service_defaults = Some(found));
                }),
            );
        };
        Self { documents, _task: Arc::new(AbortOnDropHandle::new(tokio::spawn(task))) }
    }

    /// Returns the current entries; waits for the first ones.
    pub(crate) async fn current(&self) -> Option<Entries> {
        let mut documents = self.documents.clone();
        let is_complete = |all: &Documents| {
            all.mesh.is_some() && all.proxy_defaults.is_some() && all.service_defaults.is_some()
        };
        let Documents { version, mesh, proxy_defaults, service_defaults } =
            documents.wait_for(is_complete).await.ok()?.clone();
        Some(Entries {
            version,
            mesh: mesh?,
            proxy_defaults: proxy_defaults?,
            service_defaults: service_defaults?,
        })
    }

    /// Waits for a change since the last call; `None` if the entries are no longer followed.
    pub(crate) async fn changed(&mut self) -> Option<()> {
        self.documents.changed().await.ok()
    }

    /// Passes `TLS` of the `mesh` entry to `take`, and again whenever it changes. Skips an entry that
    /// cannot be decoded, because `Protections` then refuses all connections.
    pub(crate) async fn follow_tls(mut self, mut take: impl FnMut(MeshTls)) {
        let mut known = None;
        loop {
            let mesh = self.documents.borrow_and_update().mesh.clone();
            if let Some(Err(error)) = &mesh {
                tracing::error!(target: "agent::proxy", %error, "the mesh entry is invalid, refusing all connections");
            }
            let current =
                mesh.and_then(Result::ok).map(|mesh| mesh.tls.clone().unwrap_or_default());
            if let Some(tls) = current.filter(|current| known.as_ref() != Some(current)) {
                known = Some(tls.clone());
                take(tls);
            }
            if self.documents.changed().await.is_err() {
                return;
            }
        }
    }
}
