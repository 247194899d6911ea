//! The commit log of the store that is backed up: finds its end, and copies what an earlier backup lacks.
//!
//! A record has its own offset and its store time, and a truncation removes everything after it. So if two logs have
//! the same record, they are the same before it. One comparison therefore shows how much of a backup is still valid.
//!
//! Corrupt ranges are copied as they are, so that the records after them keep their offsets.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;

use super::manifest::{CHUNK_LEN, Chunk, StoredLog, len_of};
use super::records::{Next, RecordFile};
use super::repository::Repository;
use super::source_file::SourceFile;
use super::{Progress, invalid};
use crate::ctl::{CtlError, ranges};
use crate::record::{BLANK_MIN, Checksums, MIN_RECORD, write_blank};
use crate::recovery::log::is_half_written;
use crate::segment::file_name;

pub(super) struct SourceLog {
    dirs: Vec<PathBuf>,
    checksums: Checksums,
    /// By their offsets.
    files: BTreeMap<u64, RecordFile>,
    /// The log is known to have had a record here.
    known: u64,
    /// The offset and the bytes of the last record that was found.
    last: Option<(u64, Vec<u8>)>,
}

/// How the log of an earlier backup relates to that of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lineage {
    /// They have a record in common.
    Same,
    /// The backup has no records, or all of them have expired in the store.
    Unknown,
    /// Their first common offset has different records, or the store ends before the backup begins.
    Other,
}

impl SourceLog {
    /// Opens all files. `dispatched` is the offset of a record according to the checkpoint.
    pub(super) fn open(dirs: &[PathBuf], checksums: Checksums, dispatched: u64) -> Result<SourceLog, CtlError> {
        let files = SourceFile::open_sequence(dirs)?.into_iter();
        let files = files.map(|(base, file)| (base, RecordFile { base, file, checksums })).collect();
        Ok(SourceLog { dirs: dirs.to_owned(), checksums, files, known: dispatched, last: None })
    }

    /// Notes that the log has had a record at an offset.
    pub(super) fn expect_record(&mut self, offset: u64) {
        self.known = self.known.max(offset);
    }

    /// From the first file to the end that was found last.
    pub(super) fn range(&self) -> Range<u64> {
        match (self.files.keys().next(), &self.last) {
            (Some(start), Some((offset, record))) => *start..offset + record.len() as u64,
            _ => 0..0,
        }
    }

    pub(super) fn first_file(&self) -> Option<&SourceFile> {
        self.files.values().next().map(|first| &first.file)
    }

    pub(super) fn record_at(&self, offset: u64) -> Result<Option<Vec<u8>>, CtlError> {
        self.file_at(offset).map_or(Ok(None), |file| file.record_at(offset))
    }

    /// Reads on to the current end of the log. From `crc_from` on, a half-written record can be detected.
    pub(super) fn advance(&mut self, crc_from: Option<u64>) -> Result<(), CtlError> {
        let (mut before, mut last) = (None, self.last.as_ref().map(|(offset, _)| *offset));
        let mut from = if last.is_some() { Some(self.range().end) } else { self.late_record()? };
        let mut suspect = None;
        while let Some((at, file)) = from.and_then(|at| Some((at, self.file_at(at)?))) {
            let (stop, next) = file.scan(at, |record| before = last.replace(record.start))?;
            let end = file.end();
            let resume = match next {
                Next::Invalid(_) if suspect == Some(stop) => file.skip_corrupt(stop)?,
                // It is read again, because its append may have finished meanwhile.
                Next::Invalid(_) if self.goes_on_after(file, stop)? => *suspect.insert(stop),
                Next::Invalid(_) | Next::Unread => break,
                Next::Blank => end,
            };
            from = (resume < end || self.open_file(end)?).then_some(resume);
        }
        for offset in [last, before].into_iter().flatten() {
            let record = self.record_at(offset)?.ok_or_else(|| self.truncated())?;
            if crc_from.is_some_and(|from| offset >= from) && is_half_written(&record) {
                continue;
            }
            if self.last.as_ref().is_none_or(|(known, _)| *known != offset) {
                self.check_last()?;
                self.last = Some((offset, record));
            }
            break;
        }
        if self.range().end < self.known {
            return Err(self.incomplete(self.range().end));
        }
        Ok(())
    }

    /// Whether the log has records after an invalid entry. A search would take too long at the end of a running log.
    fn goes_on_after(&self, file: &RecordFile, offset: u64) -> Result<bool, CtlError> {
        Ok(offset < self.known || file.is_followed(offset)? || self.record_at(file.end())?.is_some())
    }

