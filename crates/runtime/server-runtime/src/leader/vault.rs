//! Tasks of the leader if Vault is the certificate authority: sets it up, and renews the token and
//! the intermediate certificate. They have their own loop, so that a slow Vault delays nothing
//! else.

use std::time::{Duration, SystemTime};

use budget::Backoff;
use model::{CaProvider, Json, MeshCa};
use raft::node::ProposeError;
use server::request::{Consistency, RequestError};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::context::{LeaderContext, MESH_INTERVAL};
use crate::connect_ca::{IntermediateClock, vault_failure};

/// Interval for comparing the intermediate mount with the state.
const COMPARE_INTERVAL: Duration = Duration::from_mins(1);
/// Interval between two steps, which grows after failures.
const INTERVAL: Backoff = Backoff::new(MESH_INTERVAL, Duration::from_secs(30));

/// Keeps the authority in Vault usable. Never returns.
pub(super) async fn maintain(context: &LeaderContext) {
    if !context.mesh.enabled {
        return std::future::pending().await;
    }
    // Wait for the writes of earlier leaders. Otherwise, their CA would be replaced.
    while context.raft.ready_to_read(Consistency::Default).await.is_err() {
        sleep(super::READY_INTERVAL).await;
    }
    let stored = context.raft.reader().load().mesh_ca().map(|ca| ca.provider());
    if context.mesh.ca_provider == CaProvider::Vault && stored == Some(CaProvider::Consul) {
        tracing::warn!(
            target: "agent::connect",
            "connect.ca_provider only applies to a new cluster; change the provider with `consul connect ca set-config`"
        );
    }
    let mut compare_at = Instant::now();
    let mut warn_at = Instant::now();
    let mut failures = 0;
    let mut clock = IntermediateClock::default();
    loop {
        match Box::pin(step(context, &mut compare_at, &mut warn_at, &mut clock)).await {
            Ok(()) => failures = 0,
            Err(error) => {
                tracing::error!(target: "agent::connect", %error, "failed to maintain the certificate authority in Vault, will retry");
                failures += 1;
            }
        }
        sleep(INTERVAL.delay(failures)).await;
    }
}

async fn step(
    context: &LeaderContext,
    compare_at: &mut Instant,
    warn_at: &mut Instant,
    clock: &mut IntermediateClock,
) -> Result<(), RequestError> {
    let authority = &context.local.authority;
    let is_primary = !context.local.replicator().is_from_primary();
    let _changing = authority.changing.lock().await;
    if is_primary && context.mesh.ca_provider == CaProvider::Vault {
        let given = Json::Object(context.mesh.ca_config.clone());
        let first = connect_ca::first_state(
            &context.raft.reader().view(),
            &given,
            Uuid::new_v4().to_string(),
        )?;
        if let Some((ca, _)) = first {
            let ca = vault_ca::set_up(&authority.vault(&ca.config)?, ca, SystemTime::now()).await;
            store(context, ca.map_err(vault_failure)?).await?;
        }
    }
    let Some(ca) = context.raft.reader().load().mesh_ca().cloned() else { return Ok(()) };
    let Some(vault) = authority.vault_of(&ca)? else { return Ok(()) };
    // A token that may not renew itself can still renew the certificate.
    let token = vault.renew_token().await.map_err(vault_failure);
    if let Err(error) = context.local.require_own_vault() {
        if Instant::now() >= *warn_at {
            tracing::warn!(target: "agent::connect", %error, "the intermediate certificate is not renewed");
            *warn_at = Instant::now() + COMPARE_INTERVAL;
        }
    } else if is_primary && !ca.is_secondary() && Instant::now() >= *compare_at {
        let now = clock.time_for(&ca.vault_cert);
        if let Some(renewed) = vault.renewed(&ca, now).await.map_err(vault_failure)? {
            store(context, renewed).await?;
        }
        *compare_at = Instant::now() + COMPARE_INTERVAL;
    }
    token
}

async fn store(context: &LeaderContext, ca: MeshCa) -> Result<(), RequestError> {
    match context.raft.propose(connect_ca::put(ca.modify_index, ca).encode().into()).await {
        Ok(state::Outcome::Bool(true)) => {
            tracing::info!(target: "agent::connect", "Vault has a new intermediate certificate");
            Ok(())
        }
        Ok(_) => Err(RequestError::failed("the certificate authority was changed meanwhile")),
        Err(ProposeError::Failed(error)) => Err(error),
        Err(ProposeError::NotLeader) => Err(RequestError::no_leader()),
    }
}
