//! Settings of the operator that all its controllers share.

use crate::access::Trust;
use crate::cluster::build::Defaults;

/// Namespaces and settings of the operator.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    /// The only namespace to watch; all if absent.
    pub namespace: Option<String>,
    /// The operator's own image and version.
    pub defaults: Defaults,
    /// Namespaces that may affect others.
    pub trust: Trust,
}
