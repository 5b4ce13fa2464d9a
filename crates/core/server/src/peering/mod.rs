//! Cluster peering: connections to other clusters for exporting and importing services.
//!
//! `token` defines the peering token, `rules` validates changes and returns their commands,
//! `documents` creates API responses, and `exchange` and `exports` define the messages between the
//! clusters.

mod documents;
mod exchange;
mod exports;
mod rules;
mod token;

pub(crate) use documents::{evaluate, source};
pub use exchange::{Admission, admit, import, imported_versions};
pub use exports::{changes, exported_services, watches};
pub use rules::{Local, TokenRequest, delete, establish, generate, put, remove, trust, with_state};
pub use token::PeeringToken;

pub use crate::request::peering::{
    Exports, ImportedVersions, PeerCall, PeerMessage, PeerReply, PeeringQuery, PeeringRequest,
};
