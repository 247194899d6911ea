//! Reads the topics, groups and consumer offsets that a Java broker keeps in RocksDB.
//!
//! With `storeType=defaultRocksDB` a table is a column family with a JSON value for each name, and another one with
//! its version. With `configManagerVersion=v2` all tables share one column family. Its keys begin with 1, the table's
//! id (2 bytes), and 1 for the version or 2 for an entry. Numbers are big-endian; a name follows its length (2 bytes):
//!
//! | record | rest of the key | value |
//! | --- | --- | --- |
//! | version | a constant | state version, timestamp, counter (8 bytes each) |
//! | topic, group | name | 1, JSON |
//! | consumer offset | group, 1, topic, 1, queue id (4 bytes) | offset (8 bytes) |

use std::path::{Path, PathBuf};

use rocksdb_files::{Contents, Database, Records};
use serde_json::{Map, Value};

use super::CtlError;

/// The memory limit for a database.
const MAX_BYTES: u64 = 4 << 30;
/// The database with all tables (`useSingleRocksDBForAllConfigs`).
const SINGLE: &str = "config/metadata";
/// The database of `configManagerVersion=v2`.
const V2: &str = "config/rdb";
/// The key of a version in its column family.
const VERSION_KEY: &[u8] = b"kvDataVersionKey";
const V2_VERSION: u8 = 1;
const V2_ENTRY: u8 = 2;

/// The tables, with their ids in [`V2`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Offsets = 1,
    Topics = 3,
    Groups = 4,
}

/// Java's `DataVersion`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Version {
    pub(super) counter: i64,
    /// The time of the last change, in ms.
    pub(super) timestamp: i64,
}

impl Version {
    pub(super) fn from_json(text: &[u8]) -> Version {
        let version: Value = serde_json::from_slice(text).unwrap_or_default();
        let field = |name| version[name].as_i64().unwrap_or(0);
        Version { counter: field("counter"), timestamp: field("timestamp") }
    }
}

/// A table, with its entries as in the JSON file.
pub(super) struct Table {
    pub(super) kind: Kind,
    pub(super) directory: PathBuf,
    pub(super) version: Version,
    pub(super) entries: Map<String, Value>,
    /// The topics that each group may not read.
    pub(super) forbidden: Map<String, Value>,
}

impl Table {
    /// Whether a JSON file of this version is more recent. Java compares the counters; those of
    /// `configManagerVersion=v2` are unrelated to the files'.
    pub(super) fn is_superseded_by(&self, file: Version) -> bool {
        if self.directory.ends_with(V2) {
            file.timestamp >= self.version.timestamp
        } else {
            file.counter > self.version.counter
        }
    }
}

/// Returns the newest copy of each table that is in RocksDB. Nothing is locked or changed.
pub(super) fn read(root: &Path) -> Result<Vec<Table>, CtlError> {
    let (single, v2) = (Source::read(root, SINGLE)?, Source::read(root, V2)?);
    let mut tables = Vec::new();
    for (kind, directory, family) in [
        (Kind::Topics, "config/topics", "topic"),
        (Kind::Groups, "config/subscriptionGroups", "subscriptionGroup"),
        (Kind::Offsets, "config/consumerOffsets", "consumerOffset"),
    ] {
        let own = Source::read(root, directory)?.map(|own| own.v1_table(kind, "default", "kvDataVersion"));
        let single = single.as_ref().map(|single| single.v1_table(kind, family, &format!("{family}Version")));
        // Java moves the tables to the single database, and leaves the old ones behind.
        let v1 =
            [own.transpose()?, single.transpose()?].into_iter().flatten().max_by_key(|table| table.version.counter);
        let v2 = v2.as_ref().map(|v2| v2.v2_table(kind)).transpose()?;
        tables.extend([v1, v2].into_iter().flatten().max_by_key(|table| table.version.timestamp));
    }
    Ok(tables)
}

/// The content of a database.
struct Source {
    directory: PathBuf,
    contents: Contents,
}

impl Source {
    fn read(root: &Path, directory: &str) -> Result<Option<Source>, CtlError> {
        let directory = root.join(directory);
        if !directory.join("CURRENT").exists() {
            return Ok(None);
        }
        Ok(Some(Source { contents: Database::peek(&directory, MAX_BYTES, None)?, directory }))
    }

