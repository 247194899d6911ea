//! Request modes: whether a group gets the messages of a topic by pull or by pop. The table is
//! `config/messageRequestMode.json`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use config::store_layout;
use remoting::body::request_mode::{MessageRequestMode, MessageRequestModes};
use remoting::body::topic::DataVersion;
use store::StoreError;

use crate::metadata::tables::replicated::{Replicated, ReplicatedTable};
use crate::metadata::tables::saved_table::{Change, SavedTable, encode};

/// The modes of all groups for one topic.
type Modes = BTreeMap<String, MessageRequestMode>;

/// The modes that an administrator has set. Without an entry `defaultMessageRequestMode` applies.
pub struct RequestModes {
    table: ReplicatedTable<Modes>,
}

impl RequestModes {
    /// Loads the table from `dir` (`config/` of the store).
    ///
    /// # Errors
    /// The file and its backup are damaged.
    pub(crate) fn load(dir: &Path) -> Result<RequestModes, StoreError> {
        let file = SavedTable::new(dir.join(store_layout::REQUEST_MODES.name()));
        let modes = file.load::<MessageRequestModes>()?.unwrap_or_default().message_request_mode_map;
        Ok(RequestModes { table: ReplicatedTable::new(file, modes.into_iter().collect(), DataVersion::default()) })
    }

    /// The mode of a group for a topic, if one was set.
    pub fn get(&self, topic: &str, group: &str) -> Option<MessageRequestMode> {
        self.table.read().get(topic)?.get(group).cloned()
    }

    /// Sets the mode of a group for a topic, and saves the table.
    ///
    /// # Errors
    /// The file cannot be written; the mode is lost at the next restart.
    pub(crate) fn set(&self, topic: &str, group: &str, mode: MessageRequestMode) -> Result<(), StoreError> {
        self.table.write().update(topic, |modes, _| {
            let mut modes = modes.unwrap_or_default();
            modes.insert(group.to_owned(), mode);
            Some(modes)
        });
        self.persist()
    }

    /// Removes the modes of deleted groups, and saves the table if it has changed.
    pub(crate) fn remove_groups(&self, groups: &BTreeSet<String>) -> Result<(), StoreError> {
        {
            let mut table = self.table.write();
            let affected = table.iter().filter(|(_, modes)| groups.iter().any(|group| modes.contains_key(group)));
            for topic in affected.map(|(topic, _)| topic.clone()).collect::<Vec<_>>() {
                table.update(&topic, |modes, _| {
                    let mut modes = modes?;
                    modes.retain(|group, _| !groups.contains(group));
                    Some(modes).filter(|modes| !modes.is_empty())
                });
            }
        }
        self.save()
    }

    /// Replaces the table by a copy of the master's, and saves it.
    ///
    /// # Errors
    /// The file cannot be written; the modes are lost at the next restart.
    pub(crate) fn take_over(&self, of_master: MessageRequestModes) -> Result<(), StoreError> {
        if self.snapshot() == of_master {
            return Ok(());
        }
        let modes = of_master.message_request_mode_map;
        self.table.write().replace_all(modes, DataVersion::default(), |_, modes, _, _| modes);
        self.persist()
    }

    /// The table as JSON on one line: the answer to GET_ALL_MESSAGE_REQUEST_MODE.
    pub fn encode(&self) -> Vec<u8> {
        encode(&self.snapshot(), false)
    }

    /// Saves the table if it has changed.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn persist(&self) -> Result<(), StoreError> {
        self.table.file().save(|| encode(&self.snapshot(), true))
    }

    /// All modes that were set.
    pub(crate) fn snapshot(&self) -> MessageRequestModes {
        let by_topic = self.table.read().iter().map(|(topic, modes)| (topic.clone(), modes.clone())).collect();
        MessageRequestModes { message_request_mode_map: by_topic }
    }
}

impl Replicated for RequestModes {
    type Value = Modes;
    type Entry = Modes;
    const HAS_VERSION: bool = false;

    fn table(&self) -> &ReplicatedTable<Modes> {
        &self.table
    }

    fn to_entry(modes: &Modes) -> Modes {
        modes.clone()
    }

    fn to_value(&self, _: &str, modes: Modes, _: Option<Modes>, _: Change) -> Modes {
        modes
    }

    fn save(&self) -> Result<(), StoreError> {
        if self.table.file().is_behind() { self.persist() } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use remoting::body::request_mode::RequestMode;

    #[test]
    fn modes_survive_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let modes = RequestModes::load(dir.path()).unwrap();
        assert_eq!(modes.encode(), br#"{"messageRequestModeMap":{}}"#);
        let mode = MessageRequestMode { mode: Some(RequestMode::Pop), pop_share_queue_num: 2, ..Default::default() };
        modes.set("T", "G", mode.clone()).unwrap();
        let again = RequestModes::load(dir.path()).unwrap();
        assert_eq!((again.get("T", "G"), again.get("T", "H")), (Some(mode), None));
    }

    /// Without one lock for changes and saves, an older text was written last and lacked an acknowledged mode.
    #[test]
    fn modes_that_are_set_side_by_side_are_all_in_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let modes = RequestModes::load(dir.path()).unwrap();
        for round in 0..20 {
            std::thread::scope(|scope| {
                for group in 0..8 {
                    let (modes, topic, group) = (&modes, format!("T{round}"), format!("G{group}"));
                    scope.spawn(move || modes.set(&topic, &group, MessageRequestMode::default()).unwrap());
                }
            });
            let again = RequestModes::load(dir.path()).unwrap();
            assert!(again.encode() == modes.encode(), "a mode is missing in round {round}");
        }
    }
}
