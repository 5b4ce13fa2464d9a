//! Central settings in `GET /v1/agent/service/:id`. Programs that start a proxy, such as Consul's
//! `connect envoy`, read them only there. The stored registration does not contain them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use backend::cache::Key;
use futures::future::{select_all, try_join_all};
use model::NodeService;
use model::entry::{EntryFields, ProxyDefaults, ServiceDefaults};
use model::protection::decode;
use serde::de::DeserializeOwned;
use server::acl::Caller;
use server::mesh::merge;
use server::operation;
use server::request::{Form, MeshQuery, Query, ReadOptions};
use tokio::time::Instant;

use crate::extract::Call;
use crate::reply::Failure;

/// Time to wait for the cache before the servers are asked directly.
const CACHE_WAIT: Duration = Duration::from_secs(10);

/// The config entries behind a response, each with the index at which it was read.
#[derive(Default)]
pub(super) struct Sources(Vec<(Key, u64)>);

impl Sources {
    /// Waits until one of the entries may have changed, or until the deadline.
    pub(super) async fn changed(&self, call: &Call<'_>, deadline: Instant) {
        let state = call.state;
        let waits = self.0.iter().map(|(key, index)| {
            Box::pin(async move {
                let found = state.cache.get(&state.backend, key, *index, deadline).await;
                // A full or failing cache returns at once, so the caller polls instead.
                if !matches!(found, Ok(Some(_))) {
                    tokio::time::sleep(CACHE_WAIT).await;
                }
            })
        });
        if self.0.is_empty() {
            return tokio::time::sleep_until(deadline).await;
        }
        let _ = tokio::time::timeout_at(deadline, select_all(waits)).await;
    }
}

/// Adds the central settings to a proxy or gateway, unless the request has `?registered`.
///
/// # Errors
/// Fails if no server answers and the entries are not cached. A proxy would otherwise start
/// without its settings, and nobody would notice.
pub(super) async fn add(
    call: &Call<'_>,
    caller: &Caller,
    service: &mut Arc<NodeService>,
) -> Result<Sources, Failure> {
    if service.kind.is_empty() || call.query.has("registered") {
        return Ok(Sources::default());
    }
    let names = merge::services(caller, service);
    let (source, global) = entry::<ProxyDefaults>(call, "global").await?;
    let found = try_join_all(names.iter().map(|name| entry::<ServiceDefaults>(call, name))).await?;
    let (mut sources, defaults): (Vec<_>, Vec<_>) = found.into_iter().unzip();
    let defaults = BTreeMap::from_iter(names.into_iter().zip(defaults));
    merge::one(caller, service, Some(&global), |name| defaults.get(name))?;
    sources.push(source);
    Ok(Sources(sources))
}

/// Reads a config entry through the cache, which also answers during an outage of the servers.
/// An entry that does not exist has the default values.
async fn entry<T: EntryFields + DeserializeOwned>(
    call: &Call<'_>,
    name: &str,
) -> Result<((Key, u64), T), Failure> {
    let kind = T::KIND;
    let key = Key {
        datacenter: String::new(),
        token: call.token().secret().to_owned(),
        query: Query::Mesh(MeshQuery::ConfigEntry { kind, name: name.to_owned() }),
        filter: String::new(),
        form: Form::Json,
    };
    let deadline = Instant::now() + CACHE_WAIT;
    let (index, json) = match call.state.cache.get(&call.state.backend, &key, 0, deadline).await? {
        Some((held, _)) => (held.meta().index, held.json()?),
        None => {
            let read = operation::json(key.query.clone()).with(ReadOptions::default());
            let (meta, body) = call.send_to("", read).await?;
            (meta.index, body.json)
        }
    };
    let invalid = |error| Failure::internal(format!("cannot decode {kind}/{name}: {error}"));
    let document = serde_json::from_slice(&json).map_err(|it| invalid(it.to_string()))?;
    Ok(((key, index), decode(&document).map_err(|it| invalid(it.to_string()))?))
}