    fn v1_table(&self, kind: Kind, family: &str, version_family: &str) -> Result<Table, CtlError> {
        let version = self.contents.get(version_family).and_then(|records| records.get(VERSION_KEY));
        let mut entries = self.json_values(family)?;
        if kind == Kind::Offsets {
            for value in entries.values_mut() {
                *value = value.get_mut("offsetTable").map(Value::take).unwrap_or_default();
            }
        }
        Ok(Table {
            kind,
            directory: self.directory.clone(),
            version: version.map(|text| Version::from_json(text)).unwrap_or_default(),
            entries,
            forbidden: if kind == Kind::Groups { self.json_values("forbidden")? } else { Map::new() },
        })
    }

    fn json_values(&self, family: &str) -> Result<Map<String, Value>, CtlError> {
        let entry = |(name, value): (&Vec<u8>, &Vec<u8>)| {
            let value = serde_json::from_slice(value).map_err(|_| self.corrupt(name))?;
            Ok((String::from_utf8_lossy(name).into_owned(), value))
        };
        self.contents.get(family).into_iter().flat_map(Records::iter).map(entry).collect()
    }

    fn v2_table(&self, kind: Kind) -> Result<Table, CtlError> {
        let (mut version, mut entries) = (Version::default(), Map::new());
        for (key, value) in self.contents.get("default").into_iter().flatten() {
            let decoded = match key.strip_prefix(&[1, 0, kind as u8]) {
                Some([V2_VERSION, ..]) => v2_version(value).map(|found| version = found),
                Some([V2_ENTRY, key @ ..]) if kind == Kind::Offsets => add_v2_offset(&mut entries, key, value),
                Some([V2_ENTRY, key @ ..]) => add_v2_config(&mut entries, key, value),
                _ => continue,
            };
            decoded.ok_or_else(|| self.corrupt(key))?;
        }
        Ok(Table { kind, directory: self.directory.clone(), version, entries, forbidden: Map::new() })
    }

    fn corrupt(&self, key: &[u8]) -> CtlError {
        CtlError::Bad { path: self.directory.clone(), what: format!("the entry {} is corrupt", key.escape_ascii()) }
    }
}

fn v2_version(value: &[u8]) -> Option<Version> {
    let [_, timestamp, counter] = value.as_chunks().0 else { return None };
    Some(Version { counter: i64::from_be_bytes(*counter), timestamp: i64::from_be_bytes(*timestamp) })
}

fn add_v2_config(entries: &mut Map<String, Value>, key: &[u8], value: &[u8]) -> Option<()> {
    entries.insert(split_name(key)?.0.to_owned(), serde_json::from_slice(value.strip_prefix(&[1])?).ok()?);
    Some(())
}

fn add_v2_offset(entries: &mut Map<String, Value>, key: &[u8], value: &[u8]) -> Option<()> {
    let (group, rest) = split_name(key)?;
    let (topic, rest) = split_name(rest.strip_prefix(&[1])?)?;
    let queue = i32::from_be_bytes(rest.strip_prefix(&[1])?.try_into().ok()?);
    let offset = i64::from_be_bytes(value.try_into().ok()?);
    entries.entry(format!("{topic}@{group}")).or_insert(Value::Null)[queue.to_string()] = offset.into();
    Some(())
}

/// Returns the name at the start of a key, and the rest.
fn split_name(key: &[u8]) -> Option<(&str, &[u8])> {
    let (length, rest) = key.split_first_chunk()?;
    let (name, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
    Some((std::str::from_utf8(name).ok()?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_offset_record_is_rejected() {
        let (key, value) = (b"\0\x01G\x01\0\x02T1\x01\0\0\0\x07", 9_i64.to_be_bytes());
        let mut entries = Map::new();
        assert!((0..key.len()).all(|end| add_v2_offset(&mut entries, &key[..end], &value).is_none()));
        assert!(add_v2_offset(&mut entries, key, &value[1..]).is_none() && entries.is_empty());
        add_v2_offset(&mut entries, key, &value).unwrap();
        assert_eq!(Value::from(entries), serde_json::json!({"T1@G": {"7": 9}}));
    }
}
