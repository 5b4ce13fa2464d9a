//! Connection to a running Consul whose state moves to Concord.
//!
//! Start with [`Source`], which fetches the state and forwards requests. `facts` describes an agent
//! of Consul, and [`plan`] lists what would prevent a migration. The crate `server-runtime` keeps
//! the copy and makes the switch.

mod catalog;
mod facts;
pub mod limits;
pub mod plan;
mod source;
mod versions;

pub use catalog::catalog_body;
pub use facts::{Protection, left_out};
pub use source::{ForwardError, LOOP_HEADER, Source, SourceError};
pub use versions::{parse_version, required_version};
