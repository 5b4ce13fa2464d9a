//! Errors of watches and their handlers.

/// Invalid parameter of a watch, in Consul's wording.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidWatch {
    /// The type is missing.
    #[error("Watch type must be specified")]
    MissingType,
    /// The type is unknown.
    #[error("Unsupported watch type: {0}")]
    UnknownType(String),
    /// The parameter that names the watched object is missing.
    #[error("Must specify a single {0} to watch")]
    MissingTarget(&'static str),
    /// A watch of checks has both filters.
    #[error("Cannot specify service and state")]
    ServiceAndState,
    /// The value of a parameter is not of this type.
    #[error("Expecting {0} to be {1}")]
    WrongType(&'static str, &'static str),
    /// A parameter is unknown.
    #[error("Invalid parameters: [{0}]")]
    UnknownParameter(String),
    /// The watch has no handler.
    #[error("Must define a watch handler")]
    MissingHandler,
    /// The watch has both `handler` and `args`.
    #[error("Only one watch handler allowed")]
    SeveralHandlers,
    /// The type of the handler is unknown.
    #[error("Handler type '{0}' not recognized")]
    UnknownHandlerType(String),
    /// `args` is empty or has other values than strings.
    #[error("args must be a list of strings, starting with the program")]
    Arguments,
    /// An HTTP handler has no settings.
    #[error("Handler type 'http' requires 'http_handler_config' to be set")]
    MissingHttpConfig,
    /// An HTTP handler has no URL.
    #[error("Requires 'path' to be set")]
    MissingPath,
    /// The timeout of an HTTP handler is not a duration.
    #[error("Failed to parse timeout: {0}")]
    Timeout(String),
    /// The headers of an HTTP handler are not an object.
    #[error("header must map names to lists of strings")]
    Header,
}

/// Invalid watch in a configuration.
#[derive(Debug, thiserror::Error)]
#[error("Failed to parse watch (watches[{number}]): {cause}")]
pub struct PlanError {
    pub(super) number: usize,
    pub(super) cause: InvalidWatch,
}

/// Failure of a handler.
#[derive(Debug, thiserror::Error)]
pub enum HandlerError {
    /// The program cannot be started, or its output cannot be read.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The program exceeded its timeout.
    #[error("it took too long and was killed")]
    Timeout,
    /// The program ended with this status and output.
    #[error("exit status {0}: {1}")]
    Exit(i32, String),
    /// A signal ended the program, after this output.
    #[error("ended by a signal: {0}")]
    Signal(String),
    /// The request failed, with this output.
    #[error("{0}")]
    Request(String),
}
