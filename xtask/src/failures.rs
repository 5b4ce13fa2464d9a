//! Extracts the messages of failed tests from the log of a stage.

/// Maximum number of lines that are printed for one test.
const LINES_MAX: usize = 40;

/// Returns the first lines of the message of a failed test of Rust, Go or Node.js. It is empty if
/// there is none.
pub fn message<'a>(log: &'a str, test: &str) -> Vec<&'a str> {
    let lines =
        [of_rust(log, test), of_kubernetes(log, test), of_go(log, test), of_node(log, test)]
            .into_iter()
            .find(|it| !it.is_empty());
    lines.into_iter().flatten().take(LINES_MAX).collect()
}

/// Returns the output of a test from its panic on, or all of it if it returned an error.
fn of_rust<'a>(log: &'a str, test: &str) -> Vec<&'a str> {
    let heading = format!("---- {test} stdout ----");
    let output = log.lines().skip_while(|line| *line != heading).skip(1);
    let output: Vec<&str> =
        output.take_while(|line| !line.starts_with("---- ") && *line != "failures:").collect();
    let panic = output
        .iter()
        .position(|line| line.starts_with("thread '") && line.contains(" panicked at "));
    output[panic.unwrap_or(0)..].to_vec()
}

/// Returns the error after the result of a test on Kubernetes.
fn of_kubernetes<'a>(log: &'a str, test: &str) -> Vec<&'a str> {
    let result = format!("test {test} ... FAILED (");
    log.lines()
        .skip_while(|line| !line.starts_with(&result))
        .skip(1)
        .take_while(|line| !line.is_empty())
        .collect()
}

/// Returns the last lines that a test logged. Tests run concurrently, and `=== WORD NAME` precedes
/// the lines of each.
fn of_go<'a>(log: &'a str, test: &str) -> Vec<&'a str> {
    let is_test =
        |name: Option<&str>| name.is_some_and(|name| name.split('/').next() == Some(test));
    let (mut lines, mut failed, mut is_own) = (Vec::new(), Vec::new(), false);
    for line in log.lines() {
        if line.starts_with("=== ") {
            is_own = is_test(line.split_whitespace().nth(2));
        } else if line.starts_with("--- ") {
            // Two versions of the client have tests with the same name.
            if is_test(line.split_whitespace().nth(2)) {
                let own = std::mem::take(&mut lines);
                failed = if line.starts_with("--- FAIL") { own } else { failed };
            }
            is_own = false;
        } else if is_own
            && (line.starts_with("    ") || line.starts_with("panic: "))
            && !is_agent_log(line)
        {
            lines.push(line);
        }
    }
    // A test that hung or panicked has no result.
    let mut lines = if failed.is_empty() { lines } else { failed };
    lines.split_off(lines.len().saturating_sub(LINES_MAX))
}

fn is_agent_log(line: &str) -> bool {
    ["[TRACE]", "[DEBUG]", "[INFO]", "[WARN]", "[ERROR]"].iter().any(|level| line.contains(level))
}

/// Returns the details after a result in TAP format.
fn of_node<'a>(log: &'a str, test: &str) -> Vec<&'a str> {
    let is_result = |line: &str| {
        line.trim_start().starts_with("not ok ") && line.ends_with(&format!(" - {test}"))
    };
    log.lines()
        .skip_while(|line| !is_result(line))
        .skip(1)
        .take_while(|line| line.trim() != "...")
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_panic_of_a_rust_test() {
        let log = "---- a stdout ----\nnoise\nthread 'a' panicked at a.rs:1:\nno leader\n---- b stdout ----\nError: b\nfailures:\n";
        assert_eq!(message(log, "a"), ["thread 'a' panicked at a.rs:1:", "no leader"]);
        assert_eq!(message(log, "b"), ["Error: b"]);
        assert!(message(log, "c").is_empty());
        assert_eq!(
            message("test drain ... FAILED (1.0 s)\nno pod\n\nstate\n", "drain"),
            ["no pod"]
        );
    }

    #[test]
    fn separates_concurrent_go_tests() {
        let log = "=== CONT  TestA\n    a_test.go:1: 2026 [INFO] agent\n=== CONT  TestAB\n    b_test.go:2: other\n\
                   === NAME  TestA/sub\n    a_test.go:3: err: 500\n--- FAIL: TestA (1s)\n--- PASS: TestAB (1s)\n\
                   === RUN   TestA\n    a_test.go:4: other version\n--- PASS: TestA (1s)\n";
        assert_eq!(message(log, "TestA"), ["    a_test.go:3: err: 500"]);
    }

    #[test]
    fn finds_the_details_of_a_browser_test() {
        let log = "not ok 2 - edits a key\n  ---\n  error: 'timeout'\n  ...\nok 3 - lists keys\n";
        assert_eq!(message(log, "edits a key"), ["  ---", "  error: 'timeout'"]);
    }
}
