//! A first pass that compiles all mutants of an area into one test program.
//!
//! Building a mutant takes much longer than testing it. Here, each function begins with a copy of
//! its body for each of its mutants, and an environment variable selects the copy that runs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::{Area, cargo_in};
use crate::tools;

const VARIABLE: &str = "CONCORD_MUTANT";
const TIMEOUT: Duration = Duration::from_secs(20);

/// Mutant as code that is inserted at the start of its function.
struct Mutant {
    name: String,
    file: String,
    /// Position in the original file.
    at: usize,
    /// Body of the function with the change.
    body: String,
    /// Position of its copy in the combined file.
    inserted: Range<usize>,
}

/// Returns the names of the mutants that the quick tests notice, out of those that cargo-mutants
/// has listed. Leaves the files of the tree as they were.
pub(super) fn caught(tree: &Path, area: &Area, listed: &[Value]) -> Result<Vec<String>> {
    let (mut sources, mut mutants) = (BTreeMap::new(), Vec::new());
    for mutant in listed {
        let file = mutant["file"].as_str().context("a mutant has no file")?;
        let source = std::fs::read_to_string(tree.join(file))?;
        mutants.extend(Mutant::new(mutant, &source));
        sources.insert(file, source);
    }
    mutants.sort_by_key(|mutant| mutant.at);
    let program = build(tree, area, &sources, &mut mutants);
    for (file, source) in sources {
        std::fs::write(tree.join(file), source)?;
    }
    let (program, directory) = program?;
    let tests = || {
        let mut command = Command::new(&program);
        command.args(area.filters).current_dir(&directory).env("PROPTEST_RNG_SEED", "1");
        command.env("PROPTEST_MAX_SHRINK_ITERS", "0").env("RUST_BACKTRACE", "0");
        command.env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1");
        command
    };
    // Without this, a test that already fails would seem to notice every mutant.
    tools::run(&mut tests())?;
    let mut caught = Vec::new();
    for (number, mutant) in mutants.into_iter().enumerate() {
        let skipped = area.slow.iter().flat_map(|test| ["--skip", test]);
        if fails(tests().args(skipped).env(VARIABLE, number.to_string()))? {
            caught.push(mutant.name);
        } else {
            println!("    passes the quick tests: {}", mutant.name);
        }
    }
    Ok(caught)
}

impl Mutant {
    /// Returns `None` outside of functions, and where two copies would return different types.
    fn new(listed: &Value, source: &str) -> Option<Self> {
        if listed["function"]["return_type"].as_str()?.contains("impl ") {
            return None;
        }
        let (function, changed) =
            (range(source, &listed["function"]["span"])?, range(source, &listed["span"])?);
        let at = function.start + source[function.clone()].find("{\n")? + 1;
        let (before, after) =
            (source.get(at..changed.start)?, source.get(changed.end..function.end)?);
        Some(Self {
            name: listed["name"].as_str()?.to_owned(),
            file: listed["file"].as_str()?.to_owned(),
            at,
            body: format!("{{{before}{}{after}", listed["replacement"].as_str()?),
            inserted: 0..0,
        })
    }

    fn contains(&self, span: &Value) -> bool {
        let start = span["byte_start"].as_u64().unwrap_or_default() as usize;
        let macro_call = &span["expansion"]["span"];
        (span["file_name"] == self.file && self.inserted.contains(&start))
            || (macro_call.is_object() && self.contains(macro_call))
    }
}

/// Converts lines and columns to positions in bytes.
fn range(source: &str, span: &Value) -> Option<Range<usize>> {
    let position = |place: &Value| {
        let (line, column) = (place["line"].as_u64()? as usize, place["column"].as_u64()? as usize);
        let start: usize = source.split_inclusive('\n').take(line - 1).map(str::len).sum();
        Some(start + source[start..].char_indices().nth(column - 1)?.0)
    };
    Some(position(&span["start"])?..position(&span["end"])?)
}

/// Returns a source file with its mutants, and notes where they are.
fn combine(file: &str, source: &str, mutants: &mut [Mutant]) -> String {
    let (mut text, mut copied) = (String::new(), 0);
    for (number, mutant) in mutants.iter_mut().enumerate().filter(|(_, it)| it.file == file) {
        text.push_str(&source[copied..mutant.at]);
        copied = mutant.at;
        let start = text.len();
        text.push_str(&format!("if *MUTANT == Some({number}) {{ return {}; }}", mutant.body));
        mutant.inserted = start..text.len();
    }
    format!(
        "{text}{}static MUTANT: std::sync::LazyLock<Option<usize>> = \
         std::sync::LazyLock::new(|| std::env::var({VARIABLE:?}).ok()?.parse().ok());\n",
        &source[copied..]
    )
}

/// Builds the test program, and returns it with the directory of its package. Removes the mutants
/// that do not compile.
fn build(
    tree: &Path,
    area: &Area,
    sources: &BTreeMap<&str, String>,
    mutants: &mut Vec<Mutant>,
) -> Result<(PathBuf, PathBuf)> {
    loop {
        for (file, source) in sources {
            std::fs::write(tree.join(file), combine(file, source, mutants))?;
        }
        let mut command = tools::cargo();
        command.args(["test", "--no-run", "--message-format=json", "--package", area.package]);
        let output = cargo_in(tree, command.arg(area.target)).output()?;
        let messages = serde_json::Deserializer::from_slice(&output.stdout)
            .into_iter()
            .collect::<Result<Vec<Value>, _>>()?;
        if let Some(built) = messages.iter().find(|it| it["executable"].is_string()) {
            let path = |field: &str| PathBuf::from(built[field].as_str().unwrap_or_default());
            return Ok((path("executable"), path("manifest_path").with_file_name("")));
        }
        let errors = messages.iter().map(|it| &it["message"]).filter(|it| it["level"] == "error");
        let spans: Vec<&Value> =
            errors.clone().filter_map(|error| error["spans"].as_array()).flatten().collect();
        let before = mutants.len();
        mutants.retain(|mutant| !spans.iter().any(|span| mutant.contains(span)));
        ensure!(
            mutants.len() < before,
            "cannot build the tests:\n{}{}",
            errors.filter_map(|error| error["rendered"].as_str()).collect::<String>(),
            String::from_utf8_lossy(&output.stderr)
        );
    }
}

/// Returns whether tests fail. Tests that hang are left to cargo-mutants, which reports them.
fn fails(tests: &mut Command) -> Result<bool> {
    let mut child = tests.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let started = Instant::now();
    while started.elapsed() < TIMEOUT {
        if let Some(status) = child.try_wait()? {
            return Ok(!status.success());
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    child.kill()?;
    child.wait()?;
    Ok(false)
}
