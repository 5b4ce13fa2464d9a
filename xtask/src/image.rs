//! `cargo xtask image`: builds an image with both programs, linked statically.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::kubernetes::images::{build_image, image_from_programs, make_dirs};
use crate::progress::{long_step, step};
use crate::shell::{command, run};
use crate::stage::Log;
use crate::{link_order, tools};

/// Repository of the image; the tag is the version of the workspace.
pub const REPOSITORY: &str = "concord";
const PROGRAMS: [&str; 2] = ["consul", "consul-operator"];

/// Returns the name of the image: `concord:<version>`.
pub fn name() -> String {
    format!("{REPOSITORY}:{}", env!("CARGO_PKG_VERSION"))
}

/// Returns a name of the image that depends on its contents, such as `concord:5f1c2a90b7de`.
pub fn name_of_contents(archive: &Path) -> Result<String> {
    Ok(format!("{REPOSITORY}:{}", &sha256(archive)?[..12]))
}

/// Returns the SHA-256 digest of a file as hexadecimal digits.
fn sha256(path: &Path) -> Result<String> {
    let printed = run(command("sha256sum", ["-b"]).arg(path))?;
    printed.split_whitespace().next().map(str::to_owned).context("sha256sum printed nothing")
}

/// Returns the path of the archive that [`build`] writes.
pub fn archive() -> PathBuf {
    tools::target_dir().join("image").join("concord.tar")
}

/// Runs the command. With `--dist-only`, it only builds the programs.
pub fn run_command(arguments: &[String]) -> Result<()> {
    match arguments {
        [] => build(),
        [only] if only == "--dist-only" => dist(),
        [only] if only == "--reproducible" => compare(),
        _ => bail!("usage: cargo xtask image [--dist-only | --reproducible]"),
    }
}

/// Builds the programs and the image, and prints its size.
pub fn build() -> Result<()> {
    dist()?;
    let archive = archive();
    step(&format!("image {}", name()), || build_image(&context()?, &name(), &archive))?;
    let size = |path: &PathBuf| std::fs::metadata(path).map(|file| file.len()).unwrap_or_default();
    let sizes = PROGRAMS.map(|program| format!("{program} {}", megabytes(size(&dist_dir().join(program)))));
    let compressed = archive.with_extension("tar.gz");
    run(command("gzip", ["--keep", "--force"]).arg(&archive))?;
    println!(
        "  {}: {}, image {}, compressed {}",
        archive.display(),
        sizes.join(", "),
        megabytes(size(&archive)),
        megabytes(size(&compressed))
    );
    Ok(())
}

/// Builds the image with debug builds, which is much faster. Returns the path of its archive.
pub fn build_quickly() -> Result<PathBuf> {
    long_step("compile consul and consul-operator, not optimized", 7, || run(&mut build_debug()))?;
    step(&format!("image {}", name()), || image_from_profile("debug"))
}

/// Builds the same image for the tests, whose other stages have already built most of it.
pub fn build_for_tests(log: &Log) -> Result<PathBuf> {
    log.run(&mut build_debug())?;
    image_from_profile("debug")
}

/// Builds the image with optimized programs, for measurements.
pub fn build_for_measurements(log: &Log) -> Result<PathBuf> {
    log.run(tools::cargo().args(["build", "--profile", "dist", "--package", "agent", "--package", "operator"]))?;
    image_from_profile("dist")
}

fn build_debug() -> Command {
    let mut cargo = tools::build_agent();
    cargo.args(["--bin", "consul-operator"]);
    cargo
}

/// Makes the image of the programs in a folder of the target directory.
fn image_from_profile(profile: &str) -> Result<PathBuf> {
    let dir = tools::target_dir().join("image").join(profile);
    std::fs::create_dir_all(&dir)?;
    let programs = PROGRAMS.map(|program| dir.join(program));
    for (program, stripped) in PROGRAMS.iter().zip(&programs) {
        run(command("strip", ["-o"]).arg(stripped).arg(tools::target_dir().join(profile).join(program)))?;
    }
    let archive = dir.join("concord.tar");
    image_from_programs(&programs, &settings()?, &name(), &archive)?;
    Ok(archive)
}

