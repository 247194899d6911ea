//! Writes a map as standard JSON. Java fails at startup if a member that it skips has a key without quotes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, Serializer};

/// A map whose integer keys are written as strings.
#[derive(Default, Deserialize)]
#[serde(transparent)]
pub(crate) struct QuotedKeys<V>(pub(crate) BTreeMap<i32, V>);

impl<V> QuotedKeys<V> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<V: Serialize> Serialize for QuotedKeys<V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(key, value)| (key.to_string(), value)))
    }
}
