//! Tests that run the commands of a page in `docs/`, and compare their output with the page.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::environment::Environment;
use crate::kubectl::wait_for;
use crate::mesh::CHANGED_MAX;
use crate::{GATEWAYS, MATRIX};

/// Start of each script. It runs programs in the cluster, and keeps exported variables in a file.
const PRELUDE: &str = r#"on_node() { nsenter --net="/run/netns/$CONCORD_NODE_NAMESPACE" "$@"; }
curl() { on_node curl --noproxy '*' --max-time 20 "$@"; }
kubectl() {
    if [ "$1" = consul ]; then
        shift
        on_node env KUBECONFIG="$CONCORD_KUBECONFIG" "$CONCORD_PLUGIN" "$@"
    else "$CONCORD_KUBECTL" "$@"; fi
}
if [ -e variables ]; then . ./variables; fi
trap 'export -p > variables' EXIT"#;
/// Accepted difference from a count of calls in the page.
const COUNT_TOLERANCE: u32 = 7;

/// Runs the recipe for a secure mesh, and then releases a canary in its shop.
pub fn shop(environment: &Environment) -> Result<()> {
    let mut steps = blocks(environment, "docs/guides/mesh.md", MATRIX)?;
    steps.extend(blocks(environment, "docs/guides/canary.md", MATRIX)?);
    run_blocks(environment, &steps, "examples/shop")
}

/// Runs the guide to the Gateway API.
pub fn gateway_api(environment: &Environment) -> Result<()> {
    let blocks = blocks(environment, "docs/guides/gateway-api.md", GATEWAYS)?;
    run_blocks(environment, &blocks, "examples/kubernetes")
}

/// Returns the code blocks that a page assigns to a group of tests. Each starts with its language.
pub fn blocks(environment: &Environment, page: &str, group: &str) -> Result<Vec<String>> {
    let text = std::fs::read_to_string(environment.file(page))?;
    let mark = format!("`TEST_GROUP={group} cargo xtask test kubernetes` runs it -->\n```");
    let blocks = text.split(&mark).skip(1).filter_map(|rest| rest.split("```").next());
    let blocks: Vec<String> = blocks.map(str::to_owned).collect();
    ensure!(!blocks.is_empty(), "{page} has no commands for the group {group}");
    Ok(blocks)
}

/// Runs each `sh` block once, and each command of a `console` block until its output matches.
fn run_blocks(environment: &Environment, blocks: &[String], examples_dir: &str) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let examples = dir.path().join(examples_dir);
    std::fs::create_dir_all(&examples)?;
    for file in std::fs::read_dir(environment.file(examples_dir))? {
        let file = file?;
        std::fs::copy(file.path(), examples.join(file.file_name()))?;
    }
    let run = |script: &str| {
        let mut shell = Command::new("sh");
        let output =
            shell.args(["-ec", &format!("{PRELUDE}\n{script}")]).current_dir(&dir).output()?;
        ensure!(output.status.success(), "{script}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    };
    for block in blocks {
        if let Some(script) = block.strip_prefix("sh\n") {
            run(script)?;
        }
        for step in block.strip_prefix("console").unwrap_or_default().split("\n$ ").skip(1) {
            let (command, expected) = step.split_once('\n').unwrap_or((step, ""));
            wait_for(command, CHANGED_MAX, || {
                let output = run(command)?;
                let is_printed = |line| output.lines().any(|printed| matches(line, printed));
                ensure!(expected.lines().all(is_printed), "the output is\n{output}");
                println!("$ {command}\n{output}");
                Ok(Some(()))
            })?;
        }
    }
    Ok(())
}

/// Compares a line of the page with a printed one. `...` stands for the rest of the line, and a
/// leading count below 100 is random.
fn matches(line: &str, printed: &str) -> bool {
    let mut printed = printed.split_whitespace();
    let mut words = line.split_whitespace().take_while(|word| *word != "...").enumerate();
    words.all(|(position, word)| {
        let found = printed.next().unwrap_or_default();
        match (position, word.parse::<u32>(), found.parse()) {
            (0, Ok(count @ ..100), Ok(found)) => count.abs_diff(found) <= COUNT_TOLERANCE,
            _ => word == found,
        }
    })
}
