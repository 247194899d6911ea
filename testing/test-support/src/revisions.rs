//! Builds programs of a git revision in `target/revisions/`, once.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::{target, workspace};

/// The commit of the last release, 0.8.0, whose servers the slow tests start.
pub const LAST_RELEASE: &str = "7cfdcaa4";

/// A profile of the revision's own `Cargo.toml`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// For tests.
    Dev,
    /// For benchmarks.
    Release,
}

/// Returns the path of a server such as `mqbroker` at a commit. `FERROMQ_RELEASE_BIN_DIR` replaces [`LAST_RELEASE`].
///
/// # Panics
/// The build fails.
pub fn server(commit: &str, name: &str) -> PathBuf {
    let directory = match std::env::var_os("FERROMQ_RELEASE_BIN_DIR") {
        Some(directory) if commit == LAST_RELEASE => workspace().join(directory),
        _ => build(commit, Profile::Dev, &["mqnamesrv", "mqcontroller", "mqbroker", "mqproxy"]).expect("the release"),
    };
    directory.join(name)
}

/// Returns the directory with these programs of a revision.
///
/// # Errors
/// The revision is unknown, or does not build.
pub fn build(revision: &str, profile: Profile, programs: &[&str]) -> io::Result<PathBuf> {
    let git = || {
        let mut git = Command::new("git");
        git.current_dir(workspace());
        git
    };
    let commit = run(git().args(["rev-parse", "--verify", "--end-of-options", &format!("{revision}^{{commit}}")]))
        .map_err(|_| io::Error::other(format!("{revision} is neither a git revision nor a file")))?;
    let directory = target().join("revisions");
    let (name, built, kept) = match profile {
        Profile::Dev => ("dev", "debug", directory.join(&commit).join("debug")),
        Profile::Release => ("release", "release", directory.join(&commit)),
    };
    fs::create_dir_all(&kept)?;
    let lock = File::create(directory.join("lock"))?;
    lock.lock()?;
    if programs.iter().all(|program| kept.join(program).exists()) {
        return Ok(kept);
    }
    crate::before_build(format_args!("the build of {revision}"));
    // One place for all sources, so that their builds share the dependencies.
    let (source, archive) = (directory.join("source"), directory.join("source.tar"));
    let _ = fs::remove_dir_all(&source);
    fs::create_dir_all(&source)?;
    run(git().args(["archive", &commit, "--output"]).arg(&archive))?;
    // With the commit's modification times, cargo would take the last build for a current one.
    run(Command::new("tar").arg("-xmf").arg(&archive).current_dir(&source))?;
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--profile", name, "--locked"]);
    for program in programs {
        cargo.args(["--package", program.trim_start_matches("mq"), "--bin", program]);
    }
    run(cargo.current_dir(&source).env("CARGO_TARGET_DIR", directory.join("target")))?;
    for program in programs {
        fs::rename(directory.join("target").join(built).join(program), kept.join(program))?;
    }
    Ok(kept)
}

/// Returns the standard output.
fn run(command: &mut Command) -> io::Result<String> {
    let output = command.stderr(Stdio::inherit()).output()?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
        false => Err(io::Error::other(format!("{command:?}: {}", output.status))),
    }
}
