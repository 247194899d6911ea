//! Keeps downloads and builds out of the tests, where they would count towards a timeout.

use crate::cargo::{self, built};
use crate::level::Level;

/// Downloads and builds all that the tests of a level need.
pub(crate) fn run(level: Level) -> Result<(), String> {
    cargo::run(built("prepare-tests").envs(level.variable()))
}

/// Returns the environment variable that makes a test fail instead of downloading or building.
pub(crate) fn variable() -> [(&'static str, &'static str); 1] {
    [("FERROMQ_TESTS_ARE_PREPARED", "true")]
}
