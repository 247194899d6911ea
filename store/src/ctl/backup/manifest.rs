//! The manifest of one backup: its files, and the chunks that each consists of.
//!
//! Layout: `{"format":1,"crc32":N,"backup":{...}}`, where `N` is the CRC-32 of the text of `backup`. Invariant: a
//! decoded manifest names only files that belong in a store, and no chunk above [`MAX_CHUNK_LEN`].

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::topic_dir;

/// The version of the format. A release reads all earlier ones.
const FORMAT_VERSION: u32 = 1;
/// The size at which a chunk ends. A larger record has a chunk of its own.
pub(super) const CHUNK_LEN: usize = 8 << 20;
/// The limit for such a record.
pub(super) const MAX_CHUNK_LEN: usize = 128 << 20;
/// The highest offset in a log or a queue; sums and byte positions of it do not overflow.
const MAX_OFFSET: u64 = i64::MAX as u64 / 1024;

/// The broker's configuration file in a backup and in a restored store.
pub(super) const CONF: &str = "broker.conf";
/// The directories of a store from which a backup has files, besides the commit log.
const DIRECTORIES: [&str; 4] = ["config", "kvStore", "timerlog", "compaction"];

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Manifest {
    /// The time of the recovery point (ms since the epoch).
    pub(super) time: i64,
    pub(super) broker_name: Option<String>,
    /// Whether the store had no `abort`.
    pub(super) graceful_shutdown: bool,
    pub(super) commit_log: StoredLog,
    pub(super) files: Vec<StoredFile>,
    pub(super) queues: Vec<QueueEnd>,
    /// The log offset of each topic's latest deletion before `queues` and the compacted logs were read.
    pub(super) deletions: BTreeMap<String, u64>,
    /// The records before this offset had reached their consume queues by then.
    pub(super) dispatched: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct StoredLog {
    pub(super) start: u64,
    pub(super) file_len: u64,
    /// The chunks of each file. A chunk has whole records, and all files but the last end in a blank record's head.
    pub(super) files: Vec<Vec<Chunk>>,
    /// The ranges that had no intact record in the store, in order. Their bytes are in chunks of their own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) corrupt: Vec<Range<u64>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StoredFile {
    /// Relative to the store.
    pub(super) path: String,
    /// Zeros follow the chunks up to this length.
    pub(super) len: u64,
    pub(super) mode: u32,
    pub(super) modified: SystemTime,
    pub(super) chunks: Vec<Chunk>,
}

/// A part of a file. Its fields are the name of the file that has its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Chunk {
    pub(super) crc32: u32,
    pub(super) len: u32,
    /// Tells different contents with the same checksum and length apart.
    pub(super) variant: u32,
}

/// The last entry of a consume queue.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct QueueEnd {
    pub(super) topic: String,
    pub(super) id: i32,
    pub(super) offset: u64,
    pub(super) log_offset: u64,
    pub(super) size: i32,
    pub(super) tags_code: i64,
    /// The number of messages; only in a batch queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) batch: Option<i16>,
}

/// The chunks that the files had in an earlier backup, by path.
pub(super) struct EarlierFiles<'a>(HashMap<&'a str, &'a [Chunk]>);

#[derive(Serialize, Deserialize)]
struct Envelope<'a> {
    format: u32,
    crc32: u32,
    #[serde(borrow)]
    backup: &'a RawValue,
}

#[derive(Deserialize)]
struct Version {
    format: u32,
}

