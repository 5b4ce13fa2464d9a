//! The config entries that protect services, always current. All services of a proxy share them.

use std::sync::Arc;

use client::Client;
use model::{Json, same_name};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::follow::{Resource, follow};

/// Follows the entries `mesh`, `proxy-defaults` and `service-defaults` until the last clone is
/// dropped.
#[derive(Clone)]
pub struct CentralConfig {
    documents: watch::Receiver<Documents>,
    _task: Arc<AbortOnDropHandle<()>>,
}

/// The entries in the order above; `None` until they are read.
type Documents = [Option<Arc<Json>>; 3];

/// The entries at one time. Those that do not exist are null.
pub(crate) struct Entries {
    pub mesh: Arc<Json>,
    pub proxy_defaults: Arc<Json>,
    /// One entry or a list.
    service_defaults: Arc<Json>,
}

impl Entries {
    /// Returns the `service-defaults` entry of a service.
    pub(crate) fn of_service(&self, service: &str) -> &Json {
        let all = self
            .service_defaults
            .as_array()
            .map_or(std::slice::from_ref(&*self.service_defaults), Vec::as_slice);
        all.iter()
            .find(|entry| entry["Name"].as_str().is_some_and(|name| same_name(name, service)))
            .unwrap_or(&Json::Null)
    }
}

impl CentralConfig {
    /// Follows the entries for one service, or for all that the token can read.
    #[must_use]
    pub fn follow(client: &Client, service: Option<&str>) -> Self {
        let (sender, documents) = watch::channel(Documents::default());
        let (client, service) = (client.clone(), service.unwrap_or_default().to_owned());
        let task = async move {
            let one = async |at: usize, path: &str, name: &str| {
                let resource = Resource { path, name, parameters: &[], datacenter: "" };
                follow(&client, resource, |found| {
                    sender.send_modify(|all| all[at] = Some(Arc::new(found)));
                })
                .await;
            };
            tokio::join!(
                one(0, "/v1/config/mesh", "mesh"),
                one(1, "/v1/config/proxy-defaults", "global"),
                one(2, "/v1/config/service-defaults", &service),
            );
        };
        Self { documents, _task: Arc::new(AbortOnDropHandle::new(tokio::spawn(task))) }
    }

    /// Returns the current entries; waits for the first ones.
    pub(crate) async fn current(&self) -> Option<Entries> {
        let mut documents = self.documents.clone();
        let found = documents.wait_for(|all| all.iter().all(Option::is_some)).await.ok()?.clone();
        let [mesh, proxy_defaults, service_defaults] = found;
        Some(Entries {
            mesh: mesh?,
            proxy_defaults: proxy_defaults?,
            service_defaults: service_defaults?,
        })
    }

    /// Passes `TLS` of the `mesh` entry to `take`, and again whenever it changes.
    pub(crate) async fn follow_tls(mut self, mut take: impl FnMut(Json)) {
        let mut known = None;
        loop {
            let current =
                self.documents.borrow_and_update()[0].as_ref().map(|mesh| mesh["TLS"].clone());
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
