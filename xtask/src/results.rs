//! The last result of each test and step at the full level, for `--full --failed`.
//!
//! Each line of `target/full-results` has `passed` or `failed`, the commit, the hash of the working tree, and a name.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

use crate::cargo::{output, program, target};
use crate::level::Level;
use crate::nextest;

/// Passes the commit and the hash of the working tree to the steps. Without it, nothing is recorded.
const VARIABLE: &str = "FERROMQ_TESTED_TREE";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Passed,
    Failed,
}

impl Outcome {
    pub(crate) fn of(has_passed: bool) -> Outcome {
        if has_passed { Outcome::Passed } else { Outcome::Failed }
    }
}

/// Maps a name to its last outcome, and to the hash of the working tree at that time.
pub(crate) struct Results(BTreeMap<String, (Outcome, String)>);

impl Results {
    pub(crate) fn load() -> Results {
        Results::parse(&fs::read_to_string(file()).unwrap_or_default())
    }

    pub(crate) fn parse(text: &str) -> Results {
        let entry = |line: &str| match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
            [outcome, _commit, tree, name] => {
                Some((name.to_owned(), (Outcome::of(outcome == "passed"), tree.to_owned())))
            }
            _ => None,
        };
        Results(text.lines().filter_map(entry).collect())
    }

    pub(crate) fn has_passed(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|(outcome, _)| *outcome == Outcome::Passed)
    }

    /// Rejects a repetition of a failure on the same source, because that would be a retry.
    pub(crate) fn check_changed(&self, tree: &Tree) -> Result<(), String> {
        match self.0.iter().find(|(_, result)| **result == (Outcome::Failed, tree.hash.clone())) {
            Some((name, _)) => Err(format!("{name} has failed on this source. Find the cause; a flaky test is a bug.")),
            None => Ok(()),
        }
    }
}

/// The source that is tested.
pub(crate) struct Tree {
    commit: String,
    hash: String,
}

impl Tree {
    /// Returns the current source, with its uncommitted and untracked files.
    pub(crate) fn current() -> Result<Tree, String> {
        let git = |arguments: &[&str]| {
            let mut git = program("git".as_ref());
            output(git.args(arguments).env("GIT_INDEX_FILE", target().join("full-results-index")))
        };
        git(&["add", "--all"])?;
        let commit = git(&["rev-parse", "--short", "HEAD"])?.trim().to_owned();
        Ok(Tree { commit, hash: git(&["write-tree"])?.trim().to_owned() })
    }

    /// Returns the variable with which a step records its results.
    pub(crate) fn variable(&self) -> (&'static str, String) {
        (VARIABLE, format!("{} {}", self.commit, self.hash))
    }
}

fn file() -> PathBuf {
    target().join("full-results")
}

/// Forgets all results.
pub(crate) fn clear() {
    let _ = fs::remove_file(file());
}

/// Records the result of a test or of a step at once, so that an interrupted run keeps it.
pub(crate) fn record(name: &str, outcome: Outcome) {
    let Some(tree) = std::env::var(VARIABLE).ok().filter(|_| Level::current() == Level::Full) else { return };
    let line = format!("{} {tree} {name}\n", if outcome == Outcome::Passed { "passed" } else { "failed" });
    // A result that cannot be recorded only makes its test run again.
    let _ = File::options().create(true).append(true).open(file()).and_then(|mut it| it.write_all(line.as_bytes()));
}

/// Returns the test that a line of cargo-nextest or of the compatibility tests reports.
pub(crate) fn reported(line: &str) -> Option<(String, Outcome)> {
    if let Some(run) = nextest::test_runs(line).next() {
        return Some((run.name.to_owned(), Outcome::of(run.has_passed)));
    }
    match line.strip_prefix("test ")?.split_once(" ... ")? {
        (name, verdict @ ("ok" | "FAILED")) => Some((format!("compat {name}"), Outcome::of(verdict == "ok"))),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_result_counts_and_a_failure_needs_a_change() {
        let results = Results::parse("failed c1 t1 compat a\nfailed c1 t1 compat b\npassed c1 t2 compat a\n");
        assert_eq!(["compat a", "compat b", "compat new"].map(|name| results.has_passed(name)), [true, false, false]);
        let check = |hash: &str| results.check_changed(&Tree { commit: "c1".to_owned(), hash: hash.to_owned() });
        assert!(check("t1").unwrap_err().starts_with("compat b has failed"));
        assert_eq!(check("t2"), Ok(()));
    }

    #[test]
    fn both_runners_report_results() {
        assert_eq!(
            reported("        PASS [   0.500s] (1/2) store::it a::b"),
            Some(("store::it a::b".into(), Outcome::Passed))
        );
        assert_eq!(reported("test a::b ... FAILED"), Some(("compat a::b".into(), Outcome::Failed)));
        assert_eq!(reported("test a::b ... ignored, slow"), None);
    }
}
