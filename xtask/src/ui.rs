//! The stage `ui`: checks and lints the sources of the web UI, checks that the built page in the
//! repository is up to date, and tests the pages in a real browser with a real agent.
//!
//! Building the agent does not require this stage, because the built page is in `ui/dist`.
//! `cargo xtask ui` rebuilds it.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail};

use crate::fetch::Needs;
use crate::stage::Log;
use crate::{cargo, debian, tools};

/// Debian packages that the stage needs, by program.
const PROGRAMS: &[(&str, &str)] = &[
    ("node", "nodejs"),
    ("npm", "npm"),
    ("/usr/bin/chromium-headless-shell", "chromium-headless-shell"),
];
/// Font of the screenshots.
const FONT: &[(&str, &str)] =
    &[("/usr/share/fonts/opentype/inter/Inter-Regular.otf", "fonts-inter")];
/// Source files of the page, relative to `ui`.
const SOURCES: &[&str] = &[
    "package.json",
    "package-lock.json",
    ".npmrc",
    "tsconfig.json",
    "biome.jsonc",
    "build.mjs",
    "types.mjs",
    "src",
    "tests",
];

/// Directory of the screenshots, and the pages that can use them.
const SCREENSHOTS: &str = "docs/ui";
const PAGES: &[&str] = &["README.md", "docs/guides/ui.md"];

/// Programs of the stage.
pub const NEEDS: Needs = Needs {
    tools: PROGRAMS,
    servers: &[],
    downloads: &[("npm packages of the web UI", |log| prepare(log).map(drop))],
};

/// Runs the stage.
///
/// # Errors
/// Fails when a program is not available, the linter objects, the built page is outdated, a
/// screenshot is unused, or a test fails.
pub fn stage(log: &Log) -> Result<()> {
    let work = prepare(log)?;
    check_types(log, &work)?;
    log.run(node(&work, "node_modules/.bin/biome").args(["lint", "--error-on-warnings"]))?;
    if let Some(unused) = unused_screenshots()?.first() {
        bail!("no page uses {}: delete it, or link to it", unused.display());
    }
    log.run(node(&work, "build.mjs").arg("dist"))?;
    compare(&work.join("dist"), &source().join("dist"))?;
    cargo::build([cargo::AGENT])?;
    let mut test = Command::new("node");
    test.current_dir(&work)
        .env("CONCORD_BIN", cargo::agent())
        .args(["--test", "--test-reporter=spec"]);
    log.run(test.args(tests(&work)?))
}

/// Runs `cargo xtask ui`: builds the page in the repository and takes the screenshots for the
/// documentation.
///
/// # Errors
/// Fails when a program is not available or the page cannot be built.
pub fn build() -> Result<()> {
    let log = Log::create("ui-build")?;
    let work = prepare(&log)?;
    check_types(&log, &work)?;
    log.run(node(&work, "build.mjs").arg(source().join("dist")))?;
    cargo::build([cargo::AGENT])?;
    debian::install(FONT)?;
    let screenshots = tools::root().join(SCREENSHOTS);
    std::fs::create_dir_all(&screenshots)?;
    let mut test = Command::new("node");
    test.current_dir(&work).env("CONCORD_BIN", cargo::agent()).env("SCREENSHOTS", &screenshots);
    log.run(test.args(["--test", "--test-reporter=spec"]).args(tests(&work)?))?;
    for unused in unused_screenshots()? {
        std::fs::remove_file(unused)?;
    }
    println!("the web UI is in ui/dist, the screenshots in docs/ui");
    Ok(())
}

/// Returns the screenshots that no page shows or links to. The tests take one of every screen.
fn unused_screenshots() -> Result<Vec<PathBuf>> {
    let mut text = String::new();
    for page in PAGES {
        text += &std::fs::read_to_string(tools::root().join(page))?;
    }
    let mut unused = Vec::new();
    for entry in std::fs::read_dir(tools::root().join(SCREENSHOTS))? {
        let entry = entry?;
        if !text.contains(&format!("ui/{})", entry.file_name().display())) {
            unused.push(entry.path());
        }
    }
    Ok(unused)
}

/// Generates the types of the API from the OpenAPI description, and checks the sources against
/// them.
fn check_types(log: &Log, work: &Path) -> Result<()> {
    let description = tools::root().join("crates/runtime/http-api/openapi.json");
    log.run(node(work, "types.mjs").arg(description))?;
    log.run(node(work, "node_modules/.bin/tsc").arg("--noEmit"))
}

fn source() -> PathBuf {
    tools::root().join("ui")
}

/// Copies the sources out of the repository and installs their packages there.
fn prepare(log: &Log) -> Result<PathBuf> {
    debian::install(PROGRAMS)?;
    let work = tools::target_dir().join("ui");
    std::fs::create_dir_all(&work)?;
    for name in SOURCES {
        let target = work.join(name);
        if target.is_dir() {
            std::fs::remove_dir_all(&target)?;
        }
        copy(&source().join(name), &target).with_context(|| format!("copying {name}"))?;
    }
    let lock = std::fs::read(work.join("package-lock.json"))?;
    let installed = work.join("node_modules/.installed-from");
    if std::fs::read(&installed).is_ok_and(|from| from == lock) {
        return Ok(work);
    }
    log.run(Command::new("npm").current_dir(&work).args(["ci", "--ignore-scripts"]))?;
    std::fs::write(installed, lock)?;
    Ok(work)
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    if !from.is_dir() {
        std::fs::copy(from, to)?;
        return Ok(());
    }
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        copy(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}

fn node(work: &Path, program: &str) -> Command {
    let mut command = Command::new("node");
    command.current_dir(work).arg(program);
    command
}

fn tests(work: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(work.join("tests"))? {
        let path = entry?.path();
        if path.to_string_lossy().ends_with(".test.mjs") {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

fn compare(built: &Path, committed: &Path) -> Result<()> {
    for entry in std::fs::read_dir(built)? {
        let name = entry?.file_name();
        let is_same = std::fs::read(built.join(&name))?
            == std::fs::read(committed.join(&name)).unwrap_or_default();
        if !is_same {
            bail!("ui/dist/{} is outdated: run cargo xtask ui", name.display());
        }
    }
    Ok(())
}
