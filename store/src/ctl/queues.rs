//! The units of consume queue files.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::{CtlError, list, offset_of, read_error};
use crate::java_guard::is_guard;
use crate::lmq::QUEUE_ID;
use crate::queue::{StoredQueue, for_each_stored};
use crate::unit::{BATCH_UNIT_LEN, Entry, UNIT_LEN};

/// A queue's files.
#[derive(Debug)]
pub(super) struct QueueDump {
    pub(super) topic: String,
    pub(super) id: i32,
    pub(super) batch: bool,
    files: Vec<PathBuf>,
    /// The entries of a queue in the database of lite topics.
    stored: Vec<Entry>,
}

impl QueueDump {
    /// Every `DIR/TOPIC/ID` and the queues of a database there, in order of name and number.
    pub(super) fn all(dir: &Path, batch: bool) -> Result<Vec<QueueDump>, CtlError> {
        let mut queues = Vec::new();
        for topic in list(dir)?.into_iter().filter(|path| path.is_dir() && !is_guard(path)) {
            for queue in list(&topic)?.into_iter().filter(|path| path.is_dir()) {
                let name =
                    |path: &Path| path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
                let Ok(id) = name(&queue).parse() else { continue };
                let files = list(&queue)?.into_iter().filter(|path| path.is_file()).collect();
                queues.push(QueueDump { topic: name(&topic), id, batch, files, stored: Vec::new() });
            }
        }
        for_each_stored(dir, |StoredQueue { name, first, units }| {
            let entry = |(offset, unit)| Entry { unit, offset, count: 1, store_timestamp: 0 };
            let stored = (first..).zip(units).map(entry).collect();
            queues.push(QueueDump { topic: name, id: QUEUE_ID, batch, files: Vec::new(), stored });
            Ok::<_, CtlError>(())
        })?;
        queues.sort_by(|a, b| (&a.topic, a.id).cmp(&(&b.topic, b.id)));
        Ok(queues)
    }

    /// The queue offset behind the last unit, and the physical offset of that unit; `None` without one.
    pub(super) fn end(&self) -> Result<Option<(i64, i64)>, CtlError> {
        for path in self.files.iter().rev() {
            let mut end = None;
            let (files, stored) = (vec![path.clone()], Vec::new());
            let last = QueueDump { topic: String::new(), id: self.id, batch: self.batch, files, stored };
            last.walk(|entry| {
                end = Some((entry.next_offset(), entry.unit.phys));
                Ok(())
            })?;
            if end.is_some() {
                return Ok(end);
            }
        }
        Ok(self.stored.last().map(|entry| (entry.next_offset(), entry.unit.phys)))
    }

    /// Reads up to `count` entries from one file, beginning with the one that [`QueueDump::walk`] visits as number `first`.
    pub(super) fn read(&self, first: u64, count: usize) -> Result<Vec<Entry>, CtlError> {
        let Some(oldest) = self.files.first() else {
            return Ok(self.stored.iter().skip(first as usize).take(count).copied().collect());
        };
        let unit_len = if self.batch { BATCH_UNIT_LEN } else { UNIT_LEN };
        let file_len = oldest.metadata().map_err(|source| read_error(oldest, source))?.len();
        let per_file = (file_len / unit_len as u64).max(1);
        let Some(path) = self.files.get((first / per_file) as usize) else { return Ok(Vec::new()) };
        let (skipped, mut bytes) = (first % per_file, vec![0; count * unit_len]);
        let read = File::open(path).and_then(|file| file.read_at(&mut bytes, skipped * unit_len as u64));
        let units = bytes[..read.map_err(|source| read_error(path, source))?].chunks_exact(unit_len);
        let numbers = (offset_of(path)? / unit_len as u64 + skipped) as i64..;
        Ok(numbers.zip(units).map_while(|(number, unit)| Entry::decode(number, unit)).collect())
    }

    /// Visits the written units in order, fillers included: up to the first that was not written, as a broker does
    /// when it starts, but in every file.
    pub(super) fn walk(&self, mut each: impl FnMut(&Entry) -> Result<(), CtlError>) -> Result<(), CtlError> {
        let unit_len = if self.batch { BATCH_UNIT_LEN } else { UNIT_LEN };
        self.stored.iter().try_for_each(&mut each)?;
        for path in &self.files {
            let base = offset_of(path)?;
            let mut file = File::open(path).map_err(|source| read_error(path, source))?;
            let len = file.metadata().map_err(|source| read_error(path, source))?.len();
            if !len.is_multiple_of(unit_len as u64) || !base.is_multiple_of(unit_len as u64) {
                let what = format!("{len} bytes from offset {base}: not units of {unit_len} bytes");
                return Err(CtlError::Bad { path: path.clone(), what });
            }
            let mut index = (base / unit_len as u64) as i64;
            let mut buffer = vec![0; unit_len * 3000];
            loop {
                let read = read_full(&mut file, &mut buffer).map_err(|source| read_error(path, source))?;
                for bytes in buffer[..read].chunks_exact(unit_len) {
                    match Entry::decode(index, bytes).filter(Entry::is_written) {
                        Some(entry) => each(&entry)?,
                        None => return Ok(()),
                    }
                    index += 1;
                }
                if read < buffer.len() {
                    break;
                }
            }
        }
        Ok(())
    }
}

fn read_full(file: &mut File, buffer: &mut [u8]) -> io::Result<usize> {
    let mut read = 0;
    while read < buffer.len() {
        match file.read(&mut buffer[read..])? {
            0 => break,
            n => read += n,
        }
    }
    Ok(read)
}
