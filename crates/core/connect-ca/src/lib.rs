//! Certificate authority of the service mesh (Connect CA). It creates roots, cross-signs new ones
//! with the old one, and signs the certificates of services and agents. It has no state: its
//! results are stored in the replicated state.
//!
//! Start reading at `commands`, which turns a configuration into changes to that state. `settings`
//! parses the configuration, `keys` handles private keys, `root` creates roots, `identity` defines
//! the SPIFFE identity in a certificate, `leaf` creates and signs certificate signing requests, and
//! `intermediate` handles the intermediate CAs of secondary datacenters. `external` checks the
//! certificates that Vault signs.

mod commands;
mod error;
mod external;
mod fields;
mod identity;
mod intermediate;
mod keys;
mod leaf;
mod root;
mod settings;

pub use commands::{
    change, first_state, initialize, needs_vault, prune, put, reconfigured, repair_root,
};
pub use error::{CaError, DISABLED, PairError};
pub use external::{LeafNames, SignedLeaf};
pub use identity::Identity;
pub use intermediate::{
    PrimaryRoots, adopt, check_intermediate, is_current, is_fresh, is_signed_by, new_intermediate,
    sign_intermediate,
};
pub use keys::{KeyKind, to_pem as key_pem};
pub use leaf::{
    IssuedCertificate, ServerCertificate, Signing, SigningRequest, new_request, server_certificate,
};
pub use root::{
    activate, check_config, check_key_kind, check_pair, cross_sign, external_root,
    first_certificate, is_early, is_same_certificate, own_root, seconds_left, trust_domain_of,
    valid_from,
};
pub use settings::{CaChange, CaSettings, default_config, with_defaults};

/// Name of the built-in provider.
pub const PROVIDER: &str = "consul";

#[cfg(test)]
mod tests;
