//! Finds the programs of this workspace.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// Returns the path of one of the workspace's programs (`mqnamesrv`, `mqbroker`, `store-ctl`, ...).
///
/// # Panics
/// The program does not exist and cannot be built.
pub fn binary(name: &str) -> PathBuf {
    static DIRECTORY: OnceLock<PathBuf> = OnceLock::new();
    let path = DIRECTORY.get_or_init(directory).join(name);
    assert!(path.is_file(), "{} is not there", path.display());
    path
}

/// Returns the path of a program of an earlier release.
///
/// # Panics
/// `FERROMQ_RELEASE_BIN_DIR` is not set.
pub fn released(name: &str) -> PathBuf {
    let directory = std::env::var_os("FERROMQ_RELEASE_BIN_DIR").expect("FERROMQ_RELEASE_BIN_DIR is set");
    workspace().join(directory).join(name)
}

/// Returns the root of the workspace.
pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("a crate inside the workspace")
}

/// Returns the target directory of the running test: the parent of `debug/` or `release/`.
///
/// # Panics
/// The test program is not in a target directory.
pub fn target() -> PathBuf {
    if let Some(path) = std::env::var_os("CARGO_TARGET_DIR") {
        return workspace().join(path);
    }
    let program = std::env::current_exe().expect("the path of this program");
    let deps = program.ancestors().find(|path| path.ends_with("deps")).unwrap_or(&program);
    deps.parent().and_then(Path::parent).expect("a target directory").to_owned()
}

fn directory() -> PathBuf {
    if let Some(path) = std::env::var_os("FERROMQ_BIN_DIR") {
        return PathBuf::from(path);
    }
    // They are built with the profile of this program.
    let (profile, directory) = if cfg!(debug_assertions) { ("dev", "debug") } else { ("release", "release") };
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let status = Command::new(cargo)
        .args(["build", "--profile", profile, "--workspace", "--exclude", "fuzz", "--quiet"])
        .current_dir(workspace())
        .status()
        .expect("cargo runs");
    assert!(status.success(), "cargo build --workspace failed");
    target().join(directory)
}
