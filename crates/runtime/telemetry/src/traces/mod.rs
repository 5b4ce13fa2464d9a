//! Traces of HTTP requests, the RPCs they cause and their Raft proposals. They are exported to an
//! OpenTelemetry collector with OTLP. Tracing is disabled unless `telemetry.otlp_endpoint` is set.
//!
//! A request with a `traceparent` header continues the trace of its caller. For other requests,
//! `telemetry.otlp_sample_ratio` is the probability of starting a new trace. The current span is
//! stored in the task ([`Span::run`]), so that it does not have to be passed through all functions.
//! RPC requests include it (`rpc::message`).
//!
//! This module does not use the `opentelemetry` crates, because their exporter would add twelve
//! dependencies, including protocol buffers, for five types of spans and one JSON body. The HTTP
//! client is already available.

mod context;
mod export;
mod otlp;

use std::borrow::Cow;
use std::fmt;
use std::sync::OnceLock;
use std::time::SystemTime;

use tokio::sync::mpsc;

pub use context::{Parent, TraceContext};
pub use export::Collector;
pub use otlp::Resource;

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
    finished: mpsc::Sender<Finished>,
    /// Fraction of the requests without a trace for which a new one is started.
    ratio: f64,
}

/// Receiver of finished spans for the exporter.
pub struct Exporter(mpsc::Receiver<Finished>);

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

/// Role of a span in a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Neither client nor server.
    Internal,
    /// Handles a request.
    Server,
    /// Sends a request.
    Client,
}

/// Value of a span attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// Text.
    Text(Cow<'static, str>),
    /// Integer.
    Number(i64),
}

impl From<&'static str> for Value {
    fn from(text: &'static str) -> Self {
        Self::Text(text.into())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text.into())
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::Number(number)
    }
}

/// Finished span.
#[derive(Clone, Debug)]
struct Finished {
    context: TraceContext,
    parent: Option<u64>,
    name: Cow<'static, str>,
    kind: Kind,
    started: SystemTime,
    ended: SystemTime,
    attributes: Vec<(&'static str, Value)>,
    failure: Option<String>,
}

/// Active span, which ends when it is dropped. The overhead is negligible if it is not recorded.
#[must_use]
pub struct Span(Option<Box<Finished>>);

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
        let context = TraceContext { trace, span: rand::random::<u64>().max(1) };
        let now = SystemTime::now();
        let (attributes, failure) = (Vec::new(), None);
        Self(Some(Box::new(Finished {
            context,
            parent,
            name,
            kind,
            started: now,
            ended: now,
            attributes,
            failure,
        })))
    }

    /// Runs a future within this span, which becomes the parent of spans started in it.
    pub fn run<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        // An `async fn` would reserve memory for the future twice.
        CURRENT.scope(self.0.as_ref().map(|span| span.context), work)
    }

    /// Sets an attribute. `value` is only called if the span is recorded.
    pub fn note<V: Into<Value>>(&mut self, key: &'static str, value: impl FnOnce() -> V) {
        if let Some(span) = &mut self.0 {
            span.attributes.push((key, value().into()));
        }
    }

    /// Ends the span and returns the result. An error is recorded in the span.
    pub fn end_with<T, E: fmt::Display>(mut self, result: Result<T, E>) -> Result<T, E> {
        if let (Some(span), Err(error)) = (&mut self.0, &result) {
            span.failure = Some(error.to_string());
        }
        result
    }

    /// Ends the span with explicit start and end times.
    pub fn end_between(mut self, started: SystemTime, ended: SystemTime) {
        if let Some(mut span) = self.0.take() {
            (span.started, span.ended) = (started, ended);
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
            span.ended = SystemTime::now();
            record(*span);
        }
    }
}

fn record(span: Finished) {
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
        let (part, whole) = (exporter.0.recv().await.unwrap(), exporter.0.recv().await.unwrap());
        assert_eq!((whole.context.trace, whole.parent, whole.kind), (7, Some(8), Kind::Server));
        assert_eq!((part.context.trace, part.parent), (7, Some(whole.context.span)));
        assert_eq!((part.failure.as_deref(), sent), (Some("no"), Some(part.context)));
        assert!(whole.started <= part.started && part.ended <= whole.ended);
        let answered = Span::of_call(sent, "rpc");
        drop(answered);
        assert_eq!(exporter.0.recv().await.unwrap().parent, Some(part.context.span));
    }
}
