//! Parts that the programs `bench` and `fleet` share. See `bench/README.md`.

pub mod fleet_results;
pub mod host;
pub mod program;
