//! The time of each part of a step: its build or its tests.
//!
//! A step writes a line `SECONDS PART` for each part into its file. Parts may run in parallel.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::cargo::target;

/// Returns the file of a step.
pub(crate) fn file(step: &str) -> PathBuf {
    target().join(format!("{step}-times"))
}

/// Removes the times of an earlier run.
pub(crate) fn remove(step: &str) {
    let _ = fs::remove_file(file(step));
}

/// Adds a part to a step's file.
pub(crate) fn add(file: &Path, time: Duration, part: &str) {
    // The list is information only, so an error does not fail the step.
    let _ = File::options()
        .create(true)
        .append(true)
        .open(file)
        .and_then(|mut file| writeln!(file, "{:.1} {part}", time.as_secs_f64()));
}

/// Returns lines for the slowest parts of all steps. A step without parts counts as one.
pub(crate) fn slowest(steps: &[(&str, Duration)], most: usize) -> String {
    let mut parts: Vec<(f64, String)> = Vec::new();
    for (step, time) in steps {
        let text = fs::read_to_string(file(step)).unwrap_or_default();
        match read(&text) {
            found if found.is_empty() => parts.push((time.as_secs_f64(), (*step).to_owned())),
            found => parts.extend(found.into_iter().map(|(time, part)| (time, format!("{step}: {part}")))),
        }
    }
    parts.sort_by(|a, b| b.0.total_cmp(&a.0));
    parts.iter().take(most).map(|(time, part)| format!("{time:>7.1} s  {part}\n")).collect()
}

fn read(text: &str) -> Vec<(f64, &str)> {
    text.lines()
        .filter_map(|line| line.split_once(' '))
        .filter_map(|(time, part)| Some((time.parse().ok()?, part)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_without_parts_count_as_one() {
        let steps = [("no-such-step", Duration::from_millis(1250)), ("nor-this-one", Duration::from_secs(60))];
        assert_eq!(slowest(&steps, 2), "   60.0 s  nor-this-one\n    1.2 s  no-such-step\n");
        assert_eq!(slowest(&steps, 1).lines().count(), 1);
    }

    #[test]
    fn lines_without_a_time_are_skipped() {
        assert_eq!(read("3.5 a::b\nnoise\nx y\n10.0 store it\n"), [(3.5, "a::b"), (10.0, "store it")]);
    }
}
