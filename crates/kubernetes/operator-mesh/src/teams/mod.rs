//! Teams of a cluster (`spec.teams`). `kubernetes_catalog::teams` defines what they own.
//!
//! The grant of a team follows the spec at once. The form of its service names must not, because a
//! rename would end the denials for the old names. Each team therefore has a stored record, which
//! is chosen from the names that it already uses, and only changes on request.
//!
//! All controllers get the teams from the [`TeamRegistry`]. The controller in this module applies
//! renames, and keeps the ACL objects and the status.

mod acl;
mod controller;
mod records;
mod registry;
mod used_names;

pub use controller::Teams;
pub use registry::{ClusterTeams, TeamRegistry, TeamsError};
