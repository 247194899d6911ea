//! The steps and tests that this machine cannot run. A run lists them at its end.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

use crate::cargo::target;

/// Returns the environment variable through which `test_support::skip` finds the list.
pub(crate) fn variable() -> [(&'static str, PathBuf); 1] {
    [("FERROMQ_SKIP_LIST", file())]
}

fn file() -> PathBuf {
    target().join("skipped")
}

/// Lists `what` as skipped because a tool cannot be installed. With `CI=true` that is an error instead.
pub(crate) fn missing_tool(what: &str, reason: &str) -> Result<(), String> {
    if std::env::var_os("CI").is_some_and(|value| value == "true") {
        return Err(format!("{reason}\nCI=true forbids skipping {what}."));
    }
    let line = format!("{what}: {}\n", reason.replace('\n', " "));
    let list = File::options().create(true).append(true).open(file());
    list.and_then(|mut list| list.write_all(line.as_bytes())).map_err(|error| format!("{}: {error}", file().display()))
}

/// Returns a line `WHAT: REASON` for each skip, and empties the list.
pub(crate) fn take() -> BTreeSet<String> {
    let text = fs::read_to_string(file()).unwrap_or_default();
    let _ = fs::remove_file(file());
    text.lines().map(str::to_owned).collect()
}

/// Prints the lines of [`take`].
pub(crate) fn print(lines: &BTreeSet<String>) {
    if !lines.is_empty() {
        println!("\nSkipped on this machine:");
        lines.iter().for_each(|line| println!("  {line}"));
    }
}
