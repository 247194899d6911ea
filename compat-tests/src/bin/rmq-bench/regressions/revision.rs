//! Builds the broker of a git revision in `target/revisions/`, once.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use compat_tests::harness::binaries::{target, workspace};

use super::Error;

/// Returns the path of the revision's `mqbroker`, built with its own `release` profile.
pub(super) fn broker(revision: &str) -> Result<PathBuf, Error> {
    let git = || {
        let mut git = Command::new("git");
        git.current_dir(workspace());
        git
    };
    let commit = run(git().args(["rev-parse", "--verify", "--end-of-options", &format!("{revision}^{{commit}}")]))
        .map_err(|_| format!("{revision} is neither a git revision nor a file"))?;
    let directory = target().join("revisions");
    let program = directory.join(&commit).join("mqbroker");
    if program.exists() {
        return Ok(program);
    }
    // One place for all sources, so that their builds share the dependencies.
    let (source, archive) = (directory.join("source"), directory.join("source.tar"));
    let _ = fs::remove_dir_all(&source);
    fs::create_dir_all(&source)?;
    run(git().args(["archive", &commit, "--output"]).arg(&archive))?;
    // With the commit's modification times, cargo would take the last build for a current one.
    run(Command::new("tar").arg("-xmf").arg(&archive).current_dir(&source))?;
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--release", "--locked", "--package", "broker", "--bin", "mqbroker"]);
    run(cargo.current_dir(&source).env("CARGO_TARGET_DIR", directory.join("target")))?;
    fs::create_dir_all(directory.join(&commit))?;
    fs::rename(directory.join("target/release/mqbroker"), &program)?;
    Ok(program)
}

/// Returns the standard output.
fn run(command: &mut Command) -> Result<String, Error> {
    let output = command.stderr(Stdio::inherit()).output()?;
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout)?.trim().to_owned()),
        false => Err(format!("{command:?}: {}", output.status).into()),
    }
}
