//! Runs tests with cargo-nextest, which `.config/nextest.toml` configures.

use std::fs::File;
use std::process::Command;
use std::time::Duration;

use crate::cargo::{binaries_dir, cargo, output, run, target};
use crate::level::Level;
use crate::selection::{Selection, Speed};
use crate::{conda, preparation, skips, slow};

const BINARIES_FILE: &str = "nextest-binaries.json";
const METADATA_FILE: &str = "nextest-metadata.json";

/// Builds all test programs, and records them for [`command`].
pub(crate) fn build(level: Level) -> Result<(), String> {
    if level == Level::Full {
        preparation::run(level)?;
    }
    let file = |name| File::create(target().join(name)).map_err(|error| format!("{name}: {error}"));
    run(cargo().args(["metadata", "--locked", "--format-version=1", "--no-deps"]).stdout(file(METADATA_FILE)?))?;
    let list = ["list", "--locked", "--workspace", "--list-type=binaries-only", "--message-format=json"];
    run(nextest().args(list).stdout(file(BINARIES_FILE)?))
}

/// Returns the command `run` or `list` for the tests of a level. The command builds nothing.
pub(crate) fn command(subcommand: &str, level: Level) -> Command {
    let mut command = nextest();
    command.args([subcommand, "--color=never", "--run-ignored", if level == Level::Full { "all" } else { "default" }]);
    command.arg("--binaries-metadata").arg(target().join(BINARIES_FILE));
    command.arg("--cargo-metadata").arg(target().join(METADATA_FILE));
    command.env("FERROMQ_BIN_DIR", binaries_dir()).envs(level.variable()).envs(skips::variable());
    command.envs(preparation::variable());
    command
}

/// Returns the last arguments of the command `run`, which limit it to the current selection.
pub(crate) fn selected_tests() -> Result<Vec<String>, String> {
    let selection = Selection::current();
    if let Some(filters) = selection.filters() {
        return Ok(["--"].into_iter().chain(filters).map(str::to_owned).collect());
    }
    let list = |level| output(command("list", level).arg("--message-format=oneline"));
    let (all, quick) = (list(Level::Full)?, list(Level::Default)?);
    let speed = |name: &str| if quick.lines().any(|line| line == name) { Speed::Quick } else { Speed::Slow };
    let selected = all.lines().filter(|name| selection.includes(name, speed(name)));
    let names = selected.filter_map(|name| Some(name.split_once(' ')?.1));
    Ok(["--no-tests=pass", "--", "--exact", slow::NO_TEST].into_iter().chain(names).map(str::to_owned).collect())
}

fn nextest() -> Command {
    let mut command = cargo();
    command.arg("nextest").env("PATH", conda::path()).env_remove("NEXTEST_RETRIES");
    command
}

/// One run of one test.
#[derive(Debug, PartialEq)]
pub(crate) struct TestRun<'a> {
    /// The names of the test program and of the test.
    pub(crate) name: &'a str,
    pub(crate) has_passed: bool,
    pub(crate) duration: Duration,
}

/// Reads the status lines in the output of `run`. The summary at its end repeats the failures, and is left out.
pub(crate) fn test_runs(output: &str) -> impl Iterator<Item = TestRun<'_>> {
    output.lines().take_while(|line| !line.starts_with("     Summary [")).filter_map(|line| {
        let (status, rest) = line.split_once(" [")?;
        let (seconds, rest) = rest.split_once("s] (")?;
        let duration = Duration::try_from_secs_f64(seconds.trim().parse().ok()?).ok()?;
        Some(TestRun { name: rest.split_once(") ")?.1, has_passed: matches!(status.trim(), "PASS" | "LEAK"), duration })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_finished_test_counts_once() {
        let output = "    Starting 2 tests across 1 binary
        PASS [   0.500s] (1/2) store::it a::b
        SLOW [>300.000s] (───) store::it c
     SIGABRT [ 301.000s] (2/2) store::it c
     Summary [ 301.000s] 2 tests run: 1 passed, 1 failed, 0 skipped
     SIGABRT [ 301.000s] (2/2) store::it c";
        let runs: Vec<_> = test_runs(output).map(|run| (run.name, run.has_passed, run.duration.as_millis())).collect();
        assert_eq!(runs, [("store::it a::b", true, 500), ("store::it c", false, 301_000)]);
    }
}
