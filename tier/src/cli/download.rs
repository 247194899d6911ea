//! Extends the commit log of a stopped broker backwards, with the records of the tier.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

use config::{BrokerSetup, MessageStoreConfig};
use store::record::{
    BLANK_MIN, CRC_PROPERTY_LEN, MIN_RECORD, NewRecord, RecordView, Version, crc32, sys_flag, write_blank,
};

use super::remedies::open_store;
use crate::error::{Error, Result};
use crate::read::Catalog;

/// In the directory of the commit log, whose readers skip directories.
const DOWNLOAD_DIR: &str = "download";
/// Each record has a topic of one byte at least.
const FILLER_TOPIC: &str = "-";
const MAX_FILLER_BYTES: u64 = 1 << 20;

/// Downloads the files from the one with a log offset up to the first local one. Returns their range.
pub(super) async fn download(catalog: &Catalog, setup: &BrokerSetup, from: u64) -> Result<Range<u64>> {
    let store = open_store(setup)?;
    let file_len = store.source().file_len();
    let range = from - from % file_len..store.log_range().start;
    let queues = store.topics_except_lite().into_iter().flat_map(|topic| store.queues_of(&topic));
    let ends: Vec<_> = queues.map(|queue| (queue.topic().to_owned(), queue.id(), queue.max_offset())).collect();
    drop(store);

    let log_dir = setup.store.commit_log_dirs().into_iter().next().unwrap_or_default();
    let dir = log_dir.join(DOWNLOAD_DIR);
    let failed = |error: io::Error| Error::Local(format!("{}: {error}", dir.display()));
    if dir.exists() {
        fs::remove_dir_all(&dir).map_err(failed)?;
    }
    check_space(&setup.store, &log_dir, range.end - range.start)?;
    fs::create_dir(&dir).map_err(failed)?;
    let mut files =
        LogFiles { config: &setup.store, dir: dir.clone(), file_len, file: None, end: range.start, time: 0 };
    let mut next_span = range.start;
    let downloaded = async {
        while let Some(span) = catalog.span_from(next_span).await?.filter(|span| span.node.start < range.end) {
            for (offset, record) in catalog.records(&span).await?.range(range.clone()) {
                let is_retained = |view: &RecordView<'_>| *offset >= catalog.manifest.start_of(view.topic());
                let view = RecordView::parse(record).ok().filter(is_retained);
                view.map_or(Ok(()), |view| files.append(*offset, &view)).map_err(failed)?;
            }
            next_span = span.node.end;
        }
        files.fill_until(range.end).map_err(failed)?;
        store::prepend_log(&setup.store, &dir, range.start).map_err(Error::local)
    };
    downloaded.await.and(fs::remove_dir_all(&dir).map_err(failed))?;

    // A queue whose messages have all expired continues at its offset.
    let store = open_store(setup)?;
    ends.iter().try_for_each(|(topic, id, end)| store.begin_queue_at(topic, *id, *end)).map_err(Error::local)?;
    Ok(range)
}

/// On a fuller disk Java would soon delete the files again.
fn check_space(config: &MessageStoreConfig, dir: &Path, bytes: u64) -> Result<()> {
    let Some(partition) = store::disk::partition(dir) else { return Ok(()) };
    let limit = config.disk_clean_forcibly_level();
    match partition.used + bytes as f64 / partition.bytes as f64 <= limit {
        true => Ok(()),
        false => Err(Error::Local(format!(
            "{} MiB more would fill the disk of {} beyond diskSpaceCleanForciblyRatio. Enlarge it, or add --partial \
             to roll back without those messages",
            bytes.div_ceil(1 << 20),
            dir.display()
        ))),
    }
}

/// Writes whole files of the commit log, in order.
struct LogFiles<'a> {
    config: &'a MessageStoreConfig,
    dir: PathBuf,
    file_len: u64,
    file: Option<BufWriter<File>>,
    end: u64,
    /// The store time of fillers (ms).
    time: i64,
}

impl LogFiles<'_> {
    fn append(&mut self, offset: u64, record: &RecordView<'_>) -> io::Result<()> {
        self.time = record.store_timestamp();
        self.fill_until(offset)?;
        self.file()?.write_all(record.bytes())?;
        self.end += record.size() as u64;
        Ok(())
    }

    /// Fills the place of expired records. Zeros would end the log for Java's recovery.
    fn fill_until(&mut self, offset: u64) -> io::Result<()> {
        while self.end < offset {
            let file_end = (self.end + 1).next_multiple_of(self.file_len);
            if offset >= file_end {
                let mut blank = [0; BLANK_MIN];
                write_blank(&mut blank, (file_end - self.end) as u32);
                let (file_len, file) = (self.file_len, self.file()?);
                file.write_all(&blank)?;
                file.flush()?;
                file.get_ref().set_len(file_len)?;
                file.get_ref().sync_all()?;
                (self.file, self.end) = (None, file_end);
            } else {
                let rest = offset - self.end;
                let filler = self.filler(if rest < 2 * MAX_FILLER_BYTES { rest } else { MAX_FILLER_BYTES } as usize)?;
                self.file()?.write_all(&filler)?;
                self.end += filler.len() as u64;
            }
        }
        Ok(())
    }

    /// A rolled-back message, which gets into no queue.
    fn filler(&self, size: usize) -> io::Result<Vec<u8>> {
        let has_crc = self.config.force_verify_prop_crc && size > MIN_RECORD + FILLER_TOPIC.len() + CRC_PROPERTY_LEN;
        let host = ([0, 0, 0, 0], 0).into();
        let empty = NewRecord {
            version: Version::V1,
            body_crc: 0,
            queue_id: 0,
            flag: 0,
            queue_offset: 0,
            phys_offset: self.end.cast_signed(),
            sys_flag: sys_flag::TRANSACTION_ROLLBACK,
            born_timestamp: self.time,
            born_host: host,
            store_timestamp: self.time,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: &[],
            topic: FILLER_TOPIC,
            properties: &[],
            crc_property: has_crc,
            hidden_checksum: None,
        };
        let too_small = || io::Error::other(format!("no record fits into the {size} bytes at {}", self.end));
        let body = &vec![0; size.checked_sub(empty.encoded_len()).ok_or_else(too_small)?];
        let mut bytes = vec![0; size];
        NewRecord { body, body_crc: crc32(body), ..empty }.encode(&mut bytes);
        Ok(bytes)
    }

    fn file(&mut self) -> io::Result<&mut BufWriter<File>> {
        let file = match self.file.take() {
            Some(file) => file,
            None => BufWriter::new(File::create(self.dir.join(store::segment::file_name(self.end)))?),
        };
        Ok(self.file.insert(file))
    }
}
