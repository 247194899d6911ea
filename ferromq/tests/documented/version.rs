//! The files that name the version have that of the workspace.

use crate::page::root;

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[test]
fn packages_and_manual_have_the_current_version() {
    let mut outdated = Vec::new();
    for (file, prefix) in [
        ("packaging/helm/ferromq/Chart.yaml", "\nversion: "),
        ("packaging/helm/ferromq/Chart.yaml", "appVersion: \""),
        ("packaging/container/Dockerfile", "image.version=\""),
        ("packaging/compose.yaml", ":-ferromq:"),
        ("docs/containers.md", "ferromq:"),
        ("docs/containers.md", "ferromq-"),
        ("docs/containers.md", "ferromq-operator:"),
    ] {
        let text = std::fs::read_to_string(root().join(file)).unwrap();
        let versions: Vec<_> = text.split(prefix).skip(1).filter(|rest| rest.starts_with(char::is_numeric)).collect();
        if versions.is_empty() || !versions.iter().all(|rest| rest.starts_with(VERSION)) {
            outdated.push((file, prefix));
        }
    }
    assert!(outdated.is_empty(), "expected {VERSION} after {outdated:#?}");
}

#[test]
fn the_changelog_begins_with_the_current_version() {
    let changelog = std::fs::read_to_string(root().join("CHANGELOG.md")).unwrap();
    let newest = changelog.lines().find_map(|line| line.strip_prefix("## ")).unwrap();
    assert_eq!(newest.split(' ').next(), Some(VERSION));
}
