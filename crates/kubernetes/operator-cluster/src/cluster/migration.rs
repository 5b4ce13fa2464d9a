//! Migration from a running Consul: its status, and the switch. The servers do the work.

use client::MigrationAction;
use model::{MigrationPhase, MigrationStatus};
use operator_api::{Migration, MigrationProgress};
use operator_runtime::connect::LazyClient;

/// Returns the progress, after making the switch if it is requested and possible.
pub async fn advance(migration: &Migration, consul: &LazyClient<'_>) -> MigrationProgress {
    let unknown = |message| MigrationProgress {
        phase: "Unknown".to_owned(),
        message,
        ..MigrationProgress::default()
    };
    let consul = match consul.get().await {
        Ok(consul) => consul,
        Err(error) => return unknown(error.to_string()),
    };
    let status = match consul.migration(MigrationAction::Status).await {
        Ok(status) => status,
        Err(error) => return unknown(message(error)),
    };
    if !migration.switch || status.phase != MigrationPhase::Following {
        return progress(status);
    }
    match consul.migration(MigrationAction::Switch { is_partial: false, max_pause: "" }).await {
        Ok(switched) => progress(switched),
        Err(error) => MigrationProgress { message: message(error), ..progress(status) },
    }
}

fn message(error: client::Error) -> String {
    match error {
        client::Error::Status { body, .. } => body,
        other => other.to_string(),
    }
}

fn progress(status: MigrationStatus) -> MigrationProgress {
    let phase = match status.phase {
        MigrationPhase::Waiting => "Waiting",
        MigrationPhase::Following => "Following",
        MigrationPhase::Aborted => "Aborted",
        MigrationPhase::Switched => "Switched",
    };
    let count = |names: &[String]| i32::try_from(names.len()).unwrap_or(i32::MAX);
    MigrationProgress {
        phase: phase.to_owned(),
        consul_servers: count(&status.consul_servers),
        consul_clients: count(&status.consul_clients),
        differences: i32::try_from(status.differences).unwrap_or(i32::MAX),
        message: status.last_error,
    }
}
