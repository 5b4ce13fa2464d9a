//! `cargo xtask release`: builds everything that users install.

mod kubernetes;
mod packages;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};

use crate::architecture::Architecture;
use crate::progress::{long_step, step};
use crate::shell::{command, run};
use crate::{debian, image, supply_chain, tools};

const USAGE: &str = "\
Usage: cargo xtask release [OPTION...]

Builds static programs, the kubectl plug-in, deb and rpm packages, an image for all architectures, the chart,
operator.yaml, bills of materials and checksums into target/release-files. Publishes nothing.

  --arch=LIST        architectures, separated by commas (default: amd64,arm64)
  --repository=NAME  repository of the image, for the chart and operator.yaml (default: concord)
  --programs=DIR     use consul, consul-operator and kubectl-consul in DIR/ARCHITECTURE instead of compiling them
  --allow-dirty      also build from a tree with uncommitted changes
";
const VERSION: &str = env!("CARGO_PKG_VERSION");
const CHECKSUMS: &str = "SHA256SUMS";
/// Program of the kubectl plug-in.
const PLUGIN: &str = "kubectl-consul";
const LICENSES: [&str; 2] = ["LICENSE-APACHE", "LICENSE-MIT"];

/// Settings of a release.
struct Release {
    architectures: Vec<Architecture>,
    /// Repository of the image, with its registry.
    repository: String,
    /// Directory with a directory of programs for each architecture.
    programs: PathBuf,
    /// Directory of the artifacts.
    output: PathBuf,
    /// Time of all files in archives, in seconds since 1970: that of the last commit.
    time: String,
}

impl Release {
    fn programs(&self, architecture: Architecture) -> PathBuf {
        self.programs.join(architecture.to_string())
    }
}

/// Runs the command.
pub fn run_command(arguments: &[String]) -> Result<()> {
    let git = |arguments: &[&str]| run(command("git", arguments).current_dir(tools::root()));
    let mut release = Release {
        architectures: Architecture::ALL.to_vec(),
        repository: image::REPOSITORY.to_owned(),
        programs: tools::target_dir().join("release-programs"),
        output: tools::target_dir().join("release-files"),
        time: git(&["log", "-1", "--format=%ct"])?.trim().to_owned(),
    };
    let (mut compiles, mut allows_dirty) = (true, false);
    for argument in arguments {
        match argument.split_once('=').unwrap_or((argument, "")) {
            ("--arch", list) => {
                release.architectures =
                    list.split(',').map(Architecture::parse).collect::<Result<_>>()?;
            }
            ("--repository", name) if !name.is_empty() => name.clone_into(&mut release.repository),
            ("--programs", dir) if !dir.is_empty() => {
                (release.programs, compiles) = (std::path::absolute(dir)?, false);
            }
            ("--allow-dirty", "") => allows_dirty = true,
            ("--help" | "-h", "") => {
                print!("{USAGE}");
                return Ok(());
            }
            _ => bail!("unexpected argument {argument:?}\n\n{USAGE}"),
        }
    }
    let changes = git(&["status", "--porcelain"])?;
    ensure!(
        allows_dirty || changes.is_empty(),
        "commit these changes, or pass --allow-dirty:\n{changes}"
    );
    debian::install(&[("dpkg-deb", "dpkg"), ("rpmbuild", "rpm"), ("buildah", "buildah")])?;
    for architecture in &release.architectures {
        let dir = release.programs(*architecture);
        if compiles {
            image::build_programs(*architecture, &dir)?;
            let built = long_step(&format!("{PLUGIN} (static, {architecture})"), 4, || {
                architecture.build_static("small", &["--package=kubectl-plugin", "--bins"])
            })?;
            std::fs::copy(built.join(PLUGIN), dir.join(PLUGIN))?;
        }
        for program in image::PROGRAMS.into_iter().chain([PLUGIN]) {
            ensure!(dir.join(program).is_file(), "{} is missing", dir.join(program).display());
        }
    }
    package(&release)
}

fn package(release: &Release) -> Result<()> {
    if release.output.exists() {
        std::fs::remove_dir_all(&release.output)?;
    }
    supply_chain::write_bills_into(&release.output, &release.time)?;
    for &architecture in &release.architectures {
        step(&format!("archives ({architecture})"), || {
            archive(release, architecture, "concord", "consul")?;
            archive(release, architecture, PLUGIN, PLUGIN)
        })?;
        step(&format!("deb ({architecture})"), || packages::deb(release, architecture))?;
        step(&format!("rpm ({architecture})"), || packages::rpm(release, architecture))?;
    }
    step("image", || kubernetes::image(release))?;
    kubernetes::chart(release)?;
    kubernetes::manifest(release)?;
    let mut names = std::fs::read_dir(&release.output)?
        .map(|file| Ok(file?.file_name()))
        .collect::<Result<Vec<_>>>()?;
    names.sort();
    std::fs::write(
        release.output.join(CHECKSUMS),
        run(command("sha256sum", &names).current_dir(&release.output))?,
    )?;
    println!("{}", release.output.display());
    for name in names.iter().chain([&CHECKSUMS.into()]) {
        println!(
            "  {:<50}{:>10}",
            name.display(),
            image::megabytes(std::fs::metadata(release.output.join(name))?.len())
        );
    }
    Ok(())
}

/// Writes an archive with the licenses and a program.
fn archive(release: &Release, architecture: Architecture, name: &str, program: &str) -> Result<()> {
    let dir = tempfile::tempdir()?;
    install(&release.programs(architecture).join(program), &dir.path().join(program), "755")?;
    for license in LICENSES {
        install(&tools::root().join(license), &dir.path().join(license), "644")?;
    }
    let mut tar = command(
        "tar",
        ["--owner=0", "--group=0", "--numeric-owner", &format!("--mtime=@{}", release.time)],
    );
    tar.arg("-czf")
        .arg(release.output.join(format!("{name}_{VERSION}_linux_{architecture}.tar.gz")));
    run(tar.arg(program).args(LICENSES).current_dir(dir.path())).map(drop)
}

/// Copies a file with an octal mode, and creates its directories.
fn install(from: &Path, to: &Path, mode: &str) -> Result<()> {
    run(command("install", ["-D", "-m", mode]).arg(from).arg(to)).map(drop)
}

/// Returns a file of the project with texts replaced, each of which it must contain.
fn with_replacements(path: &str, replacements: &[(&str, &str)]) -> Result<String> {
    let text = std::fs::read_to_string(tools::root().join(path))
        .with_context(|| format!("cannot read {path}"))?;
    replacements.iter().try_fold(text, |text, (old, new)| {
        ensure!(text.contains(old), "{path} does not contain {old:?}");
        Ok(text.replace(old, new))
    })
}
