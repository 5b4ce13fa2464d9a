//! Test of `docs/tutorials/shop.md`: runs its commands, and compares their output with the page.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::environment::Environment;
use crate::kubectl::wait_for;
use crate::mesh::CHANGED_MAX;

const KUBECTL: &str = r#"kubectl() {
    if [ "$1" = consul ]; then
        shift
        KUBECONFIG="$CONCORD_KUBECONFIG" nsenter --net="/run/netns/$CONCORD_NODE_NAMESPACE" "$CONCORD_PLUGIN" "$@"
    else "$CONCORD_KUBECTL" "$@"; fi
}"#;
/// Accepted difference from a count of calls in the page.
const COUNT_TOLERANCE: u32 = 7;

/// Runs each `sh` block once, and each command of a `console` block until its output matches.
pub fn tutorial(environment: &Environment) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let examples = dir.path().join("examples/shop");
    std::fs::create_dir_all(&examples)?;
    for file in std::fs::read_dir(environment.file("examples/shop"))? {
        let file = file?;
        let manifest = std::fs::read_to_string(file.path())?;
        std::fs::write(
            examples.join(file.file_name()),
            manifest.replace("busybox:stable", &environment.shell_image),
        )?;
    }
    let run = |script: &str| {
        let mut shell = Command::new("sh");
        let output =
            shell.args(["-ec", &format!("{KUBECTL}\n{script}")]).current_dir(&dir).output()?;
        ensure!(output.status.success(), "{script}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    };
    let page = std::fs::read_to_string(environment.file("docs/tutorials/shop.md"))?;
    for block in page.split("```").skip(1).step_by(2) {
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
