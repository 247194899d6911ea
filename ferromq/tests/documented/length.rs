//! The path to production stays short, and the index has every page. Words are counted as `wc -w` does, markup included.

use crate::page;

const MAX_PATH_WORDS: usize = 9_500;

fn count_words(pages: &[String]) -> usize {
    pages.iter().map(|name| page::read(name).split_whitespace().count()).sum()
}

#[test]
fn the_path_from_install_to_production_is_short() {
    let words = count_words(&[page::listed_under("Start"), page::listed_under("From install to production")].concat());
    assert!(words < MAX_PATH_WORDS, "Start and the core guides have {words} words");
}

#[test]
fn the_index_lists_every_page() {
    let listed = ["Start", "Develop", "Guides", "Reference", "Internals"].map(page::listed_under).concat();
    let mut missing = [page::names_in(""), page::names_in("internals/")].concat();
    missing.retain(|name| name != "README.md" && !listed.contains(name));
    assert!(missing.is_empty(), "docs/README.md lacks {missing:?}");
}
