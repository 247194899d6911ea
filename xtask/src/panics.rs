//! Repeats the messages of failed tests at the end of a run, because the logs of their servers bury them.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

use crate::cargo::target;

const MAX_PANICS: usize = 3;
/// Of each panic.
const MAX_LINES: usize = 5;
const MAX_LINE_CHARS: usize = 300;

fn file() -> PathBuf {
    target().join("panics")
}

/// Notes the first panics in the output of a failed test program.
pub(crate) fn note(output: &[u8]) {
    // The list is information only.
    let file = File::options().create(true).append(true).open(file());
    let _ = file.and_then(|mut file| file.write_all(excerpt(&String::from_utf8_lossy(output)).as_bytes()));
}

/// Returns and removes what was noted.
pub(crate) fn take() -> Option<String> {
    let text = fs::read_to_string(file()).ok()?;
    let _ = fs::remove_file(file());
    Some(text)
}

/// Returns the messages of the first panics in the output of a test program.
pub(crate) fn excerpt(output: &str) -> String {
    let lines: Vec<_> = output.lines().collect();
    let starts = (0..lines.len()).filter(|at| lines[*at].contains(" panicked at ")).take(MAX_PANICS);
    let is_message = |line: &&&str| !["stack backtrace", "note: "].iter().any(|end| line.trim().starts_with(end));
    let messages = starts.flat_map(|at| lines[at..].iter().take(MAX_LINES).take_while(is_message));
    messages.flat_map(|line| line.chars().take(MAX_LINE_CHARS).chain(['\n'])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_is_shown_without_backtrace_and_logs() {
        let output = "log\nthread 'a' panicked at a.rs:1:\nwhy\nstack backtrace:\n0: x\nlog\n";
        assert_eq!(excerpt(output), "thread 'a' panicked at a.rs:1:\nwhy\n");
    }
}
