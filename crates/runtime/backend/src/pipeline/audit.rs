//! The two events of a request in the audit log.

use std::net::IpAddr;
use std::sync::Arc;

use model::Token;
use telemetry::audit::{Audit, AuditedObject, AuditedRequest, Stage};
use uuid::Uuid;

use crate::acl_resolver::AclResolver;

/// Facts about a request that only its protocol knows. They contain no secrets.
#[derive(Default)]
pub struct AuditEntry {
    /// HTTP method, or `RPC`.
    pub method: &'static str,
    /// Path, or the name of the call.
    pub path: String,
    /// Replaces the path after a success, which proves that the caller has sent an accessor ID and
    /// not a secret.
    pub verified_path: Option<String>,
    /// Address of the client.
    pub client: Option<IpAddr>,
    /// User agent of the client.
    pub user_agent: String,
}

/// Request whose start is in the audit log.
pub struct AuditRecord {
    log: Arc<Audit>,
    id: Uuid,
    entry: AuditEntry,
    pub(super) accessor: String,
}

impl AuditRecord {
    /// Records the start of a request. Returns `None` without an audit log, and only otherwise
    /// calls `describe` for the token and the entry.
    pub async fn begin(
        log: Option<&Arc<Audit>>,
        resolver: &AclResolver,
        describe: impl FnOnce() -> (Token, AuditEntry),
    ) -> Option<Box<Self>> {
        let log = Arc::clone(log?);
        let begun = Box::pin(async {
            let (token, entry) = describe();
            // An invalid token is recorded without an accessor ID; the request is refused later.
            let caller = resolver.caller(&token).await;
            let accessor = caller.map(|it| it.accessor().to_owned()).unwrap_or_default();
            let record = Box::new(Self { log, id: Uuid::new_v4(), entry, accessor });
            record.note(&Stage::Start, &[]);
            record
        });
        Some(begun.await)
    }

    pub(super) fn note(&self, stage: &Stage, objects: &[AuditedObject]) {
        let AuditEntry { method, path, verified_path, client, user_agent } = &self.entry;
        let verified_path =
            verified_path.as_ref().filter(|_| matches!(stage, Stage::Complete(200)));
        let request = AuditedRequest {
            id: self.id,
            method,
            path: verified_path.unwrap_or(path),
            client: *client,
            user_agent,
            accessor: &self.accessor,
            objects,
        };
        self.log.note(&request, stage);
    }
}
