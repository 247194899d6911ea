//! `cargo xtask dist` builds the artifacts of a release, and `cargo xtask packages` tests them.
//!
//! The tarball's tree is staged first. Each artifact is made from it, and is one row in [`ARTIFACTS`].

mod chart;
mod checks;
mod deb;
mod files;
mod image;
mod notices;
mod options;
mod pgo;
mod publish;
mod registry;
mod sources;
mod sysroot;
mod tarball;
mod tree;

use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) use checks::check;
use options::{Binary, Options};
pub(crate) use pgo::compile as compile_with_pgo;
pub(crate) use publish::publish;
pub(crate) use sources::add as add_sources;

use crate::cargo::{cargo, output, program, run, target};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const CHECKSUMS: &str = "SHA256SUMS";
const BUILD_ARGUMENTS: [&str; 6] = ["build", "--locked", "--profile", "dist", "--package", "ferromq"];

/// An artifact of a release.
struct Artifact {
    /// Its name for `--only`.
    name: &'static str,
    /// Installs the tools that it needs, and writes it into [`Dist::artifacts`].
    build: fn(&Dist) -> Result<(), String>,
}

const ARTIFACTS: &[Artifact] = &[
    Artifact { name: "tarball", build: tarball::build },
    Artifact { name: "deb", build: deb::build },
    Artifact { name: "image", build: image::build },
    Artifact { name: "chart", build: chart::build },
];

/// What artifacts are made from, and where they go.
struct Dist {
    /// The staged tree, `target/staging/ferromq-VERSION`.
    tree: PathBuf,
    /// An empty directory at first, `target/staging`, for the temporary files of all artifacts.
    staging: PathBuf,
    /// `target/artifacts`.
    artifacts: PathBuf,
    /// The time of all files, in seconds since 1970: the value for `SOURCE_DATE_EPOCH`.
    epoch: u64,
}

/// Runs the task `dist`.
pub(crate) fn build(arguments: &[String]) -> Result<bool, String> {
    let options = Options::parse(arguments)?;
    if let Some(word) = options.rest.first() {
        return Err(format!("unexpected argument {word}; see cargo xtask help"));
    }
    Dist::build(&options).map(|_| true)
}

impl Dist {
    fn new() -> Result<Self, String> {
        let staging = target().join("staging");
        let tree = staging.join(format!("ferromq-{VERSION}"));
        Ok(Self { tree, staging, artifacts: target().join("artifacts"), epoch: epoch()? })
    }

    fn build(options: &Options) -> Result<Self, String> {
        if !cfg!(target_os = "linux") {
            return Err("the artifacts are for Linux, and can be built only there".to_owned());
        }
        let binary = match &options.binary {
            Binary::Compiled => compile(&target(), None)?,
            Binary::ProfileGuided => pgo::compile()?,
            Binary::Given(path) => path.clone(),
        };
        let dist = Self::new()?;
        check_binary(&binary, &dist.staging)?;
        files::recreate(&dist.staging)?;
        files::recreate(&dist.artifacts)?;
        tree::stage(&dist, &binary)?;
        for artifact in ARTIFACTS.iter().filter(|artifact| options.includes(artifact.name)) {
            println!("\n=== {}", artifact.name);
            (artifact.build)(&dist)?;
        }
        dist.finish()?;
        Ok(dist)
    }

    /// Writes the checksums, and prints the sizes.
    fn finish(&self) -> Result<(), String> {
        let names = write_checksums(&self.artifacts)?;
        println!("\n{}:", self.artifacts.display());
        for name in &names {
            print_size(name, &self.artifacts.join(name))?;
        }
        print_size("(the program ferromq, stripped)", &self.tree.join("ferromq/ferromq"))
    }
}

/// Writes the checksums of the files in a directory, and returns their names.
fn write_checksums(directory: &Path) -> Result<Vec<String>, String> {
    let mut names = files::names(directory)?;
    names.retain(|name| name != CHECKSUMS);
    files::write(&directory.join(CHECKSUMS), output(Command::new("sha256sum").args(&names).current_dir(directory))?)?;
    Ok(names)
}

/// Builds the program in a target directory, and returns its path.
fn compile(directory: &Path, rust_flags: Option<String>) -> Result<PathBuf, String> {
    // With an explicit target the flags do not apply to build scripts and macros.
    let host = output(Command::new("rustc").args(["--print", "host-tuple"]))?;
    let mut command = cargo();
    command.args(BUILD_ARGUMENTS).args(["--target", host.trim(), "--target-dir"]).arg(directory);
    sysroot::set_flags(&mut command, host.trim(), rust_flags)?;
    run(&mut command)?;
    Ok(directory.join(host.trim()).join("dist/ferromq"))
}

/// The names of the artifacts must be true of the program, and staging must not delete it.
fn check_binary(binary: &Path, staging: &Path) -> Result<(), String> {
    if binary.starts_with(staging) {
        return Err(format!("{} would be deleted with {}; copy it elsewhere", binary.display(), staging.display()));
    }
    let version = output(Command::new(binary).arg("--version"))?;
    if version.trim() != format!("ferromq {VERSION}") {
        return Err(format!("{} is not the program ferromq {VERSION}: it prints {}", binary.display(), version.trim()));
    }
    Ok(())
}

/// Returns `SOURCE_DATE_EPOCH`, or else the time of the last commit, or else, without git, that of `Cargo.lock`.
fn epoch() -> Result<u64, String> {
    let text = std::env::var("SOURCE_DATE_EPOCH")
        .or_else(|_| output(program("git".as_ref()).args(["log", "-1", "--no-show-signature", "--format=%ct"])))
        .or_else(|_| output(program("stat".as_ref()).args(["-c", "%Y", "Cargo.lock"])))?;
    text.trim().parse().map_err(|_| format!("SOURCE_DATE_EPOCH={}: expected seconds since 1970", text.trim()))
}

fn print_size(name: &str, file: &Path) -> Result<(), String> {
    let bytes = file.metadata().map_err(files::failed(file))?.len();
    println!("  {name:<44} {:>8.2} MB", bytes as f64 / 1e6);
    Ok(())
}
