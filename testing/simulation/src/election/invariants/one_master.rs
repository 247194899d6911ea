//! Each epoch has one master at most.

use std::collections::BTreeMap;

/// The place of the master by its epoch.
#[derive(Default)]
pub(in crate::election) struct OneMaster(BTreeMap<i32, usize>);

impl OneMaster {
    pub(in crate::election) fn add(&mut self, epoch: i32, place: usize) {
        let before = self.0.insert(epoch, place);
        assert!(before.is_none_or(|before| before == place), "epoch {epoch} has the masters {before:?} and {place}");
    }
}
