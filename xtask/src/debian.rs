//! Unpacks Debian's packages into `target/`. Installing them would start and enable their services.
//! This module also downloads source packages.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cargo::{output, run, target};

/// Needs no root: apt keeps its package lists in a directory that is removed afterwards.
pub(crate) struct Unpacker {
    destination: PathBuf,
    downloads: PathBuf,
}

/// Whether this system has Debian's package manager.
pub(crate) fn has_apt() -> bool {
    output(Command::new("apt-get").arg("--version")).is_ok()
}

/// Downloads source packages, given as `NAME=VERSION`, from the repositories of the system's binary packages.
pub(crate) fn download_sources(packages: &BTreeSet<String>, destination: &Path) -> Result<(), String> {
    let unpacker = Unpacker::new("sources")?;
    // Most systems have no `deb-src` entries. A third party's repository may have no sources.
    let format = "deb-src $(REPO_URI) $(RELEASE) $(COMPONENT)";
    let entries = output(unpacker.apt().args(["indextargets", "--format", format, "Origin: Debian"]))?;
    let entries = BTreeSet::from_iter(entries.split_inclusive('\n').filter(|line| line.starts_with("deb-src ")));
    if entries.is_empty() {
        return Err("apt has no repository of Debian; build the image of a release on Debian".to_owned());
    }
    let list = unpacker.downloads.join("sources.list");
    fs::write(&list, String::from_iter(entries)).map_err(failed(&list))?;
    let options =
        [format!("-oDir::Etc::SourceList={}", list.display()), "-oDir::Etc::SourceParts=/dev/null".to_owned()];
    run(unpacker.apt().args(&options).arg("update"))?;
    let download = ["source", "--download-only", "--only-source"];
    run(unpacker.apt().args(&options).args(download).args(packages).current_dir(destination))
}

impl Unpacker {
    /// Prepares to unpack into `target/NAME`.
    pub(crate) fn new(name: &str) -> Result<Unpacker, String> {
        let unpacker =
            Unpacker { destination: target().join(name), downloads: target().join(format!("{name}-downloads")) };
        fs::create_dir_all(unpacker.downloads.join("lists/partial")).map_err(failed(&unpacker.downloads))?;
        // The system's lists may be absent or outdated.
        run(unpacker.apt().arg("update"))?;
        Ok(unpacker)
    }

    pub(crate) fn unpack(&self, package: &str) -> Result<(), String> {
        run(self.apt().args(["download", package]))?;
        for file in fs::read_dir(&self.downloads).map_err(failed(&self.downloads))?.flatten().map(|entry| entry.path())
        {
            if file.extension() == Some("deb".as_ref()) {
                run(Command::new("dpkg-deb").arg("--extract").arg(&file).arg(&self.destination))?;
                fs::remove_file(&file).map_err(failed(&file))?;
            }
        }
        Ok(())
    }

    /// Unpacks a package, and the libraries that it needs and the system lacks.
    pub(crate) fn unpack_with_libraries(&self, package: &str) -> Result<(), String> {
        let plan = output(self.apt().args(["install", "--simulate", "--no-install-recommends", package]))?;
        let needed = plan.lines().filter_map(|line| line.strip_prefix("Inst ")?.split(' ').next());
        needed.filter(|name| name.starts_with("lib")).chain([package]).try_for_each(|name| self.unpack(name))
    }

    fn apt(&self) -> Command {
        let mut apt = Command::new("apt-get");
        apt.arg(format!("-oDir::State::Lists={}/lists", self.downloads.display()));
        apt.arg(format!("-oDir::Cache={}", self.downloads.display())).current_dir(&self.downloads);
        apt
    }
}

impl Drop for Unpacker {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.downloads);
    }
}

fn failed(path: &Path) -> impl Fn(std::io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}
