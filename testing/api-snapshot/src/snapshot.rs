//! A public API, and its format `api.txt`.
//!
//! Each item has a line for each of its public paths, followed by indented facts that programs can rely on:
//!
//! ```text
//! store::Extent
//! store::log::Extent
//!   exhaustive Extent { end, start }
//!   Extent::end: u64
//!   fn Extent::len(&self) -> u64
//!   impl Send for Extent
//! ```
//!
//! Facts name types without their modules, so that files can move. A compatible change only adds paths and facts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Begins the fact that lists all fields of a struct or variant, or all variants of an enum.
pub(crate) const EXHAUSTIVE: &str = "exhaustive ";
/// Begins the fact that lists the members of a trait that have no default.
pub(crate) const REQUIRED: &str = "required ";

/// A module, type, trait, function, constant or macro.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Item {
    pub(crate) paths: BTreeSet<String>,
    pub(crate) facts: BTreeSet<String>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub(crate) items: BTreeSet<Item>,
}

impl Snapshot {
    pub(crate) fn parse(text: &str) -> Snapshot {
        let mut items: Vec<Item> = Vec::new();
        for line in text.lines() {
            match (line.strip_prefix("  "), items.last_mut()) {
                (Some(fact), Some(item)) => _ = item.facts.insert(fact.to_owned()),
                (None, Some(item)) if item.facts.is_empty() => _ = item.paths.insert(line.to_owned()),
                _ => items.push(Item { paths: [line.to_owned()].into(), facts: BTreeSet::new() }),
            }
        }
        Snapshot { items: items.into_iter().collect() }
    }

    /// Returns the facts of each path. A module, a function and a macro may share one.
    pub(crate) fn by_path(&self) -> BTreeMap<&str, BTreeSet<&str>> {
        let mut facts = BTreeMap::<_, BTreeSet<_>>::new();
        for item in &self.items {
            for path in &item.paths {
                facts.entry(path.as_str()).or_default().extend(item.facts.iter().map(String::as_str));
            }
        }
        facts
    }
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for item in &self.items {
            item.paths.iter().try_for_each(|path| writeln!(f, "{path}"))?;
            item.facts.iter().try_for_each(|fact| writeln!(f, "  {fact}"))?;
        }
        Ok(())
    }
}
