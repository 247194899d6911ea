//! Converts the tables that a Java broker keeps in RocksDB (`storeType=defaultRocksDB`, `configManagerVersion=v2`) to
//! the JSON files of `config/`.
//!
//! A file that is newer than its table stays as it is, so a second import does not undo what a broker has written since
//! the first one.

use std::io::Write;
use std::path::{Path, PathBuf};

use config::store_layout;
use serde_json::{Map, Value, json};

use super::java_tables::{self, Kind, Table, Version};
use super::{CtlError, StoreDir};
use crate::json_file::{JsonFile, Loaded};
use crate::lmq::{self, is_lmq};
use crate::lock::StoreLock;
use crate::queue::QueueTable;
use crate::rocksdb_queues::RocksDbQueues;

/// Converts the tables and the next offsets of queues, and says what was done with each.
///
/// # Errors
/// The store is in use, a table cannot be read, or a file cannot be written. Files that were written stay.
pub fn import_rocksdb(store: &StoreDir, out: &mut dyn Write) -> Result<(), CtlError> {
    let root = store.root();
    let _lock = StoreLock::take(root)?;
    let files = plan(root)?;
    if files.is_empty() {
        writeln!(out, "{}: no topics, groups or offsets are in RocksDB", root.display())?;
    }
    for Conversion { file, what, count, content, is_needed, .. } in files {
        if is_needed {
            file.save(&format!("{content:#}"))?;
            writeln!(out, "{}: {count} {what} written", file.path().display())?;
        } else {
            writeln!(out, "{}: newer than the {what} in RocksDB; not changed", file.path().display())?;
        }
    }
    import_next_offsets(store, out)
}

/// Writes the next offsets of queues without messages. A broker's first startup does that too, but Java's does not.
fn import_next_offsets(store: &StoreDir, out: &mut dyn Write) -> Result<(), CtlError> {
    let Some(database) = RocksDbQueues::find(store.root()) else { return Ok(()) };
    let log_start = store.log_files()?.first().map_or(u64::MAX, |file| file.base);
    let count = database.import_next_offsets(&QueueTable::load(&store.queues, 0)?, log_start)?;
    if count > 0 {
        writeln!(out, "{}: next offsets of {count} queues without messages written", database.directory().display())?;
    }
    Ok(())
}

/// A JSON file, and what the import would write to it.
pub(super) struct Conversion {
    pub(super) database: PathBuf,
    pub(super) file: JsonFile,
    /// The name of the content in messages.
    pub(super) what: &'static str,
    /// Whether the file is missing or stale.
    pub(super) is_needed: bool,
    count: usize,
    content: Value,
}

/// Compares the tables in RocksDB with the JSON files. Nothing is locked or changed.
pub(super) fn plan(root: &Path) -> Result<Vec<Conversion>, CtlError> {
    let tables = java_tables::read(root)?;
    let last_change = tables.iter().map(|table| table.version.timestamp).max().unwrap_or(0);
    let mut conversions = Vec::new();
    for table in tables {
        let (what, name, member) = match table.kind {
            Kind::Topics => ("topics", store_layout::TOPICS.relative_path, "topicConfigTable"),
            Kind::Groups => ("groups", store_layout::GROUPS.relative_path, "subscriptionGroupTable"),
            Kind::Offsets => ("offsets of groups", store_layout::CONSUMER_OFFSETS.relative_path, "offsetTable"),
        };
        if table.kind == Kind::Offsets {
            conversions.extend(light_offsets(root, &table, what, last_change)?);
        }
        let file = JsonFile::new(root.join(name));
        let is_needed = !version_of(&file)?.is_some_and(|version| table.is_superseded_by(version));
        let count = table.entries.len();
        let mut content = json!({"dataVersion": next_version(table.version), member: table.entries});
        if table.kind == Kind::Groups {
            content["forbiddenTable"] = table.forbidden.into();
        }
        conversions.push(Conversion { database: table.directory, file, what, is_needed, count, content });
    }
    Ok(conversions)
}

/// With `enableLmq` a broker reads its offsets from another file if that exists, so it must not stay stale. Java does
/// not merge that file into RocksDB, and gives it a new version at each startup: only the timestamps can be compared.
fn light_offsets(
    root: &Path,
    table: &Table,
    what: &'static str,
    timestamp: i64,
) -> Result<Option<Conversion>, CtlError> {
    let file = JsonFile::new(store_layout::LMQ_CONSUMER_OFFSETS.path(root));
    let Some(existing) = version_of(&file)? else { return Ok(None) };
    let (mut light, mut others) = (Map::new(), Map::new());
    for (key, queues) in &table.entries {
        let is_light = key.split_once('@').is_some_and(|(_, group)| is_lmq(group));
        match queues.get(lmq::QUEUE_ID.to_string()) {
            Some(offset) if is_light => light.insert(key.clone(), offset.clone()),
            _ => others.insert(key.clone(), queues.clone()),
        };
    }
    let version = next_version(Version { timestamp, ..table.version });
    Ok(Some(Conversion {
        database: table.directory.clone(),
        file,
        what,
        is_needed: existing.timestamp < timestamp,
        count: table.entries.len(),
        content: json!({"dataVersion": version, "lmqOffsetTable": light, "offsetTable": others}),
    }))
}

fn next_version(version: Version) -> Value {
    json!({"counter": version.counter.saturating_add(1), "stateVersion": 0, "timestamp": version.timestamp})
}

/// The version of a JSON file, which may have numbers as keys; `None` without a usable file.
fn version_of(file: &JsonFile) -> Result<Option<Version>, CtlError> {
    let Loaded::Text { text, .. } = file.load()? else { return Ok(None) };
    let fields = text.split_once("\"dataVersion\"").and_then(|(_, rest)| rest.split_once('{')?.1.split_once('}'));
    Ok(Some(fields.map(|(fields, _)| Version::from_json(format!("{{{fields}}}").as_bytes())).unwrap_or_default()))
}
