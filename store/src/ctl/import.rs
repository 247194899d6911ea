//! Converts the tables of a Java broker with `storeType=defaultRocksDB` to the JSON files of `config/`.
//!
//! A table is a column family with a JSON value for each name, and another one with its version. Java takes a JSON file
//! before RocksDB if the file's version is higher. The same rule decides here, so a second import does not undo what a
//! broker has written since the first one.

use std::io::Write;
use std::path::Path;

use rocksdb_files::{Contents, Database, Records};
use serde_json::{Map, Value, json};

use super::{CtlError, StoreDir};
use crate::json_file::{JsonFile, Loaded};
use crate::lock::StoreLock;
use crate::queue::QueueTable;
use crate::rocksdb_queues::RocksDbQueues;

/// The most memory for a database.
const LIMIT: u64 = 4 << 30;
/// The database with all tables (`useSingleRocksDBForAllConfigs`).
const SINGLE: &str = "config/metadata";
/// The format of `configManagerVersion=v2`.
const BINARY: &str = "config/rdb";
/// The key of a version in its column family.
const VERSION_KEY: &[u8] = b"kvDataVersionKey";

/// A table and where it is.
struct Table {
    /// The name of its content in messages.
    what: &'static str,
    /// Its own database, with the table in the family `default`.
    directory: &'static str,
    /// Its column family in [`SINGLE`]; the version is in the family with `Version` at the end.
    family: &'static str,
    file: &'static str,
    /// The member of the JSON file for the table.
    member: &'static str,
}

const TABLES: [Table; 3] = [
    Table {
        what: "topics",
        directory: "config/topics",
        family: "topic",
        file: "config/topics.json",
        member: "topicConfigTable",
    },
    Table {
        what: "groups",
        directory: "config/subscriptionGroups",
        family: "subscriptionGroup",
        file: "config/subscriptionGroup.json",
        member: "subscriptionGroupTable",
    },
    Table {
        what: "offsets of groups",
        directory: "config/consumerOffsets",
        family: "consumerOffset",
        file: "config/consumerOffset.json",
        member: "offsetTable",
    },
];

/// Converts the tables and the next offsets of queues, and says what was done with each.
///
/// # Errors
/// The store is in use, a table cannot be read, or a file cannot be written. Files that were written stay.
pub fn import_rocksdb(store: &StoreDir, out: &mut dyn Write) -> Result<(), CtlError> {
    let root = store.root();
    let _lock = StoreLock::take(root)?;
    if is_database(&root.join(BINARY)) {
        let what = "the tables of configManagerVersion=v2 cannot be imported; create topics and groups again";
        return Err(CtlError::Bad { path: root.join(BINARY), what: what.to_owned() });
    }
    let mut found = false;
    let single = read(root, SINGLE)?;
    for table in &TABLES {
        let own = read(root, table.directory)?;
        let own = own.as_ref().map(|contents| Version::of(contents, "default", "kvDataVersion"));
        let version = format!("{}Version", table.family);
        let single = single.as_ref().map(|contents| Version::of(contents, table.family, &version));
        // Java moves the tables to the single database, and leaves the old ones behind.
        let Some(newest) = [own, single].into_iter().flatten().max_by_key(|table| table.counter) else { continue };
        found = true;
        table.write(root, &newest, out)?;
    }
    if !found {
        writeln!(out, "{}: no topics, groups or offsets are in RocksDB", root.display())?;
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

/// A table with its version.
struct Version<'a> {
    records: Option<&'a Records>,
    forbidden: Option<&'a Records>,
    counter: i64,
    timestamp: i64,
}

impl Version<'_> {
    fn of<'a>(contents: &'a Contents, family: &str, version: &str) -> Version<'a> {
        let text = contents.get(version).and_then(|records| records.get(VERSION_KEY));
        let version: Value = text.and_then(|text| serde_json::from_slice(text).ok()).unwrap_or_default();
        Version {
            records: contents.get(family),
            forbidden: contents.get("forbidden"),
            counter: version["counter"].as_i64().unwrap_or(0),
            timestamp: version["timestamp"].as_i64().unwrap_or(0),
        }
    }
}

impl Table {
    fn write(&self, root: &Path, from: &Version<'_>, out: &mut dyn Write) -> Result<(), CtlError> {
        let path = root.join(self.file);
        let file = JsonFile::new(&path);
        if let Loaded::Text { text, .. } = file.load()?
            && counter(&text) > from.counter
        {
            writeln!(out, "{}: newer than the {} in RocksDB; not changed", path.display(), self.what)?;
            return Ok(());
        }
        let mut table = self.values(root, from.records)?;
        if self.member == "offsetTable" {
            table = table.into_iter().map(|(name, mut value)| (name, value["offsetTable"].take())).collect();
        }
        let count = table.len();
        let mut text = json!({
            "dataVersion": {"counter": from.counter + 1, "stateVersion": 0, "timestamp": from.timestamp},
            self.member: table,
        });
        if self.member == "subscriptionGroupTable" {
            text["forbiddenTable"] = self.values(root, from.forbidden)?.into();
        }
        file.save(&format!("{text:#}"))?;
        writeln!(out, "{}: {count} {} written", path.display(), self.what)?;
        Ok(())
    }

    fn values(&self, root: &Path, records: Option<&Records>) -> Result<Map<String, Value>, CtlError> {
        let value = |(name, value): (&Vec<u8>, &Vec<u8>)| {
            let name = String::from_utf8_lossy(name).into_owned();
            let bad = |error| CtlError::Bad { path: root.join(self.directory), what: format!("{name}: {error}") };
            let value = serde_json::from_slice(value).map_err(bad)?;
            Ok((name, value))
        };
        records.into_iter().flatten().map(value).collect()
    }
}

fn is_database(directory: &Path) -> bool {
    directory.join("CURRENT").exists()
}

/// The content of a database; `None` if there is none.
fn read(root: &Path, directory: &str) -> Result<Option<Contents>, CtlError> {
    let directory = root.join(directory);
    if !is_database(&directory) {
        return Ok(None);
    }
    Ok(Some(Database::open(&directory, LIMIT)?.1))
}

/// The version of a JSON file, which may have numbers as keys.
fn counter(text: &str) -> i64 {
    let version = text.split_once("\"dataVersion\"").and_then(|(_, rest)| rest.split_once('{')?.1.split_once('}'));
    let version = version.and_then(|(version, _)| serde_json::from_str::<Value>(&format!("{{{version}}}")).ok());
    version.and_then(|version| version["counter"].as_i64()).unwrap_or(0)
}
