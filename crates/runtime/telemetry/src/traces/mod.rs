//! Traces of HTTP requests, the RPCs they cause and their Raft proposals. They are exported to an
//! OpenTelemetry collector with OTLP. Tracing is disabled unless `telemetry.otlp_endpoint` is set.
//!
//! A request with a `traceparent` header continues the trace of its caller. For other requests,
//! `telemetry.otlp_sample_ratio` is the probability of starting a new trace. The current span is
//! stored in the task ([`Span::run`]), so that it does not have to be passed through all functions.
//! RPC requests include it (`rpc::message`).
//!
//! Spans have the types of `opentelemetry`, and `opentelemetry-otlp` exports them. The queue is our
//! own, because the queue of the SDK does not report how many spans it drops.

mod context;
mod export;

use std::borrow::Cow;
use std::fmt;
use std::sync::OnceLock;
use std::time::SystemTime;

use opentelemetry::trace::{SpanContext, SpanId, Status, TraceFlags, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue, Value};
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanLinks};
use tokio::sync::mpsc;

pub use context::{Parent, TraceContext};
pub use export::{Collector, Resource};
pub use opentelemetry::trace::SpanKind as Kind;

use crate::Counter;

/// Maximum number of finished spans in the queue; further ones are dropped and counted.
const QUEUE_MAX: usize = 4096;

static RECORDER: OnceLock<Recorder> = OnceLock::new();
static LOST: Counter = Counter::new("traces.lost");

tokio::task_local! {
    /// Current span, if it is recorded.
    static CURRENT: Option<TraceContext>;
}

struct Recorder {
    finished: mpsc::Sender<SpanData>,
    /// Fraction of the requests without a trace for which a new one is started.
    ratio: f64,
}

/// Receiver of finished spans for the exporter.
pub struct Exporter(mpsc::Receiver<SpanData>);

/// Starts recording. Returns `None` if it was already started in this process (tests).
#[must_use]
pub fn start(ratio: f64) -> Option<Exporter> {
    let (finished, spans) = mpsc::channel(QUEUE_MAX);
    RECORDER.set(Recorder { finished, ratio }).ok().map(|()| Exporter(spans))
}

/// Returns whether traces are recorded.
#[must_use]
pub fn is_on() -> bool {
    RECORDER.get().is_some()
}

/// Returns the current span of this task, if it is recorded.
#[must_use]
pub fn current() -> Option<TraceContext> {
    CURRENT.try_with(|context| *context).ok().flatten()
}

/// Active span, which ends when it is dropped. The overhead is negligible if it is not recorded.
#[must_use]
#[derive(Default)]
pub struct Span(Option<Box<SpanData>>);

impl Span {
    /// Starts a span for an external request, which may continue a trace of the caller.
    pub fn of_request(parent: Option<Parent>, name: impl FnOnce() -> String) -> Self {
        let Some(recorder) = RECORDER.get() else { return Self(None) };
        let (trace, parent) = match parent {
            Some(Parent::Recorded(context)) => (context.trace, Some(context.span)),
            Some(Parent::Unrecorded) => return Self(None),
            None if rand::random::<f64>() >= recorder.ratio => return Self(None),
            None => (rand::random::<u128>().max(1), None),
        };
        Self::begin(trace, parent, name().into(), Kind::Server)
    }

    /// Starts a span for an RPC from another agent. It is only recorded if the caller records the
    /// trace.
    pub fn of_call(parent: Option<TraceContext>, name: &'static str) -> Self {
        match parent {
            Some(parent) if RECORDER.get().is_some() => {
                Self::begin(parent.trace, Some(parent.span), name.into(), Kind::Server)
            }
            _ => Self(None),
        }
    }

    /// Starts a child of the current span.
    pub fn part(name: &'static str, kind: Kind) -> Self {
        match current() {
            Some(parent) => Self::begin(parent.trace, Some(parent.span), name.into(), kind),
            None => Self(None),
        }
    }

