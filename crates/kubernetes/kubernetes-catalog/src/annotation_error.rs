//! Errors in the annotations of pods.

/// Error for a malformed annotation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("annotation {annotation}: {problem}")]
pub struct AnnotationError {
    pub(crate) annotation: &'static str,
    pub(crate) problem: Problem,
}

/// Mistake in the value of an annotation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Problem {
    #[error(
        "{0:?} is not of the form SERVICE:PORT, SERVICE:PORT:DATACENTER or prepared_query:NAME:PORT"
    )]
    Upstream(String),
    #[error("{0:?} is neither a number nor the name of a port")]
    Port(String),
    #[error("list at most {0} ports")]
    TooManyPorts(usize),
    #[error("list at most {count} upstreams, in at most {bytes} bytes")]
    TooManyUpstreams { count: usize, bytes: usize },
}
