//! Reads the pages of the manual, and checks or updates their generated parts.

use std::path::{Path, PathBuf};

const END_MARKER: &str = "<!-- end generated -->";

/// Returns the root of the repository.
pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Reads a page by its path below `docs/`.
pub(crate) fn read(name: &str) -> String {
    std::fs::read_to_string(root().join("docs").join(name)).unwrap_or_else(|error| panic!("docs/{name}: {error}"))
}

/// Returns the pages in `docs/` or a folder of it, by their path below `docs/`.
pub(crate) fn names_in(folder: &str) -> Vec<String> {
    let entries = std::fs::read_dir(root().join("docs").join(folder)).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path()).filter(|path| path.extension().is_some_and(|it| it == "md"));
    paths.map(|path| format!("{folder}{}", path.file_name().unwrap().display())).collect()
}

/// Asserts that each part of a page has the given text, or writes it there if `UPDATE_DOCS` is set. A part stands
/// between `<!-- generated: NAME -->` and [`END_MARKER`]. Only one test may call this for a page.
pub(crate) fn assert_current(name: &str, parts: &[(&str, String)]) {
    let current = read(name);
    let mut wanted = current.clone();
    for (part, text) in parts {
        let marker = format!("<!-- generated: {part} -->\n");
        let (before, rest) = wanted.split_once(&marker).unwrap_or_else(|| panic!("docs/{name} lacks {marker}"));
        let (_, after) = rest.split_once(END_MARKER).unwrap_or_else(|| panic!("docs/{name}: {part} has no end"));
        wanted = format!("{before}{marker}\n{}\n\n{END_MARKER}{after}", text.trim());
    }
    if wanted == current {
        return;
    }
    if std::env::var_os("UPDATE_DOCS").is_none() {
        let difference = current.lines().zip(wanted.lines()).find(|(found, expected)| found != expected);
        let (found, expected) = difference.unwrap_or_default();
        panic!(
            "docs/{name} is outdated. Run `UPDATE_DOCS=1 cargo test --workspace --test documented`.\n\
             found:    {found}\nexpected: {expected}"
        );
    }
    // Other tests read the page meanwhile, so it is replaced in one step.
    let path = root().join("docs").join(name);
    let temporary = path.with_extension("tmp");
    std::fs::write(&temporary, wanted).unwrap();
    std::fs::rename(temporary, path).unwrap();
}

/// Returns the pages that the index links to under a heading, also under its subheadings.
pub(crate) fn listed_under(heading: &str) -> Vec<String> {
    let index = read("README.md");
    let level = |line: &str| line.len() - line.trim_start_matches('#').len();
    let mut lines = index.lines().skip_while(|line| level(line) == 0 || line[level(line)..].trim() != heading);
    let own = level(lines.next().unwrap_or_else(|| panic!("docs/README.md lacks the heading {heading}")));
    let section = lines.take_while(|line| !(1..=own).contains(&level(line)));
    let links = section.flat_map(|line| line.split("](").skip(1));
    links.filter_map(|rest| Some(rest.split_once(')')?.0.to_owned())).collect()
}
