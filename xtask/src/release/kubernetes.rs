//! Artifacts for Kubernetes: the image, the chart and the manifest.

use anyhow::{Result, ensure};

use super::{Release, VERSION, with_replacements};
use crate::kubernetes::images::buildah;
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

/// Fails unless the text of a `Chart.yaml` has the version of the release.
pub(super) fn check_chart_version(chart: &str) -> Result<()> {
    for line in [format!("version: {VERSION}"), format!("appVersion: {VERSION}")] {
        ensure!(chart.lines().any(|it| it == line), "set `{line}` in charts/concord/Chart.yaml");
    }
    Ok(())
}

/// Writes the packaged chart, whose default image is the image of the release.
///
/// A chart without dependencies is a plain archive of its directory, so this does not need Helm.
pub(super) fn chart(release: &Release) -> Result<()> {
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
    release.pack(&format!("concord-{VERSION}.tgz"), dir.path(), &["concord"])
}

/// Writes `operator.yaml` with the image of the release.
pub(super) fn manifest(release: &Release) -> Result<()> {
    let new = format!("{}:{TAG}", release.repository);
    let text = with_replacements("operator.yaml", &[(&image::name(), &new)])?;
    Ok(std::fs::write(release.output.join("operator.yaml"), text)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_packaged_chart_has_the_version_and_the_image_of_the_release() {
        let dir = tempfile::tempdir().unwrap();
        let release = Release {
            architectures: Vec::new(),
            repository: "example.org/concord".to_owned(),
            programs: dir.path().to_owned(),
            output: dir.path().to_owned(),
            time: "0".to_owned(),
        };
        chart(&release).unwrap();
        let archive = dir.path().join(format!("concord-{VERSION}.tgz"));
        let read = |name: &str| run(command("tar", ["-xzOf"]).arg(&archive).arg(name)).unwrap();
        let chart = read("concord/Chart.yaml");
        check_chart_version(&chart).unwrap();
        check_chart_version(&chart.replace("appVersion: ", "appVersion: 9")).unwrap_err();
        let values = read("concord/values.yaml");
        assert!(values.contains("repository: example.org/concord\n") && values.contains(TAG));
    }
}
