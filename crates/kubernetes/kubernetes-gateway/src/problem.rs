//! Reasons why a resource does not work as it is written.

use std::collections::BTreeMap;

/// Reason of a condition. The status shows the name of the variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    // Defined by the Gateway API.
    AddressNotAssigned,
    BackendNotFound,
    HostnameConflict,
    IncompatibleFilters,
    Invalid,
    InvalidCertificateRef,
    InvalidKind,
    InvalidParameters,
    InvalidRouteKinds,
    ListenersNotValid,
    NoMatchingListenerHostname,
    NoMatchingParent,
    NotAllowedByListeners,
    Pending,
    PortUnavailable,
    ProtocolConflict,
    RefNotPermitted,
    UnsupportedAddress,
    UnsupportedProtocol,
    UnsupportedValue,
    // Reasons of the condition `concord.dev/Effective`.
    CertificateExpired,
    ListenerNotProgrammed,
    ServiceNameRefused,
    Shadowed,
    TargetDenied,
    UnsupportedField,
}

/// Reason with its explanation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Problem {
    pub reason: Reason,
    pub message: String,
}

impl Reason {
    pub(crate) fn because(self, message: impl Into<String>) -> Problem {
        Problem { reason: self, message: message.into() }
    }
}

/// Returns a warning for each of the unsupported fields of the object at `path`.
pub(crate) fn unsupported_fields<T>(path: &str, fields: &BTreeMap<String, T>) -> Vec<Problem> {
    let message = |name| format!("{path}.{name} is not supported and has no effect");
    fields.keys().map(|name| Reason::UnsupportedField.because(message(name))).collect()
}
