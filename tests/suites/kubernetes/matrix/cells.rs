//! The data in `tests/data/mesh-matrix`, as types.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result};
use serde::Deserialize;
use serde_json::{Value, json};
use tests::mesh_matrix::{file, rows};

use super::program::Connection;

/// Place of a caller or destination.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd)]
pub enum Place {
    #[serde(rename = "node proxy")]
    NodeProxy,
    Envoy,
    #[serde(rename = "machine")]
    Machine,
    #[serde(rename = "ingress")]
    Ingress,
    #[serde(rename = "gateway")]
    Gateway,
}

impl Place {
    /// Returns the service that calls from here.
    pub fn caller(self) -> &'static str {
        match self {
            Self::NodeProxy => "plain-caller",
            Self::Envoy => "envoy-caller",
            Self::Machine => "machine-caller",
            Self::Ingress => "traefik",
            Self::Gateway => "gateway-caller",
        }
    }

    /// Returns the service that is called here.
    pub fn server(self) -> String {
        self.caller().replace("caller", "server")
    }

    /// Returns the local port of the upstream that leads here.
    pub fn upstream_port(self) -> u16 {
        9000 + self as u16
    }
}

/// Kind of address that a caller uses.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
pub enum Address {
    Service,
    #[serde(rename = "pod")]
    Pod,
    #[serde(rename = ".service.consul")]
    Catalog,
    #[serde(rename = ".virtual.consul")]
    Virtual,
    #[serde(rename = "upstream")]
    Upstream,
    MeshService,
}

/// Way from a caller to a destination: a row of the matrix.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct Way {
    pub caller: Place,
    pub address: Address,
    pub destination: Place,
}

/// Fields of config entries by their kind.
pub type Entries = BTreeMap<String, Value>;
/// Results of calls by their path.
pub type Results = BTreeMap<String, BTreeSet<String>>;

/// Column of the matrix.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    pub name: String,
    pub entries: Entries,
    /// The destinations fail their health checks.
    #[serde(default)]
    pub unhealthy: bool,
    #[serde(default)]
    pub connection: Connection,
    outcomes: BTreeMap<String, Outcome>,
}

/// Expected observations in a cell.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Outcome {
    pub answers: Results,
    /// Alternative to `answers`.
    pub or: Option<Results>,
    /// Text in the condition `Effective`, by the kind of the entry.
    #[serde(default)]
    pub status: BTreeMap<String, String>,
}

impl Rule {
    /// Returns all rules. The first one is the base of the others.
    pub fn all() -> Result<Vec<Self>> {
        Ok(serde_yaml::from_str(&file("rules.yaml")?)?)
    }

    /// Returns the cells of this column that are tried.
    pub fn cells(&self) -> Result<Vec<(Way, &Outcome)>> {
        let rows = rows()?;
        let column = rows[0].iter().position(|it| *it == self.name).context("no such column")?;
        let cell = |row: &Vec<String>| {
            let outcome = self.outcomes.get(&row[column]);
            let outcome =
                outcome.with_context(|| format!("{}: unknown word in {row:?}", self.name))?;
            Ok((serde_json::from_value(json!(row[..3]))?, outcome))
        };
        rows[1..].iter().filter(|row| row[column] != "-").map(cell).collect()
    }
}
