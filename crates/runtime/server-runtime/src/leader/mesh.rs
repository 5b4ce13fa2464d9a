//! Service mesh tasks of the leader: initializes the Connect CA or has it signed by the primary
//! datacenter, removes old roots, and writes the configured config entries.

use std::time::SystemTime;

use model::{CaProvider, Json};
use raft::node::ProposeError;
use rpc::limits;
use server::operation;
use server::request::{Consistency, MeshWrite, ReadOptions, RequestError};
use state::{Command, ConfiguredEntry};
use tokio::time::sleep;
use uuid::Uuid;

use super::context::{LeaderContext, propose};
use crate::connect_ca::{IntermediateClock, vault_failure};

/// Runs work that may generate an RSA key. That takes seconds, in which Raft must not stall.
fn generate<T>(work: impl FnOnce() -> T) -> T {
    if budget::may_take_long() { work() } else { tokio::task::block_in_place(work) }
}

/// Initializes the Connect CA if there is none, replaces a root from the future, and removes
/// expired roots.
pub(super) async fn maintain_ca(context: &LeaderContext) {
    // Wait for the writes of earlier leaders. Otherwise, their CA would be replaced.
    if !context.mesh.enabled || context.raft.ready_to_read(Consistency::Default).await.is_err() {
        return;
    }
    let command = {
        let view = context.raft.reader().view();
        let given = Json::Object(context.mesh.ca_config.clone());
        let now = SystemTime::now();
        // Other tasks wait for the primary datacenter and for Vault.
        let initialized = if context.local.replicator().is_from_primary()
            || context.mesh.ca_provider == CaProvider::Vault
        {
            Ok(None)
        } else {
            let work = || connect_ca::initialize(&view, &given, Uuid::new_v4().to_string(), now);
            if view.mesh_ca().is_none() { generate(work) } else { work() }
        };
        let repaired = || connect_ca::repair_root(&view, now);
        match initialized.and_then(|command| command.map_or_else(repaired, |it| Ok(Some(it)))) {
            Ok(Some(command)) => Some(command),
            Ok(None) => connect_ca::prune(&view, now),
            Err(error) => {
                tracing::error!(
                    target: "agent::connect", %error,
                    "failed to initialize the certificate authority; check connect.ca_config"
                );
                None
            }
        }
    };
    let Some(command) = command else { return };
    match context.raft.propose(Command::encode(&command).into()).await {
        Ok(_) => tracing::info!(target: "agent::connect", "updated root certificates"),
        Err(ProposeError::Failed(error)) => {
            tracing::warn!(target: "agent::connect", %error, "failed to write the certificate authority, will retry");
        }
        Err(ProposeError::NotLeader) => {}
    }
}

/// Keeps the authority of a secondary datacenter signed by the primary one. Never returns.
pub(super) async fn follow_primary(context: &LeaderContext) {
    let primary = context.local.replicator().primary.as_ref().filter(|_| context.mesh.enabled);
    let Some(primary) = primary else { return std::future::pending().await };
    let mut index = 0;
    let mut is_failing = false;
    let mut clock = IntermediateClock::default();
    loop {
        match Box::pin(adopt_roots(context, &primary.datacenter, index, &mut clock)).await {
            Ok(next) => (index, is_failing) = (next, false),
            Err(error) => {
                if !is_failing {
                    tracing::warn!(
                        target: "agent::connect", %error, datacenter = primary.datacenter,
                        "the primary datacenter has not signed the certificate authority of this one, will retry"
                    );
                }
                (index, is_failing) = (0, true);
                sleep(limits::COPY_RETRY).await;
            }
        }
    }
}

