//! `cargo xtask release`: builds everything that users install.

mod images;
mod kubernetes;
mod licenses;
mod packages;
mod publish;
mod rehearsal;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

use self::images::{Images, Variant};
use self::rehearsal::Registry;
use crate::architecture::Architecture;
use crate::progress::{long_step, step};
use crate::shell::{command, run};
use crate::{debian, image, supply_chain, tools};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const CHECKSUMS: &str = "SHA256SUMS";
/// Program of the kubectl plug-in.
const PLUGIN: &str = "kubectl-consul";
const LICENSES: [&str; 2] = ["LICENSE-APACHE", "LICENSE-MIT"];

/// Options of the command.
#[derive(clap::Args)]
pub struct Options {
    /// Architectures, separated by commas.
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = Architecture::parse)]
    #[arg(default_values_t = Architecture::ALL)]
    arch: Vec<Architecture>,
    /// Repository of the image, for the chart and operator.yaml.
    #[arg(long, value_name = "NAME", default_value = image::REPOSITORY)]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    repository: String,
    /// Use consul, consul-operator and kubectl-consul in DIR/ARCHITECTURE instead of compiling them.
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Also build from a tree with uncommitted changes.
    #[arg(long)]
    allow_dirty: bool,
    /// Start each image, then push the images and the chart to the registry of --repository. Needs root.
    #[arg(long, requires = "repository")]
    publish: bool,
    /// Publish to a temporary registry on loopback, and install from there into new Kubernetes
    /// clusters, with Helm and with kubectl. Needs root.
    #[arg(long, conflicts_with_all = ["publish", "repository"])]
    rehearse: bool,
}

/// Settings of a release.
struct Release {
    architectures: Vec<Architecture>,
    /// Repository of the image, with its registry.
    repository: String,
    /// Directory with a directory of programs for each architecture.
    programs: PathBuf,
    /// Directory of the artifacts.
    output: PathBuf,
    /// Time of all files in archives, in seconds since 1970: the time of the last commit.
    time: String,
}

impl Release {
    fn programs(&self, architecture: Architecture) -> PathBuf {
        self.programs.join(architecture.to_string())
    }

    /// Returns the published name of an image.
    fn image(&self, variant: Variant) -> String {
        format!("{}:{}", self.repository, variant.tag())
    }

    /// Reports whether the registry is on this machine, where it needs no TLS.
    fn is_on_loopback(&self) -> bool {
        self.repository.starts_with("127.0.0.1:")
    }

    /// Copies the licenses of Concord and its dependencies into a directory.
    fn install_licenses(&self, dir: &Path) -> Result<()> {
        for license in LICENSES {
            install(&tools::root().join(license), &dir.join(license), "644")?;
        }
        install(&self.output.join(licenses::FILE), &dir.join(licenses::FILE), "644")
    }

    /// Writes the artifact `file`: a reproducible, compressed tar archive of some entries of `dir`.
    fn pack(&self, file: &str, dir: &Path, entries: &[&str]) -> Result<()> {
        let mut tar = command("tar", ["--owner=0", "--group=0", "--numeric-owner", "--sort=name"]);
        tar.arg(format!("--mtime=@{}", self.time)).arg("-czf").arg(self.output.join(file));
        run(tar.args(entries).current_dir(dir)).map(drop)
    }
}

/// Runs the command.
pub fn run_command(options: Options) -> Result<()> {
    let git = |arguments: &[&str]| run(command("git", arguments).current_dir(tools::root()));
    let publishes = options.publish || options.rehearse;
    if publishes {
        check_publication(&options)?;
    }
    let registry = options.rehearse.then(Registry::start).transpose()?;
    let compiles = options.programs.is_none();
    let programs = options.programs.unwrap_or_else(|| tools::target_dir().join("release-programs"));
    let release = Release {
        architectures: options.arch,
        repository: registry.as_ref().map_or(options.repository, Registry::repository),
        programs: std::path::absolute(programs)?,
        output: tools::target_dir().join("release-files"),
        time: git(&["log", "-1", "--format=%ct"])?.trim().to_owned(),
    };
    let changes = git(&["status", "--porcelain"])?;
    ensure!(
        options.allow_dirty || changes.is_empty(),
        "commit these changes, or pass --allow-dirty:\n{changes}"
    );
    let chart = std::fs::read_to_string(tools::root().join("charts/concord/Chart.yaml"))?;
    kubernetes::check_chart_version(&chart)?;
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
        for program in image::PROGRAMS.map(|program| dir.join(program)) {
            let headers = run(command("readelf", ["--program-headers"]).arg(&program))?;
            ensure!(
                !headers.contains("INTERP"),
                "the image needs static programs, but {} is linked dynamically",
                program.display()
            );
        }
    }
    let images = package(&release)?;
    if publishes {
        for &architecture in &release.architectures {
            step(&format!("default image ({architecture})"), || {
                let base = options.rehearse.then(|| rehearsal::base_image(&images, architecture));
                images.build_default(architecture, base.transpose()?.as_deref())
            })?;
        }
        publish::push(&release, &images)?;
    }
    registry.map_or(Ok(()), |registry| rehearsal::install(&release, &registry))
}

/// Fails if the release cannot be published, before an hour of compilation.
fn check_publication(options: &Options) -> Result<()> {
    ensure!(tools::is_root(), "starting the images before they are pushed needs root");
    let host = Architecture::host()?;
    for architecture in options.arch.iter().filter(|it| **it != host) {
        ensure!(
            Path::new(&format!("/proc/sys/fs/binfmt_misc/qemu-{}", architecture.machine()))
                .exists(),
            "this machine cannot start the images for {architecture}; install qemu-user-static \
             and binfmt-support, or pass --arch={host}"
        );
    }
    if options.rehearse {
        ensure!(options.arch.contains(&host), "the rehearsal runs on {host}; add it to --arch");
        crate::kubernetes::check_machine()
    } else {
        publish::charts(&options.repository).map(drop)
    }
}

/// Writes all files of the release. Returns the store with the minimal images.
fn package(release: &Release) -> Result<Images<'_>> {
    if release.output.exists() {
        std::fs::remove_dir_all(&release.output)?;
    }
    supply_chain::write_bills_into(&release.output, &release.time)?;
    std::fs::write(release.output.join(licenses::FILE), licenses::collect()?)?;
    for &architecture in &release.architectures {
        step(&format!("archives ({architecture})"), || {
            archive(release, architecture, "concord", "consul", &["consul.service"])?;
            archive(release, architecture, PLUGIN, PLUGIN, &[])
        })?;
        step(&format!("deb ({architecture})"), || packages::deb(release, architecture))?;
        step(&format!("rpm ({architecture})"), || packages::rpm(release, architecture))?;
    }
    let images = step("minimal image", || Images::build_minimal(release))?;
    kubernetes::chart(release)?;
    kubernetes::manifests(release)?;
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
    Ok(images)
}

/// Writes an archive with the licenses, a program and its systemd units.
fn archive(
    release: &Release,
    architecture: Architecture,
    name: &str,
    program: &str,
    units: &[&str],
) -> Result<()> {
    let dir = tempfile::tempdir()?;
    install(&release.programs(architecture).join(program), &dir.path().join(program), "755")?;
    release.install_licenses(dir.path())?;
    for unit in units {
        install(
            &tools::root().join("packaging/systemd").join(unit),
            &dir.path().join(unit),
            "644",
        )?;
    }
    let file = format!("{name}_{VERSION}_linux_{architecture}.tar.gz");
    release.pack(&file, dir.path(), &[&[program, licenses::FILE][..], &LICENSES, units].concat())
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
