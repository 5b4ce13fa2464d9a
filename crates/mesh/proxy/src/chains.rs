//! The discovery chains of all services with routing entries, for a proxy without a list of
//! upstreams.
//!
//! A blocking query for each chain would exhaust the connections of the agent. Three queries follow
//! the lists of entries instead, and a chain is read again when one of its entries has changed.
//! Chains are read before their first use, so that they also apply while the servers are down.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use client::QueryOptions;
use mesh_node::routing::{ROUTING_KINDS, References};
use model::{ConfigEntry, DiscoveryChain};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::api::Api;
use crate::central::{CentralConfig, Entries};
use crate::chain::ChainResponse;
use crate::error::{ConnectionError, DecodeError, ProxyError};
use crate::follow::{Resource, backoff, follow_text};
use crate::limits::HANDSHAKE_TIMEOUT;

/// Chains by the name of their service in lower case. `None` stands for what is not read yet.
type Known = Option<HashMap<String, Option<Arc<DiscoveryChain>>>>;

/// Entries of each routing kind, by their names in lower case.
type Lists = [Option<HashMap<String, Listed>>; ROUTING_KINDS.len()];

/// A routing entry.
struct Listed {
    name: String,
    digest: u64,
    references: References,
}

/// Follows the chains until the last clone is dropped.
#[derive(Clone)]
pub struct Chains {
    known: watch::Receiver<Known>,
    _task: Arc<AbortOnDropHandle<()>>,
}

impl Chains {
    /// Follows the chains of all services that the token can read.
    #[must_use]
    pub fn follow(client: &Api, central: &CentralConfig) -> Self {
        let (sender, known) = watch::channel(None);
        let (client, central) = (client.clone(), central.clone());
        let task = async move {
            let lists = watch::Sender::default();
            let list = |position| Box::pin(follow_list(&client, position, &lists));
            let chains = Box::pin(follow_chains(&client, central, lists.subscribe(), sender));
            tokio::join!(list(0), list(1), list(2), chains);
        };
        Self { known, _task: Arc::new(AbortOnDropHandle::new(tokio::spawn(task))) }
    }

    /// Returns the chain of a service; `None` if the service has no routing entry.
    ///
    /// # Errors
    /// Fails when the entries or the chain are still unknown after a moment.
    pub async fn of(&self, service: &str) -> Result<Option<Arc<DiscoveryChain>>, ConnectionError> {
        let service = service.to_lowercase();
        let mut known = self.known.clone();
        let is_read = |all: &Known| {
            all.as_ref().is_some_and(|it| it.get(&service).is_none_or(Option::is_some))
        };
        let all = timeout(HANDSHAKE_TIMEOUT, known.wait_for(is_read)).await;
        let all = all.ok().and_then(Result::ok).ok_or(ConnectionError::UnknownEntries)?;
        Ok(all.as_ref().and_then(|all| all.get(&service)?.clone()))
    }

    /// Returns whether a service is known to have a routing entry.
    #[must_use]
    pub fn has(&self, service: &str) -> bool {
        self.known.borrow().as_ref().is_some_and(|all| all.contains_key(&service.to_lowercase()))
    }

    /// Returns whether all chains have been read once.
    #[must_use]
    pub fn is_loaded(&self) -> bool {
        self.known.borrow().as_ref().is_some_and(|all| all.values().all(Option::is_some))
    }

    /// Waits for a change since the last call.
    pub async fn changed(&mut self) {
        if self.known.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

async fn follow_list(client: &Api, position: usize, lists: &watch::Sender<Lists>) {
    let path = format!("/v1/config/{}", ROUTING_KINDS[position].as_str());
    let hasher = RandomState::new();
    let read = |json: &[u8]| {
        let entry = serde_json::from_slice::<ConfigEntry>(json).inspect_err(|error| {
            tracing::warn!(target: "agent::proxy", path, %error, "cannot decode a config entry; upgrade this proxy");
        });
        let entry = entry.ok()?;
        let (digest, references) = (hasher.hash_one(json), References::of(&entry));
        Some((entry.name.to_lowercase(), Listed { name: entry.name, digest, references }))
    };
    let resource = Resource { path: &path, name: "", parameters: &[], datacenter: "" };
    follow_text(client, resource, |json| {
        let all = model::json_items(json).unwrap_or_default().into_iter().filter_map(&read);
        lists.send_modify(|lists| lists[position] = Some(all.collect()));
    })
    .await;
}

/// Returns the name of each service with a routing entry, and a digest of all that its chain depends
/// on, by the name in lower case.
fn digests(
    lists: &Lists,
    central: &Entries,
    hasher: &RandomState,
) -> BTreeMap<String, (String, u64)> {
    let entries = |name: &str| Vec::from_iter(lists.iter().flatten().filter_map(|it| it.get(name)));
    let gateways = central.proxy_defaults.as_ref().ok().map(|it| it.mesh_gateway.mode.as_str());
    let all = lists.iter().flatten().flatten().map(|(key, listed)| {
        let services =
            References::closure(key, |name| entries(name).into_iter().map(|it| &it.references));
        let inputs = services.into_iter().map(|name| {
            (Vec::from_iter(entries(name).iter().map(|it| it.digest)), central.text_of(name))
        });
        (key.clone(), (listed.name.clone(), hasher.hash_one((gateways, Vec::from_iter(inputs)))))
    });
    all.collect()
}

/// Reads each chain whose entries have changed. Until then, its last version applies.
async fn follow_chains(
    client: &Api,
    mut central: CentralConfig,
    mut lists: watch::Receiver<Lists>,
    known: watch::Sender<Known>,
) -> Option<()> {
    let hasher = RandomState::new();
    let mut current = HashMap::<String, u64>::new();
    let mut failures = 0;
    lists.wait_for(|lists| lists.iter().all(Option::is_some)).await.map(drop).ok()?;
    loop {
        let entries = central.current().await?;
        let mut wanted = digests(&lists.borrow_and_update(), &entries, &hasher);
        current.retain(|key, _| wanted.contains_key(key));
        known.send_modify(|all| {
            all.get_or_insert_with(|| wanted.keys().map(|key| (key.clone(), None)).collect())
                .retain(|key, _| wanted.contains_key(key));
        });
        wanted.retain(|key, (_, digest)| current.get(key) != Some(&*digest));
        let mut failure = None;
        for (key, (service, digest)) in wanted {
            match read_chain(client, &service).await {
                Ok(chain) => {
                    current.insert(key.clone(), digest);
                    known.send_modify(|all| {
                        all.get_or_insert_default().insert(key, Some(Arc::new(chain)));
                    });
                }
                Err(error) => failure = Some((service, error)),
            }
        }
        failures = if failure.is_some() { failures + 1 } else { 0 };
        if let Some((service, error)) = failure {
            tracing::warn!(target: "agent::proxy", service, %error, "cannot read a discovery chain, will retry");
        }
        tokio::select! {
            changed = lists.changed() => changed.ok()?,
            changed = central.changed() => changed?,
            () = sleep(backoff(failures)), if failures > 0 => {}
        }
    }
}

pub(crate) async fn read_chain(client: &Api, service: &str) -> Result<DiscoveryChain, ProxyError> {
    // A chain that is older than the lists would not be read again.
    let options = QueryOptions { consistent: true, ..QueryOptions::default() };
    let found = client.read_text("/v1/discovery-chain", service, &[], &options).await?;
    let ChainResponse { chain } = serde_json::from_slice(&found.rows).map_err(DecodeError::new)?;
    Ok(chain)
}
