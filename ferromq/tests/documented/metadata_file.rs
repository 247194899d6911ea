//! Compares `docs/metadata-file.md` with the parser of metadata files.

use std::collections::BTreeSet;

use admin::metadata::MetadataFile;
use remoting::attributes;

use crate::page;

const PAGE: &str = "metadata-file.md";

/// Returns the names in the first column of the table under the heading that contains `title`.
fn documented_names(title: &str) -> BTreeSet<String> {
    let text = page::read(PAGE);
    let lines = text.lines().skip_while(|line| !(line.starts_with('#') && line.contains(title))).skip(1);
    let rows = lines.take_while(|line| !line.starts_with('#')).filter_map(|line| line.strip_prefix('|'));
    let cells = rows.filter_map(|row| row.split('|').next());
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

/// Returns the names that the parser offers in place of an unknown one.
fn accepted_names(file: &str) -> BTreeSet<String> {
    let cause = MetadataFile::parse(PAGE, file.as_bytes()).unwrap_err().cause;
    let (_, names) = cause.split_once("expected one of ").unwrap_or_else(|| panic!("{file}: {cause}"));
    names.split(", ").map(str::to_owned).collect()
}

#[test]
fn the_reference_has_the_fields_of_every_section() {
    for section in accepted_names("unknown: {}") {
        let entry = match section.as_str() {
            "acls" | "defaultAcls" => "User:a: {Topic:b: {unknown: 0}}",
            "modes" | "bans" => "a: {b: {unknown: 0}}",
            _ => "a: {unknown: 0}",
        };
        let mut documented = documented_names(&format!("`{section}`"));
        // The page describes this field once for all sections.
        documented.insert("brokers".to_owned());
        assert_eq!(documented, accepted_names(&format!("{section}:\n  {entry}")), "{section}");
    }
}

#[test]
fn the_reference_has_every_attribute() {
    for (title, known) in [("Topic attributes", attributes::TOPIC), ("Group attributes", attributes::GROUP)] {
        let known: BTreeSet<_> = known.iter().map(|attribute| attribute.name().to_owned()).collect();
        assert_eq!(documented_names(title), known);
    }
}

#[test]
fn the_examples_are_valid() {
    // The parser reads the variable of a password.
    let text = page::read(PAGE).replace("BILLING_PASSWORD", "PATH");
    let examples: Vec<_> = text.split("```").filter_map(|block| block.strip_prefix("yaml\n")).collect();
    assert!(!examples.is_empty());
    for example in examples {
        assert_eq!(MetadataFile::parse(PAGE, example.as_bytes()).err(), None, "{example}");
    }
}
