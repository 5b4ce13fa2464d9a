//! Optional parts of an installation of the operator. Without one, the operator has neither its
//! permissions nor its controllers.

use std::collections::BTreeSet;
use std::str::FromStr;

use operator_api::ConsulClusterSpec;
use thiserror::Error;

/// Optional part of an installation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// The service mesh, with the webhook.
    Mesh,
    /// The Gateway API and the terminating gateway. They need the mesh.
    Gateways,
    /// `spec.teams`.
    Teams,
}

impl Part {
    /// All parts.
    pub const ALL: [Self; 3] = [Self::Mesh, Self::Gateways, Self::Teams];

    /// Returns the name in `--without` and in the values of the chart.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Mesh => "mesh",
            Self::Gateways => "gateways",
            Self::Teams => "teams",
        }
    }
}

/// Error for an entry of `--without`.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{0:?} is no optional feature; use mesh, gateways or teams")]
pub struct UnknownPart(String);

/// Error for fields that need a part that the installation has left out.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error(
    "the operator is installed without support for {}: remove it, or have an administrator set \
     {} in the Helm chart (the operator's --without)",
    .fields.join(", "),
    Vec::from_iter(.parts.iter().map(|it| format!("features.{}=true", it.name()))).join(" and ")
)]
pub struct NotInstalled {
    fields: Vec<&'static str>,
    parts: BTreeSet<Part>,
}

/// Parts that an installation has; by default all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Installed {
    without: BTreeSet<Part>,
}

impl FromStr for Installed {
    type Err = UnknownPart;

    /// Parses the names of the missing parts, which are separated by commas.
    fn from_str(list: &str) -> Result<Self, UnknownPart> {
        let part = |name: &str| {
            let found = Part::ALL.into_iter().find(|it| it.name() == name);
            found.ok_or_else(|| UnknownPart(name.to_owned()))
        };
        let names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
        Ok(Self { without: names.map(part).collect::<Result<_, _>>()? })
    }
}

impl Installed {
    /// Returns whether the installation has a part, and those that it needs.
    #[must_use]
    pub fn has(&self, part: Part) -> bool {
        self.missing_for(part).next().is_none()
    }

    /// Returns the value of `--without`.
    #[must_use]
    pub fn without(&self) -> String {
        Vec::from_iter(self.without.iter().map(|it| it.name())).join(",")
    }

    fn missing_for(&self, part: Part) -> impl Iterator<Item = Part> {
        let is_needed = move |it: &Part| *it == part || (part, *it) == (Part::Gateways, Part::Mesh);
        self.without.iter().copied().filter(is_needed)
    }

    /// Checks the spec of a cluster.
    ///
    /// # Errors
    /// Fails when it needs a missing part.
    pub fn check(&self, spec: &ConsulClusterSpec) -> Result<(), NotInstalled> {
        let uses = [
            ("spec.mesh.enabled", Part::Mesh, spec.mesh.enabled),
            ("spec.gatewayAPI.enabled", Part::Gateways, spec.enabled_gateway_api().is_some()),
            (
                "spec.mesh.terminatingGateway",
                Part::Gateways,
                spec.mesh.terminating_gateway.is_some(),
            ),
            ("spec.teams", Part::Teams, spec.teams.is_some()),
        ];
        let mut error = NotInstalled { fields: Vec::new(), parts: BTreeSet::new() };
        for (field, part, is_used) in uses {
            if is_used && !self.has(part) {
                error.fields.push(field);
                error.parts.extend(self.missing_for(part));
            }
        }
        if error.fields.is_empty() { Ok(()) } else { Err(error) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn refusal(without: &str, spec: &Value) -> String {
        let spec = serde_json::from_value(spec.clone()).expect("a spec");
        let installed: Installed = without.parse().expect("a list");
        installed.check(&spec).err().map(|it| it.to_string()).unwrap_or_default()
    }

    #[test]
    fn a_cluster_is_told_what_to_enable() {
        let all = json!({"mesh": {"enabled": true}, "gatewayAPI": {"enabled": true}, "teams": {}});
        assert_eq!(refusal("", &all), "");
        assert_eq!(refusal("mesh,gateways,teams", &json!({})), "");
        for (without, expected) in [
            ("teams", "spec.teams: remove it, or have an administrator set features.teams=true in"),
            ("gateways", "for spec.gatewayAPI.enabled: "),
            ("mesh", "for spec.mesh.enabled, spec.gatewayAPI.enabled: "),
            ("mesh,gateways", "set features.mesh=true and features.gateways=true in"),
        ] {
            assert!(refusal(without, &all).contains(expected), "{}", refusal(without, &all));
        }
        assert!("webhook".parse::<Installed>().is_err());
    }
}
