//! Unpacks Debian's packages into `target/`. Installing them would start and enable their services.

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
