//! Packages the Helm chart with the version of the workspace.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Dist, VERSION, epoch, files};
use crate::cargo::{output, root, run};
use crate::conda;

/// Helm names a chart's repository after the chart. The image has `ferromq`, and Docker Hub allows no `charts/ferromq`.
const NAME_IN_REGISTRY: &str = "ferromq-chart";

/// Returns the name that Helm gives to the package.
pub(super) fn file_name() -> String {
    format!("ferromq-{VERSION}.tgz")
}

pub(super) fn build(dist: &Dist) -> Result<(), String> {
    let chart = dist.staging.join("chart/ferromq");
    files::copy(&root().join("packaging/helm/ferromq"), &chart)?;
    package(&chart, &dist.artifacts, dist.epoch)
}

/// Copies a packaged chart into `work`, and returns the copy. It has the name [`NAME_IN_REGISTRY`], and `repository` as
/// the default of `image.repository`.
pub(super) fn for_registry(archive: &Path, repository: &str, work: &Path) -> Result<PathBuf, String> {
    files::recreate(work)?;
    output(Command::new("tar").arg("-xf").arg(archive).current_dir(work))?;
    let chart = work.join("ferromq");
    replace_default(&chart.join("Chart.yaml"), "name", NAME_IN_REGISTRY)?;
    replace_default(&chart.join("values.yaml"), "repository", repository)?;
    package(&chart, work, epoch()?)?;
    Ok(work.join(format!("{NAME_IN_REGISTRY}-{VERSION}.tgz")))
}

/// Replaces the value `ferromq` of a key in a YAML file.
fn replace_default(file: &Path, key: &str, value: &str) -> Result<(), String> {
    let (text, line) = (files::read(file)?, format!("{key}: ferromq\n"));
    let (before, after) = text.split_once(&line).ok_or(format!("{} has no line {line:?}", file.display()))?;
    files::write(file, format!("{before}{key}: {value}\n{after}"))
}

fn package(chart: &Path, destination: &Path, epoch: u64) -> Result<(), String> {
    // The archive has the times of the files.
    files::normalize(chart, epoch)?;
    run(conda::HELM
        .provide()?
        .args(["package", "--version", VERSION, "--app-version", VERSION, "--destination"])
        .args([destination, chart])
        .env("SOURCE_DATE_EPOCH", epoch.to_string()))
}
