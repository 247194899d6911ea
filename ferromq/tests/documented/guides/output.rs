//! Compares what a command has printed with the lines that a page shows.

/// Returns the first shown line that is not printed after the ones before it. `...` stands for any text, and the width
/// of spaces does not matter.
pub(super) fn missing_line<'a>(shown: &'a str, printed: &str) -> Option<&'a str> {
    let mut printed = printed.lines().map(squeezed);
    let mut wanted = shown.lines().filter(|line| !matches!(line.trim(), "" | "..."));
    wanted.find(|line| !printed.any(|candidate| fits(&squeezed(line), &candidate)))
}

fn squeezed(line: &str) -> String {
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn fits(pattern: &str, line: &str) -> bool {
    let Some((start, rest)) = pattern.split_once("...") else { return pattern == line };
    let Some(line) = line.strip_prefix(start) else { return false };
    (0..=line.len()).filter_map(|at| line.get(at..)).any(|tail| fits(rest, tail))
}

#[test]
fn lines_must_be_whole_and_in_order() {
    let printed = "first   line\nsent 3 messages at noon\nlast";
    assert_eq!(missing_line("first line\n...\nsent 3 ... noon", printed), None);
    assert_eq!(missing_line("sent 3", printed), Some("sent 3"));
    assert_eq!(missing_line("sent 4 ...", printed), Some("sent 4 ..."));
    assert_eq!(missing_line("last\nfirst line", printed), Some("first line"));
}
