//! The official conformance suite of the Multi-Cluster Services API, including its optional cases.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;

use crate::clusters::Clusters;
use crate::drills;
use crate::side::variable;

/// Number of cases in the suite.
const CASES: usize = 28;

/// Contents of `report.yaml`.
#[derive(Deserialize)]
struct Report {
    groups: Vec<Group>,
}

/// The required or the optional cases.
#[derive(Deserialize)]
struct Group {
    name: String,
    tests: Vec<Case>,
}

#[derive(Deserialize)]
struct Case {
    desc: String,
    passed: bool,
    skipped: bool,
    message: String,
}

/// Runs all cases, or those that match the regular expression in `MCS_FOCUS`.
pub fn run(clusters: &Clusters) -> Result<()> {
    // The suite expects that DNS already serves the zone.
    drills::prepare(clusters)?;
    let dir = variable("CONCORD_MCS_REPORT")?;
    std::fs::create_dir_all(&dir)?;
    let path = format!("{dir}/report.yaml");
    std::fs::write(&path, "")?;
    let focus = std::env::var_os("MCS_FOCUS");
    let status = Command::new(variable("CONCORD_MCS_SUITE")?)
        .args(["-contexts=east,west", "-project=Concord", "-ginkgo.v", "-ginkgo.no-color"])
        .args(focus.iter().map(|focus| format!("-ginkgo.focus={}", focus.display())))
        .current_dir(&dir)
        .status()?;
    let report: Report = serde_yaml::from_str(&std::fs::read_to_string(path)?)
        .context("the suite wrote no report")?;
    let mut total = 0;
    for Group { name, tests } in &report.groups {
        let passed = tests.iter().filter(|case| case.passed).count();
        total += passed;
        println!("\nmeasured: conformance, {name}: {passed} of {} cases passed", tests.len());
        for case in tests.iter().filter(|case| !case.passed && !case.skipped) {
            println!("measured:   failed: {}{}", case.desc, case.message);
        }
    }
    ensure!(
        status.success() && (focus.is_some() || total == CASES),
        "{total} of {CASES} cases passed; see {dir}/report.html"
    );
    Ok(())
}
