//! Checks that every relative link of the manual leads to a file, and to a heading if it names one.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::page::root;

fn pages_below(directory: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let paths = paths.flat_map(|path| if path.is_dir() { pages_below(&path) } else { vec![path] });
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "md")).collect()
}

fn lines_outside_code(text: &str) -> impl Iterator<Item = &str> {
    text.split("\n```").step_by(2).flat_map(str::lines)
}

/// Returns the anchors of a page's headings, as GitHub makes them.
fn anchors(text: &str) -> BTreeSet<String> {
    let headings = lines_outside_code(text).filter(|line| line.starts_with('#'));
    let kept = |char: char| char.is_alphanumeric() || matches!(char, '-' | '_' | ' ');
    let anchor = |heading: &str| heading.trim_start_matches('#').trim().to_lowercase().replace(|c| !kept(c), "");
    headings.map(|heading| anchor(heading).replace(' ', "-")).collect()
}

fn broken_links(page: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(page).unwrap();
    let targets = lines_outside_code(&text).flat_map(|line| line.split("](").skip(1));
    let links = targets.filter_map(|rest| Some(rest.split_once(')')?.0)).filter(|link| !link.contains("://"));
    let resolves = |link: &str| {
        let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
        let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
        target.exists() && (anchor.is_empty() || anchors(&std::fs::read_to_string(target).unwrap()).contains(anchor))
    };
    links.filter(|link| !resolves(link)).map(str::to_owned).collect()
}

#[test]
fn every_link_has_a_target() {
    let mut pages = pages_below(&root().join("docs"));
    pages.extend(["README.md", "CONTRIBUTING.md", "CHANGELOG.md"].map(|name| root().join(name)));
    let broken = pages.iter().map(|page| (page, broken_links(page))).filter(|(_, links)| !links.is_empty());
    let broken: Vec<_> = broken.collect();
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn a_missing_file_or_heading_is_found() {
    let directory = tempfile::tempdir().unwrap();
    let page = directory.path().join("a.md");
    let text = "# The `First` one\n[a](#the-first-one) [b](a.md#code) [c](b.md)\n```\n# code [d](c.md)\n```\n";
    std::fs::write(&page, text).unwrap();
    assert_eq!(broken_links(&page), ["a.md#code", "b.md"]);
}