    fn begin(trace: u128, parent: Option<u64>, name: Cow<'static, str>, kind: Kind) -> Self {
        let trace = trace.into();
        let span = rand::random::<u64>().max(1).into();
        let now = SystemTime::now();
        Self(Some(Box::new(SpanData {
            span_context: SpanContext::new(
                trace,
                span,
                TraceFlags::SAMPLED,
                false,
                TraceState::NONE,
            ),
            parent_span_id: parent.map_or(SpanId::INVALID, SpanId::from),
            parent_span_is_remote: parent.is_some() && kind == Kind::Server,
            span_kind: kind,
            name,
            start_time: now,
            end_time: now,
            attributes: Vec::new(),
            dropped_attributes_count: 0,
            events: SpanEvents::default(),
            links: SpanLinks::default(),
            status: Status::Unset,
            instrumentation_scope: InstrumentationScope::builder("concord").build(),
        })))
    }

    /// Runs a future within this span, which becomes the parent of spans started in it.
    pub fn run<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        // An `async fn` would reserve memory for the future twice.
        CURRENT.scope(self.0.as_ref().map(|span| context_of(span)), work)
    }

    /// Sets an attribute. `value` is only called if the span is recorded.
    pub fn note<V: Into<Value>>(&mut self, key: &'static str, value: impl FnOnce() -> V) {
        if let Some(span) = &mut self.0 {
            span.attributes.push(KeyValue::new(key, value()));
        }
    }

    /// Ends the span and returns the result. An error is recorded in the span.
    pub fn end_with<T, E: fmt::Display>(mut self, result: Result<T, E>) -> Result<T, E> {
        if let (Some(span), Err(error)) = (&mut self.0, &result) {
            span.status = Status::error(error.to_string());
        }
        result
    }

    /// Ends the span with explicit start and end times.
    pub fn end_between(mut self, started: SystemTime, ended: SystemTime) {
        if let Some(mut span) = self.0.take() {
            (span.start_time, span.end_time) = (started, ended);
            record(*span);
        }
    }

    /// Discards the span.
    pub fn discard(mut self) {
        self.0 = None;
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        if let Some(mut span) = self.0.take() {
            span.end_time = SystemTime::now();
            record(*span);
        }
    }
}

fn context_of(span: &SpanData) -> TraceContext {
    TraceContext {
        trace: u128::from_be_bytes(span.span_context.trace_id().to_bytes()),
        span: u64::from_be_bytes(span.span_context.span_id().to_bytes()),
    }
}

fn record(span: SpanData) {
    let Some(recorder) = RECORDER.get() else { return };
    if recorder.finished.try_send(span).is_err() {
        LOST.count();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn parts_belong_to_the_span_of_their_task() {
        assert!(Span::part("nothing is under way", Kind::Internal).0.is_none());
        let mut exporter = start(0.0).expect("the only test that records in this process");
        assert!(Span::of_request(None, || "not sampled".to_owned()).0.is_none());
        assert!(Span::of_request(Some(Parent::Unrecorded), || "not wanted".to_owned()).0.is_none());
        let caller = TraceContext { trace: 7, span: 8 };
        let request = Span::of_request(Some(Parent::Recorded(caller)), || "GET /".to_owned());
        let sent = request
            .run(async {
                let part = Span::part("rpc", Kind::Client);
                let sent = part.run(async { current() }).await;
                assert_eq!(part.end_with(Err::<(), _>("no")), Err("no"));
                sent
            })
            .await;
        drop(request);
        assert_eq!(current(), None);
        let part = exporter.0.recv().await.unwrap();
        let whole = exporter.0.recv().await.unwrap();
        let of_part = context_of(&part);
        let of_whole = context_of(&whole);
        assert_eq!((of_whole.trace, whole.parent_span_id), (7, 8.into()));
        assert_eq!(whole.span_kind, Kind::Server);
        assert_eq!((of_part.trace, part.parent_span_id), (7, of_whole.span.into()));
        assert_eq!((&part.status, sent), (&Status::error("no"), Some(of_part)));
        assert!(whole.start_time <= part.start_time && part.end_time <= whole.end_time);
        let answered = Span::of_call(sent, "rpc");
        drop(answered);
        assert_eq!(exporter.0.recv().await.unwrap().parent_span_id, of_part.span.into());
    }
}
