//! `cargo xtask sources` adds the sources of the image's Debian packages to the artifacts.
//!
//! The GPL requires them from everybody who distributes the image. They are large, so `dist` does not download them.

use std::collections::BTreeSet;
use std::env::consts::ARCH;

use super::{Dist, VERSION, files, image};
use crate::debian;

/// Returns the name of the archive for a processor architecture.
pub(super) fn file_name(architecture: &str) -> String {
    format!("ferromq-{VERSION}-debian-sources-{architecture}.tar")
}

/// Runs the task `sources`.
pub(crate) fn add(arguments: &[String]) -> Result<bool, String> {
    if let Some(word) = arguments.first() {
        return Err(format!("unexpected argument {word}; see cargo xtask help"));
    }
    let dist = Dist::new()?;
    let records = image::package_records(&dist);
    let mut packages = BTreeSet::new();
    for name in files::names(&records).map_err(|error| format!("{error}\nBuild the image with cargo xtask dist."))? {
        let record = files::read(&records.join(&name))?;
        packages.insert(source_package(&record).ok_or(format!("the image's record of {name} is incomplete"))?);
    }
    let directory = dist.staging.join("sources");
    files::recreate(&directory)?;
    debian::download_sources(&packages, &directory).map_err(|error| {
        format!("{error}\nIf Debian no longer has a version, run apt-get upgrade, and build the image again.")
    })?;
    files::archive(&directory, &dist.artifacts.join(file_name(ARCH)), dist.epoch)?;
    dist.finish().map(|()| true)
}

/// Returns `NAME=VERSION` for a record of dpkg. Its field `Source` has only what differs from the binary package.
fn source_package(record: &str) -> Option<String> {
    let field = |name| record.lines().find_map(|line| line.strip_prefix(name));
    let source = field("Source: ").or(field("Package: "))?;
    let (name, version) = source.trim_end_matches(')').split_once(" (").unwrap_or((source, field("Version: ")?));
    Some(format!("{name}={version}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_package_can_have_its_own_name_and_version() {
        for (source, expected) in [("", "liba=1:2+b1"), ("Source: a\n", "a=1:2+b1"), ("Source: a (1:2)\n", "a=1:2")] {
            assert_eq!(source_package(&format!("Package: liba\n{source}Version: 1:2+b1\n")).unwrap(), expected);
        }
        assert_eq!(source_package("Package: liba\n"), None);
    }
}
