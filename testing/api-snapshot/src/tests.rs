//! The check on the recorded releases, and on small crates that the real rustdoc describes.

use std::collections::BTreeSet;
use std::process::Command;

use super::*;

#[test]
fn the_known_breaks_of_dd5ded4_are_found() {
    let releases = read_releases(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../compat-tests/golden/released"));
    let mut releases = releases.unwrap();
    releases.retain(|release| ["b167253", "dd5ded4"].contains(&release.name.as_str()));
    let [old, new] = ["b167253", "dd5ded4"].map(|name| releases.iter().find(|release| release.name == name).unwrap());
    let breaks = check::breaks(&new.api, old);
    let names: BTreeSet<_> = breaks.iter().map(check::Violation::name).collect();
    assert!(names.is_superset(&["Elections", "Parts", "Route", "Turn"].into()), "{names:?}");
    // The rest is accepted in `check.rs`, and these are repaired.
    let violations = check::violations(&new.api, &releases);
    let names: BTreeSet<_> = violations.iter().map(check::Violation::name).collect();
    assert_eq!(names, ["Cx", "Elections", "Parts"].into());
}

fn api(source: &str) -> Snapshot {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("lib.rs"), source).unwrap();
    let mut rustdoc = Command::new("rustdoc");
    rustdoc.args(["--edition=2024", "-Awarnings", "-Zunstable-options", "--output-format=json", "--out-dir"]);
    assert!(
        rustdoc.arg(dir.path()).arg(dir.path().join("lib.rs")).env("RUSTC_BOOTSTRAP", "1").status().unwrap().success()
    );
    let snapshot = rustdoc::read(dir.path()).unwrap();
    assert_eq!(Snapshot::parse(&snapshot.to_string()), snapshot);
    snapshot
}

/// Puts each pair of sources into a module, and returns the pairs with a violation.
fn rejected<'a>(changes: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
    let module = |number: usize, source: &str| format!("pub mod m{number} {{ {source} }}\n");
    let (old, new): (String, String) =
        changes.iter().enumerate().map(|(number, (old, new))| (module(number, old), module(number, new))).unzip();
    let (current, releases) = (api(&new), [Release { name: "old".to_owned(), api: api(&old) }]);
    let report: String = check::violations(&current, &releases).iter().map(ToString::to_string).collect();
    let is_rejected = |number: &usize| report.contains(&format!("lib::m{number}::"));
    (0..changes.len()).filter(is_rejected).map(|number| changes[number]).collect()
}

#[test]
fn breaks_and_new_exhaustive_types_are_rejected() {
    let changes = [
        ("pub fn f() {}", ""),
        ("pub fn f(_: u32) {}", "pub fn f(_: u64) {}"),
        ("pub const fn f() {}", "pub fn f() {}"),
        ("pub const C: u8 = 1;", "pub const C: u16 = 1;"),
        ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, pub b: u8 }"),
        ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, b: u8 }"),
        ("pub struct S { pub a: u8 }", "#[non_exhaustive] pub struct S { pub a: u8 }"),
        ("pub struct S { pub a: u8, b: u8 }", "pub struct S { pub a: i8, b: u8 }"),
        ("pub struct S(pub u8);", "pub struct S(pub u8, u8);"),
        ("pub struct S;", "pub struct S(u8);"),
        ("#[derive(Clone)] pub struct S(u8);", "pub struct S(u8);"),
        ("pub struct S(u8);", "pub struct S(std::rc::Rc<u8>);"),
        ("pub struct S(u8); impl S { pub fn f(&self) {} }", "pub struct S(u8); impl S { pub fn f(&mut self) {} }"),
        ("pub struct Old { pub a: u8 }", "pub struct New { pub a: u8, b: u8 } pub type Old = New;"),
        ("pub enum E { A }", "pub enum E { A, B }"),
        ("#[non_exhaustive] pub enum E { A { x: u8 } }", "#[non_exhaustive] pub enum E { A { x: u8, y: u8 } }"),
        ("#[non_exhaustive] pub enum E { A(u8) }", "#[non_exhaustive] pub enum E { A(u8, u8) }"),
        ("pub trait T {}", "pub trait T { fn f(); }"),
        ("pub mod a { pub struct S(u8); } pub use a::S;", "mod a { pub struct S(u8); } pub use a::S;"),
        ("pub use std::time::Duration;", ""),
        ("", "pub struct S { pub a: u8 }"),
        ("", "pub enum E { A }"),
    ];
    assert_eq!(rejected(&changes), changes);
}

#[test]
fn compatible_changes_are_accepted() {
    let changes = [
        ("", "pub fn f() {} pub struct S(u8); #[non_exhaustive] pub enum E { A { x: u8 } }"),
        ("pub fn f(a: u8) {}", "#[deprecated] pub const fn f(b: u8) {}"),
        ("pub struct S { pub a: u8, b: u8 }", "#[derive(Clone)] pub struct S { pub a: u8, pub c: u8, d: u8 }"),
        ("pub struct S { pub a: u8, b: u8 }", "pub struct S { pub a: u8 }"),
        ("pub struct S(u8);", "pub struct S(u8, u8);"),
        ("#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B }"),
        ("pub trait T { fn f(); }", "pub trait T { fn f(); fn g() {} }"),
        ("pub const C: u8 = 1;", "pub const C: u8 = 2;"),
        ("pub trait U { fn f(); }", "pub trait U { fn f() {} }"),
        (
            "pub struct A(u8); pub struct B(u8); impl From<A> for B { fn from(a: A) -> B { B(a.0) } }",
            "pub struct B(u8); pub struct A(u8); impl From<A> for B { fn from(a: A) -> B { B(a.0) } }",
        ),
        (
            "pub struct L<'a>(&'a u8); impl<'a> L<'a> { pub fn f() {} }",
            "pub struct L<'a>(&'a u8); impl L<'_> { pub fn f() {} }",
        ),
        (
            "pub struct Old { pub a: u8 } pub fn f(_: Old) {}",
            "pub struct New { pub a: u8 } pub type Old = New; pub fn f(_: New) {}",
        ),
        (
            "pub struct S; impl S { pub fn f(_: S) {} } pub fn g(_: S) {}",
            "pub mod moved { pub struct S; impl S { pub fn f(_: S) {} } } pub use moved::S; pub fn g(_: S) {}",
        ),
    ];
    assert_eq!(rejected(&changes), []);
}
