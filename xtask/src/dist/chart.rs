//! Packages the Helm chart with the version of the workspace.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Dist, VERSION, epoch, files};
use crate::cargo::{output, root, run};
use crate::conda;

/// Returns the name that Helm gives to the package.
pub(super) fn file_name() -> String {
    format!("ferromq-{VERSION}.tgz")
}

pub(super) fn build(dist: &Dist) -> Result<(), String> {
    let chart = dist.staging.join("chart/ferromq");
    files::copy(&root().join("packaging/helm/ferromq"), &chart)?;
    package(&chart, &dist.artifacts, dist.epoch)
}

/// Copies a packaged chart into `work` with another default for `image.repository`, and returns the copy.
pub(super) fn with_repository(archive: &Path, repository: &str, work: &Path) -> Result<PathBuf, String> {
    files::recreate(work)?;
    output(Command::new("tar").arg("-xf").arg(archive).current_dir(work))?;
    let file = work.join("ferromq/values.yaml");
    let values = files::read(&file)?;
    let (before, after) = values.split_once("repository: ferromq\n").ok_or("the chart has no default repository")?;
    files::write(&file, format!("{before}repository: {repository}\n{after}"))?;
    package(&work.join("ferromq"), work, epoch()?)?;
    Ok(work.join(file_name()))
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
