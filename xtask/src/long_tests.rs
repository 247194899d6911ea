//! The long tests of the default level, which `.config/long-tests.txt` lists.

const LIST: &str = include_str!("../../.config/long-tests.txt");

/// Returns parts of the tests' names. Both cargo-nextest and a test program accept them as filters.
pub(crate) fn filters() -> impl Iterator<Item = &'static str> {
    LIST.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cargo::{output, program};

    #[test]
    fn every_listed_test_exists() {
        let mut functions = Vec::from_iter(filters().filter_map(|filter| filter.rsplit("::").next()));
        let mut grep = program("grep".as_ref());
        grep.args(["-rhowF", "--include=*.rs", "--exclude-dir=target", "-e", &functions.join("\n"), "."]);
        let found = output(&mut grep).unwrap();
        functions.retain(|function| !found.lines().any(|line| line == *function));
        assert!(functions.is_empty(), ".config/long-tests.txt lists tests that do not exist: {functions:?}");
    }
}
