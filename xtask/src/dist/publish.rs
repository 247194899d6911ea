//! `cargo xtask publish` uploads the artifacts of several processor architectures as one release.
//!
//! No destination has a default. `docs/internals/releases.md#publishing-a-release` describes the steps.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::registry::Registry;
use super::{CHECKSUMS, VERSION, chart, deb, files, image, sources, tarball, write_checksums};
use crate::cargo::{output, root, run, target};
use crate::packages::{Tools, not_on_path};

/// The names of each architecture in Rust and in Debian.
const ARCHITECTURES: [(&str, &str); 2] = [("x86_64", "amd64"), ("aarch64", "arm64")];

const GITHUB_CLI: Tools = Tools {
    need: "A release on GitHub needs GitHub's command-line tools",
    advice: "Install them and put `gh` on the PATH.",
    missing: || not_on_path(&["gh"]),
    apt: &[&["gh"]],
    dnf: &[&["gh"]],
    apk: &[],
    brew: &[],
};

/// Runs the task `publish`.
pub(crate) fn publish(arguments: &[String]) -> Result<bool, String> {
    let work = target().join("publish");
    match Vec::from_iter(arguments.iter().map(String::as_str)).as_slice() {
        ["check", tag, registry] => Registry::parse(registry).and_then(|_| check_tag(tag))?,
        ["github", repository, directories @ ..] => {
            // Without a name, gh would choose the repository by itself.
            if !repository.contains('/') {
                return Err(format!("expected a repository as OWNER/NAME, not {repository:?}"));
            }
            create_github_release(repository, &Release::collect(directories, &work)?)?;
        }
        ["registry", registry, directories @ ..] => {
            let (registry, release) = (Registry::parse(registry)?, Release::collect(directories, &work)?);
            registry.push(&release.images, &release.directory.join(chart::file_name()), &work)?;
        }
        _ => return Err("expected check, github or registry with its arguments; see cargo xtask help".to_owned()),
    }
    Ok(true)
}

fn release_tag() -> String {
    format!("v{VERSION}")
}

fn check_tag(tag: &str) -> Result<(), String> {
    if tag != release_tag() {
        return Err(format!("the tag is {tag}, but the version in Cargo.toml needs the tag {}", release_tag()));
    }
    let heading = format!("## {VERSION}");
    let is_released = files::read(&root().join("CHANGELOG.md"))?.lines().any(|line| line == heading);
    is_released.then_some(()).ok_or(format!("CHANGELOG.md has no line {heading:?}; is the version marked unreleased?"))
}

/// The verified files of all architectures, with one list of checksums.
struct Release {
    directory: PathBuf,
    images: BTreeSet<PathBuf>,
}

impl Release {
    /// Copies the artifacts into `work`. Each of `directories` has those of one architecture.
    fn collect(directories: &[&str], work: &Path) -> Result<Release, String> {
        if directories.is_empty() {
            return Err("expected a directory of artifacts for each architecture".to_owned());
        }
        files::recreate(work)?;
        let mut release = Release { directory: work.join("files"), images: BTreeSet::new() };
        for directory in directories {
            release.add(Path::new(directory)).map_err(|error| format!("cannot publish {directory}: {error}"))?;
        }
        write_checksums(&release.directory)?;
        Ok(release)
    }

    fn add(&mut self, directory: &Path) -> Result<(), String> {
        let checksums = files::read(&directory.join(CHECKSUMS))?;
        output(Command::new("sha256sum").args(["--check", "--strict", CHECKSUMS]).current_dir(directory))?;
        let is_listed = |name: &str| checksums.split_whitespace().any(|word| word == name);
        let found = ARCHITECTURES.into_iter().find(|(name, _)| is_listed(&image::file_name(name)));
        let (architecture, debian_name) = found.ok_or(format!("{CHECKSUMS} lists no image of version {VERSION}"))?;
        if !self.images.insert(self.directory.join(image::file_name(architecture))) {
            return Err(format!("another directory already has the artifacts for {architecture}"));
        }
        for name in [
            tarball::file_name(architecture),
            deb::file_name(debian_name),
            image::file_name(architecture),
            sources::file_name(architecture),
            chart::file_name(),
        ] {
            if !is_listed(&name) {
                return Err(format!("{CHECKSUMS} lacks {name}; run cargo xtask dist, then cargo xtask sources"));
            }
            files::copy(&directory.join(&name), &self.directory.join(&name))?;
        }
        Ok(())
    }
}

fn create_github_release(repository: &str, release: &Release) -> Result<(), String> {
    GITHUB_CLI.provide()?;
    let tag = release_tag();
    let notes = format!(
        "Read the [changelog](/{repository}/blob/{tag}/CHANGELOG.md) before you upgrade. \
         The `debian-sources` archives have the sources of the Debian packages in the container image."
    );
    run(Command::new("gh")
        .args(["release", "create", &tag, "--verify-tag", "--repo", repository])
        .args(["--title", &format!("FerroMQ {VERSION}"), "--notes", &notes])
        .args(VERSION.contains('-').then_some("--prerelease"))
        .args(files::names(&release.directory)?)
        .current_dir(&release.directory))
}
