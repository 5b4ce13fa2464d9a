//! Errors of API requests, in the wording of Consul's client, which users and scripts rely on.

use std::io;

use model::ErrorReason;

use crate::additions::Addition;

/// Reason why the address of the agent cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The TLS settings are invalid.
    #[error("{0}")]
    Tls(String),
    /// The address is not in the form `host:port`.
    #[error(
        "the address {0:?} is not of the form host:port, http://host:port, https://host:port or unix:///path"
    )]
    Malformed(String),
    /// The token is blank or contains characters that are not allowed in a header.
    #[error(
        "the token is blank or contains characters that are not allowed in a header, such as a byte order mark or a line end"
    )]
    Token,
    /// A header's name or value contains invalid characters. The message does not contain the
    /// value.
    #[error("the header {0:?} cannot be sent")]
    Header(String),
}

/// Error of an API request. [`Error::Status`] and [`Error::Decode`] are based on a response of the
/// agent. After [`Error::Connect`] and [`Error::NeedsConcord`], the request was not sent. After any
/// other error a write may have been applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The connection failed; the request was not sent.
    #[error("{verb} \"{url}\": {cause}")]
    Connect {
        /// HTTP method in Go's format (`Get`).
        verb: &'static str,
        /// URL of the request.
        url: String,
        /// Cause, in Go's wording.
        cause: String,
        /// Defect because of which this client did not accept the certificate of the agent.
        invalid_certificate: Option<Box<str>>,
    },
    /// The request has a part that Consul lacks; the request was not sent.
    #[error(
        "the agent at {address} runs Consul, which does not support {addition}; use an agent of Concord"
    )]
    NeedsConcord {
        /// Address of the agent.
        address: String,
        /// Part of the request.
        addition: Addition,
    },
    /// The connection was closed before the response was complete.
    #[error("{verb} \"{url}\": {cause}")]
    Broken {
        /// HTTP method in Go's format (`Get`).
        verb: &'static str,
        /// URL of the request.
        url: String,
        /// Cause of the error.
        cause: String,
    },
    /// The response exceeds the limit of this client.
    #[error("{verb} \"{url}\": the response is larger than {bytes_max} bytes")]
    TooLarge {
        /// HTTP method in Go's format (`Get`).
        verb: &'static str,
        /// URL of the request.
        url: String,
        /// Limit in bytes.
        bytes_max: usize,
    },
    /// The response did not arrive before the timeout.
    #[error("{verb} \"{url}\": no complete answer within {limit}")]
    TimedOut {
        /// HTTP method in Go's format (`Get`).
        verb: &'static str,
        /// URL of the request.
        url: String,
        /// Timeout.
        limit: String,
    },
    /// The agent returned an error.
    #[error("Unexpected response code: {status} ({body})")]
    Status {
        /// HTTP status.
        status: u16,
        /// Cause of the error.
        reason: ErrorReason,
        /// Response body.
        body: String,
    },
    /// The response has an unexpected format.
    #[error("cannot read the answer of {url}: {cause}")]
    Decode {
        /// Path of the request.
        url: String,
        /// Cause of the error.
        cause: String,
    },
}

impl Error {
    /// Returns the HTTP status, if the agent returned an error.
    #[must_use]
    pub fn status(&self) -> Option<u16> {
        match self {
            Self::Status { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// Returns whether the agent was reached, and has refused the request or cannot serve it.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Status { .. } | Self::NeedsConcord { .. })
    }

    /// Returns whether the agent could not answer for now, for example because it reaches no
    /// server.
    #[must_use]
    pub fn is_unavailable(&self) -> bool {
        matches!(self, Self::TimedOut { .. } | Self::Status { status: 429 | 500..=599, .. })
    }

    /// Returns the reason if this client did not accept the certificate of the agent.
    #[must_use]
    pub fn invalid_certificate(&self) -> Option<&str> {
        match self {
            Self::Connect { invalid_certificate, .. } => invalid_certificate.as_deref(),
            _ => None,
        }
    }

    /// Returns the cause of the error.
    #[must_use]
    pub fn reason(&self) -> ErrorReason {
        match self {
            Self::Status { reason, .. } => *reason,
            Self::TooLarge { .. } => ErrorReason::ResponseTooLarge,
            _ => ErrorReason::Other,
        }
    }

    /// Returns whether the response was too large for an agent or for this client.
    pub(crate) fn is_too_large(&self) -> bool {
        self.reason() == ErrorReason::ResponseTooLarge
    }

    /// Reports whether the requested object does not exist.
    ///
    /// This includes an unknown token of the caller, because Consul 1.8 returns the same error for
    /// missing tokens, policies and roles.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        let reason = self.reason();
        self.status() == Some(404)
            || reason == ErrorReason::UnknownAclObject
            || reason.is_token_unknown()
    }
}

/// Returns the innermost cause of an HTTP connection error, which its own message does not include.
pub(crate) fn connection_error_text(error: &hyper::Error) -> String {
    if error.is_parse() {
        return "malformed HTTP response; if this port speaks HTTPS, use https://".to_owned();
    }
    let mut cause: &dyn std::error::Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

/// Formats an operating system error like Go: lower case, without the number.
#[must_use]
pub fn os_error_text(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or(&text);
    let mut chars = text.chars();
    chars.next().map(|first| first.to_lowercase().chain(chars).collect()).unwrap_or_default()
}
