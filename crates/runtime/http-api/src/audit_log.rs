//! Audit logging of requests.

use http::StatusCode;
use http::header::USER_AGENT;
use http::request::Parts;
use telemetry::audit::{Audit, AuditedRequest, Stage};
use uuid::Uuid;

use super::extract::Call;

/// Request recorded in the audit log.
pub(super) struct Record<'a> {
    audit: &'a Audit,
    id: Uuid,
    head: &'a Parts,
    path: &'a str,
    client: Option<std::net::IpAddr>,
    accessor: String,
}

impl<'a> Record<'a> {
    /// Records the start of a request.
    pub(super) async fn begin(
        audit: &'a Audit,
        call: &Call<'_>,
        head: &'a Parts,
        path: &'a str,
    ) -> Self {
        // An invalid token is recorded without an accessor; the request is rejected later.
        let caller = call.caller().await.ok();
        let accessor =
            caller.and_then(|caller| caller.token().map(|token| token.accessor_id.clone()));
        let record = Self {
            audit,
            id: Uuid::new_v4(),
            head,
            path,
            client: call.client,
            accessor: accessor.unwrap_or_default(),
        };
        record.note(&Stage::Start);
        record
    }

    /// Records the response status.
    pub(super) fn end(&self, status: StatusCode) {
        self.note(&Stage::Complete(status.as_u16()));
    }

    fn note(&self, stage: &Stage) {
        let user_agent = self.head.headers.get(USER_AGENT).and_then(|value| value.to_str().ok());
        let asked = AuditedRequest {
            id: self.id,
            method: self.head.method.as_str(),
            path: self.path,
            client: self.client,
            user_agent: user_agent.unwrap_or_default(),
            accessor: &self.accessor,
        };
        self.audit.note(&asked, stage);
    }
}
