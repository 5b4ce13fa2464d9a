//! Artifacts for Kubernetes: the image, the chart and the manifest.

use anyhow::Result;

use super::{Release, VERSION, with_replacements};
use crate::kubernetes::{component, images::buildah};
use crate::shell::{command, run};
use crate::{image, tools};

/// Tag of the minimal image. The workflow builds the default image from it, with the version as tag.
const TAG: &str = concat!(env!("CARGO_PKG_VERSION"), "-minimal");

/// Writes an OCI archive with the minimal image of each architecture.
pub(super) fn image(release: &Release) -> Result<()> {
    // A separate store keeps the images of earlier runs out of the list.
    let store = tempfile::tempdir()?;
    let root = format!("--root={}", store.path().join("images").display());
    let run_root = format!("--runroot={}", store.path().join("run").display());
    let list = "localhost/release";
    for architecture in &release.architectures {
        let platform = format!("--platform=linux/{architecture}");
        let mut build =
            buildah([&*root, &run_root, "bud", "--quiet", "--timestamp", &release.time]);
        run(build
            .args([&*platform, "--manifest", list])
            .arg(image::context(&release.programs(*architecture))?))?;
    }
    let archive = release.output.join(format!("concord_{VERSION}_image.oci.tar"));
    let destination = format!("oci-archive:{}:{}:{TAG}", archive.display(), release.repository);
    run(&mut buildah([
        &*root,
        &run_root,
        "manifest",
        "push",
        "--quiet",
        "--all",
        list,
        &destination,
    ]))
    .map(drop)
}

/// Writes the packaged chart, whose default image is the image of the release.
pub(super) fn chart(release: &Release) -> Result<()> {
    let helm = component("helm")?;
    let dir = tempfile::tempdir()?;
    let chart = dir.path().join("concord");
    run(command("cp", ["-r"]).arg(tools::root().join("charts/concord")).arg(&chart))?;
    let [old, new] =
        [image::REPOSITORY, &release.repository].map(|name| format!("  repository: {name}\n"));
    let tag = format!("  tag: {TAG}\n");
    std::fs::write(
        chart.join("values.yaml"),
        with_replacements("charts/concord/values.yaml", &[(&old, &new), ("  tag: \"\"\n", &tag)])?,
    )?;
    let mut package =
        command(helm, ["package", "--version", VERSION, "--app-version", VERSION, "--destination"]);
    run(package.arg(&release.output).arg(&chart)).map(drop)
}

/// Writes `operator.yaml` with the image of the release.
pub(super) fn manifest(release: &Release) -> Result<()> {
    let new = format!("{}:{TAG}", release.repository);
    let text = with_replacements("operator.yaml", &[(&image::name(), &new)])?;
    Ok(std::fs::write(release.output.join("operator.yaml"), text)?)
}
