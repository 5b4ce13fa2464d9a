//! Everything that one run has measured, as it is stored.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::machine::Floors;
use crate::metric::{Metric, Metrics, Unit};
use crate::side::Side;
use crate::summary::Summary;

/// Path of the results in the repository.
pub const FILE: &str = "bench/results/results.json";
/// Path of the results of the wide benchmark.
pub const WIDE_FILE: &str = "bench/results/operations.json";

/// Results of one run.
#[derive(Default, Serialize, Deserialize)]
pub struct Results {
    /// Start of the run.
    pub date: String,
    /// Processor, memory and kernel.
    pub machine: String,
    /// Command that repeats the run.
    pub command: String,
    /// Commit from which Concord was built.
    pub commit: Option<String>,
    /// The run had smaller data sets, or a load generator without optimizations.
    pub is_trial: bool,
    /// Measured programs.
    pub builds: BTreeMap<Side, Build>,
    /// Settings of all agents, in HCL.
    pub settings: Vec<String>,
    /// Speed of the machine in each round.
    pub floors: Vec<Floors>,
    /// Workloads without a result.
    pub failures: Vec<Failure>,
    /// Measurements, in the order of their first values.
    pub rows: Vec<Row>,
}

/// Identity of a program.
#[derive(Serialize, Deserialize)]
pub struct Build {
    /// Version that it prints.
    pub version: String,
    /// Digest of its file.
    pub sha256: String,
}

/// One round of a workload that failed.
#[derive(Serialize, Deserialize)]
pub struct Failure {
    /// Measured program.
    pub side: Side,
    /// Name of the workload.
    pub workload: String,
    /// Cause.
    pub error: String,
}

/// Subject of a table, in the order of the page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Topic {
    Keys,
    Catalog,
    Dns,
    Acls,
    Cluster,
    Watches,
    Changes,
    Mesh,
    Footprint,
    Data,
    Agents,
    Operations,
    OperationsLarge,
}

impl Topic {
    /// Returns the heading.
    pub fn title(self) -> &'static str {
        match self {
            Self::Keys => "Keys",
            Self::Catalog => "Catalog",
            Self::Dns => "DNS",
            Self::Acls => "With ACLs",
            Self::Cluster => "Three servers",
            Self::Watches => "Blocking queries",
            Self::Changes => "Cost of a change",
            Self::Mesh => "Service mesh",
            Self::Footprint => "Start and idle cost",
            Self::Data => "Large data sets",
            Self::Agents => "Many agents",
            Self::Operations => "Every operation",
            Self::OperationsLarge => "Every operation in a large store",
        }
    }
}

/// A measurement with its value for each program and round.
#[derive(Serialize, Deserialize)]
pub struct Row {
    /// Table of the row.
    pub topic: Topic,
    /// Name, which is unique among the rows of the topic with this unit.
    pub name: String,
    /// Unit of the values.
    pub unit: Unit,
    values: BTreeMap<Side, Vec<f64>>,
}

impl Row {
    /// Returns the median and the range of a program.
    pub fn summary(&self, side: Side) -> Option<Summary> {
        Summary::of(self.values.get(&side)?)
    }

    /// Returns the factor by which Concord's median is better than the median of `side`, if both
    /// are positive.
    pub fn ratio(&self, side: Side) -> Option<f64> {
        let (ours, theirs) = (self.summary(Side::Concord)?.median, self.summary(side)?.median);
        (ours > 0.0 && theirs > 0.0).then(|| self.unit.ratio(ours, theirs))
    }

    /// Returns whether `side` has a better median than Concord, or a result that Concord lacks.
    pub fn loses_to(&self, side: Side) -> bool {
        match (self.summary(Side::Concord), self.summary(side)) {
            (_, None) => false,
            (None, Some(_)) => true,
            (Some(ours), Some(theirs)) if self.unit == Unit::PerSecond => {
                ours.median < theirs.median
            }
            (Some(ours), Some(theirs)) => ours.median > theirs.median,
        }
    }
}

impl Results {
    /// Adds the values or the failure of one round of a workload.
    pub fn add(&mut self, side: Side, topic: Topic, workload: &str, outcome: Result<Metrics>) {
        if let Err(error) = outcome.and_then(|metrics| self.add_values(side, topic, metrics)) {
            let (workload, error) = (workload.to_owned(), format!("{error:#}"));
            self.failures.push(Failure { side, workload, error });
        }
    }

    fn add_values(&mut self, measured: Side, topic: Topic, metrics: Metrics) -> Result<()> {
        ensure!(metrics.iter().all(|it| it.value.is_finite()), "a result is not a number");
        for Metric { name, unit, value, side, error } in metrics {
            let side = side.unwrap_or(measured);
            if let Some(error) = error {
                self.failures.push(Failure { side, workload: name, error });
                continue;
            }
            let found = self.position(topic, &name, unit);
            let at = found.unwrap_or_else(|| {
                self.rows.push(Row { topic, name, unit, values: BTreeMap::new() });
                self.rows.len() - 1
            });
            self.rows[at].values.entry(side).or_default().push(value);
        }
        Ok(())
    }

    fn position(&self, topic: Topic, name: &str, unit: Unit) -> Option<usize> {
        self.rows.iter().position(|row| row.topic == topic && row.unit == unit && row.name == name)
    }

    /// Returns a row, if any program has a value for it.
    pub fn row(&self, topic: Topic, name: &str, unit: Unit) -> Option<&Row> {
        self.position(topic, name, unit).map(|at| &self.rows[at])
    }

    /// Returns the rows of each topic.
    pub fn topics(&self) -> BTreeMap<Topic, Vec<&Row>> {
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for row in &self.rows {
            topics.entry(row.topic).or_default().push(row);
        }
        topics
    }

    /// Returns the name of a program with its version.
    pub fn name(&self, side: Side) -> String {
        match self.builds.get(&side) {
            Some(build) => format!("{} {}", side.name(), build.version),
            None => side.name().to_owned(),
        }
    }

    /// Reads a file with results.
    ///
    /// # Errors
    /// Fails when the file is missing or invalid.
    pub fn load(file: &Path) -> Result<Self> {
        let name = || file.display().to_string();
        serde_json::from_slice(&std::fs::read(file).with_context(name)?).with_context(name)
    }

    /// Replaces a file with results.
    ///
    /// # Errors
    /// Fails when the file cannot be written.
    pub fn store(&self, file: &Path) -> Result<()> {
        let text = serde_json::to_string_pretty(self)? + "\n";
        std::fs::write(file, text).with_context(|| file.display().to_string())
    }
}