    /// Checks that the store still has the last record, so that all bytes before it were of one log.
    pub(super) fn check_last(&self) -> Result<(), CtlError> {
        let Some((offset, record)) = &self.last else { return Ok(()) };
        match self.file_at(*offset) {
            Some(file) if file.record_at(*offset)?.as_ref() == Some(record) && file.file.is_in_place() => Ok(()),
            _ => Err(self.truncated()),
        }
    }

    /// Compares the first record that the store and a backup should both have intact.
    pub(super) fn lineage(&self, earlier: &StoredLog, repository: &Repository) -> Result<Lineage, CtlError> {
        let (ours, theirs) = (self.range(), earlier.range());
        if theirs.is_empty() || theirs.end <= ours.start {
            return Ok(Lineage::Unknown);
        }
        let mut at = ours.start.max(theirs.start);
        if at >= ours.end {
            return Ok(Lineage::Other);
        }
        let (record, chunk, range) = loop {
            let Some((chunk, range)) = earlier.chunk_at(at).filter(|_| at < ours.end) else {
                return Ok(Lineage::Unknown);
            };
            let Some(file) = self.file_at(at) else { return Ok(Lineage::Other) };
            match file.record_at(at)? {
                _ if ranges::overlap(&earlier.corrupt, &range) > 0 => at = range.end,
                Some(record) => break (record, chunk, range),
                None => at = file.skip_corrupt(at)?,
            }
        };
        let mut stored = Vec::new();
        Ok(match repository.read(chunk, &mut stored) {
            _ if stored
                .get((at - range.start) as usize..)
                .is_some_and(|rest| rest.starts_with(&record[..MIN_RECORD])) =>
            {
                Lineage::Same
            }
            Err(_) => Lineage::Unknown,
            // No checksum covers the header of that record.
            Ok(()) if self.changed_end(earlier)?.is_none() => Lineage::Same,
            Ok(()) => Lineage::Other,
        })
    }

    /// The offsets of a backup's last chunk, if the store has other bytes or none there and they have not expired.
    pub(super) fn changed_end(&self, earlier: &StoredLog) -> Result<Option<Range<u64>>, CtlError> {
        let (ours, mut buffer) = (self.range(), Vec::new());
        let last = earlier.range().end.checked_sub(1).and_then(|last| earlier.chunk_at(last));
        let Some((chunk, range)) = last.filter(|(_, range)| range.start >= ours.start) else { return Ok(None) };
        let Some(file) = self.file_at(range.start).filter(|file| range.end <= file.end().min(ours.end)) else {
            return Ok(Some(range));
        };
        file.file.read(range.start - file.base, chunk.len as usize, &mut buffer)?;
        Ok((crc32fast::hash(&buffer) != chunk.crc32).then_some(range))
    }

    /// The offset up to which the log is that of an earlier backup, at the end of a chunk.
    pub(super) fn common_end(&self, earlier: &StoredLog, repository: &Repository) -> Result<u64, CtlError> {
        let (ours, mut buffer) = (self.range(), Vec::new());
        for (base, chunks) in earlier.by_base().rev() {
            let Some(file) = self.files.get(&base).filter(|file| file.file.len() == earlier.file_len) else { continue };
            let mut end = base + len_of(chunks);
            for &chunk in chunks.iter().rev() {
                let start = end - u64::from(chunk.len);
                // A blank record alone proves nothing, and neither do corrupt bytes.
                if end <= ours.end
                    && chunk.len as usize > BLANK_MIN
                    && ranges::overlap(&earlier.corrupt, &(start..end)) == 0
                {
                    file.file.read(start - base, chunk.len as usize, &mut buffer)?;
                    if crc32fast::hash(&buffer) == chunk.crc32 && repository.has_bytes(chunk, &buffer) {
                        return Ok(end);
                    }
                }
                end = start;
            }
        }
        Ok(ours.start)
    }

