//! Reads the end of a stopped master's commit log, for the promotion of its shadow.

use std::path::Path;

use config::MessageStoreConfig;

use super::log::LogFile;
use super::{CtlError, log_dirs};
use crate::record::{Entry, RecordError};

/// A chunk with several records has at most so many bytes.
const CHUNK_BYTES: usize = 256 << 10;
/// So many bytes prove that two logs are the same.
const OVERLAP_BYTES: u64 = 64 << 10;

/// The commit log of a broker that appends nothing.
#[derive(Debug)]
pub struct StoppedLog {
    files: Vec<LogFile>,
}

impl StoppedLog {
    /// Opens the log of the store in `root`. `log_path` is the broker's `storePathCommitLog`.
    ///
    /// # Errors
    /// The directory has no store, or the files cannot be read.
    pub fn open(root: &Path, log_path: Option<&str>) -> Result<StoppedLog, CtlError> {
        if !root.join("checkpoint").exists() {
            return Err(CtlError::NoStore(root.to_owned()));
        }
        let config = MessageStoreConfig { store_path_commit_log: log_path.map(str::to_owned), ..Default::default() };
        Ok(StoppedLog { files: LogFile::all(&log_dirs(&root.join("commitlog"), &config))? })
    }

    /// Returns the offset of the oldest file.
    pub fn start(&self) -> u64 {
        self.files.first().map_or(0, |file| file.base)
    }

    /// Returns the last bytes before `end` with their offset, or `None` if no file has them.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn bytes_before(&self, end: u64) -> Result<Option<(u64, Vec<u8>)>, CtlError> {
        let Some(file) = end.checked_sub(1).and_then(|last| self.file_at(last)) else { return Ok(None) };
        let start = end.saturating_sub(OVERLAP_BYTES).max(file.base);
        let mut bytes = vec![0; (end - start) as usize];
        file.read_exact(start - file.base, &mut bytes)?;
        Ok(Some((start, bytes)))
    }

    /// Returns the next whole records from `offset` on. The result is empty at the end of the log.
    ///
    /// # Errors
    /// The file cannot be read, or has a corrupt record there. Acknowledged messages may follow such a record.
    pub fn records_from(&self, offset: u64) -> Result<Vec<u8>, CtlError> {
        let (mut chunk, mut buffer) = (Vec::new(), Vec::new());
        let Some(file) = self.file_at(offset) else { return Ok(chunk) };
        while let Some(bytes) = file.read_at(offset + chunk.len() as u64, &mut buffer)? {
            match Entry::read(bytes) {
                Ok(_) if chunk.is_empty() || chunk.len() + bytes.len() <= CHUNK_BYTES => chunk.extend(bytes),
                Ok(_) | Err(RecordError::Magic(0)) => break,
                Err(error) => {
                    let what = format!("the record at {} is corrupt: {error}", offset + chunk.len() as u64);
                    return Err(CtlError::Bad { path: file.path.clone(), what });
                }
            }
        }
        Ok(chunk)
    }

    fn file_at(&self, offset: u64) -> Option<&LogFile> {
        self.files.iter().find(|file| (file.base..file.end()).contains(&offset))
    }
}
