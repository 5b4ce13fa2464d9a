//! DNS responses from the catalog. This crate converts a request to a lookup, and catalog rows to a
//! response. It uses no sockets and no clock, and the caller provides the random numbers.
//!
//! [`Question::read`] parses a request, and [`plan`] decides how to answer it. If the [`Plan`]
//! needs rows of the catalog, the caller fetches them and creates a [`Draft`] with the functions in
//! [`answer`]. [`pack`] encodes the draft within the size limit of the client. Names, record types
//! and response codes are the same as in Consul 1.8.7.
//!
//! The crate has its own encoder instead of `hickory-proto`, because packing tries different
//! numbers of records until the response fits, which requires cheap restarts and name compression
//! that preserves the client's spelling. The tests decode the messages with `hickory-proto`, so
//! that two implementations agree on each.

mod address;
pub mod answer;
mod choices;
mod context;
mod draft;
pub mod limits;
mod name;
mod pack;
mod plan;
mod question;
mod settings;
mod writer;

pub use choices::{Choices, excludes, is_usable};
pub use context::{Context, Transport};
pub use draft::{Data, Draft, Group, Owner, Record};
pub use name::{Name, WrongName};
pub use pack::{pack, relay, request};
pub use plan::{Lookup, Plan, Target, plan};
pub use question::{ClientSubnet, Edns, Question, Rcode, RecordType, Rejected};
pub use settings::{DnsSettings, ServiceTtls, Soa};
