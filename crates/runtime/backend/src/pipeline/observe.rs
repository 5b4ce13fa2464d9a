//! The records of a request: its rate, its span, its events in the audit log and its log line.
//!
//! They name the endpoint and the status, but never the message of an error, which can quote the
//! request.

use budget::meter::{Endpoint, MeteredRequest, Rejection};
use budget::{AdmissionController, Flow, RequestContext};
use server::request::RequestError;
use telemetry::Counter;
use telemetry::audit::{AuditedObject, Stage};
use telemetry::traces::{Parent, Span, TraceContext};

use super::{AuditRecord, Lifetime, Work};

/// Requests of other agents that ended with an error.
static FAILED: Counter = Counter::new("rpc.request_error");

/// Way in which a request has reached this agent, with the trace of its caller.
#[derive(Clone, Copy, Debug)]
pub enum Entrance {
    /// The HTTP API.
    Http(Option<Parent>),
    /// The gRPC methods for Consul Dataplane.
    Grpc(Option<Parent>),
    /// Our RPC, from a client agent or another datacenter.
    Rpc(Option<TraceContext>),
    /// Our RPC, from a server that has counted the request.
    Forwarded(Option<TraceContext>),
    /// The RPC of Consul's client agents, which has no trace context.
    ConsulClient {
        /// True if every agent makes this call all the time. It starts no trace.
        is_routine: bool,
    },
}

/// Result of a request, as an HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The request was served. The status can still be 429, which also means that a check warns.
    Served(u16),
    /// The request has failed.
    Failed(u16),
}

impl Outcome {
    /// Returns the outcome of a request that has ended with this error, or without one.
    #[must_use]
    pub fn of(error: Option<&RequestError>) -> Self {
        error.map_or(Self::Served(200), |error| Self::Failed(error.kind.status()))
    }
}

/// Request that has not ended.
pub struct Observation<'a> {
    entrance: Entrance,
    caller: Flow,
    endpoint: Endpoint,
    metered: Option<MeteredRequest<'a>>,
    span: Span,
    audit: Option<Box<AuditRecord>>,
}

impl<'a> Observation<'a> {
    /// Counts a request, and starts its span.
    pub fn begin(
        controller: &'a AdmissionController,
        entrance: Entrance,
        caller: Flow,
        &Work { endpoint, lifetime, .. }: &Work,
        audit: Option<Box<AuditRecord>>,
    ) -> Self {
        let metered = (!matches!(entrance, Entrance::Forwarded(_)))
            .then(|| controller.meter().count(&caller, endpoint, lifetime != Lifetime::Brief));
        let name = || endpoint.to_string();
        let span = match entrance {
            // The trace of a stream would grow for days.
            _ if lifetime == Lifetime::Stream => Span::default(),
            Entrance::ConsulClient { is_routine: true } => Span::default(),
            Entrance::ConsulClient { is_routine: false } => Span::of_request(None, name),
            Entrance::Http(parent) | Entrance::Grpc(parent) => Span::of_request(parent, name),
            Entrance::Rpc(parent) | Entrance::Forwarded(parent) => Span::of_call(parent, "rpc"),
        };
        Self { entrance, caller, endpoint, metered, span, audit }
    }

    /// Runs the request in its span and its context, which its requests to the servers inherit.
    pub fn run<F: Future + Unpin>(
        &self,
        context: RequestContext,
        work: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        self.span.run(context.scope(work))
    }

    /// Names the caller of a request whose token is in its body.
    pub fn set_accessor(&mut self, accessor: &str) {
        if let Some(record) = &mut self.audit {
            accessor.clone_into(&mut record.accessor);
        }
    }

    /// Records the result, and for the audit log the objects that the request has named.
    pub fn end(self, outcome: Outcome, objects: &[AuditedObject]) {
        let Self { entrance, caller, endpoint, metered, mut span, audit } = self;
        let (Outcome::Served(status) | Outcome::Failed(status)) = outcome;
        let has_failed = matches!(outcome, Outcome::Failed(_));
        match (&metered, outcome) {
            (Some(it), Outcome::Failed(401 | 403)) => it.reject(Rejection::Denied),
            (Some(it), Outcome::Failed(429)) => it.reject(Rejection::Throttled),
            _ => {}
        }
        if matches!(entrance, Entrance::Http(_)) {
            span.note("http.request.method", || endpoint.0);
            span.note("http.route", || endpoint.1);
        }
        span.note("http.response.status_code", || i64::from(status));
        // According to the OpenTelemetry conventions, client errors are not failures of the server.
        let _ = span.end_with(if has_failed && status >= 500 { Err(status) } else { Ok(()) });
        if let Some(record) = audit {
            record.note(&Stage::Complete(status), objects);
        }
        match entrance {
            // The lines for HTTP have Consul's format, which needs the URL.
            Entrance::Http(_) | Entrance::Forwarded(_) => {}
            Entrance::Grpc(_) if has_failed => tracing::info!(
                target: "agent::grpc", endpoint = endpoint.to_string(), caller = caller.to_string(),
                status, "Request error"
            ),
            Entrance::Grpc(_) => tracing::debug!(
                target: "agent::grpc", endpoint = endpoint.to_string(), caller = caller.to_string(),
                status, "Request finished"
            ),
            // The agent that has sent the request logs its failure.
            Entrance::Rpc(_) | Entrance::ConsulClient { .. } => {
                FAILED.add(u64::from(has_failed));
                tracing::debug!(
                    target: "agent::server::rpc", endpoint = endpoint.to_string(),
                    caller = caller.to_string(), status, "Request finished"
                );
            }
        }
    }
}
