//! Filter expressions (`?filter=`) of the HTTP API.
//!
//! An expression is parsed and validated against the [`Schema`] of the rows, so an invalid
//! selector, operator or value is an error even if there are no rows. Expressions access the fields
//! of a row through [`Row`], without copying them. The error messages are the same as in Consul
//! 1.8.7. This crate does no I/O and does not depend on the data model: each row type implements
//! [`Row`] in its own crate.

mod alphabet;
mod cost;
mod derive;
mod error;
mod evaluate;
mod go_syntax;
mod json;
mod limits;
mod parse;
pub mod pattern;
pub mod re2;
mod schema;
mod schemas;
mod values;

pub use cost::is_expensive;
pub use error::FilterError;
pub use evaluate::{Filter, Leaf, Row};
pub use json::{JsonRow, any_json};
pub use limits::{
    DEPTH_MAX, REGEX_BYTES_MAX, REGEX_CLASS_WORK_MAX, REGEX_COUNT_MAX, TEXT_BYTES_MAX,
};
pub use schema::{Kind, Schema};
pub use schemas::{
    CHECK, CONFIG_ENTRY, CONNECT, EXPORTED_SERVICE, HEALTH, IMPORTED_SERVICE, INTENTION, MEMBER,
    NODE, NODE_DUMP, NODE_SERVICE, PROXY, SERVICE_INSTANCE,
};
