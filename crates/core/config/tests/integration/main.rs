//! Tests of the configuration, through the public interface.

mod corpus;
mod random;
mod reference;
mod render;
