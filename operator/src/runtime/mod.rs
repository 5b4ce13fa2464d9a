//! The runtime of all controllers. A controller is either a [`Controller`] of a resource or a
//! [`Feature`].

pub mod controller;
pub mod feature;
pub mod handle;
pub mod pass;
pub mod recent;
pub mod shared;
pub mod status;
pub mod timeouts;

pub use controller::Controller;
pub use feature::{Clusters, Feature};
pub use pass::{Backoff, Next, Outcome};
pub use shared::Signal;
pub use status::StatusPart;
