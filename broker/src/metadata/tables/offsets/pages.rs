//! The offsets of lite topics in pages, for another FerroMQ broker. There may be more than one response holds.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use store::lmq::QUEUE_ID;

use super::Offsets;

/// Offsets by group, each list sorted by lite topic: one page, or all of them.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LiteOffsetList(BTreeMap<Box<str>, Vec<(Box<str>, i64)>>);

impl LiteOffsetList {
    /// The group and the lite topic of the last offset.
    pub(crate) fn last(&self) -> Option<(&str, &str)> {
        self.iter().next_back().map(|(group, topic, _)| (group, topic))
    }

    /// Adds the next page. Returns false, and adds nothing, if its offsets are not in order after the known ones.
    pub(crate) fn append(&mut self, page: LiteOffsetList) -> bool {
        let keys = self.last().into_iter().chain(page.iter().map(|(group, topic, _)| (group, topic)));
        let is_in_order = keys.is_sorted_by(|key, next| key < next);
        for (group, offsets) in page.0.into_iter().filter(|_| is_in_order) {
            self.0.entry(group).or_default().extend(offsets);
        }
        is_in_order
    }

    pub(super) fn contains(&self, group: &str, topic: &str) -> bool {
        self.0.get(group).is_some_and(|offsets| offsets.binary_search_by(|(known, _)| (**known).cmp(topic)).is_ok())
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = (&str, &str, i64)> {
        self.0.iter().flat_map(|(group, all)| all.iter().map(move |(topic, offset)| (&**group, &**topic, *offset)))
    }
}

impl Offsets {
    /// Whether any group has an offset in a lite topic.
    pub(crate) fn has_lite_offsets(&self) -> bool {
        self.committed.lite_bytes() > 0
    }

    /// Up to `limit` offsets after that of a group in a lite topic. Empty after the last one.
    pub(crate) fn lite_page(&self, (after_group, after_topic): (&str, &str), mut limit: usize) -> LiteOffsetList {
        let mut page = LiteOffsetList::default();
        for group in self.committed.lite_groups().into_iter().filter(|group| **group >= *after_group) {
            let after = if *group == *after_group { after_topic } else { "" };
            let slots = self.committed.lite_entries_after(group.clone(), after.into());
            let offsets = slots.filter_map(|(topic, slot)| Some((topic, slot.position(QUEUE_ID)?.committed)));
            let offsets: Vec<_> = offsets.take(limit).collect();
            limit -= offsets.len();
            page.0.extend((!offsets.is_empty()).then(|| (Box::from(&*group), offsets)));
        }
        page
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use remoting::body::fastjson;

    use super::*;

    #[test]
    fn the_pages_of_any_size_replace_the_lite_offsets_of_a_slave() {
        let name = |number: i64| format!("%LMQ%$P${number}");
        let dir = tempfile::tempdir().unwrap();
        let master = Offsets::load_light(dir.path(), Arc::default()).unwrap();
        master.set("G", "T", 0, 9);
        let expected =
            [("A", 3), ("G", 1500), ("%LMQ%H", 2)].map(|(group, count)| (0..count).map(move |it| (group, it)));
        let expected: Vec<_> = expected.into_iter().flatten().collect();
        expected.iter().for_each(|(group, number)| master.set(group, &name(*number), 0, number + 1));
        for limit in [2, 5, 1100, 5000] {
            let mut all = LiteOffsetList::default();
            loop {
                let text = serde_json::to_vec(&master.lite_page(all.last().unwrap_or_default(), limit)).unwrap();
                let page: LiteOffsetList = serde_json::from_slice(&text).unwrap();
                match page.iter().count() {
                    0 => break,
                    count => assert!(count <= limit && all.append(page)),
                }
            }
            assert!(!all.append(master.lite_page(("", ""), 1)), "a repeated page");

            let dir = tempfile::tempdir().unwrap();
            let slave = Offsets::load_light(dir.path(), Arc::default()).unwrap();
            [1, 7777].into_iter().for_each(|number| slave.set("G", &name(number), 0, 50));
            let tables = fastjson::from_slice(&master.encode_without_lite()).unwrap();
            slave.take_over_with_lite(tables, &all, &BTreeSet::new()).unwrap();
            assert!(expected.iter().all(|(group, number)| slave.query(group, &name(*number), 0) == Some(number + 1)));
            assert_eq!((slave.count(), slave.query("G", "T", 0)), (expected.len() + 1, Some(9)));
        }
    }
}
