//! Packs the staged tree. The same tree gives the same bytes.

use std::env::consts::ARCH;
use std::process::Command;

use super::{Dist, VERSION};
use crate::cargo::run;

pub(super) fn file_name(architecture: &str) -> String {
    format!("ferromq-{VERSION}-linux-{architecture}.tar.gz")
}

pub(super) fn build(dist: &Dist) -> Result<(), String> {
    run(Command::new("tar")
        .args(["--create", "--format=ustar", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"])
        .args(["--use-compress-program=gzip --no-name", "--file"])
        .arg(dist.artifacts.join(file_name(ARCH)))
        .arg(format!("ferromq-{VERSION}"))
        .env_remove("TAR_OPTIONS")
        .current_dir(&dist.staging))
}
