//! The rules: every released fact still holds, and new types can grow.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::snapshot::{EXHAUSTIVE, REQUIRED, Snapshot};

/// The items of b167253 that dd5ded4 changed for good. The snapshot of dd5ded4 protects them from further changes.
const ACCEPTED_CHANGES: (&str, [&str; 6]) = (
    "b167253",
    [
        // Breaks; the changelog says what to write instead.
        "Route",
        "Turn",
        // Callers compile as before. These return a named future:
        "start",
        "start_beside",
        // A bound has moved from the `impl` to its methods.
        "GroupTopics",
        // It returns a renamed type that has no public path.
        "SharedQueue",
    ],
);

pub(crate) struct Release {
    pub(crate) name: String,
    pub(crate) api: Snapshot,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Violation<'a> {
    /// A released path is gone.
    Removed { release: &'a str, path: &'a str },
    /// Released facts about a path no longer hold.
    Changed { release: &'a str, path: &'a str, removed: Vec<&'a str>, added: Vec<&'a str> },
    /// A new type or variant could never get another field or variant.
    Exhaustive { path: &'a str, fact: &'a str },
}

impl Violation<'_> {
    /// The last segment of the item's path.
    pub(crate) fn name(&self) -> &str {
        let (Self::Removed { path, .. } | Self::Changed { path, .. } | Self::Exhaustive { path, .. }) = self;
        path.rsplit("::").next().unwrap_or(path)
    }
}

pub(crate) fn violations<'a>(current: &'a Snapshot, releases: &'a [Release]) -> Vec<Violation<'a>> {
    let mut violations = Vec::new();
    for release in releases {
        let is_accepted = |violation: &Violation<'_>| {
            release.name == ACCEPTED_CHANGES.0 && ACCEPTED_CHANGES.1.contains(&violation.name())
        };
        violations.extend(breaks(current, release).into_iter().filter(|violation| !is_accepted(violation)));
    }
    violations.extend(new_exhaustive_types(current, releases));
    violations
}

/// Returns what keeps a program written against `release` from compiling.
pub(crate) fn breaks<'a>(current: &'a Snapshot, release: &'a Release) -> Vec<Violation<'a>> {
    let (aliases, current, name) = (aliases(current), current.by_path(), release.name.as_str());
    let compare = |(path, released): (&'a str, BTreeSet<&'a str>)| {
        let Some(facts) = current.get(path) else { return Some(Violation::Removed { release: name, path }) };
        let unmatched = |these: &BTreeSet<&'a str>, those: &BTreeSet<&str>| -> Vec<&'a str> {
            let is_matched = |fact| those.iter().any(|other| words(fact, &aliases).eq(words(other, &aliases)));
            these.iter().copied().filter(|fact| !those.contains(fact) && !is_matched(fact)).collect()
        };
        let mut removed = unmatched(&released, facts);
        removed.retain(|fact| !facts.iter().any(|current| requires_less(current, fact)));
        (!removed.is_empty()).then(|| Violation::Changed {
            release: name,
            path,
            removed,
            added: unmatched(facts, &released),
        })
    };
    release.api.by_path().into_iter().filter_map(compare).collect()
}

/// Returns the names of the facts `type Old = New`.
fn aliases(api: &Snapshot) -> BTreeMap<&str, &str> {
    let facts = api.items.iter().flat_map(|item| &item.facts);
    facts.filter_map(|fact| fact.strip_prefix("type ")?.split_once(" = ")).collect()
}

/// Splits a fact into names and single other characters, and resolves aliases.
fn words<'a>(fact: &'a str, aliases: &'a BTreeMap<&str, &str>) -> impl Iterator<Item = &'a str> {
    let is_name = |char: char| char.is_alphanumeric() || char == '_';
    let parts = fact.split_inclusive(move |char| !is_name(char));
    let words =
        parts.flat_map(move |part| <[_; 2]>::from(part.split_at(part.trim_end_matches(|char| !is_name(char)).len())));
    words.map(|word| aliases.get(word).copied().unwrap_or(word))
}

/// Whether both facts list the required members of a trait, and `current` has no further one.
fn requires_less(current: &str, released: &str) -> bool {
    let [current, released] =
        [current, released].map(|fact| Some(BTreeSet::from_iter(fact.strip_prefix(REQUIRED)?.split([' ', ',']))));
    current
        .zip(released)
        .is_some_and(|(current, released)| current.iter().all(|word| word.is_empty() || released.contains(word)))
}

fn new_exhaustive_types<'a>(current: &'a Snapshot, releases: &[Release]) -> Vec<Violation<'a>> {
    let released: BTreeSet<_> =
        releases.iter().flat_map(|release| &release.api.items).flat_map(|item| &item.paths).collect();
    let new = current.items.iter().filter(|item| !item.paths.iter().any(|path| released.contains(path)));
    new.filter_map(|item| {
        // A variant such as `Enum::Variant` may be exhaustive: its enum can get another one.
        let is_type = |fact: &&String| fact.starts_with(EXHAUSTIVE) && !fact.contains("::");
        Some(Violation::Exhaustive { path: item.paths.first()?, fact: item.facts.iter().find(is_type)? })
    })
    .collect()
}

impl fmt::Display for Violation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Removed { release, path } => write!(f, "{path} of release {release} is missing"),
            Self::Changed { release, path, removed, added } => {
                write!(f, "{path} is incompatible with release {release}:")?;
                removed.iter().try_for_each(|fact| write!(f, "\n  - {fact}"))?;
                added.iter().try_for_each(|fact| write!(f, "\n  + {fact}"))
            }
            Self::Exhaustive { path, fact } => {
                write!(f, "{path} is new and cannot grow; add #[non_exhaustive] or a private field:\n  + {fact}")
            }
        }
    }
}
