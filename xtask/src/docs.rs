//! Runs rustdoc, whose JSON is also the input of the API snapshot.

use std::path::PathBuf;

use crate::cargo::{built, cargo, output, program, root, run, target};

/// Fails on a warning of rustdoc.
pub(crate) fn check(_: &[String]) -> Result<(), String> {
    // The JSON of a removed crate must not stay.
    let _ = std::fs::remove_dir_all(json_dir());
    // With examples among the targets cargo chooses the features of the step `clippy`, and reuses its dependencies.
    let targets = ["--lib", "--bin", "ferromq", "--examples"];
    let sysroot = output(program("rustc".as_ref()).args(["--print", "sysroot"]))?;
    run(cargo()
        // With the environment that `cargo clippy` sets, cargo does not check our own crates a second time either.
        .env("RUSTC_WORKSPACE_WRAPPER", format!("{}/bin/clippy-driver", sysroot.lines().next().unwrap_or_default()))
        .env("CLIPPY_ARGS", "-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__")
        .args(["doc", "--locked", "--no-deps", "--workspace"])
        .args(targets)
        .env("RUSTDOC", root().join("xtask/src/rustdoc-json.sh"))
        .env("RUSTDOCFLAGS", "-D warnings"))
}

/// Compares the public API with that of each release.
pub(crate) fn check_api(_: &[String]) -> Result<(), String> {
    run(built("api-snapshot").arg("check").arg(json_dir()).arg("compat-tests/golden/released"))
}

/// Writes the public API into a file.
pub(crate) fn record_api(file: &str) -> Result<(), String> {
    let file = std::path::absolute(file).map_err(|error| format!("{file}: {error}"))?;
    run(built("api-snapshot").arg("record").arg(json_dir()).arg(file))
}

fn json_dir() -> PathBuf {
    target().join("doc")
}
