//! The two levels of `cargo xtask test`.

/// Tells steps and tests their level; `test_support::Level` reads it too.
const VARIABLE: &str = "FERROMQ_TEST_LEVEL";

/// How much is tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    /// What CI runs. Plain `cargo xtask test` runs a part of it.
    Default,
    /// With the slow suites: `--full`.
    Full,
}

impl Level {
    /// Returns the level of the step that this process belongs to.
    pub(crate) fn current() -> Level {
        if std::env::var_os(VARIABLE).is_some_and(|level| level == "full") { Level::Full } else { Level::Default }
    }

    /// Returns the environment variable that selects this level.
    pub(crate) fn variable(self) -> [(&'static str, &'static str); 1] {
        [(VARIABLE, if self == Level::Full { "full" } else { "default" })]
    }
}
