//! Packs the staged tree. The same tree gives the same bytes.

use std::env::consts::ARCH;

use super::{Dist, VERSION, files};
use crate::cargo::run;

pub(super) fn file_name(architecture: &str) -> String {
    format!("ferromq-{VERSION}-linux-{architecture}.tar.gz")
}

pub(super) fn build(dist: &Dist) -> Result<(), String> {
    run(files::tar(&dist.artifacts.join(file_name(ARCH)))
        .args(["--use-compress-program=gzip --no-name", &format!("ferromq-{VERSION}")])
        .current_dir(&dist.staging))
}