    /// Stores the log up to its end. The chunks of `earlier` before `common_end` are reused without being read.
    /// Those of a corrupt range are not, because it may have been repaired.
    pub(super) fn store(
        mut self,
        (earlier, common_end): (&StoredLog, u64),
        repository: &mut Repository,
        progress: &mut Progress<'_>,
    ) -> Result<StoredLog, CtlError> {
        let Range { start, end } = self.range();
        let file_len = self.first_file().map_or(0, SourceFile::len);
        let mut stored = StoredLog { start, file_len, ..StoredLog::default() };
        let (mut base, mut buffer) = (start, Vec::new());
        while base < end {
            let file = self.files.get(&base).filter(|file| file.file.len() == stored.file_len);
            let file = file.ok_or_else(|| self.incomplete(base))?;
            let mut at = base;
            let is_reusable = |chunk: &&Chunk| {
                let range = at..at + u64::from(chunk.len);
                let is_common = range.end <= common_end
                    && ranges::overlap(&earlier.corrupt, &range) == 0
                    && repository.has(**chunk);
                at += if is_common { u64::from(chunk.len) } else { 0 };
                is_common
            };
            let mut chunks: Vec<Chunk> = earlier.file(base).iter().take_while(is_reusable).copied().collect();
            let mut is_closed =
                !chunks.is_empty() && chunks == earlier.file(base) && !earlier.file(file.end()).is_empty();
            let mut cold = None;
            while !is_closed && at < end {
                let cold = cold.get_or_insert_with(|| file.file.cold_pages(end - base));
                match file.read(at..end, CHUNK_LEN, &mut buffer, drop)? {
                    Next::Unread => {}
                    Next::Blank => {
                        let mut blank = [0; BLANK_MIN];
                        write_blank(&mut blank, (file.end() - at - buffer.len() as u64) as u32);
                        buffer.extend_from_slice(&blank);
                        is_closed = true;
                    }
                    // The records before it get their own chunk first.
                    Next::Invalid(_) if !buffer.is_empty() => {}
                    Next::Invalid(_) => {
                        let corrupt = self.corrupt_range(file, at)?;
                        chunks.extend(file.file.store_range(at - base..corrupt.end - base, repository)?);
                        progress.add(corrupt.end - at);
                        (at, is_closed) = (corrupt.end, corrupt.end == file.end());
                        ranges::push(&mut stored.corrupt, corrupt);
                        continue;
                    }
                }
                file.file.evict(cold, at - base..at - base + buffer.len() as u64);
                chunks.push(repository.add(&buffer)?);
                at += buffer.len() as u64;
                progress.add(buffer.len() as u64);
            }
            stored.files.push(chunks);
            if is_closed {
                // Frees the space of a file that retention has deleted.
                self.files.remove(&base);
            }
            base += stored.file_len;
        }
        self.check_last().map(|()| stored)
    }

    /// The corrupt range of a file that begins at an offset before the last record.
    fn corrupt_range(&self, file: &RecordFile, start: u64) -> Result<Range<u64>, CtlError> {
        // A truncation looks the same.
        self.check_last()?;
        let last = self.last.as_ref().map(|(offset, _)| *offset).filter(|last| *last > start);
        Ok(start..file.skip_corrupt(start)?.min(last.ok_or_else(|| self.truncated())?))
    }

    /// The offset of a record near the end, or else that of the first file.
    fn late_record(&mut self) -> Result<Option<u64>, CtlError> {
        // The log may have got its first file since it was opened.
        if self.first_file().is_none_or(|first| !first.is_in_place()) && self.known == 0 {
            *self = SourceLog::open(&self.dirs, self.checksums, 0)?;
        }
        for file in self.files.values().rev() {
            for offset in [self.known, file.base] {
                if file.record_at(offset)?.is_some() {
                    return Ok(Some(offset));
                }
            }
        }
        Ok(self.files.keys().next().copied())
    }

    /// Opens the file at an offset, and returns whether it exists. One that was created in advance is opened again,
    /// because a restart replaces it.
    fn open_file(&mut self, base: u64) -> Result<bool, CtlError> {
        for dir in &self.dirs {
            if let Some(file) = SourceFile::open(&dir.join(file_name(base)))?.filter(|file| file.len() > 0) {
                self.files.insert(base, RecordFile { base, file, checksums: self.checksums });
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn file_at(&self, offset: u64) -> Option<&RecordFile> {
        self.files.range(..=offset).next_back().map(|(_, file)| file).filter(|file| offset < file.end())
    }

    fn truncated(&self) -> CtlError {
        self.error("the commit log was truncated during the backup".to_owned())
    }

    pub(super) fn incomplete(&self, offset: u64) -> CtlError {
        self.error(format!(
            "the commit log is incomplete from offset {offset} on. If storePathCommitLog names other directories, pass \
             the broker's configuration with --conf. After a power loss, start the broker first"
        ))
    }

    fn error(&self, what: String) -> CtlError {
        invalid(self.dirs.first().map_or("".as_ref(), PathBuf::as_path), what)
    }
}