impl Manifest {
    /// Encodes a manifest, unless [`Manifest::decode`] would reject it.
    pub(super) fn encode(&self) -> Result<Vec<u8>, String> {
        self.validate()?;
        let backup = serde_json::value::to_raw_value(self).map_err(|error| error.to_string())?;
        let envelope =
            Envelope { format: FORMAT_VERSION, crc32: crc32fast::hash(backup.get().as_bytes()), backup: &backup };
        serde_json::to_vec(&envelope).map_err(|error| error.to_string())
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Manifest, String> {
        let corrupt = |error: serde_json::Error| format!("the manifest is corrupt: {error}");
        let Version { format } = serde_json::from_slice(bytes).map_err(corrupt)?;
        if format != FORMAT_VERSION {
            return Err(format!(
                "the backup has format {format}, and this release reads {FORMAT_VERSION}: use a newer one"
            ));
        }
        let Envelope { crc32, backup, .. } = serde_json::from_slice(bytes).map_err(corrupt)?;
        if crc32 != crc32fast::hash(backup.get().as_bytes()) {
            return Err("the manifest is corrupt or was edited: its checksum does not match".to_owned());
        }
        let manifest: Manifest = serde_json::from_str(backup.get()).map_err(corrupt)?;
        manifest.validate().map(|()| manifest)
    }

    /// The chunks of all files.
    pub(super) fn chunks(&self) -> impl Iterator<Item = &Chunk> {
        self.commit_log.files.iter().flatten().chain(self.files.iter().flat_map(|file| &file.chunks))
    }

    fn validate(&self) -> Result<(), String> {
        let StoredLog { start, file_len, files, corrupt } = &self.commit_log;
        let is_aligned = (1..=i32::MAX as u64).contains(file_len) && start.is_multiple_of(*file_len);
        let fits = |chunks: &Vec<Chunk>| (1..=*file_len).contains(&len_of(chunks));
        let has_valid_files = files.is_empty() || is_aligned && files.iter().all(fits);
        let is_sorted = corrupt.iter().flat_map(|range| [range.start, range.end]).is_sorted();
        if *start > MAX_OFFSET || !has_valid_files || !is_sorted {
            return Err("the manifest has an invalid commit log".to_owned());
        }
        if let Some(chunk) = self.chunks().find(|chunk| chunk.len as usize > MAX_CHUNK_LEN) {
            return Err(format!("the manifest has a chunk of {} bytes, above the limit of {MAX_CHUNK_LEN}", chunk.len));
        }
        if let Some(file) = self.files.iter().find(|file| !is_in_store(&file.path) || len_of(&file.chunks) > file.len) {
            return Err(format!("the manifest has an invalid file {:?}", file.path));
        }
        match self.queues.iter().find(|queue| !queue.is_valid()) {
            Some(queue) => Err(format!("the manifest has an invalid queue {} of {:?}", queue.id, queue.topic)),
            None => Ok(()),
        }
    }
}

impl StoredLog {
    /// Each file's offset and chunks.
    pub(super) fn by_base(&self) -> impl DoubleEndedIterator<Item = (u64, &[Chunk])> {
        self.files.iter().enumerate().map(|(at, chunks)| (self.start + at as u64 * self.file_len, &chunks[..]))
    }

    /// The chunks of the file that begins at `base`.
    pub(super) fn file(&self, base: u64) -> &[Chunk] {
        let at = base.checked_sub(self.start).and_then(|distance| distance.checked_div(self.file_len));
        at.and_then(|at| self.files.get(usize::try_from(at).ok()?)).map_or(&[], Vec::as_slice)
    }

    /// The chunk with an offset, and the offsets of all its bytes.
    pub(super) fn chunk_at(&self, offset: u64) -> Option<(Chunk, Range<u64>)> {
        let mut end = offset - offset.checked_rem(self.file_len)?;
        self.file(offset).iter().find_map(|chunk| {
            let start = end;
            end += u64::from(chunk.len);
            (offset < end).then_some((*chunk, start..end))
        })
    }

    pub(super) fn range(&self) -> Range<u64> {
        self.start..self.by_base().next_back().map_or(self.start, |(base, chunks)| base + len_of(chunks))
    }
}

impl QueueEnd {
    fn is_valid(&self) -> bool {
        topic_dir::is_possible(self.topic.as_bytes(), self.id)
            && self.offset.max(self.log_offset) <= MAX_OFFSET
            && self.size > 0
            && self.batch.is_none_or(|count| count > 0)
    }
}

impl<'a> EarlierFiles<'a> {
    pub(super) fn of(files: &'a [StoredFile]) -> EarlierFiles<'a> {
        EarlierFiles(files.iter().map(|file| (&*file.path, &*file.chunks)).collect())
    }

    pub(super) fn chunks(&self, path: &str) -> &'a [Chunk] {
        self.0.get(path).copied().unwrap_or_default()
    }
}

/// The number of bytes of some chunks.
pub(super) fn len_of<'a>(chunks: impl IntoIterator<Item = &'a Chunk>) -> u64 {
    chunks.into_iter().map(|chunk| u64::from(chunk.len)).sum()
}

fn is_in_store(path: &str) -> bool {
    match path.split_once('/') {
        None => [CONF, "lock"].contains(&path),
        Some((dir, rest)) => DIRECTORIES.contains(&dir) && rest.split('/').all(|name| !matches!(name, "" | "." | "..")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Backups in this format exist, so it must stay readable.
    #[test]
    fn format_1() {
        let backup = r#"{"time":1795971514396,"brokerName":"a","gracefulShutdown":false,"commitLog":{"start":4096,"fileLen":4096,"files":[[{"crc32":7,"len":4000,"variant":0}],[{"crc32":8,"len":100,"variant":1}]]},"files":[{"path":"config/topics.json","len":2,"mode":420,"modified":{"secs_since_epoch":1795971514,"nanos_since_epoch":0},"chunks":[{"crc32":9,"len":2,"variant":0}]}],"queues":[{"topic":"T","id":0,"offset":5,"logOffset":100,"size":99,"tagsCode":0,"batch":2}],"deletions":{"T":50},"dispatched":8192}"#;
        let text = format!(r#"{{"format":1,"crc32":{},"backup":{backup}}}"#, crc32fast::hash(backup.as_bytes()));
        let manifest = Manifest::decode(text.as_bytes()).unwrap();
        assert_eq!((manifest.commit_log.range(), len_of(manifest.chunks())), (4096..8292, 4102));
        assert_eq!(manifest.encode().unwrap(), text.as_bytes());
    }
}
