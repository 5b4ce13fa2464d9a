//! `cargo xtask mutants`: changes the code that decides about access, one operator or function at a
//! time, and checks that a test notices each change.

use std::process::Command;

use anyhow::{Context as _, Result, bail};

use crate::tools;

const USAGE: &str = "\
Usage: cargo xtask mutants [AREA...] [-- OPTIONS OF CARGO-MUTANTS]

Areas (default: all): rules, writes, requests, intentions, certificates

Fails if a mutant survives that has no reason in xtask/surviving-mutants.txt.
";
const CARGO_MUTANTS: &str = "27.1.0";

/// Code that is mutated, with the tests that must notice it.
struct Area {
    name: &'static str,
    files: &'static [&'static str],
    package: &'static str,
    /// Arguments of `cargo test` that select the tests.
    tests: &'static [&'static str],
}

const UNIT_TESTS: &[&str] = &["--lib"];
const ACL_TESTS: &[&str] = &["--test=integration", "--", "acl::", "permitted_", "peering::imports"];

const AREAS: &[Area] = &[
    Area {
        name: "rules",
        files: &["crates/core/acl/src/{access,authorizer}.rs"],
        package: "acl",
        tests: UNIT_TESTS,
    },
    Area {
        name: "writes",
        files: &[
            "crates/core/state/src/{authorization,write_set}.rs",
            "crates/core/server/src/acl/objects.rs",
        ],
        package: "server",
        tests: ACL_TESTS,
    },
    Area {
        name: "requests",
        files: &["crates/core/server/src/acl/{check,guard,mesh,rows,table,visibility}.rs"],
        package: "server",
        tests: ACL_TESTS,
    },
    Area {
        name: "intentions",
        files: &["crates/mesh/xds/src/intentions.rs"],
        package: "xds",
        tests: UNIT_TESTS,
    },
    Area {
        name: "certificates",
        files: &["crates/mesh/connect-ca/src/{identity,leaf}.rs"],
        package: "connect-ca",
        tests: UNIT_TESTS,
    },
];

/// Tests the mutants of the named areas, and prints the survivors.
pub fn run_command(arguments: &[String]) -> Result<()> {
    let mut parts = arguments.splitn(2, |argument| argument == "--");
    let (names, options) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    if names.iter().any(|name| name == "--help") {
        print!("{USAGE}");
        return Ok(());
    }
    if let Some(unknown) = names.iter().find(|name| !AREAS.iter().any(|area| area.name == *name)) {
        bail!("unknown area {unknown:?}\n\n{USAGE}");
    }
    let known = std::fs::read_to_string(tools::root().join("xtask/surviving-mutants.txt"))?;
    let mut unexplained = 0;
    for area in
        AREAS.iter().filter(|area| names.is_empty() || names.iter().any(|name| name == area.name))
    {
        for survivor in survivors(area, options)? {
            let reason = reason_of(&known, &survivor);
            unexplained += usize::from(reason.is_none());
            println!("{survivor}\n    {}", reason.unwrap_or("NO REASON"));
        }
    }
    if unexplained > 0 {
        bail!(
            "{unexplained} mutants survived: add a test, or a reason to xtask/surviving-mutants.txt"
        );
    }
    Ok(())
}

/// Runs cargo-mutants on an area. Returns the mutants that no test noticed, without line numbers.
fn survivors(area: &Area, options: &[String]) -> Result<Vec<String>> {
    let output = tools::target_dir().join("xtask/mutants").join(area.name);
    std::fs::create_dir_all(&output)?;
    let mut command = Command::new(tools::cargo_plugin("cargo-mutants", CARGO_MUTANTS)?);
    command.args([
        "mutants",
        "--workspace",
        "--line-col=false",
        "--baseline=skip",
        "--timeout=300",
    ]);
    command.args(["--test-package", area.package, "--output"]).arg(&output);
    command.arg(format!("--cargo-arg={}", area.tests[0]));
    command
        .args(area.files.iter().flat_map(|files| ["--file", files]))
        .args(options)
        .current_dir(tools::root());
    command.arg("--").args(&area.tests[1..]);
    // Without this, a test that already fails would seem to notice every mutant.
    tools::run(tools::cargo().args(["test", "--package", area.package]).args(area.tests))?;
    let status = command.status().context("cannot start cargo-mutants")?;
    // 2: some mutants survived; 3: some made a test hang.
    if !matches!(status.code(), Some(0 | 2 | 3)) {
        bail!("cargo-mutants ended with {status}");
    }
    let missed = std::fs::read_to_string(output.join("mutants.out/missed.txt"))?;
    Ok(missed.lines().map(without_position).collect())
}

fn without_position(mutant: &str) -> String {
    match (mutant.split_once(':'), mutant.split_once(": ")) {
        (Some((file, _)), Some((_, change))) => format!("{file}: {change}"),
        _ => mutant.to_owned(),
    }
}

/// Returns the comment above the group of lines that contains a mutant.
fn reason_of<'a>(known: &'a str, mutant: &str) -> Option<&'a str> {
    let group = known.split("\n\n").find(|group| group.lines().any(|line| line == mutant))?;
    group.lines().next()?.strip_prefix("# ")
}
