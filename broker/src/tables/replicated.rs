//! What the state log needs from a table of settings.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use parking_lot::Mutex;
use remoting::body::topic::DataVersion;
use serde::Serialize;
use serde::de::DeserializeOwned;
use store::StoreError;

/// A table whose entries replicas copy one by one.
pub(crate) trait Replicated: Send + Sync {
    type Entry: Serialize + DeserializeOwned;

    fn changed_keys(&self) -> &ChangedKeys;

    fn keys(&self) -> Vec<String>;

    fn entry(&self, key: &str) -> Option<Self::Entry>;

    /// Sets or removes an entry as the master has it. The version stays.
    fn set_entry(&self, key: &str, entry: Option<Self::Entry>);

    fn version(&self) -> Option<DataVersion> {
        None
    }

    fn set_version(&self, _version: DataVersion) {}

    /// Writes the file if it is outdated.
    fn save(&self) -> Result<(), StoreError>;
}

/// The key that stands for the version of a table. No name is empty.
pub(crate) const VERSION_KEY: &str = "";

/// The keys of a table that have changed. Empty until [`ChangedKeys::enable`].
#[derive(Debug, Default)]
pub(crate) struct ChangedKeys(OnceLock<Mutex<BTreeSet<String>>>);

impl ChangedKeys {
    pub(crate) fn enable(&self) {
        self.0.get_or_init(Mutex::default);
    }

    /// Must be called after the change, or under the lock that protects it.
    pub(crate) fn insert(&self, key: &str) {
        if let Some(keys) = self.0.get() {
            keys.lock().insert(key.to_owned());
        }
    }

    pub(crate) fn take(&self) -> BTreeSet<String> {
        self.0.get().map(|keys| std::mem::take(&mut *keys.lock())).unwrap_or_default()
    }
}
