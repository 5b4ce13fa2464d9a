//! Tests of log files that another program rotates.

use std::fs;
use std::time::Duration;

use tests::{Agent, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn logs_continue_at_their_paths_after_a_rename() {
    let dir = tempfile::tempdir().expect("a folder");
    let settings = format!(
        r#"-hcl=log_file = "{0}/" audit {{ enabled = true sink "file" {{ type = "file" path = "{0}/audit.json" }} }}"#,
        dir.path().display()
    );
    let agent = Agent::server(&Program::ours(), &[&settings]);
    let entries = fs::read_dir(dir.path()).expect("a folder");
    let paths: Vec<_> = entries.map(|entry| entry.expect("a file").path()).collect();
    assert_eq!(paths.len(), 2);
    for path in &paths {
        fs::rename(path, path.with_added_extension("1")).expect("renamed");
    }
    agent.put("/v1/agent/reload", "");
    for path in &paths {
        eventually(&format!("the reload in {}", path.display()), TIMEOUT, || {
            let text = fs::read_to_string(path).map_err(|error| error.to_string())?;
            text.contains("reload").then_some(()).ok_or(text)
        });
    }
}
