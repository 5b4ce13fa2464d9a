//! Audit logging of requests.

use backend::headers;
use backend::pipeline::AuditEntry;
use http::request::Parts;
use telemetry::audit::AuditedObject;

use super::extract::Call;
use super::properties::Suffix;
use super::routes::Endpoint;

/// Describes a request without the part of its path that may be a secret.
pub(super) fn entry(call: &Call<'_>, endpoint: &'static Endpoint, head: &Parts) -> AuditEntry {
    let (sent, hidden) = (head.uri.path().to_owned(), format!("{}<hidden>", call.pattern.path));
    let (path, verified_path) = match call.pattern.suffix() {
        Some(Suffix::Secret) => (hidden, None),
        Some(Suffix::Accessor) => (hidden, Some(sent)),
        Some(Suffix::Capability | Suffix::Name | Suffix::LocalName | Suffix::Path) | None => {
            (sent, None)
        }
    };
    let (method, user_agent) = (endpoint.method.as_str(), headers::user_agent(&head.headers));
    AuditEntry { method, path, verified_path, client: call.client, user_agent }
}

impl Call<'_> {
    /// Names objects of this request in the audit log, if that is enabled.
    pub(crate) fn audit<I: IntoIterator<Item = AuditedObject>>(
        &mut self,
        objects: impl FnOnce() -> I,
    ) {
        if self.state.audit.is_some() {
            self.audited.extend(objects());
        }
    }
}
