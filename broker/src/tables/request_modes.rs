//! Request modes: whether a group gets the messages of a topic by pull or by pop. The table is
//! `config/messageRequestMode.json`.

use std::collections::BTreeMap;
use std::path::Path;

use parking_lot::RwLock;
use remoting::body::request_mode::{MessageRequestMode, MessageRequestModes};
use store::StoreError;

use crate::tables::replicated::{ChangedKeys, Replicated};
use crate::tables::saved_table::{SavedTable, encode};

/// The modes that an administrator has set. Without an entry `defaultMessageRequestMode` applies.
pub struct RequestModes {
    table: RwLock<MessageRequestModes>,
    file: SavedTable,
    changed_keys: ChangedKeys,
}

impl RequestModes {
    /// Loads the table from `dir` (`config/` of the store).
    ///
    /// # Errors
    /// The file and its backup are damaged.
    pub fn load(dir: &Path) -> Result<RequestModes, StoreError> {
        let file = SavedTable::new(dir.join("messageRequestMode.json"));
        let table = file.load::<MessageRequestModes>()?;
        Ok(RequestModes { table: RwLock::new(table.unwrap_or_default()), file, changed_keys: ChangedKeys::default() })
    }

    /// The mode of a group for a topic, if one was set.
    pub fn get(&self, topic: &str, group: &str) -> Option<MessageRequestMode> {
        self.table.read().message_request_mode_map.get(topic)?.get(group).cloned()
    }

    /// Sets the mode of a group for a topic, and saves the table.
    ///
    /// # Errors
    /// The file cannot be written; the mode is lost at the next restart.
    pub fn set(&self, topic: &str, group: &str, mode: MessageRequestMode) -> Result<(), StoreError> {
        self.table.write().message_request_mode_map.entry(topic.to_owned()).or_default().insert(group.to_owned(), mode);
        self.changed_keys.insert(topic);
        self.file.changed();
        self.persist()
    }

    /// Replaces the table by a copy of the master's, and saves it.
    ///
    /// # Errors
    /// The file cannot be written; the modes are lost at the next restart.
    pub fn take_over(&self, of_master: MessageRequestModes) -> Result<(), StoreError> {
        {
            let mut table = self.table.write();
            if *table == of_master {
                return Ok(());
            }
            *table = of_master;
        }
        self.file.changed();
        self.persist()
    }

    /// The table as JSON on one line: the answer to GET_ALL_MESSAGE_REQUEST_MODE.
    pub fn encode(&self) -> Vec<u8> {
        encode(&*self.table.read(), false)
    }

    /// Saves the table if it has changed.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn persist(&self) -> Result<(), StoreError> {
        self.file.save(|| encode(&*self.table.read(), true))
    }
}

/// An entry has the modes of all groups for a topic.
impl Replicated for RequestModes {
    type Entry = BTreeMap<String, MessageRequestMode>;

    fn changed_keys(&self) -> &ChangedKeys {
        &self.changed_keys
    }

    fn keys(&self) -> Vec<String> {
        self.table.read().message_request_mode_map.keys().cloned().collect()
    }

    fn entry(&self, topic: &str) -> Option<Self::Entry> {
        self.table.read().message_request_mode_map.get(topic).cloned()
    }

    fn set_entry(&self, topic: &str, modes: Option<Self::Entry>) {
        let by_topic = &mut self.table.write().message_request_mode_map;
        if by_topic.get(topic) != modes.as_ref() {
            match modes {
                Some(modes) => by_topic.insert(topic.to_owned(), modes),
                None => by_topic.remove(topic),
            };
            self.file.changed();
        }
    }

    fn save(&self) -> Result<(), StoreError> {
        if self.file.is_behind() { self.persist() } else { Ok(()) }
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
