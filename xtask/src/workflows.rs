//! Runs actionlint on the workflows of GitHub Actions.

use crate::cargo::{root, run};
use crate::conda::ACTIONLINT;

pub(crate) fn install() -> Result<(), String> {
    ACTIONLINT.provide().map(drop)
}

pub(crate) fn check(_: &[String]) -> Result<(), String> {
    // By itself, actionlint finds the files only in a git repository.
    let directory = root().join(".github/workflows");
    let files = std::fs::read_dir(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    run(ACTIONLINT.provide()?.args(files.flatten().map(|file| file.path())))
}