/// Returns the last stage of the Dockerfile, which copies the programs from `dist/` in the build context instead of
/// compiling them.
pub fn last_stage() -> Result<String> {
    let text = std::fs::read_to_string(tools::root().join("Dockerfile"))?;
    let start = text.rfind("\nFROM scratch\n").context("the Dockerfile has no stage FROM scratch")?;
    Ok(text[start + 1..].replace("--from=build ", "").replace("/dist/", "dist/"))
}

/// Returns the lines of the last stage after the one that copies the programs.
fn settings() -> Result<String> {
    let stage = last_stage()?;
    let (_, settings) = stage.split_once("/bin/\n").context("no line of the Dockerfile copies into /bin/")?;
    Ok(settings.to_owned())
}

/// Builds the image twice and checks that both are identical.
fn compare() -> Result<()> {
    dist()?;
    let dir = tempfile::tempdir()?;
    let mut sums = Vec::new();
    for name_of_try in ["one.tar", "two.tar"] {
        let archive = dir.path().join(name_of_try);
        build_image(&context()?, &name(), &archive)?;
        sums.push(sha256(&archive)?);
    }
    if sums[0] != sums[1] {
        bail!("two images of the same programs differ: {} and {}", sums[0], sums[1]);
    }
    println!("  {}: sha256 {}", name(), sums[0]);
    Ok(())
}

fn megabytes(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}

/// Builds both programs with static linking and copies them to `dist/`.
fn dist() -> Result<()> {
    build_agent()?;
    let built = step("consul-operator (static)", || build_static("build", "small", ["--package=operator", "--bins"]))?;
    std::fs::copy(built.join("consul-operator"), dist_dir().join("consul-operator"))?;
    Ok(())
}

/// Builds `dist/consul`, the program that is shipped and measured. Returns its path.
pub fn build_agent() -> Result<PathBuf> {
    make_dirs(&dist_dir())?;
    let arguments =
        ["--package=agent", "--bin=consul", "--"].map(str::to_owned).into_iter().chain(link_order::compiler_flags());
    let built = long_step("consul (static)", 20, || build_static("rustc", "dist", arguments))?;
    let program = dist_dir().join("consul");
    long_step("order the functions of consul", 1, || link_order::relink(&built.join("consul"), &program))?;
    Ok(program)
}

/// Runs a Cargo command with static linking. Returns the directory of the programs.
pub fn build_static(verb: &str, profile: &str, arguments: impl IntoIterator<Item: AsRef<OsStr>>) -> Result<PathBuf> {
    let target = host()?;
    let mut cargo = tools::cargo();
    // With `--target`, the flags apply to the programs but not to build scripts and macros, which cannot be static.
    cargo.args([verb, "--profile", profile, "--target", &target]).env("RUSTFLAGS", flags()?);
    run(cargo.args(arguments))?;
    Ok(tools::target_dir().join(target).join(profile))
}

/// Returns the compiler flags for static linking. They remove local paths, so that builds are reproducible.
fn flags() -> Result<String> {
    let home = std::env::var("CARGO_HOME").or_else(|_| std::env::var("HOME").map(|home| format!("{home}/.cargo")))?;
    let root = tools::root();
    Ok(format!(
        "-C target-feature=+crt-static --remap-path-prefix={}=/concord --remap-path-prefix={home}=/cargo",
        root.display()
    ))
}

fn dist_dir() -> PathBuf {
    tools::root().join("dist")
}

/// Creates a build context that only contains the files that the last stage copies.
fn context() -> Result<PathBuf> {
    let dir = tools::target_dir().join("image/context");
    let dist = dir.join("dist");
    make_dirs(&dist)?;
    std::fs::write(dir.join("Dockerfile"), last_stage()?)?;
    for program in PROGRAMS {
        std::fs::copy(dist_dir().join(program), dist.join(program))?;
    }
    Ok(dir)
}

/// Returns the target triple of this machine.
fn host() -> Result<String> {
    let version = run(&mut command("rustc", ["-vV"]))?;
    let host = version.lines().find_map(|line| line.strip_prefix("host: "));
    host.map(str::to_owned).context("rustc -vV prints no host")
}
