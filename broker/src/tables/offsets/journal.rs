//! The changes of a large table since its file was written, so that a periodic save does not visit every lite topic.
//!
//! Each line of `lmqConsumerOffset.journal` has the format of that file, with only the changed entries. A line counts if
//! it has the file's `journalId`, which Java drops with its next save. A crash can leave an incomplete last line. The
//! first field of a line, `crc`, is the CRC32 of its rest.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use remoting::body::fastjson;
use store::StoreError;

use super::snapshot::{LoadedFile, merge_light};

/// Smaller tables are always saved whole, so that Java finds current offsets after a crash.
pub(super) const MIN_JOURNALED_ENTRIES: usize = 10_000;

/// The journal of one version of the file.
pub(super) struct Journal {
    path: PathBuf,
    /// `None`: the next save must write the whole table.
    pub(super) id: Option<u64>,
    /// Once the journal is as large as the file, the table is saved whole.
    room: usize,
    /// Whether the file lacks changes that are in the journal.
    pub(super) has_lines: bool,
}

impl Journal {
    pub(super) fn beside(offsets: &Path) -> Journal {
        Journal { path: offsets.with_extension("journal"), id: None, room: 0, has_lines: false }
    }

    /// Applies the lines that belong to `file`.
    pub(super) fn replay(&mut self, file: &mut LoadedFile) -> Result<(), StoreError> {
        let text = match fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            read => read.map_err(|source| self.error(source))?,
        };
        for line in text.split_inclusive(|byte| *byte == b'\n').map_while(|line| line.strip_suffix(b"\n")) {
            let Some(line) = fastjson::from_slice::<LoadedFile>(line).ok().filter(|_| is_intact(line)) else {
                let path = self.path.display();
                tracing::error!(%path, "a line of the journal is corrupt: some messages of lite topics may come again");
                continue;
            };
            if file.journal_id.is_none() || line.journal_id != file.journal_id {
                break;
            }
            let mut offset_table = merge_light(std::mem::take(&mut file.offset_table), file.lmq_offset_table.take());
            line.removed.iter().for_each(|key| _ = offset_table.remove(key));
            offset_table.extend(line.offset_table);
            *file = LoadedFile { offset_table, ..line };
            self.has_lines = true;
        }
        Ok(())
    }

    /// Appends a line durably. After an error the next save writes the whole table.
    pub(super) fn append(&mut self, line: Vec<u8>) -> Result<(), StoreError> {
        let fields = line.strip_prefix(b"{").unwrap_or(&line);
        let line = [crc_field(fields).as_bytes(), fields, b"\n"].concat();
        let id = self.id.take();
        let written = match std::mem::replace(&mut self.has_lines, true) {
            false => config::replace::replace(&self.path, &line),
            true => File::options().append(true).open(&self.path).and_then(|mut file| {
                file.write_all(&line)?;
                file.sync_data()
            }),
        };
        written.map_err(|source| self.error(source))?;
        self.room = self.room.saturating_sub(line.len());
        self.id = id.filter(|_| self.room > 0);
        Ok(())
    }

    /// Begins again, after the whole table was saved with this id and size.
    pub(super) fn restart(&mut self, id: Option<u64>, file_size: usize) {
        if std::mem::take(&mut self.has_lines) {
            // Lines that stay have another id.
            _ = fs::remove_file(&self.path);
        }
        (self.id, self.room) = (id, file_size);
    }

    fn error(&self, source: io::Error) -> StoreError {
        StoreError::Io { path: self.path.clone(), source }
    }
}

const CRC_START: &str = "{\"crc\":\"";

/// The start of a line that continues with these fields.
fn crc_field(fields: &[u8]) -> String {
    format!("{CRC_START}{:08x}\",", crc32fast::hash(fields))
}

/// Lines of version 0.3.0 have no checksum.
fn is_intact(line: &[u8]) -> bool {
    let parts = line.split_at_checked(crc_field(&[]).len());
    !line.starts_with(CRC_START.as_bytes()) || parts.is_some_and(|(crc, fields)| crc == crc_field(fields).as_bytes())
}