/// Waits until the roots of the primary datacenter have an index above `index`, or for a while.
/// Adopts them if they have changed, or if the certificate must be renewed. Returns their index.
async fn adopt_roots(
    context: &LeaderContext,
    primary: &str,
    index: u64,
    clock: &mut IntermediateClock,
) -> Result<u64, RequestError> {
    if let Err(ProposeError::Failed(error)) =
        context.raft.ready_to_read(Consistency::Consistent).await
    {
        return Err(error);
    }
    let wait_ms = u64::try_from(limits::COPY_WAIT.as_millis()).unwrap_or(u64::MAX);
    let options = ReadOptions { min_index: index, wait_ms, ..ReadOptions::default() };
    let read = operation::primary_roots().with(options);
    let (meta, roots) = context.local.send(primary, context.tokens.replication(), read).await?;
    let authority = &context.local.authority;
    let _changing = authority.changing.lock().await;
    let stored = context.raft.reader().load().mesh_ca().cloned();
    let given = Json::Object(context.mesh.ca_config.clone());
    let vault = match &stored {
        Some(ca) => authority.vault_of(ca)?,
        None => (context.mesh.ca_provider == CaProvider::Vault)
            .then(|| authority.vault(&given))
            .transpose()?,
    };
    let is_lost = match vault.as_ref().zip(stored.as_ref()) {
        Some((vault, ca)) => !vault.has_intermediate_of(ca).await.map_err(vault_failure)?,
        None => false,
    };
    let now = clock.time_for(stored.as_ref().map_or("", |ca| &ca.intermediate_cert));
    if !is_lost && connect_ca::is_current(&context.raft.reader().view(), &roots, now) {
        return Ok(meta.index);
    }
    context.local.require_own_vault()?;
    let (key, request) = match &vault {
        Some(_) if roots.roots.is_empty() => return Err(connect_ca::CaError::NoRoot.into()),
        Some(vault) => (
            String::new(),
            vault.new_intermediate(&roots.trust_domain).await.map_err(vault_failure)?,
        ),
        None => {
            let config = stored.as_ref().map_or(&given, |ca| &ca.config);
            generate(|| connect_ca::new_intermediate(&roots, config))?
        }
    };
    let sign = operation::sign_intermediate(request);
    let certificate = context.local.send(primary, context.tokens.replication(), sign).await?;
    if let Some(vault) = vault {
        vault.set_intermediate(&certificate).await.map_err(vault_failure)?;
    }
    let command = connect_ca::adopt(
        &context.raft.reader().view(),
        &roots,
        key,
        certificate,
        &given,
        SystemTime::now(),
    );
    match context.raft.propose(Command::encode(&command).into()).await {
        Ok(_) => {
            tracing::info!(target: "agent::connect", primary, "the primary datacenter has signed the certificate authority");
            Ok(meta.index)
        }
        Err(ProposeError::Failed(error)) => Err(error),
        Err(ProposeError::NotLeader) => Err(RequestError::no_leader()),
    }
}

/// Writes the config entries from the agent's configuration, unless entries with these names exist
/// or were deleted.
pub(super) async fn write_entries(context: &LeaderContext) {
    let entries = context.entries.borrow().clone();
    // Only the primary datacenter writes them. Others replicate them.
    let has_none = entries.is_empty() || context.local.replicator().is_from_primary();
    if has_none || context.raft.ready_to_read(Consistency::Consistent).await.is_err() {
        return;
    }
    for entry in &entries {
        let view = context.raft.reader().view();
        if view.config_entry(entry.kind(), &entry.name).is_some()
            || view.was_entry_configured(entry.kind(), &entry.name)
        {
            continue;
        }
        let write = MeshWrite::PutEntry { entry: entry.clone(), cas: Some(0) };
        if let Err(error) = propose(context, write.into()).await {
            let kind = entry.kind().as_str();
            let name = &entry.name;
            tracing::error!(
                target: "agent::config_entries", %error, kind, name,
                "failed to write a configured config entry"
            );
        }
    }
}

/// Records the configured entries that exist, so that no later leader undoes their deletion.
pub(super) async fn note_entries(context: &LeaderContext) {
    let entries = context.entries.borrow().clone();
    for entry in &entries {
        let view = context.raft.reader().view();
        let kind = entry.kind();
        let name = &entry.name;
        if view.config_entry(kind, name).is_none() || view.was_entry_configured(kind, name) {
            continue;
        }
        let command = Command::NoteConfiguredEntry(ConfiguredEntry { kind, name: name.clone() });
        if let Err(ProposeError::Failed(error)) =
            context.raft.propose(command.encode().into()).await
        {
            tracing::warn!(target: "agent::config_entries", %error, "failed to record a configured config entry, will retry");
        }
    }
}
