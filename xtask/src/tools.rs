//! Paths, child processes, and tools that the tests need in addition to Rust and Go.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;

use anyhow::{Context as _, Result, bail};

/// Features of all builds of the tests. With different ones, Cargo would build the `tests` crate
/// again.
pub const TEST_FEATURES: &str =
    "--features=tests/clients,tests/kubernetes,tests/mesh,tests/operator,tests/programs";

/// Returns the root directory of the source tree.
pub fn root() -> PathBuf {
    // Read at run time, because clones with a common target directory run each other's programs.
    let manifest =
        std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    let manifest = Path::new(&manifest);
    manifest.parent().unwrap_or(manifest).to_path_buf()
}

/// Returns the directories of the libraries, `crates/GROUP/NAME`.
pub fn library_dirs() -> Result<Vec<PathBuf>> {
    let mut dirs = Vec::new();
    for group in std::fs::read_dir(root().join("crates"))? {
        for library in std::fs::read_dir(group?.path())? {
            dirs.push(library?.path());
        }
    }
    Ok(dirs)
}

/// Returns the cache directory: `$XDG_CACHE_HOME/concord` or `~/.cache/concord`.
pub fn cache() -> Result<PathBuf> {
    let base = match std::env::var_os("XDG_CACHE_HOME") {
        Some(dir) if !dir.is_empty() => PathBuf::from(dir),
        _ => PathBuf::from(
            std::env::var_os("HOME").context("neither HOME nor XDG_CACHE_HOME is set")?,
        )
        .join(".cache"),
    };
    let dir = base.join("concord");
    std::fs::create_dir_all(&dir)
        .with_context(|| format!("cannot create the cache directory {}", dir.display()))?;
    Ok(dir)
}

/// Returns a command for the Cargo that started this program.
///
/// It removes Cargo's environment variables about this package. Some build scripts depend on them
/// and would run again whenever Cargo is called directly.
pub fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| {
            name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
        }) {
            command.env_remove(name);
        }
    }
    command.current_dir(root());
    command
}

/// Returns the path of a Cargo plug-in, which is built if it is not in the cache.
pub fn cargo_plugin(name: &str, version: &str) -> Result<PathBuf> {
    let dir = cache()?.join("bin").join(format!("{name}-{version}"));
    let program = dir.join("bin").join(name);
    if !program.is_file() {
        println!("    fetching {name} {version}");
        // The plug-ins only start Cargo, so they need no optimization.
        run(cargo()
            .args(["install", name, "--debug", "--locked", "--version", version, "--root"])
            .arg(&dir))?;
    }
    Ok(program)
}

/// Returns a Cargo command that builds the agent for tests: `target/debug/consul`.
///
/// It selects the whole workspace, like all builds of the tests. Otherwise, Cargo would select
/// fewer features for the dependencies and build them and the agent a second time.
pub fn build_agent() -> Command {
    let mut command = cargo();
    command.args(["build", "--workspace", "--bin", "consul"]);
    command
}

/// Returns a Cargo command that runs test programs of the `tests` crate. It selects the whole
/// workspace for the same reason as [`build_agent`].
pub fn test_programs(names: &[&str]) -> Command {
    let mut command = cargo();
    command.env("CONCORD_BIN", target_dir().join("debug/consul"));
    command.args(["test", "--workspace", "--no-fail-fast", TEST_FEATURES]);
    for name in names {
        command.args(["--test", name]);
    }
    command
}

/// Builds a test program with a command that contains `--no-run`. Returns its path.
pub fn test_program(command: &mut Command, name: &str) -> Result<PathBuf> {
    let output = command.args(["--message-format", "json"]).stderr(Stdio::inherit()).output();
    let output = output.context("cannot start cargo")?;
    if !output.status.success() {
        bail!("the test program {name} does not build");
    }
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let messages =
        text.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let programs = messages
        .filter(|message| message["target"]["name"] == name && message["profile"]["test"] == true);
    let path = programs
        .filter_map(|message| message["executable"].as_str().map(PathBuf::from))
        .next_back();
    path.with_context(|| format!("cargo built no test program {name}"))
}

