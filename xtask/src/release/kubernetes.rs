//! Artifacts for Kubernetes: the chart and the manifests.

use anyhow::{Result, ensure};

use super::images::Variant;
use super::{Release, VERSION, with_replacements};
use crate::shell::{command, run};
use crate::{image, tools};

/// File name of the packaged chart.
pub(super) const CHART: &str = concat!("concord-", env!("CARGO_PKG_VERSION"), ".tgz");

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
    let tag = format!("  tag: {}\n", Variant::Minimal.tag());
    std::fs::write(
        chart.join("values.yaml"),
        with_replacements("charts/concord/values.yaml", &[(&old, &new), ("  tag: \"\"\n", &tag)])?,
    )?;
    release.pack(CHART, dir.path(), &["concord"])
}

/// Writes `operator.yaml` with the image of the release, and `cluster.yaml`.
pub(super) fn manifests(release: &Release) -> Result<()> {
    std::fs::copy(tools::root().join("cluster.yaml"), release.output.join("cluster.yaml"))?;
    let new = release.image(Variant::Minimal);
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
        let archive = dir.path().join(CHART);
        let read = |name: &str| run(command("tar", ["-xzOf"]).arg(&archive).arg(name)).unwrap();
        let chart = read("concord/Chart.yaml");
        check_chart_version(&chart).unwrap();
        check_chart_version(&chart.replace("appVersion: ", "appVersion: 9")).unwrap_err();
        let values = read("concord/values.yaml");
        assert!(
            values.contains("repository: example.org/concord\n") && values.contains("-minimal")
        );
    }
}
