//! Builds the Debian package from the staged tree and `packaging/deb/`.

use std::env::consts::ARCH;
use std::path::Path;
use std::process::Command;

use super::tree::PROGRAMS;
use super::{Dist, VERSION, files};
use crate::cargo::{output, root, run};
use crate::packages::{Tools, not_on_path};

const TOOLS: Tools = Tools {
    need: "The deb needs dpkg-deb and dpkg-shlibdeps",
    advice: "Build it on Debian or a derivative, or select the other artifacts with --only.",
    missing: || not_on_path(&["dpkg-deb", "dpkg-shlibdeps"]),
    apt: &[&["dpkg-dev"]],
    dnf: &[],
    apk: &[],
    brew: &[],
};

/// The files of the tree's `conf/`, and their names in `/etc/ferromq/`.
const CONFFILES: [(&str, &str); 5] = [
    ("broker.conf", "broker.conf"),
    ("console.conf", "console.conf"),
    ("controller/controller-standalone.conf", "controller.conf"),
    ("namesrv.conf", "namesrv.conf"),
    ("rmq-proxy.json", "rmq-proxy.json"),
];

/// Shells, and where they look for the completions of `mqadmin`.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/mqadmin"),
    ("fish", "usr/share/fish/vendor_completions.d/mqadmin.fish"),
    ("zsh", "usr/share/zsh/vendor-completions/_mqadmin"),
];

/// Returns the name that dpkg-deb gives to the package for one of Debian's architectures.
pub(super) fn file_name(architecture: &str) -> String {
    format!("ferromq_{}_{architecture}.deb", version())
}

/// For dpkg only a tilde sorts a pre-release before its release.
fn version() -> String {
    VERSION.replace('-', "~")
}

pub(super) fn build(dist: &Dist) -> Result<(), String> {
    TOOLS.provide()?;
    let (sources, work) = (root().join("packaging/deb"), dist.staging.join("deb"));
    let package = work.join("debian/ferromq");
    stage(&dist.tree, &sources, &package)?;
    write_control(&sources, &work, &package)?;
    files::normalize(&package, dist.epoch)?;
    // Given a directory, dpkg-deb names the file.
    run(Command::new("dpkg-deb")
        .args(["--root-owner-group", "-Zxz", "--build"])
        .args([&package, &dist.artifacts])
        .env("SOURCE_DATE_EPOCH", dist.epoch.to_string()))
}

fn stage(tree: &Path, sources: &Path, package: &Path) -> Result<(), String> {
    files::copy(&tree.join("ferromq/ferromq"), &package.join("usr/bin/ferromq"))?;
    for name in PROGRAMS {
        files::link("ferromq", &package.join("usr/bin").join(name))?;
    }
    for (from, to) in CONFFILES {
        files::copy(&tree.join("conf").join(from), &package.join("etc/ferromq").join(to))?;
    }
    files::link("/etc/ferromq", &package.join("usr/share/ferromq/conf"))?;
    let common = files::read(&sources.join("units/common.conf"))?;
    for unit in files::names(&sources.join("units"))?.iter().filter(|name| name.ends_with(".service")) {
        let own = files::read(&sources.join("units").join(unit))?;
        files::write(&package.join("usr/lib/systemd/system").join(unit), own + &common)?;
    }
    for (shell, file) in COMPLETIONS {
        let script = output(Command::new(tree.join("ferromq/mqadmin")).args(["completion", shell]).env_clear())?;
        files::write(&package.join(file), script)?;
    }
    files::copy(&tree.join("licenses"), &package.join("usr/share/doc/ferromq/licenses"))?;
    files::copy(&sources.join("copyright"), &package.join("usr/share/doc/ferromq/copyright"))?;
    files::copy(&sources.join("lintian-overrides"), &package.join("usr/share/lintian/overrides/ferromq"))
}

/// Writes `DEBIAN/` for the staged files.
fn write_control(sources: &Path, work: &Path, package: &Path) -> Result<(), String> {
    let listing = output(Command::new("find").args(["usr", "-type", "f"]).current_dir(package))?;
    let mut names: Vec<&str> = listing.lines().collect();
    names.sort_unstable();
    let checksums = output(Command::new("md5sum").args(&names).current_dir(package))?;
    let mut kibibytes = 0;
    for file in names.iter().map(|name| package.join(name)) {
        kibibytes += file.metadata().map_err(files::failed(&file))?.len().div_ceil(1024);
    }

    let directory = package.join("DEBIAN");
    files::copy(&sources.join("control"), &directory)?;
    files::write(&directory.join("md5sums"), checksums)?;
    files::write(&directory.join("conffiles"), CONFFILES.map(|(_, name)| format!("/etc/ferromq/{name}\n")).concat())?;
    let architecture = output(Command::new("dpkg").arg("--print-architecture"))?;
    let control = files::read(&directory.join("control"))?
        .replace("${Version}", &version())
        .replace("${Architecture}", architecture.trim())
        .replace("${Installed-Size}", &kibibytes.to_string())
        .replace("${shlibs:Depends}", &library_dependencies(work, &package.join("usr/bin/ferromq"))?);
    files::write(&directory.join("control"), control)
}

fn library_dependencies(work: &Path, program: &Path) -> Result<String, String> {
    // dpkg-shlibdeps runs only in a source package.
    files::write(&work.join("debian/control"), "Source: ferromq\n\nPackage: ferromq\nArchitecture: any\n")?;
    // Debian's libraries come first, because those of a separately installed compiler belong to no package.
    let libraries = format!("-l/lib/{ARCH}-linux-gnu");
    let printed = output(Command::new("dpkg-shlibdeps").args(["-O", &libraries]).arg(program).current_dir(work))?;
    let dependencies = printed.lines().find_map(|line| line.strip_prefix("shlibs:Depends="));
    dependencies.map(str::to_owned).ok_or(format!("dpkg-shlibdeps found no libraries: {printed}"))
}