/// Returns Cargo's target directory.
pub fn target_dir() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// Runs a command and returns its stdout. If it fails, the error contains its stderr.
pub fn run(command: &mut Command) -> Result<String> {
    let rendered = format!("{command:?}");
    let output = command
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot start {rendered}"))?;
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        bail!(
            "{rendered} failed with {}:\n{}{}",
            output.status,
            String::from_utf8_lossy(&output.stdout),
            text
        );
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Reports whether a program exists, as an absolute path or in `PATH`.
pub fn has_program(name: &str) -> bool {
    if name.starts_with('/') {
        return Path::new(name).is_file();
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|dir| dir.join(name).is_file())
}

/// Installs the Debian packages whose programs are missing. Each entry is (program, package).
///
/// # Errors
/// Fails when the system is not Debian or when apt fails, usually because it requires root.
pub fn install_packages(wanted: &[(&str, &str)]) -> Result<()> {
    // Stages run at the same time, but apt does not.
    static APT: Mutex<()> = Mutex::new(());
    let _only_one = APT.lock();
    let missing: Vec<&str> = wanted
        .iter()
        .filter(|(program, _)| !has_program(program))
        .map(|(_, package)| *package)
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    if !has_program("apt-get") {
        bail!("these packages are missing, install them first: {}", missing.join(" "));
    }
    println!("    installing the Debian packages {}", missing.join(" "));
    run(Command::new("apt-get").args(["update", "-qq"]))
        .context("apt-get update (are you root?)")?;
    let mut install = Command::new("apt-get");
    // Waits for the package lock, because a machine that has just started may be installing
    // updates.
    install.env("DEBIAN_FRONTEND", "noninteractive").args(["-o", "DPkg::Lock::Timeout=300"]);
    install.args(["install", "-y", "-qq", "--no-install-recommends"]);
    run(install.args(missing)).context("apt-get install")?;
    Ok(())
}

/// Returns the path of the real Consul 1.8.7, which the conformance tests use for comparison. It is
/// the last free version that Debian packaged, and is downloaded once through apt.
pub fn oracle() -> Result<PathBuf> {
    let dir = cache()?.join("oracle-1.8.7");
    let program = dir.join("consul");
    if program.is_file() {
        return Ok(program);
    }
    println!("    fetching Consul 1.8.7 for comparison");
    let work = tempfile::tempdir()?;
    std::fs::create_dir_all(work.path().join("lists/partial"))?;
    std::fs::create_dir_all(work.path().join("cache/archives/partial"))?;
    let sources = work.path().join("sources.list");
    std::fs::write(&sources, format!("deb [trusted=yes] {} bullseye main\n", debian_mirror()?))?;
    let apt = |verb: &[&str]| -> Result<String> {
        let mut command = Command::new("apt-get");
        command.current_dir(work.path());
        for (key, value) in [
            ("Dir::Etc::sourcelist", sources.display().to_string()),
            ("Dir::Etc::sourceparts", "-".to_owned()),
            ("Dir::State::lists", work.path().join("lists").display().to_string()),
            ("Dir::Cache", work.path().join("cache").display().to_string()),
            ("APT::Sandbox::User", "root".to_owned()),
        ] {
            command.arg("-o").arg(format!("{key}={value}"));
        }
        run(command.args(verb))
    };
    apt(&["update", "-qq"])?;
    apt(&["download", "-qq", "consul"])?;
    let package = std::fs::read_dir(work.path())?
        .filter_map(std::result::Result::ok)
        .map(|entry| entry.path())
        .find(|path| path.extension().is_some_and(|ending| ending == "deb"))
        .context("apt-get download produced no package")?;
    run(Command::new("dpkg").arg("-x").arg(&package).arg(work.path().join("root")))?;
    std::fs::create_dir_all(&dir)?;
    let partial = dir.join("consul.partial");
    std::fs::copy(work.path().join("root/usr/bin/consul"), &partial)?;
    std::fs::rename(&partial, &program)?;
    Ok(program)
}

/// Returns the mirror in `DEBIAN_MIRROR`, or else the one that apt uses on this machine.
fn debian_mirror() -> Result<String> {
    if let Some(mirror) = std::env::var("DEBIAN_MIRROR").ok().filter(|mirror| !mirror.is_empty()) {
        return Ok(mirror);
    }
    let mut texts = vec![std::fs::read_to_string("/etc/apt/sources.list").unwrap_or_default()];
    if let Ok(entries) = std::fs::read_dir("/etc/apt/sources.list.d") {
        texts.extend(entries.filter_map(|entry| std::fs::read_to_string(entry.ok()?.path()).ok()));
    }
    texts
        .iter()
        .flat_map(|text| text.split_whitespace())
        .find(|word| word.starts_with("http") && word.trim_end_matches('/').ends_with("/debian"))
        .map(str::to_owned)
        .context("apt's sources contain no Debian mirror, so Consul 1.8.7 cannot be fetched; set DEBIAN_MIRROR")
}
