//! The setting of the `mesh` entry that keeps transparent proxies inside of the mesh.

use super::decode;
use crate::Json;
use crate::entry::Mesh;

/// Destinations that a service behind a transparent proxy may dial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destinations {
    /// All addresses.
    Any,
    /// Only services of the mesh.
    MeshOnly,
}

impl Destinations {
    /// Reads the `mesh` entry, which is null if there is none. An entry that cannot be read
    /// restricts.
    #[must_use]
    pub fn of(entry: &Json) -> Self {
        match decode::<Mesh>(entry) {
            Ok(entry) if !entry.transparent_proxy.mesh_destinations_only => Self::Any,
            Ok(_) | Err(_) => Self::MeshOnly,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_an_absent_or_false_setting_allows_other_destinations() {
        let with = |value: Json| json!({"TransparentProxy": {"MeshDestinationsOnly": value}});
        for entry in [Json::Null, json!({}), with(false.into()), with(Json::Null)] {
            assert_eq!(Destinations::of(&entry), Destinations::Any, "{entry}");
        }
        for entry in [
            with(true.into()),
            with("true".into()),
            with(1.into()),
            with("yes".into()),
            json!("broken"),
        ] {
            assert_eq!(Destinations::of(&entry), Destinations::MeshOnly, "{entry}");
        }
    }
}
